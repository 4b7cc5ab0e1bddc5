//! Keeps one lane to one peer connected, writes its calls and reads their replies.
//!
//! The first connection attempt, and the first one after a healthy connection breaks, are immediate, and calls wait for
//! them. If such an attempt fails, calls fail immediately until a later attempt succeeds. An inbound handshake from the
//! peer or a new address triggers an immediate attempt.

use super::backoff::{Backoff, GOOD_AFTER};
use super::calls::Calls;
use super::frame::MessageRole;
use super::handshake::{self, HandshakeResponse};
use super::lane::Lane;
use super::local::LocalNodeContext;
use super::network::{OutboundNetwork, Socket};
use super::node_id::NodeId;
use super::peer::{Peer, Target};
use super::tls::{self, PeerTls, Secured};
use super::wire::{self, FrameReader, FrameWriter};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The number of empty frames that an idle connection sends per `silence_max` period.
const PULSES_PER_SILENCE: u32 = 4;

/// The reason why a connection attempt failed.
enum DialError {
    /// The peer's host refused the connection: no process listens on the port.
    NobodyListens(String),
    /// The peer rejected the handshake.
    Refused(String),
    /// Any other failure; the peer may be slow or partitioned away.
    Failed(String),
}

impl DialError {
    fn why(&self) -> &str {
        match self {
            Self::NobodyListens(why) | Self::Refused(why) | Self::Failed(why) => why,
        }
    }
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::ConnectionRefused {
            Self::NobodyListens(error.to_string())
        } else {
            Self::Failed(error.to_string())
        }
    }
}

/// Runs until it is dropped.
pub(super) async fn run(local: Arc<LocalNodeContext>, peer: Arc<Peer>, lane: Lane) {
    let calls = peer.calls.of(lane);
    let mut target = peer.target();
    let mut backoff = Backoff::new(local.limits.redial_wait_min, local.limits.redial_wait_max);
    let mut connected_at: Option<String> = None;
    let mut why = String::new();
    loop {
        let wait = backoff.next(rand::random());
        if wait.is_zero() {
            calls.open();
        } else {
            calls.away(&why);
            tokio::select! {
                () = sleep(wait) => {}
                _ = target.changed() => {
                    backoff.reset();
                    continue;
                }
            }
        }
        let addresses = target.borrow_and_update().addresses.clone();
        let first = addresses.first().cloned();
        let mut failures: Vec<String> = Vec::new();
        for address in addresses {
            match dial(&local, &peer, lane, &address).await {
                Ok(socket) => {
                    calls.open();
                    peer.connected(&local, lane);
                    let since = Instant::now();
                    let end = tokio::select! {
                        end = converse(&local, calls, lane, socket) => end,
                        () = moved(&mut target, first.as_deref(), &address) => {
                            io::Error::other("the peer's address changed")
                        }
                    };
                    calls.lost(&end.to_string());
                    peer.disconnected(lane, &end);
                    failures = vec![format!("connection lost: {end}")];
                    if since.elapsed() >= GOOD_AFTER {
                        backoff.reset();
                    }
                    connected_at = Some(address);
                    break;
                }
                Err(error) => {
                    failures.push(format!("{address}: {}", error.why()));
                    let why = failures.join("; ");
                    match error {
                        DialError::NobodyListens(_) => {
                            peer.failed(lane, &why);
                            if connected_at.as_ref() == Some(&address) {
                                peer.gone(&local);
                            }
                        }
                        DialError::Refused(_) => peer.refused(lane, &why),
                        DialError::Failed(_) => peer.failed(lane, &why),
                    }
                }
            }
        }
        why = failures.join("; ");
    }
}

async fn dial(
    local: &LocalNodeContext,
    peer: &Peer,
    lane: Lane,
    address: &str,
) -> Result<Secured<Socket>, DialError> {
    let limit = local.limits.handshake_timeout;
    let dialling = async {
        let hello = local.hello(peer.node, peer.disk());
        let mut socket = connect(local, peer.node, address).await?;
        let secret = tls::to_prove(&socket, &local.secret);
        match handshake::greet(&mut socket, lane, &hello, &secret).await? {
            HandshakeResponse::Accepted => {
                peer.has_proved();
                Ok(socket)
            }
            HandshakeResponse::Refused(why) => Err(DialError::Refused(why)),
            HandshakeResponse::Older => {
                let why = "the peer runs an older version that cannot authenticate with the cluster secret";
                Err(DialError::Failed(why.to_owned()))
            }
        }
    };
    match timeout(limit, dialling).await {
        Ok(result) => result,
        Err(_elapsed) => Err(DialError::Failed(format!("handshake timed out after {limit:?}"))),
    }
}

