//! The table of directed network links, which both the packet switch and the proxies enforce.
//!
//! Several faults can affect one link. Each adds a layer, keyed by its fault id, and removing one
//! layer leaves the others in place. A link without layers passes traffic unchanged.
//!
//! | layers            | combined effect                         |
//! |-------------------|-----------------------------------------|
//! | any is cut        | cut                                     |
//! | delays            | the sum; jitter is sampled per packet   |
//! | loss, duplication | the highest probability                 |
//! | bandwidth limits  | the lowest                              |

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rand::RngExt;
use tokio::sync::watch;

/// The maximum number of nodes in a cluster under test.
pub const NODES_MAX: u8 = 7;
/// The maximum queueing delay on a bandwidth-limited link. Packets that would wait longer are
/// dropped.
const QUEUE_DELAY_MAX: Duration = Duration::from_secs(2);

/// A host on the test network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    /// A node, by its id.
    Node(u8),
    /// The producers and consumers.
    Clients,
    /// The admin client, whose links are never affected by faults.
    Admin,
}

impl Host {
    /// Returns all hosts for a cluster with `nodes` nodes.
    pub fn all(nodes: u8) -> impl Iterator<Item = Self> {
        (1..=nodes).map(Self::Node).chain([Self::Clients, Self::Admin])
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "n{id}"),
            Self::Clients => f.write_str("clients"),
            Self::Admin => f.write_str("admin"),
        }
    }
}

/// The effect of one fault on a directed link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Layer {
    /// Whether the link blocks all traffic.
    pub cut: bool,
    /// The fixed delay added to each packet.
    pub delay: Duration,
    /// The maximum random delay added on top of `delay`.
    pub jitter: Duration,
    /// The number of packets lost per thousand.
    pub lost_permille: u16,
    /// The number of packets duplicated per thousand.
    pub doubled_permille: u16,
    /// The bandwidth limit, if any.
    pub bytes_per_second: Option<u64>,
}

impl Layer {
    /// A layer that blocks all traffic.
    pub const CUT: Self = Self {
        cut: true,
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        lost_permille: 0,
        doubled_permille: 0,
        bytes_per_second: None,
    };

    fn combine(self, other: Self) -> Self {
        let lower = |a: Option<u64>, b: Option<u64>| a.into_iter().chain(b).min();
        Self {
            cut: self.cut || other.cut,
            delay: self.delay + other.delay,
            jitter: self.jitter.max(other.jitter),
            lost_permille: self.lost_permille.max(other.lost_permille),
            doubled_permille: self.doubled_permille.max(other.doubled_permille),
            bytes_per_second: lower(self.bytes_per_second, other.bytes_per_second),
        }
    }
}

/// The outcome for a packet, or for a chunk of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketOutcome {
    /// The packet is dropped.
    Dropped,
    /// The packet is delivered, possibly late or twice.
    Arrives {
        /// The delivery time.
        at: Instant,
        /// Whether a second copy follows.
        twice: bool,
    },
}

/// Traffic counters of one or more links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Packets (or stream chunks) that were delivered.
    pub passed: u64,
    /// Packets that were dropped.
    pub dropped: u64,
    /// Packets that were delayed.
    pub delayed: u64,
    /// Packets that were duplicated.
    pub doubled: u64,
}

#[derive(Debug, Default)]
struct Link {
    layers: Mutex<Layers>,
    passed: AtomicU64,
    dropped: AtomicU64,
    delayed: AtomicU64,
    duplicated: AtomicU64,
}

#[derive(Debug, Default)]
struct Layers {
    by_fault: BTreeMap<u64, Layer>,
    combined: Layer,
    /// When a bandwidth-limited link finishes sending its queued packets.
    free_at: Option<Instant>,
}

/// The state of every directed link between two hosts.
#[derive(Debug)]
pub struct Links {
    links: BTreeMap<(Host, Host), Link>,
    changes: watch::Sender<u64>,
}

impl Links {
    /// Creates fault-free links between all hosts for a cluster with `nodes` nodes.
    pub fn open(nodes: u8) -> Self {
        let pairs = Host::all(nodes).flat_map(|from| Host::all(nodes).map(move |to| (from, to)));
        let links = pairs.filter(|(from, to)| from != to).map(|pair| (pair, Link::default()));
        Self { links: links.collect(), changes: watch::Sender::new(0) }
    }

    /// Adds a fault's layer to the links in `pairs`, except those of the admin client.
    pub fn add_layer(&self, fault: u64, pairs: &[(Host, Host)], layer: Layer) {
        for pair in pairs {
            if pair.0 == Host::Admin || pair.1 == Host::Admin {
                continue;
            }
            if let Some(link) = self.links.get(pair) {
                let mut layers = link.lock();
                layers.by_fault.insert(fault, layer);
                layers.recompute();
            }
        }
        self.changes.send_modify(|change| *change += 1);
    }

    /// Removes a fault's layers from all links.
    pub fn remove_layers(&self, fault: u64) {
        for link in self.links.values() {
            let mut layers = link.lock();
            if layers.by_fault.remove(&fault).is_some() {
                layers.recompute();
            }
        }
        self.changes.send_modify(|change| *change += 1);
    }

    /// Returns whether a fault affects any link of `host`.
    pub fn is_affected(&self, host: Host) -> bool {
        let mut host_links =
            self.links.iter().filter(|((from, to), _)| *from == host || *to == host);
        host_links.any(|(_, link)| !link.lock().by_fault.is_empty())
    }

    /// Returns whether the link from `from` to `to` is cut.
    pub fn is_cut(&self, from: Host, to: Host) -> bool {
        self.links.get(&(from, to)).is_some_and(|link| link.lock().combined.cut)
    }

