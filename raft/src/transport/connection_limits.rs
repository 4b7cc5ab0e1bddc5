//! Total and per-address limits on inbound connections, so that no single host can exhaust them.

use super::handshake::HandshakeRejection;
use super::limits::Limits;
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio_util::sync::CancellationToken;

/// The connections that have not completed the handshake. A new connection is always admitted: at
/// the limit, the oldest is evicted, or the oldest from the same address if that address is at its
/// limit. A real node completes the handshake in milliseconds.
#[derive(Debug)]
pub(super) struct PendingHandshakes {
    total_max: usize,
    per_address_max: usize,
    queue: Mutex<HandshakeQueue>,
}

#[derive(Debug, Default)]
struct HandshakeQueue {
    next_id: u64,
    oldest_first: VecDeque<(u64, IpAddr, CancellationToken)>,
}

/// A handshake slot, released on drop.
#[derive(Debug)]
pub(super) struct HandshakeSlot {
    handshakes: Arc<PendingHandshakes>,
    id: u64,
    /// Cancelled when the connection is evicted.
    pub(super) evicted: CancellationToken,
}

impl PendingHandshakes {
    pub(super) fn new(limits: &Limits) -> Arc<Self> {
        Arc::new(Self {
            total_max: limits.greetings_max,
            per_address_max: limits.greetings_per_address_max,
            queue: Mutex::default(),
        })
    }

    pub(super) fn admit(self: &Arc<Self>, from: IpAddr) -> HandshakeSlot {
        let evicted = CancellationToken::new();
        let mut queue = self.lock();
        let id = queue.next_id;
        queue.next_id += 1;
        let pending = &mut queue.oldest_first;
        let is_same_address = |(_, address, _): &(u64, IpAddr, CancellationToken)| *address == from;
        let victim = if pending.iter().filter(|entry| is_same_address(entry)).count()
            >= self.per_address_max
        {
            pending.iter().position(is_same_address)
        } else {
            (pending.len() >= self.total_max).then_some(0)
        };
        if let Some((.., evicted)) = victim.and_then(|index| pending.remove(index)) {
            evicted.cancel();
        }
        pending.push_back((id, from, evicted.clone()));
        HandshakeSlot { handshakes: Arc::clone(self), id, evicted }
    }

    fn lock(&self) -> MutexGuard<'_, HandshakeQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.handshakes.lock().oldest_first.retain(|(id, ..)| *id != self.id);
    }
}

/// The established connections, keyed by purpose. A new connection closes the previous one with the
/// same key, which the peer has abandoned.
#[derive(Debug)]
pub(super) struct EstablishedConnections<K> {
    total_max: usize,
    per_address_max: usize,
    by_key: Mutex<HashMap<K, (IpAddr, CancellationToken)>>,
}

impl<K: Copy + Eq + Hash> EstablishedConnections<K> {
    pub(super) fn new(limits: &Limits) -> Self {
        Self {
            total_max: limits.connections_max,
            per_address_max: limits.connections_per_address_max,
            by_key: Mutex::default(),
        }
    }

    /// Checks that the limits allow another connection.
    pub(super) fn check_capacity(&self, key: K, from: IpAddr) -> Result<(), HandshakeRejection> {
        self.check(key, from, self.total_max, self.per_address_max)
    }

    /// Checks that an optional connection leaves half of each limit to those that peers need.
    pub(super) fn check_spare_capacity(
        &self,
        key: K,
        from: IpAddr,
    ) -> Result<(), HandshakeRejection> {
        self.check(key, from, self.total_max / 2, self.per_address_max / 2).map_err(|full| {
            HandshakeRejection::not_admitted(format!("{full} for additional data connections"))
        })
    }

    fn check(
        &self,
        key: K,
        from: IpAddr,
        total_max: usize,
        per_address_max: usize,
    ) -> Result<(), HandshakeRejection> {
        let by_key = self.lock();
        if by_key.contains_key(&key) {
            return Ok(());
        }
        let from_address = by_key.values().filter(|(address, _)| *address == from).count();
        if by_key.len() >= total_max || from_address >= per_address_max {
            let total = by_key.len();
            return Err(HandshakeRejection::not_admitted(format!(
                "too many peer connections: {total} are open, {from_address} of them from {from}; the limits \
                 are {total_max} in total and {per_address_max} per address"
            )));
        }
        Ok(())
    }

    /// Registers a connection and closes the previous one with the same key. Returns the token that
    /// closes the new one.
    pub(super) fn replace(&self, key: K, from: IpAddr) -> CancellationToken {
        let token = CancellationToken::new();
        if let Some((_, previous)) = self.lock().insert(key, (from, token.clone())) {
            previous.cancel();
        }
        token
    }

    /// Releases the slot of a closed connection, unless a newer connection has replaced it.
    pub(super) fn release(&self, key: K, token: &CancellationToken) {
        if !token.is_cancelled() {
            self.lock().remove(&key);
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<K, (IpAddr, CancellationToken)>> {
        self.by_key.lock().unwrap_or_else(PoisonError::into_inner)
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
        let handshakes = PendingHandshakes::new(&limits());
        let one = handshakes.admit(address(1));
        let two = handshakes.admit(address(2));
        let three = handshakes.admit(address(2));
        let four = handshakes.admit(address(2));
        assert!(two.evicted.is_cancelled(), "its address reached the per-address limit");
        assert!(!one.evicted.is_cancelled() && !three.evicted.is_cancelled());
        let five = handshakes.admit(address(3));
        assert!(one.evicted.is_cancelled(), "the total limit was reached");
        drop(three);
        let six = handshakes.admit(address(3));
        assert!([&four, &five, &six].iter().all(|slot| !slot.evicted.is_cancelled()));
    }

    #[test]
    fn connection_limits_apply_in_total_and_per_address() {
        let connections = EstablishedConnections::new(&limits());
        let first = connections.replace("a", address(1));
        assert!(connections.check_spare_capacity("b", address(1)).is_err());
        assert_eq!(connections.check_capacity("b", address(1)), Ok(()));
        connections.replace("b", address(1));
        assert!(
            connections
                .check_capacity("c", address(1))
                .unwrap_err()
                .reason
                .contains("2 of them from 10.0.0.1")
        );
        assert_eq!(
            connections.check_capacity("a", address(1)),
            Ok(()),
            "a replacement needs no new slot"
        );
        connections.replace("c", address(2));
        assert!(connections.check_capacity("d", address(3)).is_err());
        connections.release("a", &first);
        assert_eq!(connections.check_capacity("d", address(3)), Ok(()));
        assert_eq!(connections.lock().len(), 2, "closed connections are removed");
    }

    #[test]
    fn closing_a_replaced_connection_keeps_the_newer_one_registered() {
        let connections = EstablishedConnections::new(&limits());
        let older = connections.replace("a", address(1));
        let newer = connections.replace("a", address(1));
        assert!(older.is_cancelled());
        connections.release("a", &older);
        assert_eq!(connections.lock().len(), 1);
        connections.release("a", &newer);
        assert_eq!(connections.lock().len(), 0);
    }
}
