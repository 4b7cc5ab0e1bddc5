//! Tracks the records delivered to a member with `delivery=server`, for which the server fetches.
//! This state exists only in the memory of the coordinator's leader. After a failover, consumption
//! resumes at the committed offsets, so delivery is at least once.
//!
//! ```text
//!   received ≤ unconfirmed (start of last delivery) ≤ position     per partition
//!   ────────┬──────────────────┬─────────────────┬────────►
//!   safe to commit             unconfirmed       next to deliver
//! ```
//!
//! | event after a delivery | outcome |
//! |---|---|
//! | the member confirms the delivery's number | received |
//! | the member passes a different number | lost: the records are redelivered |
//! | REST Proxy only: the responding node reports whether the response arrived | received, or lost |
//! | the member commits an offset, also in a transaction | received up to that offset |
//! | a poll passes no number, although the previous poll did | the process restarted: the records are redelivered |
//! | a client joins again with the member's id | the process restarted: the records are redelivered |
//! | no report, or a report about another delivery | a native poll is refused; for the REST Proxy, the responding node is queried |
//!
//! Sending a delivery therefore never marks it as received, and only received records are
//! committed.
//!
//! Only a member's latest poll can deliver records. Each poll has a ticket, and a delivery for an
//! older ticket is rejected. Tickets and delivery numbers include the leader's term, so those of
//! different leaders never collide.

use super::partitions::Partitions;
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The number of delivery numbers reserved for each term: enough for one per microsecond for an
/// hour. JavaScript numbers are exact up to 2^53, which allows two million terms.
const NUMBERS_PER_TERM: u64 = 1 << 32;

/// The delivery state of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deliveries {
    /// The next offset to deliver for each partition whose start position is known.
    positions: BTreeMap<TopicPartition, u64>,
    /// The number of the last delivery.
    number: u64,
    /// The number that precedes this member's first delivery from this leader.
    first: u64,
    /// The number of the last delivery that the member has confirmed, or `first`.
    confirmed: u64,
    /// The number of the last delivery that was given up for lost, or 0.
    lost: u64,
    /// The first offset of the last delivery in each partition that it advanced. Empty once the
    /// delivery is settled.
    unconfirmed: BTreeMap<TopicPartition, u64>,
    /// The offsets up to which the member has received records, which may be committed on its
    /// behalf.
    received: BTreeMap<TopicPartition, u64>,
    /// The partitions in which a seek or a reset may have moved `received` below the committed
    /// offset.
    rewound: Partitions,
    /// The ticket of the latest poll.
    ticket: u64,
    /// The ticket of the poll that made the last delivery.
    delivered_ticket: u64,
    /// The node that sent the last delivery to the member.
    sender: NodeId,
    /// Whether the member confirms deliveries by number.
    acks_explicitly: bool,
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

/// What the leader knows of a delivery that a commit names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeliveryStanding {
    /// The commit confirms it, unless that has happened before.
    Latest,
    /// A later poll has confirmed it. The commit must leave that poll's delivery open.
    Confirmed,
    /// Its offsets are unknown, because another leader made it or it was given up for lost.
    Forgotten,
    NeverIssued,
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
    /// The offset at which reading began: `before`, or the reset offset if `before` was unknown or
    /// not readable.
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
        self.ticket / NUMBERS_PER_TERM
    }
}

impl Deliveries {
    /// Creates the state of a member that has had no deliveries from the leader of `term`.
    pub fn new(term: u64) -> Self {
        Self::after(term, 0)
    }

    /// Creates the state of a member whose tickets and delivery numbers differ from all up to
    /// `used`. An earlier process with the member's id may still send those.
    pub(super) fn after(term: u64, used: u64) -> Self {
        let first = term.saturating_mul(NUMBERS_PER_TERM).max(used + 1);
        Self {
            positions: BTreeMap::new(),
            number: first,
            first,
            confirmed: first,
            lost: 0,
            unconfirmed: BTreeMap::new(),
            received: BTreeMap::new(),
            rewound: Partitions::new(),
            ticket: first,
            delivered_ticket: first,
            sender: NodeId(0),
            acks_explicitly: false,
            topics: BTreeMap::new(),
        }
    }

