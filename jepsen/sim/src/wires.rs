//! The simulated network. It relays bytes in order, one chunk at a time, with a random delay. A
//! link with a [`Propagation`] has many chunks in flight instead.
//!
//! | event | effect on the two ends of a connection |
//! |---|---|
//! | a link is cut in one or both directions | none: as with TCP, the bytes arrive once the link is restored |
//! | a process dies but its machine stays up | the other end is closed as soon as the link allows; the port refuses new connections |
//! | a machine is powered off | no response; once it is back on, its old connections are closed |
//! | a connection is reset | both ends are closed immediately |

use crate::propagation::{DisturbedMessages, InFlight, Propagation};
use crate::trace::Trace;
use futures::future::{BoxFuture, FutureExt};
use raft::NodeId;
use raft::transport::{Network, Stream};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, DuplexStream, duplex, split,
};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The buffer size per direction at each end of a connection, modelling a socket buffer.
const BUFFER_BYTES: usize = 256 << 10;
/// The maximum number of bytes relayed at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// The maximum delay of a healthy link, in milliseconds.
const DELAY_MS_MAX: u64 = 3;
/// The port on which nodes accept peer connections.
pub const PEER_PORT: u16 = 7000;

/// The source port of all connections.
const DIALLING_PORT: u16 = 50_000;

/// One direction of the link between two machines.
#[derive(Debug, Clone, Copy)]
struct Link {
    is_cut: bool,
    /// Whether data is held back on the connections that the receiver has opened.
    holds_responses: bool,
    delay_ms_max: u64,
    propagation: Option<Propagation>,
}

/// A new connection, its source address, and a token that is cancelled when the connecting process
/// dies.
type Incoming = (DuplexStream, SocketAddr, CancellationToken);

/// The network state of one machine.
#[derive(Default)]
struct Host {
    is_on: bool,
    /// The accept queue of each listening port.
    listeners: BTreeMap<u16, mpsc::UnboundedSender<Incoming>>,
    /// Cancelled when the machine's current process dies.
    process: CancellationToken,
}

struct State {
    rng: StdRng,
    machines: BTreeMap<NodeId, Host>,
    links: BTreeMap<(NodeId, NodeId), Link>,
    disturbed: DisturbedMessages,
    /// Cancelled to reset all existing connections.
    reset: CancellationToken,
}

/// All links and machines of the simulated network. Clones share the same network.
#[derive(Clone)]
pub struct SimNetwork {
    state: Arc<Mutex<State>>,
    changed: Arc<watch::Sender<()>>,
    tasks: TaskTracker,
    trace: Arc<Trace>,
}

/// Returns the address of a port on a machine.
pub fn address_of(machine: NodeId, port: u16) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(machine.0).unwrap()], port))
}

impl SimNetwork {
    /// Creates a fully connected network of `nodes`, all initially powered off.
    pub fn new(seed: u64, nodes: &[NodeId], trace: Arc<Trace>) -> Self {
        let healthy = Link {
            is_cut: false,
            holds_responses: false,
            delay_ms_max: DELAY_MS_MAX,
            propagation: None,
        };
        let pairs = nodes.iter().flat_map(|from| nodes.iter().map(|to| ((*from, *to), healthy)));
        let state = State {
            rng: StdRng::seed_from_u64(seed),
            machines: nodes.iter().map(|node| (*node, Host::default())).collect(),
            links: pairs.collect(),
            disturbed: DisturbedMessages::default(),
            reset: CancellationToken::new(),
        };
        let changed = Arc::new(watch::Sender::new(()));
        Self { state: Arc::new(Mutex::new(state)), changed, tasks: TaskTracker::new(), trace }
    }

    /// Attaches a newly started process to the network. It is disconnected when `process` is
    /// cancelled.
    pub fn join(&self, node: NodeId, process: &CancellationToken) {
        let listeners = BTreeMap::new();
        let process = process.clone();
        self.lock().machines.insert(node, Host { is_on: true, listeners, process });
        self.changed.send_replace(());
    }

    /// Listens on `port` for the process that runs on `node`.
    pub fn listen(&self, node: NodeId, port: u16) -> Arc<SimEndpoint> {
        let (listener, incoming) = mpsc::unbounded_channel();
        let mut state = self.lock();
        let machine = state.machines.get_mut(&node).unwrap();
        machine.listeners.insert(port, listener);
        let process = machine.process.clone();
        let incoming = tokio::sync::Mutex::new(incoming);
        Arc::new(SimEndpoint { node, port, process, incoming, network: self.clone() })
    }

