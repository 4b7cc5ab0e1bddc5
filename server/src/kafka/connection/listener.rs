//! Accepts connections up to a limit and serves each until the client disconnects or the node stops.

use crate::broker::{Identity, LoginPolicy};
use crate::client_limits::Caller;
use crate::kafka::close_reason::CloseReason;
use crate::kafka::login::Login;
use crate::kafka::pending_retries::PendingRetries;
use crate::kafka::state::{Client, KafkaState};
use crate::security::tls::until_invalid;
use parking_lot::Mutex;
use raft::transport::{Endpoint, Secured, Socket, begins_with_tls};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The backoff after `accept` fails with a system error, such as running out of file descriptors.
const BREATH: Duration = Duration::from_millis(50);
/// The maximum delay before closing a connection that exceeds a quota. The delay keeps the client from reconnecting
/// immediately.
const REFUSAL_DELAY_MAX: Duration = Duration::from_secs(1);
/// The timeout for protocol detection and the TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The time that in-flight requests get to complete during shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);

/// Serves a listener until the node stops, then waits for in-flight requests until the grace period ends.
pub(in crate::kafka) async fn listen(listener: Endpoint, name: Arc<str>, state: KafkaState) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = state.stopping.cancelled() => break,
            // Reap finished connection tasks. A panic has already been logged.
            Some(_ended) = connections.join_next() => continue,
            accepted = accept(&listener, &state) => accepted,
        };
        match accepted {
            Ok((stream, from, place)) => {
                let serving = serve_one(stream, from, Arc::clone(&name), state.clone());
                connections.spawn(async move {
                    serving.await;
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept Kafka connections");
                sleep(BREATH).await;
            }
        }
    }
    drop(listener);
    let all = async { while connections.join_next().await.is_some() {} };
    let in_time = timeout(SHUTDOWN_GRACE, all).await.is_ok();
    if !in_time {
        tracing::warn!(open = connections.len(), "closing Kafka connections that are still in use");
    }
    connections.shutdown().await;
}

async fn accept(
    listener: &Endpoint,
    state: &KafkaState,
) -> io::Result<(Socket, SocketAddr, impl Sized + use<>)> {
    if state.places.available_permits() == 0 && state.callers.may_tell() {
        let most = state.options.connections_max;
        tracing::warn!(
            "reached the limit of {most} Kafka connections; new clients wait until one closes"
        );
    }
    let place = state.callers.place(&state.places).await;
    let (stream, from) = listener.accept().await?;
    Ok((stream, from, place))
}

async fn serve_one(stream: Socket, from: SocketAddr, listener: Arc<str>, state: KafkaState) {
    if let Err(error) = stream.send_at_once() {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    let ip = from.ip().to_canonical();
    let Some(caller) = state.callers.enter(from.ip()) else {
        if state.callers.may_tell() {
            tracing::warn!(%from, "rejected a Kafka connection: its address has too many connections");
        }
        return;
    };
    if let Err(owed) = state.broker.access().count_connection(ip) {
        if state.callers.may_tell() {
            tracing::warn!(%from, "rejected a Kafka connection: its address exceeded the connection rate quota");
        }
        sleep(owed.min(REFUSAL_DELAY_MAX)).await;
        return;
    }
    let _counted = state.metrics.connection();
    if state.broker.access().policy() != LoginPolicy::Required {
        caller.admit();
    }
    let evicted = caller.evicted();
    evicted
        .run_until_cancelled(Box::pin(serve_caller(stream, from, caller, listener, state)))
        .await;
}

/// Performs the TLS handshake, if any, and serves requests until the connection ends.
async fn serve_caller(
    stream: Socket,
    from: SocketAddr,
    caller: Caller,
    listener: Arc<str>,
    state: KafkaState,
) {
    let ip = from.ip().to_canonical();
    let stream = match timeout(HANDSHAKE_MAX, secured(stream, &state)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            if state.callers.may_tell() {
                tracing::warn!(%from, "rejected a Kafka connection: {error}");
            }
            return;
        }
        Err(_elapsed) => return,
    };
    let tls = state.options.tls.as_ref();
    let certified =
        stream.certificate().zip(tls).and_then(|(it, tls)| Identity::of_certificate(tls, it));
    if certified.as_ref().is_some_and(|it| it.counts(&state.broker.access().table())) {
        caller.admit();
    }
    let client = Client {
        listener,
        host: ip.to_string(),
        ip,
        is_private: stream.is_private(),
        login: Login::new(certified),
        muted_until: Mutex::default(),
        answering: 0.into(),
        caller,
        retries: PendingRetries::default(),
        id_said: OnceLock::new(),
        software: OnceLock::new(),
        state,
    };
    let invalid = until_invalid(client.state.options.tls.as_deref(), stream.chain().to_vec());
    let served = tokio::select! {
        biased;
        why = invalid => Err(CloseReason::Certificate(why)),
        served = serve_requests(stream, &client) => served,
    };
    let Err(why) = served else { return };
    let software = client.software.get();
    let software = software.map(|software| format!("{} {}", software.name, software.version));
    if !matches!(why, CloseReason::Io(_)) && client.state.callers.may_tell() {
        tracing::warn!(%from, software, "closed a Kafka connection: {why}");
    } else {
        tracing::debug!(%from, software, %why, "a connection was closed");
    }
}

async fn serve_requests(stream: Secured<Socket>, client: &Client) -> Result<(), CloseReason> {
    match stream {
        Secured::Plain(Socket::Tcp(mut stream)) => {
            let (read, write) = stream.split();
            super::serve(read, write, client).await
        }
        other @ (Secured::Plain(Socket::Simulated(_)) | Secured::Tls(_)) => {
            let (read, write) = tokio::io::split(other);
            super::serve(read, write, client).await
        }
    }
}

/// Wraps the connection in TLS if the node has TLS configured and the client starts a handshake.
async fn secured(mut stream: Socket, state: &KafkaState) -> io::Result<Secured<Socket>> {
    let Some(tls) = &state.options.tls else { return Ok(Secured::Plain(stream)) };
    if begins_with_tls(&mut stream).await? {
        return tls.accept(tls.kafka(), stream).await;
    }
    if tls.takes_plain() {
        return Ok(Secured::Plain(stream));
    }
    let why = "the client does not use TLS, which this node requires (security.protocol=SASL_SSL)";
    Err(io::Error::new(io::ErrorKind::PermissionDenied, why))
}
