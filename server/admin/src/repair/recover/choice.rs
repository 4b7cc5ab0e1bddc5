//! Decides how one partition or coordinator continues, as a pure function of its replicas.
//!
//! A recovery deletes every replica but its source. It therefore never drops an entry that could
//! fill a hole in the source, and drops later entries only if the operator has named the source.

use crate::census::ReplicaEnd;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::ops::Range;

/// A broker's report of one of its replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "the findings are independent")]
pub(crate) struct Inspection {
    pub(super) end: ReplicaEnd,
    /// Whether the replica never had entries after `end`.
    pub(super) has_known_end: bool,
    pub(super) is_running: bool,
    /// The reason why the replica is damaged or stopped.
    pub(super) fault: Option<String>,
    /// Whether the fault ends by itself, as a shortage of space or descriptors does.
    pub(super) is_transient: bool,
    /// Whether the whole log was read, so that `holes` is complete.
    pub(super) is_verified: bool,
    /// The indexes of the damaged entries. A lost tail ends at `u64::MAX`.
    pub(super) holes: Vec<Range<u64>>,
    /// The first entry that is not known to be purged.
    pub(super) first_index: u64,
    /// The retained offsets that an incomplete replica lacks.
    pub(super) missing: Range<u64>,
}

/// A replica on a broker that is not lost.
#[derive(Debug, Clone)]
pub(super) struct Replica {
    pub(super) node: NodeId,
    /// Whether an unfinished move has added it. It then cannot be the source.
    pub(super) is_joining: bool,
    /// Whether it withholds its vote, because another replica may have entries that it has lost.
    pub(super) abstains: bool,
    /// Whether a comparison has found it to differ.
    pub(super) is_distrusted: bool,
    pub(super) found: Inspection,
}

/// The facts about one group.
#[derive(Debug, Clone)]
pub(super) struct Case {
    pub(super) name: String,
    pub(super) is_coordinator: bool,
    /// The number of replicas that the metadata lists, without the joining ones.
    pub(super) voters: usize,
    /// Whether a leader reports a quorum.
    pub(super) has_leader: bool,
    /// The source that the operator has named.
    pub(super) named: Option<NodeId>,
    pub(super) replicas: Vec<Replica>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Choice {
    /// The group needs no recovery.
    Leave,
    /// The group has no quorum of intact replicas, and is not recovered for this reason.
    Blocked(Obstacle),
    /// No replica can be the source.
    NothingLeft,
    Continue(Source),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) node: NodeId,
    pub(super) end: ReplicaEnd,
    pub(super) warnings: Vec<Warning>,
    pub(super) dropped: Vec<Dropped>,
}

/// The reason why a group is not recovered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// An intact quorum may still elect a leader.
    NoLeaderYet,
    /// A replica lacks disk space or file descriptors.
    Shortage,
    /// `other` may have entries that are damaged in `source`.
    MayHeal {
        other: NodeId,
        source: NodeId,
    },
    /// This replica has later entries than the source, and is damaged only in purged ones.
    DamageIsPurged(NodeId),
    /// The named source of a coordinator is damaged, and this replica is not.
    OtherIsIntact(NodeId),
    /// A damaged coordinator still has a leader.
    StillServes {
        source: NodeId,
    },
    /// A coordinator has stopped, but its damage is not proven.
    MayBeIntact {
        source: NodeId,
    },
    /// A majority of the replicas remains, and all are damaged.
    NoneIntact,
    HasLeader,
    /// The source was not read in full, and the operator has not named it.
    Unverified {
        source: NodeId,
        drops_entries: bool,
    },
    /// The recovery would drop entries, and the operator has not named the source.
    WouldDrop {
        source: NodeId,
        first: Dropped,
    },
}

/// A flaw of the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Warning {
    Unverified,
    Differs,
    StaysDamaged { fault: String },
}

/// Entries that the source lacks, and that the replica on `node` has or had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Dropped {
    pub(super) node: NodeId,
    pub(super) extent: Extent,
    /// Whether they are at the end of a replica that is known to differ.
    pub(super) is_distrusted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Extent {
    Offsets(Range<u64>),
    /// Entries without offsets.
    NewerEntries,
    /// The end of the partition's replica is unknown.
    AnyOffsetsFrom(u64),
    /// The end of the coordinator's replica is unknown.
    AnyNewerEntries,
}

impl Inspection {
    fn is_damaged_only_below(&self, index: u64) -> bool {
        self.is_verified && self.holes.last().is_some_and(|hole| hole.end <= index)
    }

    /// Returns whether this replica may have an intact entry that is damaged in `other`.
    fn may_heal(&self, other: &Self) -> bool {
        if !other.is_verified || !self.is_verified {
            // The holes are not fully known, so any fault may be one that this replica can heal.
            return other.fault.is_some();
        }
        other.holes.iter().any(|hole| {
            let skip = |index, own: &Range<u64>| if own.contains(&index) { own.end } else { index };
            let first_intact = self.holes.iter().fold(hole.start.max(self.first_index), skip);
            first_intact < hole.end && first_intact <= self.end.last.1
        })
    }
}

impl Case {
    fn is_majority(&self, counts: impl Fn(&Replica) -> bool) -> bool {
        let counted = self.replicas.iter().filter(|it| !it.is_joining && counts(it));
        counted.count() > self.voters / 2
    }

