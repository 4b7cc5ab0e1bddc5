//! Deliveries to a member with `delivery=server`, for which the server fetches: volatile, at the coordinator's leader. When
//! that one dies reading goes on at the committed offsets, so a record is delivered at least once.
//!
//! ```text
//!   received ≤ given (the last delivery's begin) ≤ position     per partition
//!   ────────┬──────────────────┬─────────────────┬────────►
//!   commit what is here        may be lost       comes next
//! ```
//!
//! | what is told of the last delivery | |
//! |---|---|
//! | the member names it | it was received |
//! | the member names another | it was lost on the way: its records are given again |
//! | the node that answered says that the answer arrived | it was received |
//! | the node that answered says that it did not | it was lost on the way |
//! | a poll names none, though the poll before it named one | the process was restarted: its records are given again |
//! | the member's id is used to join again | the process was restarted: its records are given again |
//! | nothing, or something of another delivery | that node is to be asked first |
//!
//! So nothing counts as received because it was sent, and nothing is committed that nobody has.
//!
//! Only the newest poll of a member gives something: each has a ticket, and a delivery for an older one
//! is refused. Numbers hold the term of the leader that gave them, so those of two leaders never meet.

use super::partitions::Partitions;
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// How many deliveries a leader numbers before it would reach the next term's: one a microsecond for
/// an hour. JavaScript's numbers are exact up to 2^53, which leaves two million terms.
const PER_TERM: u64 = 1 << 32;

/// One member's deliveries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deliveries {
    /// The next offset to give; absent where it is not known yet where to begin.
    positions: BTreeMap<TopicPartition, u64>,
    /// The number of the last delivery.
    number: u64,
    /// Where the last delivery began in each partition that it moved; empty once it was received.
    given: BTreeMap<TopicPartition, u64>,
    /// What was received, and may be committed for the member.
    received: BTreeMap<TopicPartition, u64>,
    /// The newest poll.
    ticket: u64,
    /// The ticket that the last delivery was for.
    delivered: u64,
    /// The node that answers the poll of the last delivery.
    by: NodeId,
    /// Whether the member says which deliveries it has received.
    says: bool,
    /// The identities of the topics that the positions belong to.
    topics: BTreeMap<TopicName, Uuid>,
}

/// What is told of the last delivery, with the next poll or when the member goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Received {
    /// The member names the last one that it has.
    Named(u64),
    /// The node that answered with this one says whether the answer reached its caller.
    Answer {
        /// The delivery that it gave.
        number: u64,
        /// Whether the caller has all of it.
        arrived: bool,
    },
    /// Nothing is known of it.
    Untold,
}

/// It is not known whether the last delivery arrived: the node that answered knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsettled {
    /// The number of the delivery.
    pub number: u64,
    /// The node that answered the poll.
    pub by: NodeId,
}

/// What one poll may read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PollStart {
    /// Names the poll.
    pub ticket: u64,
    /// The number of the delivery before.
    pub number: u64,
    /// Where to read each partition; `None` where it is not known where to begin.
    pub positions: Vec<(TopicPartition, Option<u64>)>,
}

/// How far one partition is moved by a delivery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advance {
    /// The partition whose position advances.
    pub at: TopicPartition,
    /// Where the draw said it was.
    pub before: Option<u64>,
    /// Where reading began: `before`, or what was found where that could not be read.
    pub from: u64,
    /// Up to where its records are in the delivery.
    pub next: u64,
}

/// Why nothing was given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Denied {
    /// The member polled again meanwhile, or went elsewhere.
    Overtaken,
    /// What was read is not the member's own any more.
    Revoked,
}

impl Received {
    /// States that the member has not processed its last delivery. No delivery has the number 0.
    pub const NOTHING: Self = Self::Named(0);
}

impl PollStart {
    /// The term of the leader that it is of.
    pub const fn term(&self) -> u64 {
        self.ticket / PER_TERM
    }
}

impl Deliveries {
    /// A member that was given nothing by the leader of `term`.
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

    /// Settles the last delivery by what is told of it; whether there was one to settle.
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
    /// A client that has been naming its deliveries and names none now has lost its state, and the records with it.
    pub fn settle_for_poll(&mut self, received: Received) -> Result<bool, Unsettled> {
        if self.says && !matches!(received, Received::Named(_)) {
            self.take_back();
        }
        self.settle(received)
    }

    /// Handles a restart of the member's process: the last delivery is given again, and open polls deliver nothing.
    pub fn restart(&mut self) {
        self.ticket += 1;
        self.take_back();
    }

    /// Handles a restart of a member that commits by itself: reading continues at the committed offsets.
    pub fn restart_at_committed(&mut self) {
        self.restart();
        self.positions.clear();
        self.received.clear();
    }

    /// Moves the positions back to where the unconfirmed delivery began.
    fn take_back(&mut self) {
        self.positions.append(&mut self.given);
    }

    /// The member goes: the last delivery counts if its answer arrived, unless the member would have said
    /// that it has it.
    pub fn part(&mut self, received: Received) -> Result<(), Unsettled> {
        if self.says {
            return Ok(());
        }
        self.settle(received).map(drop)
    }

    /// What may be committed for the member: it has received everything before these offsets.
    pub fn received(&self) -> &BTreeMap<TopicPartition, u64> {
        &self.received
    }

    /// These are committed.
    pub fn committed(&mut self, offsets: &BTreeMap<TopicPartition, u64>) {
        self.received.retain(|at, next| offsets.get(at) != Some(next));
    }

    /// Forgets what is not the member's own.
    pub fn keep(&mut self, owned: &Partitions) {
        self.positions.retain(|at, _| owned.contains(at));
        self.given.retain(|at, _| owned.contains(at));
        self.received.retain(|at, _| owned.contains(at));
        let first = |name: &TopicName| TopicPartition::new(name.clone(), PartitionId(0));
        self.topics.retain(|name, _| {
            owned.range(first(name)..).next().is_some_and(|at| at.topic == *name)
        });
    }

    /// Forgets what was given of topics that were made anew since: their offsets mean other records.
    pub fn renew(&mut self, topics: BTreeMap<TopicName, Uuid>) {
        for (name, id) in topics {
            if self.topics.insert(name.clone(), id).is_some_and(|known| known != id) {
                self.positions.retain(|at, _| at.topic != name);
                self.given.retain(|at, _| at.topic != name);
                self.received.retain(|at, _| at.topic != name);
            }
        }
    }

    /// Begins a poll of everything that is `owned`; older polls give nothing from now on.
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

    /// Where the member is.
    pub fn position(&self, at: &TopicPartition) -> Option<u64> {
        self.positions.get(at).copied()
    }

    /// Goes elsewhere: what is on its way counts no more.
    pub fn seek(&mut self, to: impl IntoIterator<Item = (TopicPartition, u64)>) {
        self.ticket += 1;
        for (at, offset) in to {
            self.given.remove(&at);
            self.positions.insert(at, offset);
        }
    }

    /// Gives what a poll has read, all or nothing, to be answered by the node `by`; the delivery's number.
    /// One that is repeated, because the coordinator's word was lost, is one delivery.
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
