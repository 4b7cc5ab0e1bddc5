//! Decides how one partition or coordinator continues, as a pure function of its replicas.
//!
//! A recovery deletes every replica but its source. It therefore never drops an entry that could
//! fill a hole in the source, and drops later entries only if the operator has named the source.

use crate::cluster::calls::ReplicaEnd;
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
    Blocked(String),
    /// No replica can be the source.
    NothingLeft,
    Continue(Source),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) node: NodeId,
    pub(super) end: ReplicaEnd,
    pub(super) warnings: Vec<String>,
    /// The entries that the source lacks, and that other replicas have or had.
    pub(super) dropped: Vec<String>,
}

impl Inspection {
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
    fn is_majority(&self, counts: impl Fn(&Inspection) -> bool) -> bool {
        let counted = self.replicas.iter().filter(|it| !it.is_joining && counts(&it.found));
        counted.count() > self.voters / 2
    }

    /// Returns whether a majority of the replicas runs without a known fault.
    pub(super) fn has_intact_quorum(&self) -> bool {
        self.is_majority(|it| it.is_running && it.fault.is_none())
    }

    /// Returns whether the choice depends on damage that only reading the logs would show.
    pub(super) fn needs_verification(&self) -> bool {
        (self.named.is_some() || !self.has_intact_quorum())
            && (self.replicas.len() > 1
                || self.replicas.iter().any(|it| !it.found.is_running || it.found.fault.is_some()))
    }

    pub(super) fn choose(&self) -> Choice {
        let has_brokers = self.is_majority(|_| true);
        let blocked = |reason: &str| Choice::Blocked(format!("{reason}{}", self.describe_faults()));
        if self.has_intact_quorum() && self.has_leader {
            return Choice::Leave;
        }
        if self.has_intact_quorum() && self.named.is_none() {
            return blocked(&format!(
                "it has no leader yet; if that lasts, run `{} BROKER`",
                self.command()
            ));
        }
        if self.replicas.iter().any(|it| it.found.is_transient) {
            return blocked("a replica lacks disk space or file descriptors; provide them first");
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
            return blocked(&format!(
                "broker {} may have entries that are damaged on broker {}; let them heal, which \
                 needs a repair-after-ms above 0",
                other.node, source.node
            ));
        }
        if source.found.fault.is_some() && self.is_coordinator {
            if let Some(other) = others().find(|it| it.found.fault.is_none() && !it.is_joining) {
                return blocked(&format!("the replica on broker {} is intact", other.node));
            }
            // Only proven damage in a stopped coordinator shows that its state is out of reach.
            let has_holes = self.replicas.iter().all(|it| !it.found.holes.is_empty());
            let remedy = match (has_brokers && self.has_leader, has_holes) {
                _ if self.named.is_some() => return Choice::NothingLeft,
                (false, true) => return Choice::NothingLeft,
                (true, _) => "it still serves its groups, so save their offsets",
                (false, false) => "its state may be intact, so correct the fault and restart",
            };
            return blocked(&format!(
                "{remedy}; to empty it, run `{} {} --recreate-coordinators`",
                self.command(),
                source.node
            ));
        }
        if source.found.fault.is_some() && has_brokers && self.named.is_none() {
            return blocked("no replica is intact; accept a loss with `ottla topic discard`");
        }
        if has_brokers && self.has_leader {
            // The leader would keep acknowledging records after the source was measured.
            return blocked("it still has a leader, so its damaged replicas can heal");
        }
        self.continue_from(source)
    }

    fn continue_from(&self, source: &Replica) -> Choice {
        let Replica { node, found, .. } = source;
        // A running source may have dropped its own end. A discard skips that of a stopped one.
        let others = self.replicas.iter().filter(|it| it.node != *node || found.is_running);
        let mut dropped: Vec<String> =
            others.filter_map(|it| self.describe_excess(it, found)).collect();
        for other in self.replicas.iter().filter(|it| it.node != *node) {
            let first = found.missing.start.max(other.found.end.log_start);
            let end = found.missing.end.min(other.found.end.end);
            if first < end {
                let (last, other) = (end - 1, other.node);
                dropped.push(format!(
                    "offsets {first} to {last} are lost with the replica on broker {other}"
                ));
            }
        }
        let mut warnings = Vec::new();
        if self.replicas.len() > 1 && !found.is_verified {
            warnings.push(format!(
                "the replica on broker {node} was not checked for damage, which needs a longer \
                 timeout or a newer version"
            ));
        }
        if let (None, Some(risk)) = (self.named, warnings.first().or(dropped.first())) {
            let consent = if dropped.is_empty() { "" } else { " --reuse-offsets" };
            return Choice::Blocked(format!(
                "{risk}; to accept that, run `{} {node}{consent}`",
                self.command()
            ));
        }
        if source.is_distrusted {
            warnings.push(format!(
                "the replica on broker {node} is known to differ from others, so it may lack records"
            ));
        }
        warnings.extend(found.fault.iter().map(|fault| {
            format!(
                "the replica on broker {node} stays damaged until `ottla topic discard`: {fault}"
            )
        }));
        Choice::Continue(Source { node: *node, end: found.end, warnings, dropped })
    }

    /// Describes what `other` has or had beyond the end of `source`.
    fn describe_excess(&self, other: &Replica, source: &Inspection) -> Option<String> {
        let Replica { node, found, .. } = other;
        let from = source.end.end;
        let subject = match (found.has_known_end, self.is_coordinator) {
            (true, _) if found.end.last <= source.end.last => return None,
            (true, false) if found.end.end > from => {
                format!("offsets {from} to {}", found.end.end - 1)
            }
            (true, _) => "the newer entries".to_owned(),
            (false, false) => format!("any offsets from {from} on"),
            (false, true) => "any newer entries".to_owned(),
        };
        let remark = if other.is_distrusted { ", which is known to differ" } else { "" };
        Some(format!("{subject} are lost with the replica on broker {node}{remark}"))
    }

