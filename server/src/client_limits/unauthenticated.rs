//! Tracks connections that have not authenticated yet. They are evicted when a listener reaches its connection limit,
//! so that unauthenticated clients with many addresses cannot lock users out by holding connections open.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The time that a connection has to authenticate while its listener is at the connection limit.
const LOGIN_MAX: Duration = Duration::from_secs(3);
/// The interval between eviction checks while a listener is at the connection limit.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The unauthenticated connections, each with its connection time and the token that closes it.
#[derive(Debug, Default)]
pub(super) struct UnauthenticatedConnections {
    connected: Mutex<HashMap<u64, (Instant, CancellationToken)>>,
    entered: AtomicU64,
}

impl UnauthenticatedConnections {
    /// Registers a new connection, which closes when `evicted` is cancelled, and returns its number.
    pub(super) fn enter(&self, evicted: CancellationToken) -> u64 {
        let number = self.entered.fetch_add(1, Ordering::Relaxed);
        self.connected.lock().insert(number, (Instant::now(), evicted));
        number
    }

    /// Removes a connection that has authenticated or closed.
    pub(super) fn forget(&self, number: u64) {
        self.connected.lock().remove(&number);
    }

    /// Waits for one of a listener's connection permits. While none is free, evicts connections that have not
    /// authenticated within `LOGIN_MAX`.
    pub(super) async fn make_room(&self, places: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        loop {
            if let Ok(place) = timeout(LOOK_EVERY, Arc::clone(places).acquire_owned()).await {
                return place.expect("the connection semaphore is never closed");
            }
            let mut connected = self.connected.lock();
            for (_, (_, evicted)) in
                connected.extract_if(|_, (since, _)| since.elapsed() >= LOGIN_MAX)
            {
                evicted.cancel();
            }
        }
    }
}