    /// Marks the last delivery as received or lost according to the report. Returns whether a
    /// delivery was outstanding.
    pub fn settle(&mut self, received: Received) -> Result<bool, Unsettled> {
        self.acks_explicitly = matches!(received, Received::Named(_));
        if self.unconfirmed.is_empty() {
            return Ok(false);
        }
        let arrived = match received {
            Received::Named(number) => number == self.number,
            Received::Answer { number, arrived } if number == self.number => arrived,
            Received::Answer { .. } | Received::Untold => {
                return Err(Unsettled { number: self.number, by: self.sender });
            }
        };
        if arrived {
            self.confirmed = self.number;
        } else {
            self.roll_back();
        }
        for tp in std::mem::take(&mut self.unconfirmed).into_keys() {
            if let Some(next) = self.positions.get(&tp) {
                self.received.insert(tp, *next);
            }
        }
        Ok(true)
    }

    /// Returns what a commit of the records up to a delivery can do.
    pub fn standing_of(&self, number: u64) -> DeliveryStanding {
        let was_issued = (NUMBERS_PER_TERM..=self.number).contains(&number);
        let is_forgotten = number < self.first || (number <= self.lost && number != self.confirmed);
        if !was_issued {
            DeliveryStanding::NeverIssued
        } else if is_forgotten {
            DeliveryStanding::Forgotten
        } else if number == self.number {
            DeliveryStanding::Latest
        } else {
            DeliveryStanding::Confirmed
        }
    }

    /// Settles the last delivery at the start of a poll, and returns whether there was one to
    /// settle.
    ///
    /// A client that used to confirm deliveries by number and now omits it has lost its state,
    /// including the records.
    pub fn settle_for_poll(&mut self, received: Received) -> Result<bool, Unsettled> {
        if self.acks_explicitly && !matches!(received, Received::Named(_)) {
            self.roll_back();
        }
        self.settle(received)
    }

    /// Handles a restart of the member's process: the last delivery is redelivered, and open polls
    /// deliver nothing.
    pub fn restart(&mut self) {
        self.ticket += 1;
        self.roll_back();
    }

    /// Handles a restart of a member that commits manually: reading continues at the committed
    /// offsets.
    pub fn restart_at_committed(&mut self) {
        self.restart();
        self.positions.clear();
        self.received.clear();
    }

    /// Moves the positions back to where the unconfirmed delivery began.
    fn roll_back(&mut self) {
        if !self.unconfirmed.is_empty() {
            self.lost = self.number;
        }
        self.positions.append(&mut self.unconfirmed);
    }

    /// Settles the last delivery when the member leaves. It counts as received if the response
    /// arrived, unless the member confirms deliveries by number.
    pub fn settle_on_leave(&mut self, received: Received) -> Result<(), Unsettled> {
        if self.acks_explicitly {
            return Ok(());
        }
        self.settle(received).map(drop)
    }

    /// Returns the offsets that may be committed for the member, which has received all records
    /// before them.
    pub fn received(&self) -> &BTreeMap<TopicPartition, u64> {
        &self.received
    }

    /// Returns the partitions in which even an automatic commit must be able to lower the offset.
    /// The next member would otherwise skip the records up to the earlier one.
    pub fn rewound(&self) -> &Partitions {
        &self.rewound
    }

    /// Returns the ticket of the latest poll, which no delivery number exceeds.
    pub(super) fn ticket(&self) -> u64 {
        self.ticket
    }

    /// Records that the member has itself committed `offset`, which proves that it has the records
    /// before it.
    pub fn confirm(&mut self, tp: &TopicPartition, offset: u64) {
        if let Some(start) = self.unconfirmed.get_mut(tp)
            && let Some(position) = self.positions.get(tp)
        {
            *start = offset.min(*position).max(*start);
            if start == position {
                self.unconfirmed.remove(tp);
            }
        }
    }

    /// Records that these offsets have been committed.
    pub fn committed(&mut self, offsets: &BTreeMap<TopicPartition, u64>) {
        self.received.retain(|tp, next| offsets.get(tp) != Some(next));
        self.rewound.retain(|tp| self.received.contains_key(tp));
    }

