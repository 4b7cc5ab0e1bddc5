//! The membership of one group: its members, their current partitions, and their target assignment.
//!
//! ```text
//!             join                    assign                 all acknowledged and acquired
//!   Empty ───────────► Assigning ───────────► Reconciling ───────────────────────────► Stable
//!     ▲                    ▲                       │                                     │
//!     │                    └───────────────────────┴── join, leave, expire, subscribe ───┤
//!     └───────────────────────── the last member leaves ─────────────────────────────────┘
//! ```
//!
//! Invariants:
//!
//! - `revision` increases whenever the members or their subscriptions change.
//! - `generation` increases with each target assignment that differs from the previous one, and
//!   when a process takes over the id of a member.
//! - A partition has at most one owner: only `Group::acquire` grants ownership, and it skips owned
//!   partitions.
//! - The group has at most `MEMBERS_MAX` members, and no two of them have the same instance id.
//! - A target assigns each partition to at most one member.
//! - `epoch <= generation` for each member. A member that has acknowledged the latest generation
//!   owns only partitions in its target.
//!
//! A partition is therefore released before its next owner acquires it, and only partitions that
//! move are paused (cooperative rebalancing, KIP-429). The server computes the assignment and
//! reconciles it member by member (KIP-848).

mod invariants;

use super::applied::Applied;
use super::apply_limits::{GROUP_BYTES_MAX, MEMBERS_MAX};
use super::member::{Member, MemberAssignment, MemberSpec};
use super::name::{InstanceId, MemberId};
use super::offsets::Committer;
use super::partitions::Partitions;
use super::subscription::Subscription;
use super::target::{Target, TargetPartitions, Topics};
use crate::error::{Error, ErrorKind};
use crate::invariants::enforce;
use protocol::{Assignor, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use storage::planted;
use uuid::Uuid;

/// The rebalance state of a group, derived from its members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupState {
    /// The group has no members, but may have committed offsets.
    Empty,
    /// Members or subscriptions changed, and the leader has not computed a target since.
    Assigning,
    /// Some member has not acknowledged the target or has not acquired all of its partitions.
    Reconciling,
    /// Every member owns exactly its target partitions.
    Stable,
}

/// The outcome of a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    /// The state does not change, and this assignment is the response.
    Steady(MemberAssignment),
    /// The heartbeat changes the member's state, so [`super::Command::Acknowledge`] must be
    /// proposed.
    Acknowledge,
}

/// The inputs from which the current target assignment was computed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentBasis {
    /// The group's revision.
    pub revision: u64,
    /// The assignor that computed the target.
    pub assignor: Assignor,
    /// The topics that any member subscribed to or claimed.
    pub topics: Topics,
}

/// The membership of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    revision: u64,
    generation: u32,
    basis: Option<AssignmentBasis>,
    members: BTreeMap<MemberId, Member>,
    /// The time at which the last member left.
    emptied_at_ms: Option<i64>,
    /// The owner of each partition, derived from `members`.
    #[serde(skip)]
    owners: BTreeMap<TopicPartition, MemberId>,
}

impl Group {
    /// Returns the revision, which increases whenever the members or their subscriptions change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the generation, which increases with each new target assignment.
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// Returns whether a member has ever joined. Otherwise the group only holds offsets, or has
    /// classic members.
    pub fn was_joined(&self) -> bool {
        self.revision > 0
    }

    /// Returns the inputs of the current target assignment, or `None` if no target has been
    /// computed yet.
    pub fn basis(&self) -> Option<&AssignmentBasis> {
        self.basis.as_ref()
    }

