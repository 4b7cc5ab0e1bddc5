//! Tracks the records delivered to a member with `delivery=server`, for which the server fetches. This state exists
//! only in the memory of the coordinator's leader. After a failover, consumption resumes at the committed offsets, so
//! delivery is at least once.
//!
//! ```text
//!   received ≤ given (start of last delivery) ≤ position     per partition
//!   ────────┬──────────────────┬─────────────────┬────────►
//!   safe to commit             unconfirmed       next to deliver
//! ```
//!
//! | event after a delivery | outcome |
//! |---|---|
//! | the member confirms the delivery's number | received |
//! | the member passes a different number | lost: the records are redelivered |
//! | the responding node reports that the response arrived | received |
//! | the responding node reports that the response did not arrive | lost: the records are redelivered |
//! | a poll passes no number, although the previous poll did | the process restarted: the records are redelivered |
//! | a client joins again with the member's id | the process restarted: the records are redelivered |
//! | no report, or a report about another delivery | the responding node must be queried first |
//!
//! Sending a delivery therefore never marks it as received, and only received records are committed.
//!
//! Only a member's latest poll can deliver records. Each poll has a ticket, and a delivery for an older ticket is
//! rejected. Tickets and delivery numbers include the leader's term, so those of different leaders never collide.

use super::partitions::Partitions;
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The number of delivery numbers reserved for each term: enough for one per microsecond for an hour. JavaScript
/// numbers are exact up to 2^53, which allows two million terms.
const PER_TERM: u64 = 1 << 32;

/// The delivery state of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deliveries {
    /// The next offset to deliver for each partition whose start position is known.
    positions: BTreeMap<TopicPartition, u64>,
    /// The number of the last delivery.
    number: u64,
    /// The first offset of the last delivery in each partition that it advanced. Empty once the delivery is settled.
    given: BTreeMap<TopicPartition, u64>,
    /// The offsets up to which the member has received records, which may be committed on its behalf.
    received: BTreeMap<TopicPartition, u64>,
    /// The ticket of the latest poll.
    ticket: u64,
    /// The ticket of the poll that made the last delivery.
    delivered: u64,
    /// The node that sent the last delivery to the member.
    by: NodeId,
    /// Whether the member confirms deliveries by number.
    says: bool,
    /// The ids of the topics that the positions belong to.
    topics: BTreeMap<TopicName, Uuid>,
}

/// A report on the last delivery, which accompanies the member's next poll or leave request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Received {
    /// The member confirms the number of the last delivery that it received.
    Named(u64),
    /// The node that sent a delivery reports whether the response reached the client.
    Answer {
        /// The number of the delivery.
        number: u64,
        /// Whether the client received the complete response.
        arrived: bool,
    },
    /// No report is available.
    Untold,
}

/// A delivery whose outcome is unknown and must be queried from the node that sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsettled {
    /// The number of the delivery.
    pub number: u64,
    /// The node that responded to the poll.
    pub by: NodeId,
}

/// The ticket and read positions of one poll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PollStart {
    /// The ticket that identifies the poll.
    pub ticket: u64,
    /// The number of the previous delivery.
    pub number: u64,
    /// The offset to read from in each partition, or `None` if the start position is not known yet.
    pub positions: Vec<(TopicPartition, Option<u64>)>,
}

/// The change that a delivery makes to the position of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advance {
    /// The partition whose position advances.
    pub at: TopicPartition,
    /// The partition's position at the start of the poll.
    pub before: Option<u64>,
    /// The offset at which reading began: `before`, or the reset offset if `before` was unknown or not readable.
    pub from: u64,
    /// The offset after the last delivered record.
    pub next: u64,
}

/// The reason why a delivery was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Denied {
    /// The member started another poll or performed a seek in the meantime.
    Overtaken,
    /// The member no longer owns a partition that was read, or its position has changed.
    Revoked,
}

impl Received {
    /// States that the member has not processed its last delivery. No delivery has the number 0.
    pub const NOTHING: Self = Self::Named(0);
}

impl PollStart {
    /// Returns the term of the leader that started this poll.
    pub const fn term(&self) -> u64 {
        self.ticket / PER_TERM
    }
}

impl Deliveries {
    /// Creates the state of a member that has had no deliveries from the leader of `term`.
    pub fn new(term: u64) -> Self {
        let first = term.saturating_mul(PER_TERM);
        Self {
            positions: BTreeMap::new(),
            number: first,
            given: BTreeMap::new(),
            received: BTreeMap::new(),
            ticket: first,
            delivered: first,
            by: NodeId(0),
            says: false,
            topics: BTreeMap::new(),
        }
    }

    /// Marks the last delivery as received or lost according to the report. Returns whether a delivery was outstanding.
    pub fn settle(&mut self, received: Received) -> Result<bool, Unsettled> {
        self.says = matches!(received, Received::Named(_));
        if self.given.is_empty() {
            return Ok(false);
        }
        let arrived = match received {
            Received::Named(number) => number == self.number,
            Received::Answer { number, arrived } if number == self.number => arrived,
            Received::Answer { .. } | Received::Untold => {
                return Err(Unsettled { number: self.number, by: self.by });
            }
        };
        if !arrived {
            self.take_back();
        }
        for at in std::mem::take(&mut self.given).into_keys() {
            if let Some(next) = self.positions.get(&at) {
                self.received.insert(at, *next);
            }
        }
        Ok(true)
    }