    /// Drops the state of partitions that the member no longer owns.
    pub fn retain_owned(&mut self, owned: &Partitions) {
        self.positions.retain(|tp, _| owned.contains(tp));
        self.unconfirmed.retain(|tp, _| owned.contains(tp));
        self.received.retain(|tp, _| owned.contains(tp));
        self.rewound.retain(|tp| self.received.contains_key(tp));
        let first = |name: &TopicName| TopicPartition::new(name.clone(), PartitionId(0));
        self.topics.retain(|name, _| {
            owned.range(first(name)..).next().is_some_and(|tp| tp.topic == *name)
        });
    }

    /// Drops the state of topics that were recreated, because their offsets now refer to different
    /// records.
    pub fn update_topic_ids(&mut self, topics: BTreeMap<TopicName, Uuid>) {
        for (name, id) in topics {
            if self.topics.insert(name.clone(), id).is_some_and(|known| known != id) {
                self.positions.retain(|tp, _| tp.topic != name);
                self.unconfirmed.retain(|tp, _| tp.topic != name);
                self.received.retain(|tp, _| tp.topic != name);
            }
        }
    }

    /// Returns whether the member's last poll has read another topic of this name.
    pub fn has_read_other_topic(&self, name: &TopicName, id: Uuid) -> bool {
        self.topics.get(name).is_some_and(|known| *known != id)
    }

    /// Starts a poll of the `owned` partitions and invalidates all earlier polls.
    pub fn begin_poll(
        &mut self,
        owned: &Partitions,
        committed: impl Fn(&TopicPartition) -> Option<u64>,
    ) -> PollStart {
        self.retain_owned(owned);
        self.ticket += 1;
        let position = |tp: &TopicPartition| {
            let position = self.positions.get(tp).copied().or_else(|| committed(tp));
            (tp.clone(), position)
        };
        let positions: Vec<_> = owned.iter().map(position).collect();
        let known = positions.iter().filter_map(|(tp, position)| Some((tp.clone(), (*position)?)));
        self.positions.extend(known);
        PollStart { ticket: self.ticket, number: self.number, positions }
    }

    /// Returns the next offset to deliver from a partition, if it is known.
    pub fn position(&self, tp: &TopicPartition) -> Option<u64> {
        self.positions.get(tp).copied()
    }

    /// Moves the positions of the given partitions, invalidating open polls and unconfirmed
    /// deliveries from those partitions. The member has chosen them, so they may be committed.
    pub fn seek(&mut self, to: impl IntoIterator<Item = (TopicPartition, u64)>) {
        self.ticket += 1;
        for (tp, offset) in to {
            self.unconfirmed.remove(&tp);
            self.received.insert(tp.clone(), offset);
            self.rewound.insert(tp.clone());
            self.positions.insert(tp, offset);
        }
    }

    /// Atomically records what a poll has read as a delivery that node `sender` will send, and
    /// returns the delivery's number. A retry after a lost coordinator response returns the same
    /// number.
    pub fn deliver(
        &mut self,
        ticket: u64,
        advances: &[Advance],
        owned: &Partitions,
        sender: NodeId,
    ) -> Result<u64, Denied> {
        if ticket != self.ticket {
            return Err(Denied::Overtaken);
        }
        if ticket == self.delivered_ticket {
            return Ok(self.number);
        }
        let is_valid = |advance: &Advance| {
            owned.contains(&advance.at)
                && self.positions.get(&advance.at).copied() == advance.before
        };
        if !advances.iter().all(is_valid) {
            return Err(Denied::Revoked);
        }
        self.delivered_ticket = ticket;
        self.sender = sender;
        if advances.iter().any(|advance| advance.next > advance.from) {
            self.number += 1;
        }
        for advance in advances {
            if advance.before > Some(advance.from) {
                // The read started before the position, which was beyond the end of the log.
                self.received.insert(advance.at.clone(), advance.from);
                self.rewound.insert(advance.at.clone());
            }
            self.positions.insert(advance.at.clone(), advance.next);
            if advance.next > advance.from {
                self.unconfirmed.insert(advance.at.clone(), advance.from);
            }
        }
        Ok(self.number)
    }
}

#[cfg(test)]
#[path = "deliveries_tests.rs"]
mod tests;
