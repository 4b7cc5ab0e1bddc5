//! Per-client resource limits. A client is an IP address (for IPv6, its /64 network) with its
//! connections. Requests and responses are charged to the budgets of both the address and the
//! connection.
//!
//! ```text
//!   Callers ── Caller ── a connection and its limits
//!     budget           memory reservations and concurrency permits
//!     pool             the bytes that reservations share
//!     decompression    permits for large decompressions
//!     request_time     the thread time that a request uses
//!     unauthenticated  connections that have not authenticated
//!     unfinished_batches  the decompressed batches in which pages have ended
//! ```

mod budget;
mod decompression;
mod pool;
mod request_time;
mod unauthenticated;
mod unfinished_batches;

pub use budget::{
    Budget, ConcurrencyLimit, ConcurrencyPermit, MemoryReservation, ResponseBuffer, StreamLimits,
    with_reservation,
};
pub use decompression::{DecompressionLimiter, INLINE_BYTES_MAX, block_if_large};
pub use pool::MemoryPool;
pub use request_time::timed;
pub use unfinished_batches::UnfinishedBatches;

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use unauthenticated::UnauthenticatedConnections;

/// The minimum interval between log messages about misbehaving clients.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The resource limits of one client address and of each of its connections.
#[derive(Debug, Clone)]
pub struct CallerLimits {
    /// The maximum number of connections per address.
    pub connections: usize,
    /// The maximum bytes of request bodies per address.
    pub request_bytes: usize,
    /// The part of `request_bytes` that one connection may use.
    pub request_bytes_per_connection: usize,
    /// The maximum bytes of responses per address.
    pub response_bytes: usize,
    /// The part of `response_bytes` that one connection may use.
    pub response_bytes_per_connection: usize,
    /// The maximum number of in-flight requests per address, not counting reads.
    pub requests: usize,
    /// The maximum number of in-flight read requests per address.
    pub reads: usize,
    /// The maximum number of streams per address that follow a log.
    pub streams: usize,
    /// The maximum number of streams per address that follow a key or a prefix.
    pub key_streams: usize,
}

/// The connected client addresses. There is at most one entry per open connection.
#[derive(Debug)]
pub struct Callers {
    limits: CallerLimits,
    connected: Mutex<HashMap<IpAddr, AddressState>>,
    unauthenticated: UnauthenticatedConnections,
    /// When a misbehaving client was last logged.
    logged_at: Mutex<Option<Instant>>,
}

/// The memory pools for request bodies and for responses.
#[derive(Debug, Clone)]
struct MemoryPools {
    bodies: MemoryPool,
    responses: MemoryPool,
}

/// The concurrency limits of one address.
#[derive(Debug, Clone)]
struct AddressConcurrencyLimits {
    requests: ConcurrencyLimit,
    reads: ConcurrencyLimit,
    streams: Arc<StreamLimits>,
}

/// The state of an address that has at least one connection.
#[derive(Debug)]
struct AddressState {
    connections: usize,
    pools: MemoryPools,
    concurrency: AddressConcurrencyLimits,
}

/// A handle to one client connection, attached to each of its requests.
#[derive(Debug, Clone)]
pub struct Caller(Arc<Connection>);

#[derive(Debug)]
struct Connection {
    pools: MemoryPools,
    address_pools: MemoryPools,
    concurrency: AddressConcurrencyLimits,
    address: IpAddr,
    callers: Arc<Callers>,
    /// The connection's key in `UnauthenticatedConnections`, where it stays until it is admitted.
    id: u64,
    admitted: Once,
    evicted: CancellationToken,
}

impl Callers {
    /// Creates a registry with no connected clients.
    pub fn new(limits: CallerLimits) -> Self {
        Self {
            limits,
            connected: Mutex::default(),
            unauthenticated: UnauthenticatedConnections::default(),
            logged_at: Mutex::default(),
        }
    }

