//! Notifications that a group member receives when its assignment changes.

use super::commits::Commits;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use protocol::TopicPartition;
use std::sync::Arc;

/// A change to the partitions assigned to a group member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rebalance {
    /// The consumer starts reading these partitions.
    Assigned(Vec<Arc<TopicPartition>>),
    /// These partitions move to other members after the listener returns. The listener can still
    /// commit their offsets. With automatic commits, the consumer commits them right after the
    /// listener returns.
    Revoked(Vec<Arc<TopicPartition>>),
    /// The member was expelled, typically because its session expired, and no longer owns these
    /// partitions. Their offsets cannot be committed.
    Lost(Vec<Arc<TopicPartition>>),
}

/// A listener for assignment changes, called from within [`poll`](super::Consumer::poll) or
/// [`next`](super::Consumer::next). Any `FnMut(&Rebalance) + Send` closure implements this trait.
pub trait OnRebalance: Send {
    /// Handles an assignment change. The change waits for the returned future, which must therefore
    /// complete within the rebalance timeout.
    fn rebalance<'a>(&'a mut self, event: &'a Rebalance, commits: &'a Commits)
    -> BoxFuture<'a, ()>;
}

impl<F: FnMut(&Rebalance) + Send> OnRebalance for F {
    fn rebalance<'a>(&'a mut self, event: &'a Rebalance, _: &'a Commits) -> BoxFuture<'a, ()> {
        self(event);
        ready(()).boxed()
    }
}