    /// Settles the last delivery at the start of a poll, and returns whether there was one to settle.
    ///
    /// A client that used to confirm deliveries by number and now omits it has lost its state, including the records.
    pub fn settle_for_poll(&mut self, received: Received) -> Result<bool, Unsettled> {
        if self.says && !matches!(received, Received::Named(_)) {
            self.take_back();
        }
        self.settle(received)
    }

    /// Handles a restart of the member's process: the last delivery is redelivered, and open polls deliver nothing.
    pub fn restart(&mut self) {
        self.ticket += 1;
        self.take_back();
    }

    /// Handles a restart of a member that commits manually: reading continues at the committed offsets.
    pub fn restart_at_committed(&mut self) {
        self.restart();
        self.positions.clear();
        self.received.clear();
    }

    /// Moves the positions back to where the unconfirmed delivery began.
    fn take_back(&mut self) {
        self.positions.append(&mut self.given);
    }

    /// Settles the last delivery when the member leaves. It counts as received if the response arrived, unless the
    /// member confirms deliveries by number.
    pub fn part(&mut self, received: Received) -> Result<(), Unsettled> {
        if self.says {
            return Ok(());
        }
        self.settle(received).map(drop)
    }

    /// Returns the offsets that may be committed for the member, which has received all records before them.
    pub fn received(&self) -> &BTreeMap<TopicPartition, u64> {
        &self.received
    }

    /// Records that these offsets have been committed.
    pub fn committed(&mut self, offsets: &BTreeMap<TopicPartition, u64>) {
        self.received.retain(|at, next| offsets.get(at) != Some(next));
    }

    /// Drops the state of partitions that the member no longer owns.
    pub fn keep(&mut self, owned: &Partitions) {
        self.positions.retain(|at, _| owned.contains(at));
        self.given.retain(|at, _| owned.contains(at));
        self.received.retain(|at, _| owned.contains(at));
        let first = |name: &TopicName| TopicPartition::new(name.clone(), PartitionId(0));
        self.topics.retain(|name, _| {
            owned.range(first(name)..).next().is_some_and(|at| at.topic == *name)
        });
    }

    /// Drops the state of topics that were recreated, because their offsets now refer to different records.
    pub fn renew(&mut self, topics: BTreeMap<TopicName, Uuid>) {
        for (name, id) in topics {
            if self.topics.insert(name.clone(), id).is_some_and(|known| known != id) {
                self.positions.retain(|at, _| at.topic != name);
                self.given.retain(|at, _| at.topic != name);
                self.received.retain(|at, _| at.topic != name);
            }
        }
    }

    /// Starts a poll of the `owned` partitions and invalidates all earlier polls.
    pub fn begin_poll(
        &mut self,
        owned: &Partitions,
        committed: impl Fn(&TopicPartition) -> Option<u64>,
    ) -> PollStart {
        self.keep(owned);
        self.ticket += 1;
        let position = |at: &TopicPartition| {
            let position = self.positions.get(at).copied().or_else(|| committed(at));
            (at.clone(), position)
        };
        let positions: Vec<_> = owned.iter().map(position).collect();
        let known = positions.iter().filter_map(|(at, position)| Some((at.clone(), (*position)?)));
        self.positions.extend(known);
        PollStart { ticket: self.ticket, number: self.number, positions }
    }

    /// Returns the next offset to deliver from a partition, if it is known.
    pub fn position(&self, at: &TopicPartition) -> Option<u64> {
        self.positions.get(at).copied()
    }

    /// Moves the positions of the given partitions, invalidating open polls and unconfirmed deliveries from those
    /// partitions.
    pub fn seek(&mut self, to: impl IntoIterator<Item = (TopicPartition, u64)>) {
        self.ticket += 1;
        for (at, offset) in to {
            self.given.remove(&at);
            self.positions.insert(at, offset);
        }
    }

    /// Atomically records what a poll has read as a delivery that node `by` will send, and returns the delivery's
    /// number. A retry after a lost coordinator response returns the same number.
    pub fn deliver(
        &mut self,
        ticket: u64,
        advances: &[Advance],
        owned: &Partitions,
        by: NodeId,
    ) -> Result<u64, Denied> {
        if ticket != self.ticket {
            return Err(Denied::Overtaken);
        }
        if ticket == self.delivered {
            return Ok(self.number);
        }
        let valid = |step: &Advance| {
            owned.contains(&step.at) && self.positions.get(&step.at).copied() == step.before
        };
        if !advances.iter().all(valid) {
            return Err(Denied::Revoked);
        }
        self.delivered = ticket;
        self.by = by;
        if advances.iter().any(|step| step.next > step.from) {
            self.number += 1;
        }
        for step in advances {
            self.positions.insert(step.at.clone(), step.next);
            if step.next > step.from {
                self.given.insert(step.at.clone(), step.from);
            }
        }
        Ok(self.number)
    }
}

#[cfg(test)]
#[path = "deliveries_tests.rs"]
mod tests;
