//! Per-client resource limits. A client is an IP address (for IPv6, its /64 network) with its connections. Requests and
//! responses are charged to the budgets of both the address and the connection.
//!
//! ```text
//!   Callers ── Caller ── a connection and its limits
//!     budget           memory reservations and concurrency permits
//!     decompression    permits for large decompressions
//!     request_time     the thread time that a request uses
//!     unauthenticated  connections that have not authenticated
//! ```

mod budget;
mod decompression;
mod request_time;
mod unauthenticated;

pub(crate) use budget::{
    Budget, ConcurrencyLimit, ConcurrencyPermit, MemoryPool, MemoryReservation, ResponseBuffer,
    counted,
};
pub(crate) use decompression::{AT_ONCE_BYTES, DecompressionLimiter, beside};
pub(crate) use request_time::timed;

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use unauthenticated::UnauthenticatedConnections;

/// The minimum interval between log messages about misbehaving clients.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// The resource limits of one client address and of each of its connections.
#[derive(Debug, Clone)]
pub(crate) struct CallerLimits {
    /// The maximum number of connections per address.
    pub(crate) connections: usize,
    /// The maximum bytes of request bodies per address.
    pub(crate) bodies_bytes: usize,
    /// The part of `bodies_bytes` that one connection may use.
    pub(crate) bodies_bytes_per_connection: usize,
    /// The maximum bytes of responses per address.
    pub(crate) answers_bytes: usize,
    /// The part of `answers_bytes` that one connection may use.
    pub(crate) answers_bytes_per_connection: usize,
    /// The maximum number of in-flight requests per address, not counting reads.
    pub(crate) requests: usize,
    /// The maximum number of in-flight read requests per address.
    pub(crate) reads: usize,
    /// The maximum number of streams per address that follow a log.
    pub(crate) follows: usize,
}

/// The connected client addresses. There is at most one entry per open connection.
#[derive(Debug)]
pub(crate) struct Callers {
    limits: CallerLimits,
    connected: Mutex<HashMap<IpAddr, Address>>,
    strangers: UnauthenticatedConnections,
    /// When a misbehaving client was last logged.
    told: Mutex<Option<Instant>>,
}

/// The memory pools for request bodies and for responses.
#[derive(Debug, Clone)]
struct MemoryPools {
    bodies: MemoryPool,
    answers: MemoryPool,
}

/// The concurrency limits of one address.
#[derive(Debug, Clone)]
struct AddressConcurrencyLimits {
    requests: ConcurrencyLimit,
    reads: ConcurrencyLimit,
    follows: ConcurrencyLimit,
}

/// The state of an address that has at least one connection.
#[derive(Debug)]
struct Address {
    connections: usize,
    purses: MemoryPools,
    seats: AddressConcurrencyLimits,
}

/// A handle to one client connection, attached to each of its requests.
#[derive(Debug, Clone)]
pub(crate) struct Caller(Arc<Connection>);

#[derive(Debug)]
struct Connection {
    own: MemoryPools,
    of_address: MemoryPools,
    seats: AddressConcurrencyLimits,
    address: IpAddr,
    callers: Arc<Callers>,
    /// The connection's key in `UnauthenticatedConnections`, where it stays until it is admitted.
    number: u64,
    admitted: Once,
    evicted: CancellationToken,
}

impl Callers {
    /// Creates a registry with no connected clients.
    pub(crate) fn new(limits: CallerLimits) -> Self {
        Self {
            limits,
            connected: Mutex::default(),
            strangers: UnauthenticatedConnections::default(),
            told: Mutex::default(),
        }
    }

    /// Returns whether a client error may be logged now. These messages are rate-limited because any client can cause
    /// them.
    pub(crate) fn may_tell(&self) -> bool {
        let mut told = self.told.lock();
        let may = told.is_none_or(|told| told.elapsed() >= TELL_EVERY);
        if may {
            *told = Some(Instant::now());
        }
        may
    }

    /// Waits for a permit for the next connection, evicting overdue unauthenticated connections while none is free.
    pub(crate) async fn place(&self, places: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        self.strangers.make_room(places).await
    }

    /// Registers a new connection. Returns `None` if the address has reached its connection limit.
    pub(crate) fn enter(self: &Arc<Self>, address: IpAddr) -> Option<Caller> {
        let (address, limits) = (network(address), &self.limits);
        let mut connected = self.connected();
        let known = connected.entry(address).or_insert_with(|| Address::new(limits));
        if known.connections >= limits.connections {
            return None;
        }
        known.connections += 1;
        let (of_address, seats) = (known.purses.clone(), known.seats.clone());
        drop(connected);
        let bodies = limits.bodies_bytes_per_connection;
        let answers = limits.answers_bytes_per_connection;
        let own = MemoryPools {
            bodies: MemoryPool::new(bodies, "request body bytes of one connection"),
            answers: MemoryPool::new(answers, "response bytes of one connection"),
        };
        let (callers, admitted, evicted) =
            (Arc::clone(self), Once::new(), CancellationToken::new());
        let number = self.strangers.enter(evicted.clone());
        let connection =
            Connection { own, of_address, seats, address, callers, number, admitted, evicted };
        Some(Caller(Arc::new(connection)))
    }

    fn connected(&self) -> MutexGuard<'_, HashMap<IpAddr, Address>> {
        self.connected.lock()
    }
}

