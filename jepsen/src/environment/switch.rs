//! A user-space network switch. It reads packets from each namespace's TUN device and forwards them
//! to the destination's device. The [`Links`] table decides whether a packet is delivered, delayed,
//! duplicated or dropped.
//!
//! ```text
//!   n1 ─ tun ─▶ reader ─┬─ no delay ──────────────────▶ tun of the destination
//!                       └─ delayed ─▶ heap ─ carrier ─▶ tun of the destination
//! ```
//!
//! Each device has a reader thread, and one more thread delivers delayed packets. As in a real
//! switch, a packet is dropped if the destination's queue is full.

use parking_lot::{Condvar, Mutex};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

use super::links::{Host, Links, PacketOutcome};

/// The size of the read buffer, which exceeds the MTU of the devices.
const PACKET_BYTES_MAX: usize = 16 * 1024;
/// How often an idle reader checks for shutdown.
const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
/// The maximum number of delayed packets held at once. Further packets are dropped.
const DELAYED_MAX: usize = 100_000;
/// The first three octets of every host's address. RFC 2544 reserves 198.18.0.0/15 for tests, so it
/// is never routed.
const NETWORK: [u8; 3] = [198, 18, 0];
const CLIENTS_OCTET: u8 = 101;
const ADMIN_OCTET: u8 = 102;

/// Returns the IP address of a host.
pub fn address_of(host: Host) -> Ipv4Addr {
    let [a, b, c] = NETWORK;
    let last = match host {
        Host::Node(id) => id,
        Host::Clients => CLIENTS_OCTET,
        Host::Admin => ADMIN_OCTET,
    };
    Ipv4Addr::new(a, b, c, last)
}

fn host_at(address: &[u8]) -> Option<Host> {
    let last = *address.strip_prefix(&NETWORK)?.first()?;
    match last {
        CLIENTS_OCTET => Some(Host::Clients),
        ADMIN_OCTET => Some(Host::Admin),
        1..=super::links::NODES_MAX => Some(Host::Node(last)),
        _ => None,
    }
}

/// Returns the source and destination hosts of an IPv4 packet, or `None` for any other data.
fn endpoints(packet: &[u8]) -> Option<(Host, Host)> {
    let version = packet.first()? >> 4;
    if version != 4 {
        return None;
    }
    Some((host_at(packet.get(12..16)?)?, host_at(packet.get(16..20)?)?))
}

/// A delayed packet that awaits delivery.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DelayedPacket {
    at: Instant,
    /// A sequence number that preserves the order of packets with the same delivery time.
    sequence: u64,
    to: Host,
    packet: Vec<u8>,
}

#[derive(Default)]
struct Queue {
    delayed: BinaryHeap<Reverse<DelayedPacket>>,
    last_sequence: u64,
}

struct Shared {
    links: Arc<Links>,
    /// Each TUN device, with the hosts that are reached through it.
    devices: Vec<(Vec<Host>, File)>,
    queue: Mutex<Queue>,
    wakeup: Condvar,
    stop: AtomicBool,
}

/// The switch; it stops when dropped.
pub struct Switch {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Switch {
    /// Starts forwarding packets between the devices.
    pub fn start(
        links: Arc<Links>,
        devices: Vec<(Vec<Host>, File)>,
        seed: u64,
    ) -> io::Result<Self> {
        for (_, device) in &devices {
            fcntl_setfl(device, fcntl_getfl(device)? | OFlags::NONBLOCK)?;
        }
        let count = devices.len();
        let shared = Arc::new(Shared {
            links,
            devices,
            queue: Mutex::default(),
            wakeup: Condvar::new(),
            stop: AtomicBool::new(false),
        });
        let mut switch = Self { shared: Arc::clone(&shared), threads: Vec::new() };
        for index in 0..count {
            let shared = Arc::clone(&shared);
            let mut rng = ChaCha8Rng::seed_from_u64(seed);
            rng.set_stream(u64::try_from(index).unwrap_or(0));
            switch.spawn(format!("switch-{index}"), move || shared.read_loop(index, &mut rng))?;
        }
        switch.spawn("switch-late".to_owned(), move || shared.deliver_delayed())?;
        Ok(switch)
    }

