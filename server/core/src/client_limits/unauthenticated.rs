//! Tracks connections that have not authenticated yet. They are evicted when a listener reaches its
//! connection limit, so that unauthenticated clients with many addresses cannot lock users out by
//! holding connections open.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The time that a connection has to authenticate while its listener is at the connection limit.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval between eviction checks while a listener is at the connection limit.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);

/// The unauthenticated connections, each with its connection time and the token that closes it.
#[derive(Debug, Default)]
pub(super) struct UnauthenticatedConnections {
    connected: Mutex<HashMap<u64, (Instant, CancellationToken)>>,
    next_id: AtomicU64,
}

impl UnauthenticatedConnections {
    /// Registers a new connection, which closes when `evicted` is cancelled, and returns its ID.
    pub(super) fn register(&self, evicted: CancellationToken) -> u64 {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.connected.lock().insert(id, (Instant::now(), evicted));
        id
    }

    /// Removes a connection that has authenticated or closed.
    pub(super) fn remove(&self, id: u64) {
        self.connected.lock().remove(&id);
    }

    /// Waits for one of a listener's connection permits. While none is free, evicts connections
    /// that have not authenticated within `LOGIN_TIMEOUT`.
    pub(super) async fn acquire_or_evict(&self, permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        loop {
            if let Ok(permit) =
                timeout(EVICTION_INTERVAL, Arc::clone(permits).acquire_owned()).await
            {
                return permit.expect("the connection semaphore is never closed");
            }
            let mut connected = self.connected.lock();
            for (_, (_, evicted)) in
                connected.extract_if(|_, (since, _)| since.elapsed() >= LOGIN_TIMEOUT)
            {
                evicted.cancel();
            }
        }
    }
}
