//! Accepts peer connections, performs the handshake, and starts serving them.

use super::connection_limits::{EstablishedConnections, HandshakeSlot, PendingHandshakes};
use super::handler::Handler;
use super::handshake::{self, HandshakeRejection, Hello, ReceivedHandshake, RejectionCode};
use super::lane::Lane;
use super::local::LocalNodeContext;
use super::network::{Endpoint, Socket};
use super::node_id::NodeId;
use super::peer::Peers;
use super::serving;
use super::tls::{self, Secured};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep, timeout};

/// The delay before retrying a failed accept, for example after running out of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// The period within which the same rejection is logged as a warning only once.
const TELL_AGAIN_AFTER: Duration = Duration::from_mins(1);
/// The maximum number of distinct rejections logged as warnings per period.
const TOLD_MAX: usize = 16;

/// The key of a connection: source node, target node and lane. A joining node connects to the same peer both by id and
/// with the wildcard id, and those connections must not replace each other.
type ConnectionKey = (NodeId, NodeId, Lane);

/// The accepting side of a transport.
pub(super) struct Listener {
    local: Arc<LocalNodeContext>,
    peers: Arc<Peers>,
    handler: Arc<dyn Handler>,
    greetings: Arc<PendingHandshakes>,
    current: EstablishedConnections<ConnectionKey>,
    told: Mutex<LoggedRejections>,
}

/// The rejections that were logged recently.
struct LoggedRejections {
    since: Instant,
    whys: BTreeSet<String>,
}

impl Listener {
    pub(super) fn new(
        local: Arc<LocalNodeContext>,
        peers: Arc<Peers>,
        handler: Arc<dyn Handler>,
    ) -> Self {
        let (greetings, current) =
            (PendingHandshakes::new(&local.limits), EstablishedConnections::new(&local.limits));
        let told = Mutex::new(LoggedRejections { since: Instant::now(), whys: BTreeSet::new() });
        Self { local, peers, handler, greetings, current, told }
    }

