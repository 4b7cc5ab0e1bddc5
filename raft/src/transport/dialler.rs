//! Keeps one connection class to one peer connected, writes its calls and reads their replies.
//!
//! The first connection attempt, and the first one after a healthy connection breaks, are
//! immediate, and calls wait for them. If such an attempt fails, calls fail immediately until a
//! later attempt succeeds. An inbound handshake from the peer or a new address triggers an
//! immediate attempt.

use super::addresses::{AddressSearch, Cause, DialError, summarize};
use super::backoff::{Backoff, HEALTHY_AFTER};
use super::calls::PendingCalls;
use super::frame::MessageRole;
use super::handshake::{self, HandshakeRejection, HandshakeResponse, Hello};
use super::lane::{ConnectionClass, ConnectionCode};
use super::local::LocalNodeContext;
use super::network::{OutboundNetwork, Socket};
use super::node_id::NodeId;
use super::peer::{DialTarget, Peer};
use super::tls::{self, PeerTls, Secured};
use super::wire::{self, FrameReader, FrameWriter};
use futures::future::join_all;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use uuid::Uuid;

/// The number of empty frames that an idle connection sends per `silence_max` period.
const HEARTBEATS_PER_TIMEOUT: u32 = 4;

/// Runs until it is dropped.
pub(super) async fn run(local: Arc<LocalNodeContext>, peer: Arc<Peer>, class: ConnectionClass) {
    let calls = peer.calls.of(class);
    let mut target = peer.target();
    let mut backoff = Backoff::new(local.limits.redial_wait_min, local.limits.redial_wait_max);
    let mut last_address: Option<String> = None;
    let mut search = AddressSearch::default();
    let mut reason = String::new();
    loop {
        let delay = backoff.next_delay(rand::random());
        if delay.is_zero() {
            calls.open();
        } else {
            calls.mark_unavailable(&reason);
            tokio::select! {
                () = sleep(delay) => {}
                _ = target.changed() => {
                    backoff.reset();
                    continue;
                }
            }
        }
        let addresses = target.borrow_and_update().addresses.clone();
        let primary = addresses.first().cloned();
        let mut failures: Vec<String> = Vec::new();
        for address in addresses {
            match dial(&local, &peer, class.into(), &address, &mut search).await {
                Ok((socket, has_alternatives)) => {
                    calls.open();
                    peer.on_connected(&local, class);
                    let established_at = Instant::now();
                    let cause = tokio::select! {
                        cause = run_connection(&local, calls, class, socket) => cause,
                        () = address_changed(&mut target, primary.as_deref(), &address) => {
                            io::Error::other("the peer's address changed")
                        }
                        () = peer.next_address.notified(), if has_alternatives => {
                            io::Error::other("trying the next address of the name")
                        }
                    };
                    calls.fail_written(&cause.to_string());
                    peer.on_disconnected(class, &cause);
                    failures = vec![format!("connection lost: {cause}")];
                    if established_at.elapsed() >= HEALTHY_AFTER {
                        backoff.reset();
                    }
                    last_address = Some(address);
                    break;
                }
                Err(DialError { cause, reason }) => {
                    failures.push(format!("{address}: {reason}"));
                    let reason = failures.join("; ");
                    match cause {
                        Cause::Io(io::ErrorKind::ConnectionRefused) => {
                            peer.on_dial_failed(class, &reason);
                            if last_address.as_ref() == Some(&address) {
                                peer.on_exited(&local);
                            }
                        }
                        Cause::Rejected(code) => {
                            peer.set_refuses_secret(false);
                            peer.on_rejected(class, &HandshakeRejection { code, reason });
                        }
                        Cause::SecretRefused => {
                            peer.set_refuses_secret(true);
                            peer.on_dial_failed(class, &reason);
                        }
                        Cause::Io(_) | Cause::OlderVersion => peer.on_dial_failed(class, &reason),
                    }
                }
            }
        }
        reason = failures.join("; ");
    }
}

