//! Total and per-address limits on inbound connections, so that no single host can exhaust them.

use super::limits::Limits;
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio_util::sync::CancellationToken;

/// The connections that have not completed the handshake. A new connection is always admitted: at the limit, the oldest
/// is evicted, or the oldest from the same address if that address is at its limit. A real node completes the handshake
/// in milliseconds.
#[derive(Debug)]
pub(super) struct PendingHandshakes {
    all_max: usize,
    per_address_max: usize,
    waiting: Mutex<HandshakeQueue>,
}

#[derive(Debug, Default)]
struct HandshakeQueue {
    next: u64,
    oldest_first: VecDeque<(u64, IpAddr, CancellationToken)>,
}

/// A handshake slot, released on drop.
#[derive(Debug)]
pub(super) struct HandshakeSlot {
    of: Arc<PendingHandshakes>,
    number: u64,
    /// Cancelled when the connection is evicted.
    pub(super) taken: CancellationToken,
}

impl PendingHandshakes {
    pub(super) fn new(limits: &Limits) -> Arc<Self> {
        Arc::new(Self {
            all_max: limits.greetings_max,
            per_address_max: limits.greetings_per_address_max,
            waiting: Mutex::default(),
        })
    }

    pub(super) fn enter(self: &Arc<Self>, from: IpAddr) -> HandshakeSlot {
        let taken = CancellationToken::new();
        let mut waiting = self.lock();
        let number = waiting.next;
        waiting.next += 1;
        let all = &mut waiting.oldest_first;
        let same = |(_, address, _): &(u64, IpAddr, CancellationToken)| *address == from;
        let goes = if all.iter().filter(|one| same(one)).count() >= self.per_address_max {
            all.iter().position(same)
        } else {
            (all.len() >= self.all_max).then_some(0)
        };
        if let Some((.., taken)) = goes.and_then(|at| all.remove(at)) {
            taken.cancel();
        }
        all.push_back((number, from, taken.clone()));
        HandshakeSlot { of: Arc::clone(self), number, taken }
    }

    fn lock(&self) -> MutexGuard<'_, HandshakeQueue> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.of.lock().oldest_first.retain(|(number, ..)| *number != self.number);
    }
}

/// The established connections, keyed by purpose. A new connection closes the previous one with the same key, which the
/// peer has abandoned.
#[derive(Debug)]
pub(super) struct EstablishedConnections<K> {
    all_max: usize,
    per_address_max: usize,
    by_use: Mutex<HashMap<K, (IpAddr, CancellationToken)>>,
}

impl<K: Copy + Eq + Hash> EstablishedConnections<K> {
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            all_max: limits.connections_max,
            per_address_max: limits.connections_per_address_max,
            by_use: Mutex::default(),
        }
    }

    /// Checks that the limits allow another connection.
    pub(super) fn room(&self, key: K, from: IpAddr) -> Result<(), String> {
        let by_use = self.lock();
        if by_use.contains_key(&key) {
            return Ok(());
        }
        let same = by_use.values().filter(|(address, _)| *address == from).count();
        if by_use.len() >= self.all_max || same >= self.per_address_max {
            let all = by_use.len();
            return Err(format!(
                "too many peer connections: {all} are open, {same} of them from {from}; the limits \
                 are {} in total and {} per address",
                self.all_max, self.per_address_max
            ));
        }
        Ok(())
    }

    /// Registers a connection and closes the previous one with the same key. Returns the token that closes the new one.
    pub(super) fn replace(&self, key: K, from: IpAddr) -> CancellationToken {
        let token = CancellationToken::new();
        if let Some((_, former)) = self.lock().insert(key, (from, token.clone())) {
            former.cancel();
        }
        token
    }

    /// Releases the slot of a closed connection, unless a newer connection has replaced it.
    pub(super) fn ended(&self, key: K, token: &CancellationToken) {
        if !token.is_cancelled() {
            self.lock().remove(&key);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<K, (IpAddr, CancellationToken)>> {
        self.by_use.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn limits() -> Limits {
        Limits {
            greetings_max: 3,
            greetings_per_address_max: 2,
            connections_max: 3,
            connections_per_address_max: 2,
            ..Limits::default()
        }
    }

    #[test]
    fn oldest_pending_handshake_is_evicted_at_the_limit() {
        let greetings = PendingHandshakes::new(&limits());
        let one = greetings.enter(address(1));
        let two = greetings.enter(address(2));
        let three = greetings.enter(address(2));
        let four = greetings.enter(address(2));
        assert!(two.taken.is_cancelled(), "its address reached the per-address limit");
        assert!(!one.taken.is_cancelled() && !three.taken.is_cancelled());
        let five = greetings.enter(address(3));
        assert!(one.taken.is_cancelled(), "the total limit was reached");
        drop(three);
        let six = greetings.enter(address(3));
        assert!([&four, &five, &six].iter().all(|place| !place.taken.is_cancelled()));
    }

    #[test]
    fn connection_limits_apply_in_total_and_per_address() {
        let current = EstablishedConnections::new(&limits());
        let first = current.replace("a", address(1));
        current.replace("b", address(1));
        assert!(current.room("c", address(1)).unwrap_err().contains("2 of them from 10.0.0.1"));
        assert_eq!(current.room("a", address(1)), Ok(()), "a replacement needs no new slot");
        current.replace("c", address(2));
        assert!(current.room("d", address(3)).is_err());
        current.ended("a", &first);
        assert_eq!(current.room("d", address(3)), Ok(()));
        assert_eq!(current.lock().len(), 2, "closed connections are removed");
    }

    #[test]
    fn closing_a_replaced_connection_keeps_the_newer_one_registered() {
        let current = EstablishedConnections::new(&limits());
        let older = current.replace("a", address(1));
        let newer = current.replace("a", address(1));
        assert!(older.is_cancelled());
        current.ended("a", &older);
        assert_eq!(current.lock().len(), 1);
        current.ended("a", &newer);
        assert_eq!(current.lock().len(), 0);
    }
}