    /// Accepts connections until the node starts to shut down.
    pub(super) async fn run(self: Arc<Self>, endpoint: Endpoint) {
        loop {
            let accepted = tokio::select! {
                accepted = endpoint.accept() => accepted,
                () = self.local.leaving.cancelled() => return,
            };
            match accepted {
                Ok((socket, from)) => {
                    let listener = Arc::clone(&self);
                    // Take the slot before spawning, so that slots are ordered by arrival.
                    let place = self.greetings.enter(from.ip());
                    self.local.tasks.spawn("inbound connection", async move {
                        if let Some((socket, greeting)) = listener.accept(socket, from, place).await
                        {
                            listener.serve(socket, from.ip(), &greeting).await;
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!("accepting a connection failed: {error}");
                    sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    /// Performs the handshake. Returns `None` if it failed or the peer was rejected.
    async fn accept(
        &self,
        socket: Socket,
        from: SocketAddr,
        place: HandshakeSlot,
    ) -> Option<(Secured<Socket>, ReceivedHandshake)> {
        let greeting = timeout(self.local.limits.handshake_timeout, self.greet(socket, from));
        match place.taken.run_until_cancelled(greeting).await {
            Some(Ok(Ok(Ok(greeted)))) => return Some(greeted),
            Some(Ok(Ok(Err(why)))) => self.tell(&format!("rejected a connection: {why}")),
            Some(Ok(Err(error))) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.tell(&format!("rejected a connection from {}: {error}", from.ip()));
            }
            Some(Ok(Err(error))) => tracing::debug!(%from, "handshake failed: {error}"),
            Some(Err(_elapsed)) => tracing::debug!(%from, "handshake timed out"),
            None => tracing::debug!(%from, "handshake evicted by newer connections"),
        }
        None
    }

    async fn greet(
        &self,
        socket: Socket,
        from: SocketAddr,
    ) -> io::Result<Result<(Secured<Socket>, ReceivedHandshake), String>> {
        socket.tune()?;
        let (mut socket, certified) = tls::accept(socket, self.local.tls.as_ref()).await?;
        let secret = &tls::to_prove(&socket, &self.local.secret);
        let greeting = handshake::receive(&mut socket, secret).await?;
        let judged = speaks_for_itself(&greeting.hello, certified)
            .and_then(|()| self.judge(&greeting, from.ip()));
        let judged = match judged {
            Ok(()) => self.runs_once(&greeting.hello).await,
            refused @ Err(_) => refused,
        };
        let told = judged.as_ref().err().map(|refused| refused.told);
        handshake::answer(&mut socket, &greeting, secret, told).await?;
        Ok(judged.map(|()| (socket, greeting)).map_err(|refused| refused.why))
    }

    fn judge(&self, greeting: &ReceivedHandshake, from: IpAddr) -> Result<(), HandshakeRejection> {
        let hello = &greeting.hello;
        if let Err(refused) = hello.fits(self.local.node, self.local.disk, self.local.cluster()) {
            let is_meant = refused.told == RejectionCode::Unwanted;
            if is_meant && hello.means_another_disk(self.local.disk) {
                self.local
                    .known_with_another_disk
                    .get_or_init(|| (hello.from, refused.why.clone()));
            }
            return Err(refused);
        }
        let room = || self.current.room((hello.from, hello.to, greeting.lane), from);
        let admitted = self.handler.admit(hello).and_then(|()| room());
        admitted.map_err(|why| HandshakeRejection { told: RejectionCode::Unwanted, why })
    }

    /// Rejects a second live process with the same node id. One of the two runs on a copy of the other's data
    /// directory, so entries acknowledged by one would be missing from the other.
    async fn runs_once(&self, hello: &Hello) -> Result<(), HandshakeRejection> {
        let Some(peer) = self.peers.get(hello.from) else { return Ok(()) };
        if hello.run.is_nil() || !peer.runs_besides(hello.run, self.local.limits.sign_of_life).await
        {
            return Ok(());
        }
        let (node, address) = (hello.from, &hello.address);
        let why = format!(
            "node {node} is already running, and another process at {address} claims to be node {node} with a copy of \
             its data directory. Stop that process, or give it an empty directory and its own node id"
        );
        Err(HandshakeRejection { told: RejectionCode::RunsTwice, why })
    }

    /// Logs why a peer was rejected. Repeats are logged at debug level, because the peer keeps retrying.
    fn tell(&self, why: &str) {
        let is_news = {
            let mut told = self.told.lock().expect("nothing panics under this lock");
            if told.since.elapsed() >= TELL_AGAIN_AFTER {
                *told = LoggedRejections { since: Instant::now(), whys: BTreeSet::new() };
            }
            told.whys.len() < TOLD_MAX && told.whys.insert(why.to_owned())
        };
        if is_news {
            tracing::warn!("{why}");
        } else {
            tracing::debug!("{why}");
        }
    }

    async fn serve(&self, socket: Secured<Socket>, address: IpAddr, greeting: &ReceivedHandshake) {
        let ReceivedHandshake { lane, hello, .. } = greeting;
        let (lane, from) = (*lane, hello.from);
        let peer = self.peers.get(from);
        let _connected = peer.map(|peer| {
            peer.greeted(hello);
            peer.connected_by(hello.run)
        });
        let key = (from, hello.to, lane);
        let replaced = self.current.replace(key, address);
        let invalid = tls::until_invalid(self.local.tls.as_ref(), &socket);
        let serving = async {
            tokio::select! {
                end = serving::run(&self.local, &self.peers, &self.handler, greeting, socket) => end,
                why = invalid => why,
            }
        };
        let calls = (lane == Lane::Call).then(|| self.local.callers.token());
        match replaced.run_until_cancelled(serving).await {
            Some(end) if end.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(peer = %from, ?lane, "connection from node {from} closed: {end}");
            }
            Some(end) => tracing::debug!(peer = %from, ?lane, "inbound connection ended: {end}"),
            None => tracing::debug!(peer = %from, ?lane, "inbound connection replaced"),
        }
        self.current.ended(key, &replaced);
        drop(calls);
    }
}

/// Checks that the node id in the handshake matches the one in the peer's certificate.
fn speaks_for_itself(hello: &Hello, certified: Option<NodeId>) -> Result<(), HandshakeRejection> {
    match certified {
        Some(node) if node != hello.from && !planted!(PeerUnchecked) => {
            let from = hello.from;
            let why =
                format!("a peer with the certificate of node {node} claims to be node {from}");
            Err(HandshakeRejection { told: RejectionCode::Unwanted, why })
        }
        Some(_) | None => Ok(()),
    }
}

impl Hello {
    /// Returns the advertised address if it includes a port.
    pub(super) fn reached_at(&self) -> Option<&str> {
        (self.address.contains(':')).then_some(self.address.as_str())
    }
}