    /// Detaches a dead process from the network. `is_on` is false if its machine has also lost
    /// power.
    pub fn leave(&self, node: NodeId, is_on: bool) {
        let mut state = self.lock();
        let machine = state.machines.get_mut(&node).unwrap();
        machine.listeners.clear();
        machine.is_on = is_on;
        drop(state);
        self.changed.send_replace(());
    }

    /// Cuts or restores one direction of a link.
    pub fn cut(&self, from: NodeId, to: NodeId, is_cut: bool) {
        self.lock().links.get_mut(&(from, to)).unwrap().is_cut = is_cut;
        self.changed.send_replace(());
    }

    /// Holds back or releases what `from` sends on the connections that `to` has opened. Its own
    /// requests overtake those responses, as they do when one TCP connection waits for a
    /// retransmission.
    pub fn hold_responses(&self, from: NodeId, to: NodeId, is_held: bool) {
        self.lock().links.get_mut(&(from, to)).unwrap().holds_responses = is_held;
        self.changed.send_replace(());
    }

    /// Sets the maximum delay of one direction of a link. `None` restores the default.
    pub fn set_delay(&self, from: NodeId, to: NodeId, delay_ms_max: Option<u64>) {
        let delay_ms_max = delay_ms_max.unwrap_or(DELAY_MS_MAX);
        self.lock().links.get_mut(&(from, to)).unwrap().delay_ms_max = delay_ms_max;
    }

    /// Makes one direction of a link long, which replaces the random delay of its data. `None`
    /// restores the default.
    pub fn set_propagation(&self, from: NodeId, to: NodeId, propagation: Option<Propagation>) {
        self.lock().links.get_mut(&(from, to)).unwrap().propagation = propagation;
    }

    /// Returns the numbers of late and lost messages so far.
    pub fn disturbed_messages(&self) -> DisturbedMessages {
        self.lock().disturbed
    }

    /// Resets every connection.
    pub fn reset(&self) {
        std::mem::take(&mut self.lock().reset).cancel();
    }

    /// Waits until data sent now would arrive.
    async fn transmit_delay(&self, from: NodeId, to: NodeId) {
        let delay = {
            let mut state = self.lock();
            let delay_ms_max = state.links[&(from, to)].delay_ms_max;
            state.rng.random_range(0..=delay_ms_max)
        };
        sleep(Duration::from_millis(delay)).await;
        self.wait_open(from, to).await;
    }

    /// Adds a chunk to `in_flight` if the link is long or earlier data is still in flight. Returns
    /// whether it did.
    fn propagate(&self, from: NodeId, to: NodeId, chunk: &[u8], in_flight: &mut InFlight) -> bool {
        let State { links, rng, disturbed, .. } = &mut *self.lock();
        let propagation = links[&(from, to)].propagation;
        let is_queued = propagation.is_some() || in_flight.next_arrival().is_some();
        if is_queued {
            in_flight.push(chunk, propagation.unwrap_or_default(), rng, disturbed);
        }
        is_queued
    }

    async fn wait_open(&self, from: NodeId, to: NodeId) {
        let mut changes = self.changed.subscribe();
        while !self.is_open(from, to) {
            changes.changed().await.unwrap();
        }
    }

    /// Waits until a link no longer holds back responses.
    async fn await_release(&self, from: NodeId, to: NodeId) {
        let mut changes = self.changed.subscribe();
        while self.lock().links[&(from, to)].holds_responses {
            changes.changed().await.unwrap();
        }
    }

    /// Returns whether data sent now can be delivered.
    pub fn is_open(&self, from: NodeId, to: NodeId) -> bool {
        let state = self.lock();
        let is_on = |node| state.machines[&node].is_on;
        !state.links[&(from, to)].is_cut && is_on(from) && is_on(to)
    }

