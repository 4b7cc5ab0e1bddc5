//! Accepts peer connections, performs the handshake, and starts serving them.

use super::connection_limits::{EstablishedConnections, HandshakeSlot, PendingHandshakes};
use super::handler::Handler;
use super::handshake::{self, HandshakeRejection, Hello, ReceivedHandshake, RejectionCode};
use super::lane::{ConnectionClass, ConnectionCode};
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
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The period within which the same rejection is logged as a warning only once.
const WARNING_INTERVAL: Duration = Duration::from_mins(1);
/// The maximum number of distinct rejections logged as warnings per period.
const WARNINGS_MAX: usize = 16;

/// The key of a connection: source node, target node and code. A joining node connects to the same
/// peer both by id and with the wildcard id, and those connections must not replace each other.
type ConnectionKey = (NodeId, NodeId, ConnectionCode);

/// The accepting side of a transport.
pub(super) struct Listener {
    local: Arc<LocalNodeContext>,
    peers: Arc<Peers>,
    handler: Arc<dyn Handler>,
    handshakes: Arc<PendingHandshakes>,
    connections: EstablishedConnections<ConnectionKey>,
    logged: Mutex<LoggedRejections>,
}

/// The rejections that were logged recently.
struct LoggedRejections {
    since: Instant,
    reasons: BTreeSet<String>,
}

impl Listener {
    pub(super) fn new(
        local: Arc<LocalNodeContext>,
        peers: Arc<Peers>,
        handler: Arc<dyn Handler>,
    ) -> Self {
        let handshakes = PendingHandshakes::new(&local.limits);
        let connections = EstablishedConnections::new(&local.limits);
        let logged =
            Mutex::new(LoggedRejections { since: Instant::now(), reasons: BTreeSet::new() });
        Self { local, peers, handler, handshakes, connections, logged }
    }