impl Address {
    fn new(limits: &CallerLimits) -> Self {
        let bodies = limits.bodies_bytes;
        let answers = limits.answers_bytes;
        let purses = MemoryPools {
            bodies: MemoryPool::new(bodies, "request body bytes of one address"),
            answers: MemoryPool::new(answers, "response bytes of one address"),
        };
        let seats = AddressConcurrencyLimits {
            requests: ConcurrencyLimit::new(limits.requests, "in-flight requests of this address"),
            reads: ConcurrencyLimit::new(limits.reads, "in-flight read requests of this address"),
            follows: ConcurrencyLimit::new(
                limits.follows,
                "streams that follow a log for this address",
            ),
        };
        Self { connections: 0, purses, seats }
    }
}

impl Caller {
    /// Marks the connection as authenticated, or as not requiring authentication, so that it can no longer be evicted.
    pub(crate) fn admit(&self) {
        self.0.admitted.call_once(|| self.0.callers.strangers.forget(self.0.number));
    }

    /// Returns a token that is cancelled when the connection is evicted in favour of a new one.
    pub(crate) fn evicted(&self) -> CancellationToken {
        self.0.evicted.clone()
    }

    /// Returns the address's limit on read requests if `reads` is true, and otherwise its limit on other requests.
    pub(crate) fn seats(&self, reads: bool) -> &ConcurrencyLimit {
        if reads { &self.0.seats.reads } else { &self.0.seats.requests }
    }

    /// Returns the budget for request bodies: the node-wide budget `all` plus the pools of the address and connection.
    pub(crate) fn bodies(&self, all: &Budget) -> Budget {
        all.with([&self.0.of_address.bodies, &self.0.own.bodies])
    }

    /// Returns the budget for responses: the node-wide budget `all` plus the limits of the address and connection.
    pub(crate) fn answers(&self, all: &Budget) -> Budget {
        let purses = all.with([&self.0.of_address.answers, &self.0.own.answers]);
        purses.with_follows(&self.0.seats.follows)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.callers.strangers.forget(self.number);
        let mut connected = self.callers.connected();
        if let Some(address) = connected.get_mut(&self.address) {
            address.connections = address.connections.saturating_sub(1);
            if address.connections == 0 {
                connected.remove(&self.address);
            }
        }
    }
}

/// Returns the address that limits are keyed by. For IPv6 this is the /64 network, since one host can use all of it.
pub(crate) fn network(address: IpAddr) -> IpAddr {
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
            bodies_bytes: 3 * UNIT,
            bodies_bytes_per_connection: 2 * UNIT,
            answers_bytes: UNIT,
            answers_bytes_per_connection: UNIT,
            requests: 1,
            reads: 1,
            follows: 1,
        };
        Arc::new(Callers::new(limits))
    }

    #[test]
    fn the_memory_budget_is_limited_per_address_and_per_connection() {
        let callers = callers();
        let purse = MemoryPool::new(100 * UNIT, "all");
        let all = Budget::new(vec![purse], Arc::new(DecompressionLimiter::new(1, Duration::ZERO)));
        let enter = |text: &str| callers.enter(text.parse().unwrap()).unwrap();
        let (one, two, other) = (enter("10.0.0.1"), enter("::ffff:10.0.0.1"), enter("10.0.0.2"));
        let mut of_one = one.bodies(&all).share();
        of_one.cover(2 * UNIT).unwrap();
        let error = of_one.cover(3 * UNIT).unwrap_err();
        assert!(error.message.contains("one connection"), "{error}");
        let mut of_two = two.bodies(&all).share();
        of_two.cover(UNIT).unwrap();
        let error = of_two.cover(2 * UNIT).unwrap_err();
        assert!(error.message.contains("one address"), "{error}");
        other.bodies(&all).share().cover(2 * UNIT).unwrap();
    }

    #[test]
    fn in_flight_requests_are_limited_per_address() {
        let callers = callers();
        let all = Budget::new(Vec::new(), Arc::new(DecompressionLimiter::new(1, Duration::ZERO)));
        let enter = |text: &str| callers.enter(text.parse().unwrap()).unwrap();
        let (one, two, other) = (enter("10.0.0.1"), enter("10.0.0.1"), enter("10.0.0.2"));
        let taken = ConcurrencyPermit::take([one.seats(true)]).unwrap();
        let error = ConcurrencyPermit::take([two.seats(true)]).unwrap_err();
        assert!(error.message.contains("limit of 1 in-flight read requests"), "{error}");
        ConcurrencyPermit::take([two.seats(false)]).unwrap();
        ConcurrencyPermit::take([other.seats(true)]).unwrap();
        drop(taken);
        ConcurrencyPermit::take([two.seats(true)]).unwrap();
        let stream = one.answers(&all).follow().unwrap();
        assert!(two.answers(&all).follow().is_err());
        other.answers(&all).follow().unwrap();
        drop(stream);
    }

    #[test]
    fn an_address_is_removed_when_its_last_connection_closes() {
        let callers = callers();
        let enter = |text: &str| callers.enter(text.parse().unwrap());
        let (a, b) = (enter("fd00:0:0:1::1").unwrap(), enter("fd00:0:0:1::2").unwrap());
        assert!(enter("fd00:0:0:1::3").is_none(), "an address has two connections at most");
        let c = enter("fd00:0:0:2::1").unwrap();
        assert_eq!(callers.connected().len(), 2);
        drop((a.clone(), a, c));
        assert_eq!(callers.connected().len(), 1);
        drop(b);
        assert!(callers.connected().is_empty());
    }
}