    /// Returns the command that recovers only this group, up to the id of the source.
    fn command(&self) -> String {
        // The name of a coordinator begins with its flag.
        let flag = if self.is_coordinator { "--" } else { "--partition " };
        format!("ottla recover apply --cluster ID {flag}{} --from", self.name)
    }

    fn describe_faults(&self) -> String {
        let describe =
            |it: &Replica| Some(format!(" (broker {}: {})", it.node, it.found.fault.as_ref()?));
        self.replicas.iter().filter_map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::GroupId;

    fn intact(node: u64, last: u64) -> Replica {
        let group = GroupId::new(1);
        let found = Inspection {
            end: ReplicaEnd { group, last: (1, last), log_start: 0, high_watermark: 0, end: last },
            has_known_end: true,
            is_running: true,
            fault: None,
            is_transient: false,
            is_verified: true,
            holes: Vec::new(),
            first_index: 0,
            missing: 0..0,
        };
        Replica { node: NodeId(node), is_joining: false, is_distrusted: false, found }
    }

    fn damaged(node: u64, last: u64, hole: Range<u64>) -> Replica {
        let mut replica = intact(node, last);
        replica.found.is_running = false;
        replica.found.fault = Some("crc".to_owned());
        replica.found.has_known_end = hole.end < u64::MAX;
        replica.found.holes.push(hole);
        replica
    }

    fn differing(node: u64, last: u64) -> Replica {
        Replica { is_distrusted: true, ..intact(node, last) }
    }

    fn case(voters: usize, replicas: &[Replica]) -> Case {
        let replicas = replicas.to_vec();
        Case {
            name: "t-0".to_owned(),
            is_coordinator: false,
            voters,
            has_leader: false,
            named: None,
            replicas,
        }
    }

    #[test]
    fn no_entry_is_dropped_unless_the_source_is_named() {
        let named = |case| Case { named: Some(NodeId(1)), ..case };
        let led = |case| Case { has_leader: true, ..case };
        let coordinator = |case| Case { is_coordinator: true, ..case };
        let mut unchecked = intact(1, 9);
        unchecked.found.is_verified = false;
        let mut incomplete = intact(1, 9);
        incomplete.found.end.log_start = 4;
        incomplete.found.missing = 0..4;
        let mut stopped = damaged(1, 9, 3..4);
        stopped.found.holes.clear();
        let behind = [intact(1, 7), damaged(2, 9, 3..4)];
        let same_hole = [damaged(1, 9, 3..4), damaged(2, 9, 2..5)];
        let other_holes = [damaged(1, 9, 3..6), damaged(2, 9, 2..5)];
        for (case, expected) in [
            (led(case(3, &[intact(1, 9), intact(2, 9)])), "Leave"),
            (case(3, &[intact(1, 9), intact(2, 9)]), "no leader yet"),
            (case(3, &[]), "NothingLeft"),
            (case(5, &[intact(1, 8), intact(2, 9)]), "from 2 [] []"),
            (case(5, &[incomplete.clone(), intact(2, 8)]), "Blocked(\"offsets 0 to 3 are lost"),
            (coordinator(case(1, &[stopped])), "its state may be intact"),
            (led(coordinator(case(3, &same_hole))), "it still serves its groups"),
            (named(led(coordinator(case(3, &same_hole)))), "NothingLeft"),
            (
                named(coordinator(case(3, &[damaged(1, 9, 8..9), intact(2, 5)]))),
                "broker 2 is intact",
            ),
            (case(5, &[incomplete, intact(2, 9)]), "from 2 [] []"),
            (case(5, &[unchecked, intact(2, 8)]), "Blocked(\"the replica on broker 1 was not"),
            (case(3, &[damaged(1, 9, 3..4), intact(2, 9)]), "from 2 [] []"),
            (case(3, &behind), "Blocked(\"offsets 7 to 8 are lost"),
            (named(case(3, &behind)), "from 1 [] [\"offsets 7 to 8 are lost"),
            (case(3, &behind), "--partition t-0 --from 1 --reuse-offsets`"),
            (named(led(case(3, &behind))), "still has a leader"),
            (case(3, &[intact(1, 9), damaged(2, 4, 5..u64::MAX)]), "Blocked(\"any offsets from 9"),
            (case(3, &same_hole), "no replica is intact"),
            (named(case(3, &same_hole)), "from 1 [\"the replica on broker 1 stays damaged"),
            (named(case(3, &other_holes)), "broker 2 may have entries"),
            (coordinator(case(3, &same_hole)), "NothingLeft"),
            (coordinator(case(3, &other_holes)), "broker 2 may have entries"),
            (case(5, &[differing(1, 7), intact(2, 7)]), "from 2 [] []"),
            (case(5, &[differing(1, 8), intact(2, 7)]), "known to differ; to accept"),
            (case(3, &[differing(1, 7)]), "from 1 [\"the replica on broker 1 is known to differ"),
        ] {
            let choice = case.choose();
            let text = if let Choice::Continue(Source { node, warnings, dropped, .. }) = &choice {
                format!("from {node} {warnings:?} {dropped:?}")
            } else {
                format!("{choice:?}")
            };
            assert!(text.contains(expected), "{text} lacks {expected}: {case:?}");
        }
    }
}