    /// Returns whether a client error may be logged now. These messages are rate-limited because
    /// any client can cause them.
    pub fn should_log(&self) -> bool {
        let mut logged_at = self.logged_at.lock();
        let is_due = logged_at.is_none_or(|logged_at| logged_at.elapsed() >= LOG_INTERVAL);
        if is_due {
            *logged_at = Some(Instant::now());
        }
        is_due
    }

    /// Waits for a permit for the next connection, evicting overdue unauthenticated connections
    /// while none is free.
    pub async fn acquire_connection(&self, permits: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        self.unauthenticated.acquire_or_evict(permits).await
    }

    /// Registers a new connection. Returns `None` if the address has reached its connection limit.
    pub fn register(self: &Arc<Self>, address: IpAddr) -> Option<Caller> {
        let address = network(address);
        let limits = &self.limits;
        let mut connected = self.connected();
        let state = connected.entry(address).or_insert_with(|| AddressState::new(limits));
        if state.connections >= limits.connections {
            return None;
        }
        state.connections += 1;
        let address_pools = state.pools.clone();
        let concurrency = state.concurrency.clone();
        drop(connected);
        let bodies = limits.request_bytes_per_connection;
        let responses = limits.response_bytes_per_connection;
        let pools = MemoryPools {
            bodies: MemoryPool::new(bodies, "request body bytes of one connection"),
            responses: MemoryPool::new(responses, "response bytes of one connection"),
        };
        let callers = Arc::clone(self);
        let admitted = Once::new();
        let evicted = CancellationToken::new();
        let id = self.unauthenticated.register(evicted.clone());
        let connection = Connection {
            pools,
            address_pools,
            concurrency,
            address,
            callers,
            id,
            admitted,
            evicted,
        };
        Some(Caller(Arc::new(connection)))
    }

    fn connected(&self) -> MutexGuard<'_, HashMap<IpAddr, AddressState>> {
        self.connected.lock()
    }
}

impl AddressState {
    fn new(limits: &CallerLimits) -> Self {
        let bodies = limits.request_bytes;
        let responses = limits.response_bytes;
        let pools = MemoryPools {
            bodies: MemoryPool::new(bodies, "request body bytes of one address"),
            responses: MemoryPool::new(responses, "response bytes of one address"),
        };
        let concurrency = AddressConcurrencyLimits {
            requests: ConcurrencyLimit::new(limits.requests, "in-flight requests of this address"),
            reads: ConcurrencyLimit::new(limits.reads, "in-flight read requests of this address"),
            streams: Arc::new(StreamLimits {
                logs: ConcurrencyLimit::new(
                    limits.streams,
                    "streams that follow a log for this address",
                ),
                keys: ConcurrencyLimit::new(limits.key_streams, "streams of keys for this address"),
            }),
        };
        Self { connections: 0, pools, concurrency }
    }
}

impl Caller {
    /// Marks the connection as authenticated, or as not requiring authentication, so that it can no
    /// longer be evicted.
    pub fn admit(&self) {
        self.0.admitted.call_once(|| self.0.callers.unauthenticated.remove(self.0.id));
    }

    /// Returns a token that is cancelled when the connection is evicted in favour of a new one.
    pub fn evicted(&self) -> CancellationToken {
        self.0.evicted.clone()
    }

    /// Returns the address's limit on read requests if `reads` is true, and otherwise its limit on
    /// other requests.
    pub fn request_limit(&self, reads: bool) -> &ConcurrencyLimit {
        if reads { &self.0.concurrency.reads } else { &self.0.concurrency.requests }
    }

    /// Returns the budget for request bodies: the node-wide budget `node` plus the pools of the
    /// address and connection.
    pub fn body_budget(&self, node: &Budget) -> Budget {
        node.with_pools([&self.0.address_pools.bodies, &self.0.pools.bodies])
    }

    /// Returns the memory that the responses of this connection hold.
    pub fn response_bytes(&self) -> usize {
        self.0.pools.responses.used()
    }