    async fn connect(
        &self,
        from: NodeId,
        process: &CancellationToken,
        to: NodeId,
        port: u16,
    ) -> io::Result<DuplexStream> {
        self.transmit_delay(from, to).await;
        let (dialler, dialler_side) = duplex(BUFFER_BYTES);
        let (acceptor, acceptor_side) = duplex(BUFFER_BYTES);
        let relay = {
            let state = self.lock();
            let machine = &state.machines[&to];
            let accepted = machine.listeners.get(&port).is_some_and(|listener| {
                let from = address_of(from, DIALLING_PORT);
                listener.send((acceptor, from, process.clone())).is_ok()
            });
            accepted.then(|| Relay {
                network: self.clone(),
                ends: [from, to],
                processes: [process.clone(), machine.process.clone()],
                reset: state.reset.clone(),
            })
        };
        self.transmit_delay(to, from).await;
        let Some(relay) = relay else { return Err(io::ErrorKind::ConnectionRefused.into()) };
        self.tasks.spawn(relay.run(dialler_side, acceptor_side));
        Ok(dialler)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

/// A connection between two processes.
struct Relay {
    network: SimNetwork,
    ends: [NodeId; 2],
    processes: [CancellationToken; 2],
    reset: CancellationToken,
}

impl Relay {
    /// Relays bytes until one end closes. The other end sees the close once the link delivers it.
    async fn run(self, dialler: DuplexStream, acceptor: DuplexStream) {
        let [from, to] = self.ends;
        let (mut dialler_read, mut dialler_write) = split(dialler);
        let (mut acceptor_read, mut acceptor_write) = split(acceptor);
        let closed_by = tokio::select! {
            biased;
            () = self.reset.cancelled() => return,
            () = self.processes[0].cancelled() => from,
            () = self.processes[1].cancelled() => to,
            closed_by = self.forward(from, to, &mut dialler_read, &mut acceptor_write) => closed_by,
            closed_by = self.forward(to, from, &mut acceptor_read, &mut dialler_write) => closed_by,
        };
        if closed_by == from {
            drop((dialler_read, dialler_write));
            self.network.transmit_delay(from, to).await;
        } else {
            drop((acceptor_read, acceptor_write));
            self.network.transmit_delay(to, from).await;
        }
    }

    /// Relays one direction and returns the node that closed the connection.
    async fn forward(
        &self,
        from: NodeId,
        to: NodeId,
        source: &mut (impl AsyncRead + Unpin),
        target: &mut (impl AsyncWrite + Unpin),
    ) -> NodeId {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let mut in_flight = InFlight::default();
        let mut is_closed = false;
        loop {
            chunk.clear();
            let arrival = in_flight.next_arrival();
            tokio::select! {
                biased;
                () = async { sleep_until(arrival.unwrap()).await }, if arrival.is_some() => {
                    chunk.extend(in_flight.pop().unwrap());
                    self.network.wait_open(from, to).await;
                }
                read = source.read_buf(&mut chunk), if !is_closed && in_flight.has_room() => {
                    is_closed = !matches!(read, Ok(1..));
                    if is_closed || self.network.propagate(from, to, &chunk, &mut in_flight) {
                        continue;
                    }
                    if to == self.ends[0] {
                        self.network.await_release(from, to).await;
                    }
                    self.network.transmit_delay(from, to).await;
                }
                else => return from,
            }
            let count = chunk.len();
            let checksum = crc32c::crc32c(&chunk);
            self.network
                .trace
                .record(format_args!("{from} to {to}: {count} bytes, {checksum:08x}"));
            if target.write_all(&chunk).await.is_err() {
                return to;
            }
        }
    }
}

/// A process's network endpoint, which makes outbound connections and listens on one port.
pub struct SimEndpoint {
    node: NodeId,
    port: u16,
    process: CancellationToken,
    incoming: tokio::sync::Mutex<mpsc::UnboundedReceiver<Incoming>>,
    network: SimNetwork,
}

impl fmt::Debug for SimEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.local_addr().fmt(f)
    }
}

impl Network for SimEndpoint {
    fn local_addr(&self) -> SocketAddr {
        address_of(self.node, self.port)
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        async move {
            let address: SocketAddr = address.parse().map_err(io::Error::other)?;
            let port = address.port();
            let has_address = |node: &NodeId| address_of(*node, port) == address;
            let host = self.network.lock().machines.keys().copied().find(has_address);
            let to = host.ok_or(io::ErrorKind::HostUnreachable)?;
            let connecting = self.network.connect(self.node, &self.process, to, port);
            let connected = self.process.run_until_cancelled(connecting).await;
            let stream = connected.unwrap_or_else(|| Err(io::ErrorKind::NetworkDown.into()))?;
            let stream: Box<dyn Stream> = Box::new(BufReader::with_capacity(1, stream));
            Ok(stream)
        }
        .boxed()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        async move {
            let mut incoming = self.incoming.lock().await;
            loop {
                match incoming.recv().await {
                    // Skip connections from processes that have died since: they cannot complete a
                    // handshake.
                    Some((.., dialler)) if dialler.is_cancelled() => {}
                    Some((stream, from, _)) => {
                        let stream: Box<dyn Stream> = Box::new(BufReader::with_capacity(1, stream));
                        return Ok((stream, from));
                    }
                    None => std::future::pending().await,
                }
            }
        }
        .boxed()
    }
}