/// Connects using this node's network and TLS configuration.
pub(super) async fn connect(
    local: &LocalNodeContext,
    node: NodeId,
    address: &str,
) -> io::Result<Secured<Socket>> {
    connect_by(&local.dialling, local.tls.as_ref(), node, address).await
}

/// Connects, using TLS if it is configured. While a cluster migrates to TLS, falls back to plaintext for peers that do
/// not support it yet.
pub(super) async fn connect_by(
    dialling: &OutboundNetwork,
    tls: Option<&Arc<dyn PeerTls>>,
    node: NodeId,
    address: &str,
) -> io::Result<Secured<Socket>> {
    let plain = dialling.dial(address).await?;
    let Some(tls) = tls else { return Ok(Secured::Plain(plain)) };
    match tls::connect(plain, tls, node).await {
        Err(error) if tls.takes_plain() && error.kind() != io::ErrorKind::PermissionDenied => {
            dialling.dial(address).await.map(Secured::Plain)
        }
        connected => connected,
    }
}

/// Sends requests and reads replies until the connection fails, and returns the error.
async fn converse(
    local: &LocalNodeContext,
    calls: &Calls,
    lane: Lane,
    socket: Secured<Socket>,
) -> io::Error {
    let idle = local.limits.idle_timeout;
    let pulse = local.limits.silence_max / PULSES_PER_SILENCE;
    let pulse = if lane == Lane::Control { pulse.min(local.limits.sign_of_life) } else { pulse };
    let invalid = tls::until_invalid(local.tls.as_ref(), &socket);
    let (read, write) = wire::split(socket);
    let reader = FrameReader::new(read, Arc::clone(&local.traffic));
    let writer = FrameWriter::new(write, idle, Arc::clone(&local.traffic));
    let ended = tokio::select! {
        ended = write_requests(calls, writer, pulse) => ended,
        ended = read_replies(local, calls, reader) => ended,
        why = invalid => Err(why),
    };
    match ended {
        Err(error) => error,
        Ok(never) => match never {},
    }
}

/// Writes queued requests, and an empty frame as a heartbeat whenever the connection has been idle for `pulse`.
async fn write_requests(
    calls: &Calls,
    mut writer: FrameWriter,
    pulse: Duration,
) -> io::Result<Infallible> {
    loop {
        let frame = timeout(pulse, calls.take_frame()).await;
        writer.write(frame.unwrap_or_default()).await?;
    }
}

async fn read_replies(
    local: &LocalNodeContext,
    calls: &Calls,
    mut reader: FrameReader,
) -> io::Result<Infallible> {
    let idle = local.limits.idle_timeout;
    let mut leaving = false;
    loop {
        while let Some(messages) = reader.next_frame()? {
            for message in messages {
                let message = message.map_err(wire::invalid)?;
                local.traffic.received_message();
                match message.class {
                    MessageRole::Reply => calls.answer(message.correlation, Ok(message.body)),
                    MessageRole::Failure => {
                        let why = String::from_utf8_lossy(&message.body).into_owned();
                        calls.answer(message.correlation, Err(why));
                    }
                    MessageRole::Leaving => {
                        leaving = true;
                        calls.away("the peer is shutting down");
                    }
                    MessageRole::Request | MessageRole::GivenUp => {
                        return Err(wire::invalid("expected a reply, got a request"));
                    }
                }
            }
        }
        if leaving && calls.are_answered() {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the peer is shutting down",
            ));
        }
        let check = calls.owed_since().unwrap_or_else(Instant::now) + idle;
        tokio::select! {
            read = reader.fill() => {
                read?;
                calls.heard(Instant::now());
            }
            () = sleep_until(check) => {
                if calls.owed_since().is_some_and(|since| since.elapsed() >= idle) {
                    let why = format!("the peer sent nothing for {idle:?} with a request pending");
                    return Err(io::Error::new(io::ErrorKind::TimedOut, why));
                }
            }
        }
    }
}

/// Completes when the peer's primary address differs from both `first`, its value at connection time, and the connected
/// address `reached`.
async fn moved(target: &mut watch::Receiver<Target>, first: Option<&str>, reached: &str) {
    while target.changed().await.is_ok() {
        let target = target.borrow_and_update();
        let now = target.addresses.first().map(String::as_str);
        if now != first && now != Some(reached) {
            return;
        }
    }
}