    /// Returns the members, ordered by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &Member)> {
        self.members.iter()
    }

    /// Returns each owned partition with its owner.
    pub fn owners(&self) -> impl ExactSizeIterator<Item = (&TopicPartition, &MemberId)> {
        self.owners.iter()
    }

    /// Returns the owner of a partition, if it has one.
    pub fn owner(&self, partition: &TopicPartition) -> Option<&MemberId> {
        self.owners.get(partition)
    }

    /// Returns the time at which the last member left, in milliseconds since the Unix epoch.
    pub fn emptied_at_ms(&self) -> Option<i64> {
        self.emptied_at_ms
    }

    /// Returns the group's rebalance state.
    pub fn state(&self) -> GroupState {
        let is_reconciled =
            |member: &Member| member.epoch == self.generation && member.owned == member.target;
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.basis.as_ref().is_none_or(|basis| basis.revision != self.revision) {
            GroupState::Assigning
        } else if self.members.values().all(is_reconciled) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    /// Returns a member, or an error that indicates whether it was fenced or is unknown.
    pub fn member(&self, id: &MemberId) -> Result<&Member, Error> {
        self.members.get(id).ok_or_else(|| {
            let successor = self
                .members
                .values()
                .find(|member| member.fenced.as_ref().is_some_and(|(fenced, _)| fenced == id));
            match successor.and_then(|member| member.spec.instance.as_ref()) {
                Some(instance) => {
                    let message = format!(
                        "member {id} was fenced by a newer member with instance id {instance}"
                    );
                    Error::new(ErrorKind::FencedInstance, message)
                }
                None => Error::new(ErrorKind::UnknownMember, format!("no member {id}")),
            }
        })
    }

    /// Returns a member's current assignment.
    pub fn assignment(&self, id: &MemberId) -> Result<MemberAssignment, Error> {
        Ok(self.member(id)?.assignment(self.generation))
    }

    /// Determines the outcome of a heartbeat. For a member with server-side delivery, the broker
    /// passes the latest generation, because the broker itself stops delivering the revoked
    /// partitions.
    ///
    /// | generation in the heartbeat | outcome |
    /// |---|---|
    /// | none | steady |
    /// | older than the acknowledged one, or newer than the latest | `StaleGeneration` |
    /// | older than the latest | steady; the response reports the latest generation |
    /// | the latest, not yet acknowledged | acknowledge |
    /// | the latest, and a target partition is unowned | acknowledge, which acquires the partition |
    /// | the latest, otherwise | steady |
    pub fn heartbeat(
        &self,
        id: &MemberId,
        generation: Option<u32>,
    ) -> Result<HeartbeatOutcome, Error> {
        let member = self.member(id)?;
        let steady = || HeartbeatOutcome::Steady(member.assignment(self.generation));
        let Some(reported) = generation else { return Ok(steady()) };
        self.check_generation(member, reported)?;
        let is_free = |partition: &TopicPartition| !self.owners.contains_key(partition);
        let is_latest = reported == self.generation;
        if is_latest && (member.epoch != reported || member.target.iter().any(is_free)) {
            return Ok(HeartbeatOutcome::Acknowledge);
        }
        Ok(steady())
    }

    /// Checks that `generation` lies between the member's acknowledged generation and the latest
    /// one, inclusive.
    fn check_generation(&self, member: &Member, generation: u32) -> Result<(), Error> {
        if (member.epoch..=self.generation).contains(&generation) {
            return Ok(());
        }
        let id = &member.spec.id;
        let epoch = member.epoch;
        let latest = self.generation;
        let message = format!(
            "member {id} sent generation {generation}; it acknowledged {epoch} and the latest is {latest}"
        );
        Err(Error::new(ErrorKind::StaleGeneration, message))
    }

    /// Checks that the committer may write offsets for these partitions. The rules are listed in
    /// [`offsets`](super::offsets).
    pub fn check_commit<'a>(
        &self,
        committer: &Committer,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) -> Result<(), Error> {
        if planted!(NoGenerationCheck) {
            return Ok(());
        }
        let id = match committer {
            Committer::Operator => return self.check_empty(),
            Committer::Nobody | Committer::Classic { .. } => None,
            Committer::Member { id, generation } => {
                let member = self.member(id)?;
                if let Some(reported) = generation {
                    self.check_generation(member, *reported)?;
                }
                Some(id)
            }
        };
        for partition in partitions {
            let owner = self.owners.get(partition);
            if owner != id {
                let owner_name =
                    owner.map_or_else(|| "no member".to_owned(), |id| format!("member {id}"));
                let message = format!("{partition} belongs to {owner_name}");
                return Err(Error::new(ErrorKind::NotOwner, message));
            }
        }
        Ok(())
    }

    pub(super) fn check_empty(&self) -> Result<(), Error> {
        match self.members.len() {
            0 => Ok(()),
            count => {
                let message = format!("the group has members: {count}");
                Err(Error::new(ErrorKind::GroupNotEmpty, message))
            }
        }
    }
}

