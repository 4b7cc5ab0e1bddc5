//! Replica reassignment. The image records a group's target replicas, the group's leader changes
//! the Raft membership step by step to match, and a final command records that the move is
//! complete.
//!
//! ```text
//!   replicas 1 2 3 ──MoveReplicas 1 2 4──► replicas 1 2 3, joining 4 ──FinishMove──► replicas 1 2 4
//!                                            node 4 opens a replica                    node 3 deletes its replica
//! ```
//!
//! A new replica on a node that hosted the group before is a different Raft member (see
//! [`raft::Member`]). From a group's first move onwards, the image therefore keeps an incarnation
//! number for each node. A removed broker can never return, so from feature level 6 on its numbers
//! are dropped.
//!
//! A new move replaces one in progress. By then, the replicas added by the replaced move may be
//! members of the group, or even its only members. They therefore remain in `joining_replicas`
//! until the new move completes, so that the image lists a replica for every member of the group.

use super::{Image, Placement, RaftGroupOwner};
use crate::error::{Error, ErrorKind};
use crate::history::rules::BOUNDED_MOVES_LEVEL;
use crate::invariants::{CheckResult, ensure};
use crate::metadata::command::{MoveCause, NewPlacement, Refusal};
use raft::{GroupId, Member, Membership, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage::planted;

/// A replica reassignment in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The target replicas, preferred leader first.
    pub target: Vec<NodeId>,
    /// The reason for the move.
    pub cause: MoveCause,
    /// The revision in which the move was requested. It distinguishes the move from any that
    /// replaces it.
    pub since: u64,
}

/// The move state of a group that has been or is being reassigned.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::metadata) struct Relocation {
    /// The incarnation of the current or most recent replica on each node.
    incarnations: BTreeMap<NodeId, u32>,
    pending: Option<Move>,
    /// The replica from which the group was recovered after it lost its quorum.
    survivor: Option<Member>,
}

impl Relocation {
    /// Returns the number of per-node entries, for estimating the size of the image.
    pub(super) fn node_count(&self) -> usize {
        self.incarnations.len() + self.pending.as_ref().map_or(0, |pending| pending.target.len())
    }
}

impl Image {
    /// Returns the moves in progress.
    pub fn moves(&self) -> impl Iterator<Item = (GroupId, &Move)> {
        self.relocations
            .iter()
            .filter_map(|(group, relocation)| Some((*group, relocation.pending.as_ref()?)))
    }

    /// Returns the groups that have dropped a damaged replica and have no move in progress to
    /// replace it.
    pub fn under_replicated(&self) -> impl Iterator<Item = &Placement> {
        let idle = self.relocations.iter().filter(|(_, it)| it.pending.is_none());
        let placement = idle.filter_map(|(group, _)| self.placement(*group));
        placement.filter(|placement| placement.replicas.len() < placement.replication_factor())
    }

    /// Returns the move in progress for a group, if any.
    pub fn move_of(&self, group: GroupId) -> Option<&Move> {
        self.relocations.get(&group)?.pending.as_ref()
    }

    /// Returns whether a group has been or is being reassigned. No node may bootstrap such a group
    /// again.
    pub fn has_moved(&self, group: GroupId) -> bool {
        self.relocations.contains_key(&group)
    }

    /// Returns whether a node has, is about to get, or once had a replica of a group.
    pub fn may_have_replica(&self, group: GroupId, node: NodeId) -> bool {
        let had_replica =
            |relocation: &Arc<Relocation>| relocation.incarnations.contains_key(&node);
        self.placement(group).is_some_and(|placement| placement.is_on(node))
            || self.relocations.get(&group).is_some_and(had_replica)
    }

    /// Returns the Raft member id of a node's replica of a group.
    pub fn member(&self, group: GroupId, node: NodeId) -> Member {
        let incarnation = self.relocations.get(&group).and_then(|it| it.incarnations.get(&node));
        Member { node, incarnation: incarnation.copied().unwrap_or_default() }
    }

    /// Returns whether the replica on `node` is the survivor of a recovery, which inherits the
    /// files of its previous incarnation.
    pub fn takes_over(&self, group: GroupId, node: NodeId) -> bool {
        self.recovered_from(group) == Some(self.member(group, node))
    }

    /// Returns the survivor of a group's last recovery.
    pub fn recovered_from(&self, group: GroupId) -> Option<Member> {
        self.relocations.get(&group)?.survivor
    }

    /// Returns whether any group was recovered from a single survivor after it lost its majority.
    pub fn was_recovered(&self) -> bool {
        self.relocations.values().any(|relocation| relocation.survivor.is_some())
    }