/// Connects to the peer at any address of `name`. Also returns whether the name has several.
pub(super) async fn dial(
    local: &LocalNodeContext,
    peer: &Peer,
    code: ConnectionCode,
    name: &str,
    search: &mut AddressSearch,
) -> Result<(Secured<Socket>, bool), DialError> {
    let addresses = local.network.resolve(name, local.limits.handshake_timeout).await?;
    let has_alternatives = addresses.len() > 1;
    let hello = local.hello(peer.node, peer.disk());
    let attempt = |address| dial_address(local, &hello, code, address);
    let socket = search.connect(peer.node, addresses, attempt).await?;
    peer.set_refuses_secret(false);
    peer.mark_authenticated();
    Ok((socket, has_alternatives))
}

/// Checks that a node at some address of `name` accepts this node, and that none rejects it
/// finally. The inner error is the reason for a rejection.
pub(super) async fn probe(
    local: &LocalNodeContext,
    name: &str,
) -> io::Result<Result<(), DialError>> {
    let addresses = local.network.resolve(name, local.limits.handshake_timeout).await?;
    let hello = &local.hello(NodeId::WHOEVER, Uuid::nil());
    let attempts = addresses.into_iter().map(|address| async move {
        let result =
            dial_address(local, hello, ConnectionClass::Control.into(), address.clone()).await;
        result.map(drop).map_err(|error| (address, error))
    });
    let results = join_all(attempts).await;
    let is_accepted = results.iter().any(Result::is_ok);
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    if is_accepted && !failures.iter().any(|(_, error)| error.cause.is_final()) {
        return Ok(Ok(()));
    }
    let DialError { cause, reason } = summarize(failures, None);
    match cause {
        Cause::Rejected(_) | Cause::OlderVersion => Ok(Err(DialError { cause, reason })),
        Cause::SecretRefused => Err(io::Error::new(io::ErrorKind::PermissionDenied, reason)),
        Cause::Io(kind) => Err(io::Error::new(kind, reason)),
    }
}

/// Connects to one resolved address, and performs the handshake.
async fn dial_address(
    local: &LocalNodeContext,
    hello: &Hello,
    code: ConnectionCode,
    address: String,
) -> Result<Secured<Socket>, DialError> {
    let handshake_timeout = local.limits.handshake_timeout;
    let attempt = async {
        let mut socket =
            connect_with(&local.network, local.tls.as_ref(), hello.to, &address).await?;
        let secret = tls::handshake_secret(&socket, &local.secret);
        match handshake::initiate(&mut socket, code, hello, &secret).await {
            Ok(HandshakeResponse::Accepted) => Ok(socket),
            Ok(HandshakeResponse::Rejected(rejection)) => Err(rejection.into()),
            Ok(HandshakeResponse::OlderVersion) => {
                let reason = "the peer runs an older version that cannot authenticate with the cluster secret";
                Err(DialError { cause: Cause::OlderVersion, reason: reason.to_owned() })
            }
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                Err(DialError { cause: Cause::SecretRefused, reason: error.to_string() })
            }
            Err(error) => Err(error.into()),
        }
    };
    timeout(handshake_timeout, attempt).await.unwrap_or_else(|_elapsed| {
        let reason = format!("handshake timed out after {handshake_timeout:?}");
        Err(DialError { cause: Cause::Io(io::ErrorKind::TimedOut), reason })
    })
}

/// Connects, using TLS if it is configured. While a cluster migrates to TLS, falls back to
/// plaintext for peers that do not support it yet.
pub(super) async fn connect_with(
    network: &OutboundNetwork,
    tls: Option<&Arc<dyn PeerTls>>,
    node: NodeId,
    address: &str,
) -> io::Result<Secured<Socket>> {
    let plain = network.dial(address).await?;
    let Some(tls) = tls else { return Ok(Secured::Plain(plain)) };
    match tls::connect(plain, tls, node).await {
        Err(error) if tls.takes_plain() && error.kind() != io::ErrorKind::PermissionDenied => {
            network.dial(address).await.map(Secured::Plain)
        }
        result => result,
    }
}

