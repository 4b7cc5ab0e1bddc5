//! Accepts connections up to a limit and serves each until the client disconnects or the node
//! stops.

use crate::close_reason::CloseReason;
use crate::login::Login;
use crate::pending_retries::PendingRetries;
use crate::share_sessions::ShareSessions;
use crate::state::{Client, KafkaState};
use parking_lot::Mutex;
use raft::transport::{Endpoint, Secured, Socket, begins_with_tls};
use server_broker::{Connection, ConnectionReads, Identity, LoginPolicy};
use server_core::client_limits::Caller;
use server_core::security::tls::until_invalid;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The backoff after `accept` fails with a system error, such as running out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// The maximum delay before closing a connection that exceeds a quota. The delay keeps the client
/// from reconnecting immediately.
const REJECT_DELAY_MAX: Duration = Duration::from_secs(1);
/// The timeout for protocol detection and the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that in-flight requests get to complete during shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(10);

/// Serves a listener until the node stops, then waits for in-flight requests until the grace period
/// ends.
pub(crate) async fn listen(listener: Endpoint, name: Arc<str>, state: KafkaState) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = state.stopping.cancelled() => break,
            // Reap finished connection tasks. A panic has already been logged.
            Some(_ended) = connections.join_next() => continue,
            accepted = accept(&listener, &state) => accepted,
        };
        match accepted {
            Ok((stream, from, permit)) => {
                let connection = serve_connection(stream, from, Arc::clone(&name), state.clone());
                connections.spawn(async move {
                    connection.await;
                    drop(permit);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept Kafka connections");
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    drop(listener);
    let drain = async { while connections.join_next().await.is_some() {} };
    let is_drained = timeout(SHUTDOWN_GRACE, drain).await.is_ok();
    if !is_drained {
        tracing::warn!(open = connections.len(), "closing Kafka connections that are still in use");
    }
    connections.shutdown().await;
}

async fn accept(
    listener: &Endpoint,
    state: &KafkaState,
) -> io::Result<(Socket, SocketAddr, impl Sized + use<>)> {
    if state.connection_permits.available_permits() == 0 && state.callers.should_log() {
        let limit = state.options.connections_max;
        tracing::warn!(
            "reached the limit of {limit} Kafka connections; new clients wait until one closes"
        );
    }
    let permit = state.callers.acquire_connection(&state.connection_permits).await;
    let (stream, from) = listener.accept().await?;
    Ok((stream, from, permit))
}

async fn serve_connection(stream: Socket, from: SocketAddr, listener: Arc<str>, state: KafkaState) {
    if let Err(error) = stream.set_nodelay() {
        tracing::debug!(%error, "cannot set TCP_NODELAY");
    }
    let ip = from.ip().to_canonical();
    let Some(caller) = state.callers.register(from.ip()) else {
        if state.callers.should_log() {
            tracing::warn!(%from, "rejected a Kafka connection: its address has too many connections");
        }
        return;
    };
    if let Err(throttle) = state.broker.access().count_connection(ip) {
        if state.callers.should_log() {
            tracing::warn!(%from, "rejected a Kafka connection: its address exceeded the connection rate quota");
        }
        sleep(throttle.min(REJECT_DELAY_MAX)).await;
        return;
    }
    let _gauge_guard = state.metrics.track_connection();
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
    let connection = Connection::accepted();
    let stream = match timeout(HANDSHAKE_TIMEOUT, negotiate_tls(stream, &state)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            if state.callers.should_log() {
                tracing::warn!(%from, "rejected a Kafka connection: {error}");
            }
            return;
        }
        Err(_elapsed) => return,
    };
    let tls = state.options.tls.as_ref();
    let cert_identity = stream
        .certificate()
        .zip(tls)
        .and_then(|(certificate, tls)| Identity::of_certificate(tls, certificate));
    if cert_identity.as_ref().is_some_and(|it| it.is_valid(&state.broker.access().table())) {
        caller.admit();
    }
    let client = Client {
        listener,
        host: ip.to_string(),
        ip,
        is_private: stream.is_encrypted(),
        login: Login::new(cert_identity),
        muted_until: Mutex::default(),
        current_api: 0.into(),
        caller,
        connection,
        retries: PendingRetries::default(),
        fetch_session: Mutex::default(),
        reads: ConnectionReads::default(),
        share_sessions: ShareSessions::new(&state.share_sessions),
        first_client_id: OnceLock::new(),
        software: OnceLock::new(),
        state,
    };
    let invalidation = until_invalid(client.state.options.tls.as_deref(), stream.chain().to_vec());
    let result = tokio::select! {
        biased;
        reason = invalidation => Err(CloseReason::Certificate(reason)),
        result = serve_requests(stream, &client) => result,
    };
    let Err(reason) = result else { return };
    let software = client.software.get();
    let software = software.map(|software| format!("{} {}", software.name, software.version));
    if !matches!(reason, CloseReason::Io(_)) && client.state.callers.should_log() {
        tracing::warn!(%from, software, "closed a Kafka connection: {reason}");
    } else {
        tracing::debug!(%from, software, why = %reason, "a connection was closed");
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
async fn negotiate_tls(mut stream: Socket, state: &KafkaState) -> io::Result<Secured<Socket>> {
    let Some(tls) = &state.options.tls else { return Ok(Secured::Plain(stream)) };
    if begins_with_tls(&mut stream).await? {
        return tls.accept(tls.kafka(), stream).await;
    }
    if tls.allows_plaintext() {
        return Ok(Secured::Plain(stream));
    }
    let reason =
        "the client does not use TLS, which this node requires (security.protocol=SASL_SSL)";
    Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
}