/// State transitions. Each is deterministic and leaves the state unchanged if it is rejected.
impl Group {
    /// Adds a member to the group.
    ///
    /// | condition | result |
    /// |---|---|
    /// | the member already joined with the same attempt | its current assignment is returned |
    /// | a member has the same instance id | the new member replaces it |
    /// | another member has the same id | `MemberExists` |
    /// | the group has reached its member limit | `GroupFull` |
    /// | otherwise | the member joins, without partitions until a target is computed |
    pub(super) fn join(&mut self, spec: MemberSpec, at_ms: i64) -> Result<MemberAssignment, Error> {
        let id = spec.id.clone();
        let existing = self.members.get(&id);
        if existing.is_some_and(|member| member.spec.attempt == spec.attempt) {
            return self.assignment(&id);
        }
        let predecessor =
            spec.instance.as_ref().and_then(|instance| self.find_static_member(instance));
        if let Some(member) = existing.filter(|_| predecessor != Some(&id)) {
            let joined_at_ms = member.joined_at_ms;
            let message =
                format!("the group already has a member {id}, which joined at {joined_at_ms} ms");
            return Err(Error::new(ErrorKind::MemberExists, message));
        }
        if let Some(predecessor) = predecessor.cloned() {
            self.replace_static_member(&predecessor, spec, at_ms);
        } else {
            let count = self.members.len();
            if count >= MEMBERS_MAX {
                let message = format!("the group has {count} members; the limit is {MEMBERS_MAX}");
                return Err(Error::new(ErrorKind::GroupFull, message));
            }
            // A new member has nothing to release, so it starts in the latest generation.
            let mut member = Member {
                spec,
                epoch: self.generation,
                owned: Partitions::new(),
                target: Partitions::new(),
                fenced: None,
                joined_at_ms: at_ms,
                bytes: 0,
            };
            member.update_size();
            self.members.insert(id.clone(), member);
            self.revision += 1;
        }
        self.assignment(&id)
    }

    /// Returns the id of the member with this instance id.
    fn find_static_member(&self, instance: &InstanceId) -> Option<&MemberId> {
        let mut members = self.members.iter();
        members
            .find(|(_, member)| member.spec.instance.as_ref() == Some(instance))
            .map(|(id, _)| id)
    }

    /// Replaces a static member with its restarted process. The new process is not consuming yet,
    /// so the partitions that its predecessor had to release are released immediately.
    fn replace_static_member(&mut self, predecessor: &MemberId, spec: MemberSpec, at_ms: i64) {
        let Some(mut member) = self.members.remove(predecessor) else { return };
        // A proposed target still refers to the predecessor, so it becomes stale. The current
        // target stays valid if the successor has the same subscription and assignor.
        let is_same_subscription =
            member.spec.subscription == spec.subscription && member.spec.assignor == spec.assignor;
        let revision = self.revision;
        self.revision += 1;
        if let Some(basis) = &mut self.basis
            && basis.revision == revision
            && is_same_subscription
        {
            basis.revision = self.revision;
        }
        let id = spec.id.clone();
        for partition in &member.owned {
            self.owners.insert(partition.clone(), id.clone());
        }
        member.fenced = Some((predecessor.clone(), member.spec.attempt));
        member.spec = spec;
        member.joined_at_ms = at_ms;
        self.members.insert(id.clone(), member);
        self.reconcile(&id);
    }

