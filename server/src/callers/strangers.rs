//! Connections on which nobody has logged in yet. On a full port they make room, so that strangers with many addresses
//! cannot keep users out by holding connections open.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// How long a connection may take to log in while its port is full.
const LOGIN_MAX: Duration = Duration::from_secs(3);
/// Between two looks at a full port.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Since when each of them is connected, and what ends it.
#[derive(Debug, Default)]
pub(super) struct Strangers {
    connected: Mutex<HashMap<u64, (Instant, CancellationToken)>>,
    entered: AtomicU64,
}

impl Strangers {
    /// Notes a new connection, which ends when the token is cancelled. Returns its number.
    pub(super) fn enter(&self, evicted: CancellationToken) -> u64 {
        let number = self.entered.fetch_add(1, Ordering::Relaxed);
        self.connected.lock().insert(number, (Instant::now(), evicted));
        number
    }

    /// Forgets a connection that has logged in, or has ended.
    pub(super) fn forget(&self, number: u64) {
        self.connected.lock().remove(&number);
    }

    /// Waits for one of a port's places. While there is none, it ends the connections that are overdue.
    pub(super) async fn make_room(&self, places: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        loop {
            if let Ok(place) = timeout(LOOK_EVERY, Arc::clone(places).acquire_owned()).await {
                return place.expect("the places are never closed");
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