    /// Returns the target membership of a group.
    pub fn target_members(&self, group: GroupId) -> Option<Membership> {
        let placement = self.placement(group)?;
        let replicas = self.move_of(group).map_or(&placement.replicas, |pending| &pending.target);
        Some(Membership::of_voters(replicas.iter().map(|node| self.member(group, *node))))
    }

    pub(in crate::metadata) fn move_replicas(
        &mut self,
        placed_at: u64,
        moves: Vec<NewPlacement>,
        cause: MoveCause,
    ) -> Result<bool, Refusal> {
        let placement: Vec<Vec<NodeId>> = moves.iter().map(|it| it.replicas.clone()).collect();
        self.check_placement(placed_at, &placement, 0, u32::MAX)?;
        if let Some(NewPlacement { group, .. }) =
            moves.iter().find(|entry| self.placement(entry.group).is_none())
        {
            let message = format!("group {group} is neither a partition nor a coordinator");
            return Err(Refusal::Rejected(Error::new(ErrorKind::InvalidRequest, message)));
        }
        let since = self.revision() + 1;
        let mut is_changed = false;
        for NewPlacement { group, replicas } in moves {
            is_changed |= self.move_group(group, Move { target: replicas, cause, since });
        }
        Ok(is_changed)
    }

    /// Records the target of one group, and returns whether the image changed.
    fn move_group(&mut self, group: GroupId, new_move: Move) -> bool {
        let Some(placement) = self.placement(group) else { return false };
        let current = placement.replicas.clone();
        let previous_joining = placement.joining.clone();
        let is_moving = self.move_of(group).is_some();
        if !is_moving && current == new_move.target {
            return false;
        }
        let set = |nodes: &[NodeId]| nodes.iter().copied().collect::<BTreeSet<NodeId>>();
        if !is_moving && set(&current) == set(&new_move.target) {
            // Only the preferred leader changes; the membership stays the same.
            self.set_replicas(group, new_move.target, Vec::new());
            return true;
        }
        let mut relocation = self.relocation(group);
        for node in &current {
            relocation.incarnations.entry(*node).or_default();
        }
        let is_new = |node: &&NodeId| !current.contains(node) && !previous_joining.contains(node);
        for node in new_move.target.iter().filter(is_new) {
            let incarnation = relocation.incarnations.entry(*node).or_default();
            if planted!(MemberIdReused) {
                continue;
            }
            *incarnation = self.next_incarnation(*incarnation);
        }
        let is_abandoned = |node: &NodeId| !new_move.target.contains(node);
        let mut abandoned: Vec<NodeId> =
            previous_joining.into_iter().filter(is_abandoned).collect();
        if planted!(GivenUpEarly) {
            abandoned.clear();
        }
        let joining = joining_replicas(&current, &new_move.target, &abandoned);
        relocation.pending = Some(new_move);
        self.set_relocation(group, relocation);
        self.given_up.remove(&group);
        if !abandoned.is_empty() {
            self.given_up.insert(group, abandoned);
        }
        self.set_replicas(group, current, joining);
        true
    }

    /// Removes the lost brokers, and recovers each group that lost its quorum from a single
    /// surviving replica.
    pub(in crate::metadata) fn recover(
        &mut self,
        lost: &[NodeId],
        survivors: Vec<NewPlacement>,
    ) -> Result<bool, Refusal> {
        let rejected = |message: String| {
            Err(Refusal::Rejected(Error::new(ErrorKind::InvalidRequest, message)))
        };
        for NewPlacement { group, replicas } in &survivors {
            let placement = self.placement(*group).map_or(&[][..], |placement| &placement.replicas);
            if replicas.first().is_none_or(|node| !placement.contains(node)) {
                return rejected(format!("group {group} has no replica on {replicas:?}"));
            }
            for node in replicas {
                self.check_registered(*node)?;
                if lost.contains(node) {
                    return rejected(format!(
                        "broker {node} is lost and cannot be assigned replicas"
                    ));
                }
            }
        }
        let is_changed = !survivors.is_empty() || lost.iter().any(|it| self.broker(*it).is_some());
        for broker in lost {
            if self.broker(*broker).is_some() {
                self.mark_removed(*broker);
            }
        }
        let since = self.revision() + 1;
        for NewPlacement { group, replicas } in survivors {
            let previous =
                self.placement(group).map_or_else(Vec::new, |placement| placement.replicas.clone());
            let Some(node) = replicas.first().copied() else { continue };
            if replicas.len() == 1 && previous.len() > 1 {
                self.forget_single_replica_choice(group);
            }
            let mut relocation = self.relocation(group);
            for replica in previous {
                relocation.incarnations.entry(replica).or_default();
            }
            let incarnation = relocation.incarnations.entry(node).or_default();
            *incarnation = self.next_incarnation(*incarnation);
            relocation.survivor = Some(Member { node, incarnation: *incarnation });
            relocation.pending = None;
            self.set_relocation(group, relocation);
            self.given_up.remove(&group);
            self.set_replicas(group, vec![node], Vec::new());
            self.move_group(group, Move { target: replicas, cause: MoveCause::Repair, since });
        }
        self.forget_removed_brokers();
        Ok(is_changed)
    }

