//! Test nodes on loopback whose request handler is controlled by the test.

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use raft::transport::HandshakeRejection;
use raft::transport::{
    CallError, ClusterSecret, ConnectionClass, Handler, HandlerResult, Hello, Limits, NodeId,
    ProtocolViolation, Request, Transport, TransportOptions,
};
use std::future::pending;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage::GroupId;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// A timeout that only a broken test reaches.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(5);
/// The kind of every request whose kind does not matter.
pub(crate) const KIND: u8 = 1;

/// Returns a deadline that a working call never reaches.
pub(crate) fn test_deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// Binds a listener to a free loopback port.
pub(crate) async fn loopback() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// Waits for a condition.
pub(crate) async fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, waiting)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {description}"));
}

/// The response behavior of a handler.
#[derive(Debug, Clone, Copy)]
pub(crate) enum HandlerMode {
    /// Echoes the request body.
    Echo,
    /// Never sends a response.
    Never,
    /// Echoes the request body once the test opens the gate.
    Gated,
    /// Echoes immediately on this connection class, and waits for the gate on all others.
    EchoOnly(ConnectionClass),
    /// Panics in the handler.
    Panic,
    /// Responds with this many zero bytes.
    Zeroes(usize),
    /// Reports a protocol violation.
    Violation,
}

/// The cluster secret of the test nodes.
pub(crate) const SECRET: &[u8] = b"the secret of the tests";

/// A handler that records requests and handshakes.
pub(crate) struct RecordingHandler {
    mode: HandlerMode,
    received: Mutex<Vec<Request>>,
    hellos: Mutex<Vec<Hello>>,
    rejection: Mutex<Option<String>>,
    running: AtomicUsize,
    peak_running: AtomicUsize,
    gate: watch::Sender<bool>,
}

impl RecordingHandler {
    fn new(mode: HandlerMode) -> Self {
        Self {
            mode,
            received: Mutex::default(),
            hellos: Mutex::default(),
            rejection: Mutex::default(),
            running: AtomicUsize::new(0),
            peak_running: AtomicUsize::new(0),
            gate: watch::Sender::new(false),
        }
    }

    /// Returns the requests received so far.
    pub(crate) fn received(&self) -> Vec<Request> {
        self.received.lock().unwrap().clone()
    }

    /// Returns the handshakes received so far.
    pub(crate) fn hellos(&self) -> Vec<Hello> {
        self.hellos.lock().unwrap().clone()
    }

    /// Rejects all future peers with the reason `reason`, or admits them if it is `None`.
    pub(crate) fn set_rejection(&self, reason: Option<&str>) {
        *self.rejection.lock().unwrap() = reason.map(Into::into);
    }

    /// Returns the number of requests being served.
    pub(crate) fn running(&self) -> usize {
        self.running.load(Ordering::SeqCst)
    }

    /// Returns the peak number of requests served concurrently.
    pub(crate) fn peak_running(&self) -> usize {
        self.peak_running.load(Ordering::SeqCst)
    }

    /// Lets gated requests wait again.
    pub(crate) fn close_gate(&self) {
        self.gate.send_replace(false);
    }

    /// Lets gated requests pass.
    pub(crate) fn open_gate(&self) {
        self.gate.send_replace(true);
    }

    async fn respond(&self, request: Request) -> HandlerResult {
        match self.mode {
            HandlerMode::Echo => {}
            HandlerMode::Never => pending().await,
            HandlerMode::Panic => panic!("a handler that is broken"),
            HandlerMode::EchoOnly(class) if class == request.lane => {}
            HandlerMode::Gated | HandlerMode::EchoOnly(_) => {
                self.gate.subscribe().wait_for(|open| *open).await.unwrap();
            }
            HandlerMode::Zeroes(count) => return Ok(vec![vec![0; count].into()]),
            HandlerMode::Violation => return Err(ProtocolViolation("invalid request".into())),
        }
        Ok(vec![request.body])
    }
}

/// Decrements the count of running requests on drop.
struct RunningGuard<'a>(&'a AtomicUsize);

impl Drop for RunningGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Handler for RecordingHandler {
    fn admit(&self, hello: &Hello) -> Result<(), HandshakeRejection> {
        self.hellos.lock().unwrap().push(hello.clone());
        self.rejection
            .lock()
            .unwrap()
            .clone()
            .map(HandshakeRejection::not_admitted)
            .map_or(Ok(()), Err)
    }

    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, HandlerResult> {
        async move {
            self.received.lock().unwrap().push(request.clone());
            let running = self.running.fetch_add(1, Ordering::SeqCst) + 1;
            self.peak_running.fetch_max(running, Ordering::SeqCst);
            // The guard also runs if the request is cancelled.
            let _guard = RunningGuard(&self.running);
            self.respond(request).await
        }
        .boxed()
    }
}

