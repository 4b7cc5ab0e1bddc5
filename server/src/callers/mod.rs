//! Who is at the other end of a connection, as far as budgets go: an address (of IPv6 its network of 64 bits)
//! and one of its connections. Requests and answers are charged to the budgets of both.
//!
//! ```text
//!   Callers ── Caller ── a connection, and what it may take
//!     budget      bytes and places, counted as they are used
//!     inflations  turns of large inflations
//!     busy        how long work keeps its thread busy
//!     strangers   connections that have not logged in
//! ```

mod budget;
mod busy;
mod inflations;
mod strangers;

pub(crate) use budget::{Answer, Budget, Place, Places, Purse, Share, counted};
pub(crate) use busy::timed;
pub(crate) use inflations::{AT_ONCE_BYTES, Inflations, beside};

use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};
use strangers::Strangers;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// Between two lines of the log about what is wrong with callers.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// What one address, and one connection of it, may take.
#[derive(Debug, Clone)]
pub(crate) struct CallerLimits {
    /// Connections of one address.
    pub(crate) connections: usize,
    /// Bytes of the requests of one address.
    pub(crate) bodies_bytes: usize,
    /// Of these, bytes of the requests of one connection.
    pub(crate) bodies_bytes_per_connection: usize,
    /// Bytes of the answers to one address.
    pub(crate) answers_bytes: usize,
    /// Of these, bytes of the answers on one connection.
    pub(crate) answers_bytes_per_connection: usize,
    /// Requests of one address being answered.
    pub(crate) requests: usize,
    /// Requests of one address being answered that read.
    pub(crate) reads: usize,
    /// Streams to one address that follow a log.
    pub(crate) follows: usize,
}

/// The addresses that are connected; at most one each connection.
#[derive(Debug)]
pub(crate) struct Callers {
    limits: CallerLimits,
    connected: Mutex<HashMap<IpAddr, Address>>,
    strangers: Strangers,
    /// When the log was told last what is wrong with one of them.
    told: Mutex<Option<Instant>>,
}

/// What requests and answers are counted in.
#[derive(Debug, Clone)]
struct Purses {
    bodies: Purse,
    answers: Purse,
}

/// The places of one address.
#[derive(Debug, Clone)]
struct Seats {
    requests: Places,
    reads: Places,
    follows: Places,
}

/// What an address has while it is connected.
#[derive(Debug)]
struct Address {
    connections: usize,
    purses: Purses,
    seats: Seats,
}

/// One connection. Requests carry it.
#[derive(Debug, Clone)]
pub(crate) struct Caller(Arc<Connection>);

#[derive(Debug)]
struct Connection {
    own: Purses,
    of_address: Purses,
    seats: Seats,
    address: IpAddr,
    callers: Arc<Callers>,
    /// Its number among the strangers, until it is admitted.
    number: u64,
    admitted: Once,
    evicted: CancellationToken,
}

impl Callers {
    /// The callers of a node that starts: none.
    pub(crate) fn new(limits: CallerLimits) -> Self {
        Self {
            limits,
            connected: Mutex::default(),
            strangers: Strangers::default(),
            told: Mutex::default(),
        }
    }

    /// Whether the log may be told once more what is wrong with a caller: anybody can make that happen.
    pub(crate) fn may_tell(&self) -> bool {
        let mut told = self.told.lock();
        let may = told.is_none_or(|told| told.elapsed() >= TELL_EVERY);
        if may {
            *told = Some(Instant::now());
        }
        may
    }

    /// Waits for a place for the next connection; those that were never admitted make room for it.
    pub(crate) async fn place(&self, places: &Arc<Semaphore>) -> OwnedSemaphorePermit {
        self.strangers.make_room(places).await
    }

    /// Somebody connects, unless the address has as many connections as it may.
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
        let own = Purses {
            bodies: Purse::new(bodies, "the bytes of request bodies of one connection"),
            answers: Purse::new(answers, "the bytes of answers on one connection"),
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
        let purses = Purses {
            bodies: Purse::new(bodies, "the bytes of request bodies of one address"),
            answers: Purse::new(answers, "the bytes of answers to one address"),
        };
        let seats = Seats {
            requests: Places::new(limits.requests, "requests of this address being answered"),
            reads: Places::new(limits.reads, "requests of this address that read being answered"),
            follows: Places::new(limits.follows, "streams that follow a log for this address"),
        };
        Self { connections: 0, purses, seats }
    }
}

impl Caller {
    /// Notes that somebody has logged in on it, or need not: from now on it keeps its place.
    pub(crate) fn admit(&self) {
        self.0.admitted.call_once(|| self.0.callers.strangers.forget(self.0.number));
    }

    /// Cancelled when it has to make room for others.
    pub(crate) fn evicted(&self) -> CancellationToken {
        self.0.evicted.clone()
    }

    /// The places of its address for requests that read, or for others.
    pub(crate) fn seats(&self, reads: bool) -> &Places {
        if reads { &self.0.seats.reads } else { &self.0.seats.requests }
    }

    /// What request bodies are counted in, besides the whole budget of `all`.
    pub(crate) fn bodies(&self, all: &Budget) -> Budget {
        all.with([&self.0.of_address.bodies, &self.0.own.bodies])
    }

    /// What answers are counted in, besides the whole budget of `all`.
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

/// Whoever has one address of IPv6 has 2^64 of them.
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
    fn an_address_has_a_part_of_the_budget_and_a_connection_a_part_of_that() {
        let callers = callers();
        let purse = Purse::new(100 * UNIT, "all");
        let all = Budget::new(vec![purse], Arc::new(Inflations::new(1, Duration::ZERO)));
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
    fn an_address_has_a_part_of_the_places() {
        let callers = callers();
        let all = Budget::new(Vec::new(), Arc::new(Inflations::new(1, Duration::ZERO)));
        let enter = |text: &str| callers.enter(text.parse().unwrap()).unwrap();
        let (one, two, other) = (enter("10.0.0.1"), enter("10.0.0.1"), enter("10.0.0.2"));
        let taken = Place::take([one.seats(true)]).unwrap();
        let error = Place::take([two.seats(true)]).unwrap_err();
        assert!(error.message.contains("there are 1 requests of this address"), "{error}");
        Place::take([two.seats(false)]).unwrap();
        Place::take([other.seats(true)]).unwrap();
        drop(taken);
        Place::take([two.seats(true)]).unwrap();
        let stream = one.answers(&all).follow().unwrap();
        assert!(two.answers(&all).follow().is_err());
        other.answers(&all).follow().unwrap();
        drop(stream);
    }

    #[test]
    fn who_is_gone_is_forgotten() {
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