    /// Completes the move that was requested in revision `since`, and returns whether the image
    /// changed.
    pub(in crate::metadata) fn finish_move(&mut self, group: GroupId, since: u64) -> bool {
        let mut relocation = self.relocation(group);
        let Some(finished) = relocation.pending.take_if(|pending| pending.since == since) else {
            return false;
        };
        self.set_relocation(group, relocation);
        self.given_up.remove(&group);
        self.set_replicas(group, finished.target, Vec::new());
        self.forget_removed_brokers_of(group);
        true
    }

    /// Drops the incarnations of removed brokers from all groups.
    pub(super) fn forget_removed_brokers(&mut self) {
        let groups: Vec<GroupId> = self.relocations.keys().copied().collect();
        for group in groups {
            self.forget_removed_brokers_of(group);
        }
    }

    fn forget_removed_brokers_of(&mut self, group: GroupId) {
        let obsolete = self.obsolete_incarnations(group);
        if !obsolete.is_empty() {
            let mut relocation = self.relocation(group);
            relocation.incarnations.retain(|node, _| !obsolete.contains(node));
            self.set_relocation(group, relocation);
        }
    }

    /// Returns the removed brokers whose incarnations a group no longer needs. A recovery removes
    /// brokers before their replicas have moved.
    fn obsolete_incarnations(&self, group: GroupId) -> Vec<NodeId> {
        let (Some(relocation), Some(placement)) =
            (self.relocations.get(&group), self.placement(group))
        else {
            return Vec::new();
        };
        let is_obsolete = |node: &NodeId| {
            self.has_level(BOUNDED_MOVES_LEVEL)
                && self.removed.contains_key(node)
                && !placement.is_on(*node)
        };
        relocation.incarnations.keys().copied().filter(is_obsolete).collect()
    }

    /// Returns a copy of a group's move state, which is empty if it has never moved.
    fn relocation(&self, group: GroupId) -> Relocation {
        self.relocations.get(&group).map_or_default(|it| Relocation::clone(it))
    }

    fn set_relocation(&mut self, group: GroupId, relocation: Relocation) {
        self.remove_relocation(group);
        self.totals.relocated_nodes += relocation.node_count();
        self.relocations.insert_mut(group, Arc::new(relocation));
    }

    pub(super) fn remove_relocation(&mut self, group: GroupId) {
        self.totals.relocated_nodes -= self.relocations.get(&group).map_or(0, |it| it.node_count());
        self.relocations.remove_mut(&group);
    }

    /// Checks that a placement agrees with the move state of its group.
    pub(super) fn check_move(&self, placement: &Placement) -> CheckResult {
        let Placement { group, replicas, joining } = placement;
        let mut expected = Vec::new();
        if let Some(Move { target, since, .. }) = self.move_of(*group) {
            ensure!(*since <= self.revision, "group {group} moves in the future revision {since}");
            let abandoned = self.given_up.get(group).map_or(&[][..], Vec::as_slice);
            expected = joining_replicas(replicas, target, abandoned);
        }
        ensure!(
            *joining == expected,
            "group {group} has the joining replicas {joining:?} instead of {expected:?}"
        );
        let obsolete = self.obsolete_incarnations(*group);
        ensure!(obsolete.is_empty(), "group {group} remembers the removed brokers {obsolete:?}");
        if let Some(relocation) = self.relocations.get(group) {
            for node in replicas.iter().chain(joining) {
                ensure!(
                    relocation.incarnations.contains_key(node),
                    "the replica of group {group} on broker {node} has no incarnation"
                );
            }
        }
        Ok(())
    }