    /// Returns the budget for responses: the node-wide budget `node` plus the limits of the address
    /// and connection.
    pub fn response_budget(&self, node: &Budget) -> Budget {
        let budget = node.with_pools([&self.0.address_pools.responses, &self.0.pools.responses]);
        budget.with_stream_limits(Arc::clone(&self.0.concurrency.streams))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.callers.unauthenticated.remove(self.id);
        let mut connected = self.callers.connected();
        if let Some(address) = connected.get_mut(&self.address) {
            address.connections = address.connections.saturating_sub(1);
            if address.connections == 0 {
                connected.remove(&self.address);
            }
        }
    }
}

/// Returns the address that limits are keyed by. For IPv6 this is the /64 network, since one host
/// can use all of it.
pub fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64)),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const UNIT: usize = 1024;

    fn callers() -> Arc<Callers> {
        let limits = CallerLimits {
            connections: 2,
            request_bytes: 3 * UNIT,
            request_bytes_per_connection: 2 * UNIT,
            response_bytes: UNIT,
            response_bytes_per_connection: UNIT,
            requests: 1,
            reads: 1,
            streams: 1,
            key_streams: 1,
        };
        Arc::new(Callers::new(limits))
    }

    #[test]
    fn the_memory_budget_is_limited_per_address_and_per_connection() {
        let callers = callers();
        let pool = MemoryPool::new(100 * UNIT, "all");
        let all = Budget::new(vec![pool], Arc::new(DecompressionLimiter::new(1, Duration::ZERO)));
        let connect = |text: &str| callers.register(text.parse().unwrap()).unwrap();
        let one = connect("10.0.0.1");
        let two = connect("::ffff:10.0.0.1");
        let other = connect("10.0.0.2");
        let mut first = one.body_budget(&all).reservation();
        first.grow_to(2 * UNIT).unwrap();
        let error = first.grow_to(3 * UNIT).unwrap_err();
        assert!(error.message.contains("one connection"), "{error}");
        let mut second = two.body_budget(&all).reservation();
        second.grow_to(UNIT).unwrap();
        let error = second.grow_to(2 * UNIT).unwrap_err();
        assert!(error.message.contains("one address"), "{error}");
        other.body_budget(&all).reservation().grow_to(2 * UNIT).unwrap();
    }

    #[test]
    fn in_flight_requests_are_limited_per_address() {
        let callers = callers();
        let all = Budget::new(Vec::new(), Arc::new(DecompressionLimiter::new(1, Duration::ZERO)));
        let connect = |text: &str| callers.register(text.parse().unwrap()).unwrap();
        let one = connect("10.0.0.1");
        let two = connect("10.0.0.1");
        let other = connect("10.0.0.2");
        let permit = ConcurrencyPermit::try_acquire([one.request_limit(true)]).unwrap();
        let error = ConcurrencyPermit::try_acquire([two.request_limit(true)]).unwrap_err();
        assert!(error.message.contains("limit of 1 in-flight read requests"), "{error}");
        ConcurrencyPermit::try_acquire([two.request_limit(false)]).unwrap();
        ConcurrencyPermit::try_acquire([other.request_limit(true)]).unwrap();
        drop(permit);
        ConcurrencyPermit::try_acquire([two.request_limit(true)]).unwrap();
        let stream = one.response_budget(&all).try_acquire_stream().unwrap();
        assert!(two.response_budget(&all).try_acquire_stream().is_err());
        other.response_budget(&all).try_acquire_stream().unwrap();
        drop(stream);
    }

    #[test]
    fn an_address_is_removed_when_its_last_connection_closes() {
        let callers = callers();
        let connect = |text: &str| callers.register(text.parse().unwrap());
        let a = connect("fd00:0:0:1::1").unwrap();
        let b = connect("fd00:0:0:1::2").unwrap();
        assert!(connect("fd00:0:0:1::3").is_none(), "an address has two connections at most");
        let c = connect("fd00:0:0:2::1").unwrap();
        assert_eq!(callers.connected().len(), 2);
        drop((a.clone(), a, c));
        assert_eq!(callers.connected().len(), 1);
        drop(b);
        assert!(callers.connected().is_empty());
    }
}