/// Sends requests and reads replies until the connection fails, and returns the error.
pub(super) async fn run_connection(
    local: &LocalNodeContext,
    calls: &PendingCalls,
    class: ConnectionClass,
    socket: Secured<Socket>,
) -> io::Error {
    let idle_timeout = local.limits.idle_timeout;
    let interval = local.limits.silence_max / HEARTBEATS_PER_TIMEOUT;
    let interval = if class == ConnectionClass::Control {
        interval.min(local.limits.sign_of_life)
    } else {
        interval
    };
    let cert_invalidated = tls::until_invalid(local.tls.as_ref(), &socket);
    let (read, write) = wire::split(socket);
    let reader = FrameReader::new(read, Arc::clone(&local.traffic));
    let writer = FrameWriter::new(write, idle_timeout, Arc::clone(&local.traffic));
    let result = tokio::select! {
        result = write_requests(calls, writer, interval) => result,
        result = read_replies(local, calls, reader) => result,
        error = cert_invalidated => Err(error),
    };
    match result {
        Err(error) => error,
        Ok(never) => match never {},
    }
}

/// Writes queued requests, and an empty frame as a heartbeat whenever the connection has been idle
/// for `interval`.
async fn write_requests(
    calls: &PendingCalls,
    mut writer: FrameWriter,
    interval: Duration,
) -> io::Result<!> {
    loop {
        let frame = timeout(interval, calls.take_frame()).await;
        writer.write(frame.unwrap_or_default()).await?;
    }
}

async fn read_replies(
    local: &LocalNodeContext,
    calls: &PendingCalls,
    mut reader: FrameReader,
) -> io::Result<!> {
    let idle_timeout = local.limits.idle_timeout;
    let mut is_draining = false;
    loop {
        while let Some(messages) = reader.next_frame()? {
            for message in messages {
                let message = message.map_err(wire::invalid)?;
                local.traffic.received_message();
                match message.role {
                    MessageRole::Reply => calls.complete(message.correlation, Ok(message.body)),
                    MessageRole::Failure => {
                        let reason = String::from_utf8_lossy(&message.body).into_owned();
                        calls.complete(message.correlation, Err(calls.unanswered(reason)));
                    }
                    MessageRole::GoAway => {
                        is_draining = true;
                        calls.mark_unavailable("the peer is shutting down");
                    }
                    MessageRole::Request | MessageRole::Cancel => {
                        return Err(wire::invalid("expected a reply, got a request"));
                    }
                }
            }
        }
        if is_draining && calls.is_drained() {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the peer is shutting down",
            ));
        }
        let deadline = calls.silent_since().unwrap_or_else(Instant::now) + idle_timeout;
        tokio::select! {
            read = reader.fill() => {
                read?;
                calls.record_activity(Instant::now());
            }
            () = sleep_until(deadline) => {
                if calls.silent_since().is_some_and(|since| since.elapsed() >= idle_timeout) {
                    let reason = format!("the peer sent nothing for {idle_timeout:?} with a request pending");
                    return Err(io::Error::new(io::ErrorKind::TimedOut, reason));
                }
            }
        }
    }
}

/// Completes when the peer's primary address differs from both `primary`, its value at connection
/// time, and the connected address `connected`.
pub(super) async fn address_changed(
    target: &mut watch::Receiver<DialTarget>,
    primary: Option<&str>,
    connected: &str,
) {
    while target.changed().await.is_ok() {
        let target = target.borrow_and_update();
        let current = target.addresses.first().map(String::as_str);
        if current != primary && current != Some(connected) {
            return;
        }
    }
}