    /// Returns whether a majority of the replicas runs and votes without a known fault.
    pub(super) fn has_intact_quorum(&self) -> bool {
        self.is_majority(|replica| {
            replica.found.is_running && replica.found.fault.is_none() && !replica.abstains
        })
    }

    /// Returns whether the choice depends on damage that only reading the logs would show.
    pub(super) fn needs_verification(&self) -> bool {
        (self.named.is_some() || !self.has_intact_quorum())
            && (self.replicas.len() > 1
                || self.replicas.iter().any(|it| !it.found.is_running || it.found.fault.is_some()))
    }

    pub(super) fn choose(&self) -> Choice {
        let has_brokers = self.is_majority(|_| true);
        if self.has_intact_quorum() && self.has_leader {
            return Choice::Leave;
        }
        if self.has_intact_quorum() && self.named.is_none() {
            return Choice::Blocked(Obstacle::NoLeaderYet);
        }
        if self.replicas.iter().any(|it| it.found.is_transient) {
            return Choice::Blocked(Obstacle::Shortage);
        }
        let candidates = self
            .replicas
            .iter()
            .filter(|it| !it.is_joining && self.named.is_none_or(|named| named == it.node));
        // The log with the later last entry has every committed entry that either log has.
        let source = candidates.min_by_key(|Replica { is_distrusted, found, .. }| {
            (found.fault.is_some(), *is_distrusted, Reverse(found.end.last), found.end.log_start)
        });
        let Some(source) = source else { return Choice::NothingLeft };
        let others = || self.replicas.iter().filter(|it| it.node != source.node);
        if let Some(other) = others().find(|it| it.found.may_heal(&source.found)) {
            return Choice::Blocked(Obstacle::MayHeal { other: other.node, source: source.node });
        }
        if source.found.fault.is_some() && self.is_coordinator {
            if let Some(other) = others().find(|it| it.found.fault.is_none() && !it.is_joining) {
                return Choice::Blocked(Obstacle::OtherIsIntact(other.node));
            }
            // Unless a source is named, give up a coordinator's state only if the coordinator has
            // stopped and every replica has proven damage.
            let has_holes = self.replicas.iter().all(|it| !it.found.holes.is_empty());
            return match (has_brokers && self.has_leader, has_holes) {
                _ if self.named.is_some() => Choice::NothingLeft,
                (false, true) => Choice::NothingLeft,
                (true, _) => Choice::Blocked(Obstacle::StillServes { source: source.node }),
                (false, false) => Choice::Blocked(Obstacle::MayBeIntact { source: source.node }),
            };
        }
        if source.found.fault.is_some() && has_brokers && self.named.is_none() {
            return Choice::Blocked(Obstacle::NoneIntact);
        }
        if has_brokers && self.has_leader {
            // Refuse while there is a leader, because it would keep acknowledging records after the
            // source was measured.
            return Choice::Blocked(Obstacle::HasLeader);
        }
        self.continue_from(source)
    }

    fn continue_from(&self, source: &Replica) -> Choice {
        let Replica { node, found, .. } = source;
        // Check a running source too, because it may have dropped the end of its own log. For a
        // stopped source, a discard skips the lost end.
        let others = self.replicas.iter().filter(|it| it.node != *node || found.is_running);
        let mut dropped: Vec<_> = others.filter_map(|it| self.excess(it, found)).collect();
        for other in self.replicas.iter().filter(|it| it.node != *node) {
            let first = found.missing.start.max(other.found.end.log_start);
            let end = found.missing.end.min(other.found.end.end);
            if first < end {
                let extent = Extent::Offsets(first..end);
                dropped.push(Dropped { node: other.node, extent, is_distrusted: false });
            }
        }
        let is_unverified = self.replicas.len() > 1 && !found.is_verified;
        if self.named.is_none() && is_unverified {
            let drops_entries = !dropped.is_empty();
            return Choice::Blocked(Obstacle::Unverified { source: *node, drops_entries });
        }
        let can_skip_damage = |other: &&Replica| {
            dropped.iter().any(|it| it.node == other.node)
                && other.found.is_damaged_only_below(found.first_index)
        };
        if self.named.is_none()
            && !self.is_coordinator
            && let Some(other) = self.replicas.iter().find(can_skip_damage)
        {
            return Choice::Blocked(Obstacle::DamageIsPurged(other.node));
        }
        if let (None, Some(first)) = (self.named, dropped.first()) {
            return Choice::Blocked(Obstacle::WouldDrop { source: *node, first: first.clone() });
        }
        let warnings = [
            is_unverified.then_some(Warning::Unverified),
            source.is_distrusted.then_some(Warning::Differs),
            found.fault.clone().map(|fault| Warning::StaysDamaged { fault }),
        ];
        let warnings = warnings.into_iter().flatten().collect();
        Choice::Continue(Source { node: *node, end: found.end, warnings, dropped })
    }

    /// Returns the data that `other` has or had beyond the end of `source`.
    fn excess(&self, other: &Replica, source: &Inspection) -> Option<Dropped> {
        let Replica { node, found, is_distrusted, .. } = other;
        let from = source.end.end;
        let extent = match (found.has_known_end, self.is_coordinator) {
            (true, _) if found.end.last <= source.end.last => return None,
            (true, false) if found.end.end > from => Extent::Offsets(from..found.end.end),
            (true, _) => Extent::NewerEntries,
            (false, false) => Extent::AnyOffsetsFrom(from),
            (false, true) => Extent::AnyNewerEntries,
        };
        Some(Dropped { node: *node, extent, is_distrusted: *is_distrusted })
    }
}
