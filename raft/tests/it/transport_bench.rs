//! Test nodes on loopback whose request handler is controlled by the test.

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use raft::transport::{
    Answer, Breach, CallError, ClusterSecret, Handler, Hello, Lane, Limits, NodeId, Request,
    Transport, TransportOptions,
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
pub(crate) const PATIENCE: Duration = Duration::from_mins(5);
/// The kind of every request whose kind does not matter.
pub(crate) const KIND: u8 = 1;

/// Returns a deadline that a working call never reaches.
pub(crate) fn soon() -> Instant {
    Instant::now() + PATIENCE
}

/// Binds a listener to a free loopback port.
pub(crate) async fn loopback() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// Waits for a condition.
pub(crate) async fn await_that(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, waiting).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

/// The response behavior of a handler.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Answering {
    /// Echoes the request body.
    Echo,
    /// Never sends a response.
    Never,
    /// Echoes the request body once the test opens the gate.
    Gated,
    /// Echoes immediately on this lane, and waits for the gate on all others.
    Lane(Lane),
    /// Panics in the handler.
    Panic,
    /// Responds with this many zero bytes.
    Zeroes(usize),
    /// Reports a protocol violation.
    Breach,
}

/// The cluster secret of the test nodes.
pub(crate) const SECRET: &[u8] = b"the secret of the tests";

/// A handler that records requests and handshakes.
pub(crate) struct Recorder {
    answering: Answering,
    received: Mutex<Vec<Request>>,
    hellos: Mutex<Vec<Hello>>,
    refusal: Mutex<Option<String>>,
    running: AtomicUsize,
    most_running: AtomicUsize,
    gate: watch::Sender<bool>,
}

impl Recorder {
    fn new(answering: Answering) -> Self {
        Self {
            answering,
            received: Mutex::default(),
            hellos: Mutex::default(),
            refusal: Mutex::default(),
            running: AtomicUsize::new(0),
            most_running: AtomicUsize::new(0),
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

    /// Rejects all future peers with the reason `why`, or admits them if it is `None`.
    pub(crate) fn refuse(&self, why: Option<&str>) {
        *self.refusal.lock().unwrap() = why.map(Into::into);
    }

    /// Returns the number of requests being served.
    pub(crate) fn running(&self) -> usize {
        self.running.load(Ordering::SeqCst)
    }

    /// Returns the peak number of requests served concurrently.
    pub(crate) fn most_running(&self) -> usize {
        self.most_running.load(Ordering::SeqCst)
    }

    /// Lets gated requests wait again.
    pub(crate) fn close(&self) {
        self.gate.send_replace(false);
    }

    /// Lets gated requests pass.
    pub(crate) fn open(&self) {
        self.gate.send_replace(true);
    }

    async fn answer(&self, request: Request) -> Answer {
        match self.answering {
            Answering::Echo => {}
            Answering::Never => pending().await,
            Answering::Panic => panic!("a handler that is broken"),
            Answering::Lane(lane) if lane == request.lane => {}
            Answering::Gated | Answering::Lane(_) => {
                self.gate.subscribe().wait_for(|open| *open).await.unwrap();
            }
            Answering::Zeroes(count) => return Ok(vec![vec![0; count].into()]),
            Answering::Breach => return Err(Breach("invalid request".into())),
        }
        Ok(vec![request.body])
    }
}

/// Decrements the count of running requests on drop.
struct Ended<'a>(&'a AtomicUsize);

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Handler for Recorder {
    fn admit(&self, hello: &Hello) -> Result<(), String> {
        self.hellos.lock().unwrap().push(hello.clone());
        self.refusal.lock().unwrap().clone().map_or(Ok(()), Err)
    }

    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, Answer> {
        async move {
            self.received.lock().unwrap().push(request.clone());
            let running = self.running.fetch_add(1, Ordering::SeqCst) + 1;
            self.most_running.fetch_max(running, Ordering::SeqCst);
            // The guard also runs if the request is cancelled.
            let _ended = Ended(&self.running);
            self.answer(request).await
        }
        .boxed()
    }
}

/// A node with a test-controlled handler.
pub(crate) struct Bench {
    pub(crate) transport: Transport,
    pub(crate) handler: Arc<Recorder>,
    pub(crate) node: NodeId,
}

impl Bench {
    /// Starts a node without a cluster id on a free port.
    pub(crate) async fn start(node: NodeId, limits: Limits, answering: Answering) -> Self {
        Self::on(loopback().await, node, limits, answering)
    }

