//! What a change would destroy.

use super::scheduled::JobsAtRisk;
use serde::{Deserialize, Serialize};

/// Everything that a change would destroy, as its dry run reports it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Impact {
    /// The losses, ordered by kind. Empty if the change is harmless.
    pub losses: Vec<Loss>,
    /// Whether the broker refuses the change unless the request has `confirm` or `accept_loss`.
    pub needs_acceptance: bool,
    /// The value of `confirm` that accepts these losses, in these topics and queues, and no others.
    pub confirm: String,
}

/// One consequence of a change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Loss {
    /// What is lost.
    pub kind: LossKind,
    /// The topic in which it is lost. Null if it is hidden from the caller, or if the loss is the
    /// sum of all topics of a group.
    pub topic: Option<String>,
    /// The queue or consumer group that loses it. Null if the loss is the topic's own, or if it is
    /// the sum of readers that are unknown, hidden from the caller or too many to list.
    pub reader: Option<String>,
    /// The number of records or jobs. Null if the count failed, the topic is hidden, or the kind
    /// has none.
    pub count: Option<u64>,
    /// False if `count` is an upper bound, or null because it failed.
    pub is_exact: bool,
    /// The loss as a sentence.
    pub message: String,
}

/// The kind of a [`Loss`].
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum LossKind {
    /// Records are removed.
    #[default]
    Records,
    /// Keys move to other partitions, so that new records can be read before older ones.
    KeyOrder,
    /// Keys of a compacted topic move, so that their old values are never replaced or deleted.
    StaleValues,
    /// A consumer group misses records that it has not read.
    Unread,
    /// A queue skips unfinished jobs, whose records stay in the topic.
    SkippedJobs,
    /// A replaced definition of a queue omits one of its topics.
    Subscription,
    /// The records of unfinished jobs are removed.
    Jobs,
    /// Scheduled jobs are removed or skipped before their delivery time.
    ScheduledJobs,
    /// New jobs can overtake unfinished ones in a queue that is ordered by key.
    JobOrder,
    /// A queue loses its dead-letter topic.
    DeadLetterTopic,
    /// Records of open transactions are removed, so those transactions can commit without them.
    OpenTransactions,
}

impl Impact {
    /// Returns the scheduled jobs among the losses.
    pub fn scheduled_jobs(&self) -> JobsAtRisk {
        let scheduled = self.losses.iter().filter(|loss| loss.kind == LossKind::ScheduledJobs);
        let count =
            |loss: &Loss| JobsAtRisk { jobs: loss.count.unwrap_or(0), is_complete: loss.is_exact };
        scheduled.map(count).sum()
    }
}
