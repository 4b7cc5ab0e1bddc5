//! Appends the batches that a connection sends to one partition in the order of their requests.
//! Batches for different partitions do not wait for each other, so pipelined requests can share
//! replication rounds.

use parking_lot::Mutex;
use raft::{GroupId, Offset, ProposalObserver};
use server_core::stages::{self, Stage};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self, Receiver, Sender};

/// For each partition, a channel that closes when the connection's last batch is in the log or has
/// failed.
#[derive(Default)]
pub(super) struct ProduceOrder(Mutex<BTreeMap<GroupId, Receiver<()>>>);

/// The place of a batch in the order of its partition.
pub(super) struct Turn {
    previous: Option<Receiver<()>>,
    successors: Successors,
}

/// Dropping this lets the waiting work start.
struct Successors {
    _next_batch: Sender<()>,
    _next_request: Option<Arc<Sender<()>>>,
}

struct TurnGuard(Mutex<Option<Successors>>);

impl ProduceOrder {
    /// Removes the finished batches. A call for each request limits the entries to those of the
    /// requests in flight.
    pub(super) fn prune(&self) {
        self.0.lock().retain(|_, last| last.try_recv() == Err(TryRecvError::Empty));
    }

    /// Adds a batch to the order of its partition. The batch also holds `next_request` until it is
    /// in the log or has failed.
    pub(super) fn enqueue(&self, group: GroupId, next_request: Option<Arc<Sender<()>>>) -> Turn {
        let (next_batch, finished) = oneshot::channel();
        Turn {
            previous: self.0.lock().insert(group, finished),
            successors: Successors { _next_batch: next_batch, _next_request: next_request },
        }
    }
}

impl Turn {
    /// Waits for the previous batch. The turn ends when the returned observer is notified of the
    /// append, or is dropped.
    pub(super) async fn wait(self) -> Arc<dyn ProposalObserver> {
        if let Some(previous) = self.previous {
            let _stage = stages::begin(Stage::Turn, None);
            drop(previous.await);
        }
        Arc::new(TurnGuard(Mutex::new(Some(self.successors))))
    }
}

impl ProposalObserver for TurnGuard {
    fn submitted(&self) {}

    fn placed(&self, _base_offset: Offset) {
        self.0.lock().take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_batch_waits_only_for_earlier_ones_of_its_partition() {
        let order = ProduceOrder::default();
        let [first, mut second, mut third, other] =
            [1, 1, 1, 2].map(|group| order.enqueue(GroupId::new(group), None).wait().boxed());
        let first = first.now_or_never().unwrap();
        assert!(other.now_or_never().is_some());
        order.prune();
        assert_eq!(order.0.lock().len(), 1);

        assert!((&mut second).now_or_never().is_none());
        first.placed(Offset::ZERO);
        let failing = second.now_or_never().unwrap();
        assert!((&mut third).now_or_never().is_none());
        drop(failing);
        assert!(third.now_or_never().is_some());
        order.prune();
        assert!(order.0.lock().is_empty());
    }
}