    /// Accepts connections until the node starts to shut down.
    pub(super) async fn run(self: Arc<Self>, endpoint: Endpoint) {
        loop {
            let accepted = tokio::select! {
                accepted = endpoint.accept() => accepted,
                () = self.local.draining.cancelled() => return,
            };
            match accepted {
                Ok((socket, from)) => {
                    let listener = Arc::clone(&self);
                    // Take the slot before spawning, so that slots are ordered by arrival.
                    let slot = self.handshakes.admit(from.ip());
                    self.local.tasks.spawn("inbound connection", async move {
                        if let Some((socket, handshake)) = listener.accept(socket, from, slot).await
                        {
                            listener.serve(socket, from.ip(), &handshake).await;
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!("accepting a connection failed: {error}");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Performs the handshake. Returns `None` if it failed or the peer was rejected.
    async fn accept(
        &self,
        socket: Socket,
        from: SocketAddr,
        slot: HandshakeSlot,
    ) -> Option<(Secured<Socket>, ReceivedHandshake)> {
        let handshake =
            timeout(self.local.limits.handshake_timeout, self.perform_handshake(socket, from));
        match slot.evicted.run_until_cancelled(handshake).await {
            Some(Ok(Ok(Ok(accepted)))) => return Some(accepted),
            // Only the dialler knows whether this is a fault, and reports it if so. Peers keep
            // dialling a removed node, whose replacement often has its address.
            Some(Ok(Ok(Err(HandshakeRejection { code: RejectionCode::WrongNode, reason })))) => {
                tracing::debug!("rejected a connection: {reason}");
            }
            Some(Ok(Ok(Err(HandshakeRejection { reason, .. })))) => {
                self.log_rejection(&format!("rejected a connection: {reason}"));
            }
            Some(Ok(Err(error))) if error.kind() == io::ErrorKind::PermissionDenied => {
                self.log_rejection(&format!("rejected a connection from {}: {error}", from.ip()));
            }
            Some(Ok(Err(error))) => tracing::debug!(%from, "handshake failed: {error}"),
            Some(Err(_elapsed)) => tracing::debug!(%from, "handshake timed out"),
            None => tracing::debug!(%from, "handshake evicted by newer connections"),
        }
        None
    }

    async fn perform_handshake(
        &self,
        socket: Socket,
        from: SocketAddr,
    ) -> io::Result<Result<(Secured<Socket>, ReceivedHandshake), HandshakeRejection>> {
        socket.configure()?;
        let (mut socket, cert_node) = tls::accept(socket, self.local.tls.as_ref()).await?;
        let secret = &tls::handshake_secret(&socket, &self.local.secret);
        let received = handshake::receive(&mut socket, secret).await?;
        let verdict = check_certificate_identity(&received.hello, cert_node)
            .and_then(|()| self.check_admission(&received, from.ip()));
        let verdict = match verdict {
            Ok(()) => self.check_not_duplicate(&received.hello).await,
            rejection @ Err(_) => rejection,
        };
        let code = verdict.as_ref().err().map(|rejection| rejection.code);
        handshake::respond(&mut socket, &received, secret, code).await?;
        Ok(verdict.map(|()| (socket, received)))
    }

    fn check_admission(
        &self,
        handshake: &ReceivedHandshake,
        from: IpAddr,
    ) -> Result<(), HandshakeRejection> {
        let hello = &handshake.hello;
        if let Err(rejection) =
            hello.check_target(self.local.node, self.local.disk, self.local.cluster())
        {
            if rejection.code == RejectionCode::WrongDisk {
                self.local.disk_mismatch.get_or_init(|| (hello.from, rejection.reason.clone()));
            }
            return Err(rejection);
        }
        let key = (hello.from, hello.to, handshake.code);
        let check_capacity = || {
            if handshake.code.is_extra_data() {
                self.connections.check_spare_capacity(key, from)
            } else {
                self.connections.check_capacity(key, from)
            }
        };
        self.handler.admit(hello).and_then(|()| check_capacity())
    }

    /// Rejects a second live process with the same node id. One of the two runs on a copy of the
    /// other's data directory, so entries acknowledged by one would be missing from the other.
    async fn check_not_duplicate(&self, hello: &Hello) -> Result<(), HandshakeRejection> {
        let Some(peer) = self.peers.get(hello.from) else { return Ok(()) };
        if hello.run.is_nil()
            || !peer.has_other_process(hello.run, self.local.limits.sign_of_life).await
        {
            return Ok(());
        }
        let node = hello.from;
        let address = &hello.address;
        let reason = format!(
            "node {node} is already running, and another process at {address} claims to be node {node} with a copy of \
             its data directory. Stop that process, or give it an empty directory and its own node id"
        );
        Err(HandshakeRejection { code: RejectionCode::DuplicateNode, reason })
    }

    /// Logs why a peer was rejected. Repeats are logged at debug level, because the peer keeps
    /// retrying.
    fn log_rejection(&self, reason: &str) {
        let is_new = {
            let mut logged = self.logged.lock().expect("nothing panics under this lock");
            if logged.since.elapsed() >= WARNING_INTERVAL {
                *logged = LoggedRejections { since: Instant::now(), reasons: BTreeSet::new() };
            }
            logged.reasons.len() < WARNINGS_MAX && logged.reasons.insert(reason.to_owned())
        };
        if is_new {
            tracing::warn!("{reason}");
        } else {
            tracing::debug!("{reason}");
        }
    }

    async fn serve(&self, socket: Secured<Socket>, address: IpAddr, handshake: &ReceivedHandshake) {
        let ReceivedHandshake { class, hello, .. } = handshake;
        let class = *class;
        let from = hello.from;
        let peer = self.peers.get(from);
        let _guard = peer.map(|peer| {
            peer.on_inbound_handshake(hello);
            peer.track_inbound(hello.run)
        });
        let key = (from, hello.to, handshake.code);
        let replaced = self.connections.replace(key, address);
        let cert_invalidated = tls::until_invalid(self.local.tls.as_ref(), &socket);
        let serving = async {
            tokio::select! {
                cause = serving::run(&self.local, &self.peers, &self.handler, handshake, socket) => cause,
                error = cert_invalidated => error,
            }
        };
        let drain_token =
            (class == ConnectionClass::Call).then(|| self.local.call_connections.token());
        match replaced.run_until_cancelled(serving).await {
            Some(cause) if cause.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(peer = %from, lane = ?class, "connection from node {from} closed: {cause}");
            }
            Some(cause) => {
                tracing::debug!(peer = %from, lane = ?class, "inbound connection ended: {cause}");
            }
            None => tracing::debug!(peer = %from, lane = ?class, "inbound connection replaced"),
        }
        self.connections.release(key, &replaced);
        drop(drain_token);
    }
}

/// Checks that the node id in the handshake matches the one in the peer's certificate.
fn check_certificate_identity(
    hello: &Hello,
    cert_node: Option<NodeId>,
) -> Result<(), HandshakeRejection> {
    if planted!(PeerUnchecked) {
        return Ok(());
    }
    match cert_node {
        Some(node) if node != hello.from => {
            let from = hello.from;
            let reason =
                format!("a peer with the certificate of node {node} claims to be node {from}");
            Err(HandshakeRejection { code: RejectionCode::NotAdmitted, reason })
        }
        Some(_) | None => Ok(()),
    }
}

impl Hello {
    /// Returns the advertised address if it includes a port.
    pub(super) fn advertised_address(&self) -> Option<&str> {
        (self.address.contains(':')).then_some(self.address.as_str())
    }
}