    /// Starts a new generation and moves a member into it, so that its earlier processes can commit
    /// with none that they know. No partition moves. The member's new process is not consuming yet,
    /// so it has nothing to release first.
    pub(super) fn fence(&mut self, id: &MemberId) -> Result<MemberAssignment, Error> {
        self.member(id)?;
        self.generation += 1;
        self.reconcile(id);
        self.assignment(id)
    }

    pub(super) fn leave(&mut self, id: &MemberId, at_ms: i64) -> Result<Applied, Error> {
        self.member(id)?;
        self.remove(id, at_ms);
        Ok(Applied::Done)
    }

    /// Expels a member, unless it has rejoined or acknowledged another generation since the leader
    /// decided.
    pub(super) fn expire(
        &mut self,
        id: &MemberId,
        attempt: Uuid,
        epoch: u32,
        at_ms: i64,
    ) -> Applied {
        let is_current = self
            .members
            .get(id)
            .is_some_and(|member| member.spec.attempt == attempt && member.epoch == epoch);
        if !is_current {
            return Applied::Stale;
        }
        self.remove(id, at_ms);
        Applied::Done
    }

    fn remove(&mut self, id: &MemberId, at_ms: i64) {
        let Some(member) = self.members.remove(id) else { return };
        for partition in &member.owned {
            self.owners.remove(partition);
        }
        self.revision += 1;
        if self.members.is_empty() {
            self.emptied_at_ms = Some(at_ms);
        }
    }

    pub(super) fn subscribe(
        &mut self,
        id: &MemberId,
        subscription: Subscription,
    ) -> Result<Applied, Error> {
        self.member(id)?;
        if let Some(member) = self.members.get_mut(id)
            && member.spec.subscription != subscription
        {
            member.spec.subscription = subscription;
            member.update_size();
            self.revision += 1;
        }
        Ok(Applied::Done)
    }

    /// Installs a target assignment, unless it was computed from an outdated group revision or
    /// outdated metadata.
    pub(super) fn assign(&mut self, target: Target) -> Result<Applied, Error> {
        let current_revision = self.basis.as_ref().map_or(0, |basis| basis.topics.revision);
        if target.based_on != self.revision || target.topics.revision < current_revision {
            return Ok(Applied::Stale);
        }
        self.check_target(&target)?;
        let Target { based_on, assignor, topics, members: mut shares } = target;
        let mut has_changed = self.basis.as_ref().is_some_and(|basis| {
            // A recreated topic has different records, so it needs a new generation even if no
            // partition moves.
            let id = |topics: &Topics, name| topics.shapes.get(name).map(|shape| shape.id);
            let id_pairs = basis
                .topics
                .shapes
                .iter()
                .filter_map(|(name, shape)| id(&topics, name).map(|id| (shape.id, id)));
            id_pairs.into_iter().any(|(old, new)| old != new)
        });
        if planted!(TwoOwners) {
            let firsts: Partitions =
                shares.values().filter_map(|share| share.0.first().cloned()).collect();
            for share in shares.values_mut() {
                share.0.extend(firsts.iter().cloned());
            }
        }
        for (id, member) in &mut self.members {
            let share = shares.remove(id).unwrap_or_default().0;
            has_changed |= member.target != share;
            member.target = share;
            member.update_size();
        }
        if has_changed {
            self.generation += 1;
        }
        self.basis = Some(AssignmentBasis { revision: based_on, assignor, topics });
        enforce(|| self.check_invariants());
        Ok(Applied::Done)
    }

    /// Checks the invariants that a target must satisfy, regardless of the software version of the
    /// leader that computed it.
    fn check_target(&self, target: &Target) -> Result<(), Error> {
        let mut assigned = BTreeSet::new();
        for (id, share) in &target.members {
            if !self.members.contains_key(id) {
                let message =
                    format!("the target assignment refers to {id}, which is not a member");
                return Err(Error::new(ErrorKind::Internal, message));
            }
            if let Some(duplicate) = share.0.iter().find(|partition| !assigned.insert(*partition)) {
                let message = format!("the target assignment gives {duplicate} to two members");
                return Err(Error::new(ErrorKind::Internal, message));
            }
        }
        Ok(())
    }