    /// Sets the current and joining replicas of a group.
    fn set_replicas(&mut self, group: GroupId, replicas: Vec<NodeId>, joining: Vec<NodeId>) {
        let placement = match self.groups.get(&group) {
            Some(RaftGroupOwner::Partition(name, partition)) => {
                let index = usize::try_from(partition.0).ok();
                let topic = self.topics.get_mut(name).map(Arc::make_mut);
                topic.zip(index).and_then(|(topic, index)| topic.partitions.get_mut(index))
            }
            Some(RaftGroupOwner::Coordinator(index)) => self.coordinators.get_mut(*index),
            None => None,
        };
        if let Some(placement) = placement {
            self.totals.remove(placement);
            placement.replicas = replicas;
            placement.joining = joining;
            self.totals.add(placement);
        }
    }

    /// Rebuilds the `joining` list of each placement from the moves in progress, after decoding.
    pub(in crate::metadata) fn restore_joining(&mut self) {
        let moves: Vec<(GroupId, Vec<NodeId>)> =
            self.moves().map(|(group, pending)| (group, pending.target.clone())).collect();
        for (group, target) in moves {
            let Some(placement) = self.placement(group) else { continue };
            let current = placement.replicas.clone();
            let abandoned = self.given_up.get(&group).map_or(&[][..], Vec::as_slice);
            let joining = joining_replicas(&current, &target, abandoned);
            self.set_replicas(group, current, joining);
        }
    }
}