    /// Returns a receiver that is notified of every change to the table.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Decides the outcome for one packet, and updates the link's counters.
    pub fn transmit(
        &self,
        direction: (Host, Host),
        bytes: usize,
        now: Instant,
        rng: &mut impl RngExt,
    ) -> PacketOutcome {
        let Some(link) = self.links.get(&direction) else { return PacketOutcome::Dropped };
        let outcome = link.lock().transmit(bytes, now, rng);
        match outcome {
            PacketOutcome::Dropped => link.dropped.fetch_add(1, Ordering::Relaxed),
            PacketOutcome::Arrives { at, twice } => {
                link.delayed.fetch_add(u64::from(at > now), Ordering::Relaxed);
                link.duplicated.fetch_add(u64::from(twice), Ordering::Relaxed);
                link.passed.fetch_add(1, Ordering::Relaxed)
            }
        };
        outcome
    }

    /// Counts a stream chunk that is held back by a cut link as dropped.
    pub(crate) fn record_held(&self, from: Host, to: Host) {
        if let Some(link) = self.links.get(&(from, to)) {
            link.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the summed counters of the links in `pairs`.
    pub fn traffic(&self, pairs: &[(Host, Host)]) -> Traffic {
        let mut sum = Traffic::default();
        for link in pairs.iter().filter_map(|pair| self.links.get(pair)) {
            sum.passed += link.passed.load(Ordering::Relaxed);
            sum.dropped += link.dropped.load(Ordering::Relaxed);
            sum.delayed += link.delayed.load(Ordering::Relaxed);
            sum.doubled += link.duplicated.load(Ordering::Relaxed);
        }
        sum
    }
}

impl Link {
    fn lock(&self) -> MutexGuard<'_, Layers> {
        self.layers.lock()
    }
}

impl Layers {
    fn recompute(&mut self) {
        self.combined = self.by_fault.values().copied().fold(Layer::default(), Layer::combine);
    }

    fn transmit(&mut self, bytes: usize, now: Instant, rng: &mut impl RngExt) -> PacketOutcome {
        let layer = self.combined;
        if layer == Layer::default() {
            return PacketOutcome::Arrives { at: now, twice: false };
        }
        let mut hits = |permille: u16| permille > 0 && rng.random_range(0..1000) < permille;
        if layer.cut || hits(layer.lost_permille) {
            return PacketOutcome::Dropped;
        }
        let twice = hits(layer.doubled_permille);
        let mut at = now + layer.delay;
        if !layer.jitter.is_zero() {
            at += layer.jitter.mul_f64(rng.random());
        }
        if let Some(rate) = layer.bytes_per_second {
            let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
            let send_time = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / rate.max(1));
            let sent_at = self.free_at.unwrap_or(now).max(now) + send_time;
            if sent_at - now > QUEUE_DELAY_MAX {
                return PacketOutcome::Dropped;
            }
            self.free_at = Some(sent_at);
            at += sent_at - now;
        }
        PacketOutcome::Arrives { at, twice }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;
    use rand::rngs::ChaCha8Rng;

    const LINK: (Host, Host) = (Host::Node(1), Host::Node(2));

    fn count_delivered(links: &Links, times: u32) -> u32 {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let now = Instant::now();
        let arrives = |_: &u32| links.transmit(LINK, 100, now, &mut rng) != PacketOutcome::Dropped;
        u32::try_from((0..times).filter(arrives).count()).unwrap()
    }

    #[test]
    fn a_cut_is_one_way_and_lifting_one_fault_leaves_the_other() {
        let links = Links::open(3);
        links.add_layer(1, &[LINK], Layer::CUT);
        links.add_layer(2, &[LINK], Layer::CUT);
        assert_eq!(count_delivered(&links, 10), 0);
        assert!(!links.is_cut(Host::Node(2), Host::Node(1)));
        links.remove_layers(1);
        assert!(links.is_cut(LINK.0, LINK.1) && links.is_affected(Host::Node(2)));
        links.remove_layers(2);
        assert_eq!(count_delivered(&links, 10), 10);
        assert_eq!(
            links.traffic(&[LINK]),
            Traffic { passed: 10, dropped: 10, ..Traffic::default() }
        );
    }

    #[test]
    fn the_administrator_is_never_cut_off() {
        let links = Links::open(3);
        links.add_layer(
            1,
            &[(Host::Admin, Host::Node(1)), (Host::Node(1), Host::Admin)],
            Layer::CUT,
        );
        assert!(!links.is_affected(Host::Admin));
    }

    #[test]
    fn packet_loss_matches_the_configured_rate() {
        let links = Links::open(3);
        links.add_layer(1, &[LINK], Layer { lost_permille: 300, ..Layer::default() });
        let delivered = count_delivered(&links, 10_000);
        assert!((6_800..7_200).contains(&delivered), "{delivered}");
    }

    #[test]
    fn a_slow_link_delays_by_its_rate_and_drops_what_would_wait_too_long() {
        let links = Links::open(3);
        let layer = Layer { bytes_per_second: Some(1000), ..Layer::default() };
        links.add_layer(1, &[LINK], layer);
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let now = Instant::now();
        let mut outcomes = (0..5).map(|_| links.transmit(LINK, 500, now, &mut rng));
        for halves in 1..=4 {
            let at = now + Duration::from_millis(500) * halves;
            assert_eq!(outcomes.next(), Some(PacketOutcome::Arrives { at, twice: false }));
        }
        assert_eq!(outcomes.next(), Some(PacketOutcome::Dropped));
    }
}