    fn spawn(&mut self, name: String, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        self.threads.push(thread::Builder::new().name(name).spawn(work)?);
        Ok(())
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.shared.wakeup.notify_all();
        for thread in self.threads.drain(..) {
            // A panic in the thread has already been printed.
            drop(thread.join());
        }
    }
}

impl Shared {
    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn read_loop(&self, index: usize, rng: &mut ChaCha8Rng) {
        let Some((_, device)) = self.devices.get(index) else { return };
        let mut packet = vec![0; PACKET_BYTES_MAX];
        while !self.is_stopped() {
            match (&mut &*device).read(&mut packet) {
                Ok(0) => return,
                Ok(length) => self.forward(packet.get(..length).unwrap_or_default(), rng),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let mut fds = [PollFd::new(device, PollFlags::IN)];
                    // A signal may interrupt the wait; the loop then retries the read.
                    poll(&mut fds, Some(&POLL_TIMEOUT)).ok();
                }
                Err(_) => return,
            }
        }
    }

    fn forward(&self, packet: &[u8], rng: &mut ChaCha8Rng) {
        let Some(direction) = endpoints(packet) else { return };
        let now = Instant::now();
        let PacketOutcome::Arrives { at, twice } =
            self.links.transmit(direction, packet.len(), now, rng)
        else {
            return;
        };
        for _ in 0..=u8::from(twice) {
            if at > now {
                self.delay(at, direction.1, packet);
            } else {
                self.deliver(direction.1, packet);
            }
        }
    }

    fn deliver(&self, to: Host, packet: &[u8]) {
        let device = self.devices.iter().find(|(hosts, _)| hosts.contains(&to));
        if let Some((_, device)) = device {
            // The packet is lost if the device is full or down.
            drop((&mut &*device).write(packet));
        }
    }

    fn delay(&self, at: Instant, to: Host, packet: &[u8]) {
        let mut queue = self.queue.lock();
        if queue.delayed.len() >= DELAYED_MAX {
            return;
        }
        queue.last_sequence += 1;
        let sequence = queue.last_sequence;
        queue.delayed.push(Reverse(DelayedPacket { at, sequence, to, packet: packet.to_vec() }));
        drop(queue);
        self.wakeup.notify_one();
    }

    fn deliver_delayed(&self) {
        let mut queue = self.queue.lock();
        while !self.is_stopped() {
            let now = Instant::now();
            let next = queue.delayed.peek().map(|Reverse(delayed)| delayed.at);
            match next {
                Some(at) if at <= now => {
                    if let Some(Reverse(delayed)) = queue.delayed.pop() {
                        drop(queue);
                        self.deliver(delayed.to, &delayed.packet);
                        queue = self.queue.lock();
                    }
                }
                next_due => {
                    let wait_max = Duration::from_millis(100);
                    let timeout = next_due.map_or(wait_max, |at| (at - now).min(wait_max));
                    self.wakeup.wait_for(&mut queue, timeout);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_yields_source_and_destination_and_invalid_packets_yield_none() {
        let mut packet = vec![0; 40];
        packet[0] = 0x45;
        packet[12..16].copy_from_slice(&address_of(Host::Node(2)).octets());
        packet[16..20].copy_from_slice(&address_of(Host::Admin).octets());
        assert_eq!(endpoints(&packet), Some((Host::Node(2), Host::Admin)));
        packet[19] = 200;
        assert_eq!(endpoints(&packet), None);
        packet[0] = 0x60;
        assert_eq!(endpoints(&packet), None);
        assert_eq!(endpoints(&packet[..10]), None);
        for host in Host::all(super::super::links::NODES_MAX) {
            assert_eq!(host_at(&address_of(host).octets()), Some(host));
        }
    }
}