/// Returns the joining replicas: the new replicas in `target`, followed by those left over from
/// replaced moves.
fn joining_replicas(current: &[NodeId], target: &[NodeId], abandoned: &[NodeId]) -> Vec<NodeId> {
    let added = target.iter().filter(|node| !current.contains(node));
    added.chain(abandoned).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Command;
    use proptest::prelude::*;
    use proptest::strategy::Union;
    use protocol::TopicName;
    use uuid::Uuid;

    const GROUP: GroupId = GroupId::new(1);

    fn nodes(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// Returns an image with five brokers and one partition on the first three.
    fn image() -> Image {
        let mut image = Image::with_brokers(5);
        let command = Command::CreateTopic {
            name: TopicName::new("t").unwrap(),
            id: Uuid::nil(),
            placed_at: image.revision(),
            placement: vec![nodes(&[1, 2, 3])],
            settings: BTreeMap::new(),
        };
        image.apply(command).unwrap();
        image
    }

    fn move_to(image: &mut Image, target: &[u64]) -> u64 {
        let moves = vec![NewPlacement { group: GROUP, replicas: nodes(target) }];
        let placed_at = image.revision();
        let cause = MoveCause::Operator;
        image.apply(Command::MoveReplicas { placed_at, moves, cause }).unwrap()
    }

    fn finish(image: &mut Image) {
        let since = image.move_of(GROUP).unwrap().since;
        image.apply(Command::FinishMove { group: GROUP, since }).unwrap();
    }

    fn replicas_and_joining(image: &Image) -> (Vec<NodeId>, Vec<NodeId>) {
        let placement = image.placement(GROUP).unwrap();
        (placement.replicas.clone(), placement.joining.clone())
    }

    #[test]
    fn a_reassignment_completes_after_the_raft_membership_changes() {
        let mut image = image();
        assert!(!image.has_moved(GROUP));
        move_to(&mut image, &[4, 1, 2]);
        assert_eq!(replicas_and_joining(&image), (nodes(&[1, 2, 3]), nodes(&[4])));
        assert_eq!(Image::decode(&image.encode()).unwrap(), image);
        assert!(
            image.may_have_replica(GROUP, NodeId(4)) && !image.may_have_replica(GROUP, NodeId(5))
        );
        let target = image.target_members(GROUP).unwrap();
        let added = Member { node: NodeId(4), incarnation: 1 };
        let retained = [1, 2].map(NodeId).map(Member::initial);
        assert_eq!(target, Membership::of_voters(retained.into_iter().chain([added])));
        finish(&mut image);
        assert_eq!(replicas_and_joining(&image), (nodes(&[4, 1, 2]), nodes(&[])));
        assert_eq!(image.moves().count(), 0);
        assert_eq!(image.target_members(GROUP), Some(target));
        assert!(image.may_have_replica(GROUP, NodeId(3)), "it may not know that it was removed");
    }

    #[test]
    fn each_new_replica_on_a_node_gets_a_new_incarnation() {
        let mut image = image();
        for (target, incarnation) in [(&[1, 2, 4][..], 1), (&[1, 2, 3], 1), (&[1, 2, 4], 2)] {
            move_to(&mut image, target);
            let added = NodeId(*target.last().unwrap());
            assert_eq!(image.member(GROUP, added).incarnation, incarnation);
            finish(&mut image);
        }
        assert_eq!(image.member(GROUP, NodeId(1)), Member::initial(NodeId(1)));
    }

    #[test]
    fn a_new_reassignment_replaces_one_in_progress() {
        let mut image = image();
        let first = move_to(&mut image, &[1, 2, 4]);
        move_to(&mut image, &[1, 4, 5]);
        assert_eq!(image.member(GROUP, NodeId(4)).incarnation, 1, "the replica already exists");
        let before = image.clone();
        image.apply(Command::FinishMove { group: GROUP, since: first }).unwrap();
        assert_eq!(image, before, "finishing a replaced move has no effect");
        // Move back to the original replicas. The added replicas remain until the group has removed
        // them.
        move_to(&mut image, &[1, 2, 3]);
        assert_eq!(replicas_and_joining(&image), (nodes(&[1, 2, 3]), nodes(&[4, 5])));
        assert_eq!(Image::decode(&image.encode()).unwrap(), image);
        move_to(&mut image, &[1, 2, 5]);
        assert_eq!(image.member(GROUP, NodeId(5)).incarnation, 1, "the replica still exists");
        move_to(&mut image, &[1, 2, 3]);
        finish(&mut image);
        assert_eq!(replicas_and_joining(&image), (nodes(&[1, 2, 3]), nodes(&[])));
        move_to(&mut image, &[1, 2, 4]);
        assert_eq!(image.member(GROUP, NodeId(4)).incarnation, 2, "the old replica was removed");
    }

    /// A change to a group's target or to its actual membership.
    #[derive(Debug, Clone)]
    enum Event {
        Retargeted(Vec<u64>),
        Joined,
        Replaced,
        Finished,
    }

    fn event() -> impl Strategy<Value = Event> {
        let targets = [1, 3, 5].map(|count| prop::sample::subsequence(vec![1, 2, 3, 4, 5], count));
        prop_oneof![
            2 => Union::new(targets).prop_shuffle().prop_map(Event::Retargeted),
            1 => Just(Event::Joined),
            1 => Just(Event::Replaced),
            1 => Just(Event::Finished),
        ]
    }

    proptest! {
        /// However often the target changes, no member of the group loses its files, and no replica
        /// returns without its files under its old member id.
        #[test]
        fn a_node_keeps_its_replica_while_it_is_a_raft_group_member(
            events in prop::collection::vec(event(), 1..40),
        ) {
            let mut image = image();
            let mut members = image.target_members(GROUP).unwrap().voters;
            let mut deleted = BTreeSet::new();
            for event in events {
                let desired = image.target_members(GROUP).unwrap().voters;
                match event {
                    Event::Retargeted(target) => {
                        move_to(&mut image, &target);
                    }
                    Event::Joined => members.extend(desired),
                    Event::Replaced => members = desired,
                    Event::Finished if members == desired && image.move_of(GROUP).is_some() => {
                        finish(&mut image);
                    }
                    Event::Finished => {}
                }
                for node in (1..=5).map(NodeId) {
                    let member = image.member(GROUP, node);
                    if image.placement(GROUP).unwrap().is_on(node) {
                        prop_assert!(!deleted.contains(&member), "the files of {member} were deleted");
                    } else {
                        deleted.insert(member);
                    }
                }
                prop_assert!(members.is_disjoint(&deleted), "{members:?}, without {deleted:?}");
            }
        }
    }

    #[test]
    fn changing_the_preferred_leader_starts_no_reassignment() {
        let mut image = image();
        move_to(&mut image, &[3, 1, 2]);
        assert_eq!(replicas_and_joining(&image), (nodes(&[3, 1, 2]), nodes(&[])));
        assert!(!image.has_moved(GROUP));
        let revision = image.revision();
        assert_eq!(move_to(&mut image, &[3, 1, 2]), revision, "nothing to do");
    }

    #[test]
    fn a_reassignment_requires_known_brokers_and_groups() {
        let mut image = image();
        for (group, replicas) in [(1, &[1, 9][..]), (1, &[1, 1]), (1, &[]), (7, &[1])] {
            let moves =
                vec![NewPlacement { group: GroupId::new(group), replicas: nodes(replicas) }];
            let placed_at = image.revision();
            let cause = MoveCause::Operator;
            image.apply(Command::MoveReplicas { placed_at, moves, cause }).unwrap_err();
        }
    }

    #[test]
    fn deleting_a_topic_removes_its_reassignments() {
        let mut image = image();
        move_to(&mut image, &[1, 2, 4]);
        let name = TopicName::new("t").unwrap();
        image.apply(Command::DeleteTopic { name, id: Uuid::nil() }).unwrap();
        assert_eq!((image.moves().count(), image.has_moved(GROUP)), (0, false));
    }
}