    /// Starts a node without a cluster id on `listener`.
    pub(crate) fn on(
        listener: TcpListener,
        node: NodeId,
        limits: Limits,
        answering: Answering,
    ) -> Self {
        Self::of_cluster(Uuid::nil(), listener, node, limits, answering)
    }

    /// Starts a node with the given cluster id.
    pub(crate) fn of_cluster(
        cluster: Uuid,
        listener: TcpListener,
        node: NodeId,
        limits: Limits,
        answering: Answering,
    ) -> Self {
        let options = TransportOptions {
            node,
            disk: Uuid::from_u128(node.0.into()),
            cluster,
            address: listener.local_addr().unwrap().to_string(),
            secret: ClusterSecret::new(SECRET),
            #[expect(deprecated, reason = "a struct literal must set every field")]
            takes_unproven: false,
            tls: None,
        };
        Self::with(options, listener, limits, answering)
    }

    /// Starts a node with explicit transport options.
    pub(crate) fn with(
        options: TransportOptions,
        listener: TcpListener,
        limits: Limits,
        answering: Answering,
    ) -> Self {
        let node = options.node;
        let handler = Arc::new(Recorder::new(answering));
        let serving: Arc<dyn Handler> = Arc::<Recorder>::clone(&handler);
        let transport = Transport::start(limits, options, listener, serving).unwrap();
        Self { transport, handler, node }
    }

    /// Starts node 1 and connects it to a node 2 that responds according to `answering`.
    pub(crate) async fn pair(answering: Answering) -> (Self, Self) {
        let one = Self::start(NodeId(1), Limits::default(), Answering::Echo).await;
        let two = Self::start(NodeId(2), Limits::default(), answering).await;
        one.knows(&two).await;
        (one, two)
    }

    /// Registers `other` as a peer and waits for the connection.
    pub(crate) async fn knows(&self, other: &Self) {
        self.transport.set_peer(other.node, &other.transport.local_address().to_string());
        await_that("they are connected", || self.transport.reachable(other.node).is_ok()).await;
    }

    /// Waits until a lane to the other is connected.
    pub(crate) async fn has_lane(&self, other: &Self, lane: Lane) {
        let connected = || self.transport.is_connected(other.node, lane);
        await_that("the connection is established", connected).await;
    }

    /// Calls and waits.
    pub(crate) async fn call(
        &self,
        to: NodeId,
        lane: Lane,
        body: impl Into<Bytes>,
    ) -> Result<Bytes, CallError> {
        self.call_until(to, lane, body, soon()).await
    }

    /// Calls and waits until a deadline.
    pub(crate) async fn call_until(
        &self,
        to: NodeId,
        lane: Lane,
        body: impl Into<Bytes>,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let body = vec![body.into()];
        self.transport.call(to, lane, KIND, GroupId::ZERO, body, deadline).await
    }

    /// Calls in a task.
    #[expect(clippy::disallowed_methods, reason = "the test awaits the handle")]
    pub(crate) fn calling(
        &self,
        to: NodeId,
        lane: Lane,
        body: impl Into<Bytes>,
    ) -> JoinHandle<Result<Bytes, CallError>> {
        let (transport, body) = (self.transport.clone(), vec![body.into()]);
        tokio::spawn(
            async move { transport.call(to, lane, KIND, GroupId::ZERO, body, soon()).await },
        )
    }

    /// Stops the nodes and joins their tasks.
    pub(crate) async fn stop<const N: usize>(nodes: [Self; N]) {
        for node in nodes {
            timeout(PATIENCE, node.transport.shutdown()).await.expect("it shuts down");
        }
    }
}