    /// Records that the member has stopped consuming the partitions revoked in `generation`.
    ///
    /// | generation | result |
    /// |---|---|
    /// | older than the acknowledged one, or newer than the latest | `StaleGeneration` |
    /// | older than the latest, because a new target was installed | no change; the response reports the latest generation |
    /// | the latest | the member releases its revoked partitions and acquires its unowned target partitions |
    pub(super) fn acknowledge(
        &mut self,
        id: &MemberId,
        generation: u32,
    ) -> Result<MemberAssignment, Error> {
        self.check_generation(self.member(id)?, generation)?;
        if generation == self.generation {
            self.reconcile(id);
        }
        self.assignment(id)
    }

    /// Forcibly releases a member's revoked partitions. It can still commit the others with its old
    /// generation.
    pub(super) fn revoke(&mut self, id: &MemberId, generation: u32) -> Applied {
        if generation != self.generation || !self.members.contains_key(id) {
            return Applied::Stale;
        }
        self.release(id);
        Applied::Done
    }

    /// Releases the member's revoked partitions, acquires its unowned target partitions, and
    /// advances its epoch to the current generation.
    fn reconcile(&mut self, id: &MemberId) {
        self.release(id);
        self.acquire(id);
        if let Some(member) = self.members.get_mut(id) {
            member.epoch = self.generation;
        }
        enforce(|| self.check_member(id));
    }

    fn release(&mut self, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else { return };
        for partition in &member.owned - &member.target {
            member.owned.remove(&partition);
            self.owners.remove(&partition);
        }
        member.update_size();
    }

    fn acquire(&mut self, id: &MemberId) {
        let Some(member) = self.members.get_mut(id) else { return };
        for partition in &member.target - &member.owned {
            if planted!(TwoOwners) {
                self.owners.remove(&partition);
            }
            if !self.owners.contains_key(&partition) {
                self.owners.insert(partition.clone(), id.clone());
                member.owned.insert(partition);
            }
        }
        member.update_size();
    }

    /// Returns an upper bound on the encoded size. Acknowledgements and revocations never increase
    /// it.
    pub(super) fn encoded_bytes_max(&self) -> usize {
        let members: usize = self.members.values().map(|member| member.bytes).sum();
        let basis = self.basis.as_ref().map_or(0, |basis| basis.topics.encoded_bytes_max());
        members + basis + GROUP_BYTES_MAX
    }

    /// Returns an upper bound on the encoded size after `target` is installed.
    pub(super) fn bytes_with(&self, target: &Target) -> usize {
        let empty = TargetPartitions::default();
        let member_bytes = |(id, member_bytes): (&MemberId, &Member)| {
            member_bytes.bytes_with(&target.members.get(id).unwrap_or(&empty).0)
        };
        let members: usize = self.members.iter().map(member_bytes).sum();
        members + target.topics.encoded_bytes_max() + GROUP_BYTES_MAX
    }

    /// Rebuilds the derived fields after decoding.
    pub(super) fn rebuild_derived(&mut self) -> io::Result<()> {
        self.owners.clear();
        for (id, member) in &mut self.members {
            member.update_size();
            for partition in &member.owned {
                if let Some(other) = self.owners.insert(partition.clone(), id.clone()) {
                    let message = format!("{partition} is owned by {other} and by {id}");
                    return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                }
            }
        }
        Ok(())
    }
}

impl GroupState {
    /// Returns the state's display name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Assigning => "assigning",
            Self::Reconciling => "reconciling",
            Self::Stable => "stable",
        }
    }
}

impl fmt::Display for GroupState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
#[path = "group_tests.rs"]
mod tests;