/// A node with a test-controlled handler.
pub(crate) struct TestNode {
    pub(crate) transport: Transport,
    pub(crate) handler: Arc<RecordingHandler>,
    pub(crate) node: NodeId,
}

impl TestNode {
    /// Starts a node without a cluster id on a free port.
    pub(crate) async fn start(node: NodeId, limits: Limits, mode: HandlerMode) -> Self {
        Self::start_on(loopback().await, node, limits, mode)
    }

    /// Starts a node without a cluster id on `listener`.
    pub(crate) fn start_on(
        listener: TcpListener,
        node: NodeId,
        limits: Limits,
        mode: HandlerMode,
    ) -> Self {
        Self::in_cluster(Uuid::nil(), listener, node, limits, mode)
    }

    /// Starts a node with the given cluster id.
    pub(crate) fn in_cluster(
        cluster: Uuid,
        listener: TcpListener,
        node: NodeId,
        limits: Limits,
        mode: HandlerMode,
    ) -> Self {
        Self::with_options(Self::options(cluster, &listener, node), listener, limits, mode)
    }

    /// Starts an echoing node that opens the connections of a machine with `cores` cores.
    pub(crate) async fn with_cores(node: NodeId, cores: usize) -> Self {
        let listener = loopback().await;
        let options = Self::options(Uuid::nil(), &listener, node);
        let handler = Arc::new(RecordingHandler::new(HandlerMode::Echo));
        let serving: Arc<dyn Handler> = Arc::<RecordingHandler>::clone(&handler);
        let transport = Transport::start_with_cores(
            Limits::default(),
            cores,
            options,
            listener.into(),
            serving,
        );
        Self { transport: transport.unwrap(), handler, node }
    }

    fn options(cluster: Uuid, listener: &TcpListener, node: NodeId) -> TransportOptions {
        TransportOptions {
            node,
            disk: Uuid::from_u128(node.0.into()),
            cluster,
            address: listener.local_addr().unwrap().to_string(),
            secret: ClusterSecret::new(SECRET),
            tls: None,
        }
    }

    /// Starts a node with explicit transport options.
    pub(crate) fn with_options(
        options: TransportOptions,
        listener: TcpListener,
        limits: Limits,
        mode: HandlerMode,
    ) -> Self {
        let node = options.node;
        let handler = Arc::new(RecordingHandler::new(mode));
        let serving: Arc<dyn Handler> = Arc::<RecordingHandler>::clone(&handler);
        let transport = Transport::start(limits, options, listener, serving).unwrap();
        Self { transport, handler, node }
    }

    /// Starts node 1 and connects it to a node 2 that responds according to `mode`.
    pub(crate) async fn pair(mode: HandlerMode) -> (Self, Self) {
        let one = Self::start(NodeId(1), Limits::default(), HandlerMode::Echo).await;
        let two = Self::start(NodeId(2), Limits::default(), mode).await;
        one.connect_to(&two).await;
        (one, two)
    }

    /// Registers `other` as a peer and waits for the connection.
    pub(crate) async fn connect_to(&self, other: &Self) {
        self.transport.set_peer(other.node, &other.transport.local_address().to_string());
        wait_until("they are connected", || self.transport.reachable(other.node).is_ok()).await;
    }

    /// Waits until the connection of `class` to `other` is established.
    pub(crate) async fn wait_connected(&self, other: &Self, class: ConnectionClass) {
        let connected = || self.transport.is_connected(other.node, class);
        wait_until("the connection is established", connected).await;
    }

    /// Calls and waits.
    pub(crate) async fn call(
        &self,
        to: NodeId,
        class: ConnectionClass,
        body: impl Into<Bytes>,
    ) -> Result<Bytes, CallError> {
        self.call_until(to, class, body, test_deadline()).await
    }

    /// Calls and waits until a deadline.
    pub(crate) async fn call_until(
        &self,
        to: NodeId,
        class: ConnectionClass,
        body: impl Into<Bytes>,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let body = vec![body.into()];
        self.transport.call(to, class, KIND, GroupId::ZERO, body, deadline).await
    }

    /// Calls in a task.
    #[expect(clippy::disallowed_methods, reason = "the test awaits the handle")]
    pub(crate) fn spawn_call(
        &self,
        to: NodeId,
        class: ConnectionClass,
        body: impl Into<Bytes>,
    ) -> JoinHandle<Result<Bytes, CallError>> {
        let transport = self.transport.clone();
        let body = vec![body.into()];
        tokio::spawn(async move {
            transport.call(to, class, KIND, GroupId::ZERO, body, test_deadline()).await
        })
    }

    /// Stops the nodes and joins their tasks.
    pub(crate) async fn stop<const N: usize>(nodes: [Self; N]) {
        for node in nodes {
            timeout(TIMEOUT, node.transport.shutdown()).await.expect("it shuts down");
        }
    }
}
