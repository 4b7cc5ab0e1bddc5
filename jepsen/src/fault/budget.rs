//! Tracks which nodes are faulty. At most a minority is faulty at a time, except during an
//! exclusive fault, which may affect more nodes and runs alone.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;

use crate::timeouts::ScaledDeadline;

#[derive(Debug, Default)]
struct FaultyNodes {
    nodes: BTreeSet<u8>,
    /// Whether an exclusive claim is held or pending, which blocks new non-exclusive claims.
    exclusive: bool,
}

/// A limit on the number of nodes that are faulty at the same time.
#[derive(Debug)]
pub struct Budget {
    faulty_max: usize,
    faulty: Mutex<FaultyNodes>,
    freed: Notify,
}

/// A guard that marks nodes as faulty until it is dropped.
#[derive(Debug)]
pub struct Claim {
    budget: Arc<Budget>,
    nodes: BTreeSet<u8>,
}

impl Budget {
    /// Creates a budget that allows `faulty_max` faulty nodes at a time.
    pub fn new(faulty_max: usize) -> Arc<Self> {
        Arc::new(Self { faulty_max, faulty: Mutex::default(), freed: Notify::new() })
    }

    fn lock(&self) -> MutexGuard<'_, FaultyNodes> {
        self.faulty.lock()
    }

    /// Returns whether `node` is unclaimed.
    pub fn is_free(&self, node: u8) -> bool {
        !self.lock().nodes.contains(&node)
    }

    /// Claims `nodes` if they are unclaimed and fit the budget. An `exclusive` claim may have any
    /// number of nodes, provided that no node is claimed.
    pub fn try_claim(self: &Arc<Self>, nodes: &[u8], exclusive: bool) -> Option<Claim> {
        let nodes: BTreeSet<u8> = nodes.iter().copied().collect();
        let mut faulty = self.lock();
        let fits = if exclusive {
            faulty.nodes.is_empty()
        } else {
            !faulty.exclusive
                && faulty.nodes.is_disjoint(&nodes)
                && faulty.nodes.len() + nodes.len() <= self.faulty_max
        };
        if !fits {
            faulty.exclusive |= exclusive;
            return None;
        }
        faulty.exclusive = exclusive;
        faulty.nodes.extend(&nodes);
        drop(faulty);
        Some(Claim { budget: Arc::clone(self), nodes })
    }

    /// Waits until `nodes` can be claimed. Returns `None` on timeout.
    pub async fn claim(
        self: &Arc<Self>,
        nodes: &[u8],
        exclusive: bool,
        timeout: Duration,
    ) -> Option<Claim> {
        let waiting = async {
            loop {
                let freed = self.freed.notified();
                if let Some(claim) = self.try_claim(nodes, exclusive) {
                    return claim;
                }
                freed.await;
            }
        };
        let claimed = ScaledDeadline::after(timeout).within(waiting).await;
        if claimed.is_none() && exclusive {
            self.lock().exclusive = false;
            self.freed.notify_waiters();
        }
        claimed
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut faulty = self.budget.lock();
        for node in &self.nodes {
            faulty.nodes.remove(node);
        }
        if faulty.nodes.is_empty() {
            faulty.exclusive = false;
        }
        drop(faulty);
        self.budget.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT_TIMEOUT: Duration = Duration::from_millis(20);

    #[tokio::test]
    async fn at_most_a_minority_is_faulty_unless_the_fault_is_exclusive() {
        let budget = Budget::new(1);
        let one = budget.try_claim(&[1], false).unwrap();
        assert!(budget.try_claim(&[1], false).is_none() && budget.try_claim(&[2], false).is_none());
        assert!(budget.claim(&[1, 2, 3], true, SHORT_TIMEOUT).await.is_none());
        drop(one);
        let all = budget.claim(&[1, 2, 3], true, SHORT_TIMEOUT).await.unwrap();
        assert!(budget.try_claim(&[2], false).is_none());
        drop(all);
        assert!(budget.try_claim(&[2], false).is_some());
    }

    #[tokio::test]
    async fn waiting_exclusive_fault_is_not_starved() {
        let budget = Budget::new(2);
        let one = budget.try_claim(&[1], false).unwrap();
        assert!(budget.try_claim(&[1, 2, 3], true).is_none());
        assert!(budget.try_claim(&[2], false).is_none());
        drop(one);
        assert!(budget.try_claim(&[1, 2, 3], true).is_some());
    }
}
