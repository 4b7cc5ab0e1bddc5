//! The changes of an image that only a recovery makes: [forks](crate::metadata::fork), and
//! coordinators that start again empty.

use super::{Image, Placement, RaftGroupOwner};
use crate::invariants::{CheckResult, enforce, ensure};
use crate::metadata::apply_limits::COORDINATORS_MAX;
use crate::metadata::command::{CommandResult, NewPlacement};
use crate::metadata::fork::Fork;
use raft::{GroupId, NodeId, Position};
use serde::{Deserialize, Serialize};
use storage::planted;

/// The codec version that marks a [`Recreation`] in the log.
pub(super) const RECREATION_VERSION: u8 = 3;

/// Replaces coordinators by empty ones. Each gets a new Raft group, so that no old replica can take
/// part in it, and so that a repeated entry has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recreation {
    /// The revision of the image that the placements were computed from.
    pub placed_at: u64,
    /// The old groups, each with the replicas of its successor.
    pub coordinators: Vec<NewPlacement>,
}

impl Recreation {
    /// Encodes the change as an entry of the metadata log.
    pub fn encode(&self) -> Vec<u8> {
        storage::codec::encode_versioned(RECREATION_VERSION, self)
    }
}

impl Image {
    /// Returns the recoveries of the metadata, oldest first.
    pub fn forks(&self) -> &[Fork] {
        &self.forks
    }

    /// Abandons the history after the entry `last`, and skips the values that it may have used. The
    /// fork prevails over the one numbered `rival`.
    pub fn fork(
        &mut self,
        survivor: NodeId,
        last: Option<Position>,
        now_ms: i64,
        rival: u64,
    ) -> Fork {
        let Self { revision, next_group, .. } = *self;
        let number = Fork::next_number(now_ms, revision, next_group, rival);
        let fork = Fork { number, survivor, last, revision, next_group };
        if planted!(RecoveryReusesIds) {
            return fork;
        }
        self.forks.push(fork);
        self.revision = fork.first_revision();
        self.next_group = fork.first_group();
        enforce(|| self.check_forks());
        fork
    }

    /// Returns whether an abandoned history created a log, or moved it to its node in the revision
    /// `arrived_at`. Such a log may be the only copy of its records.
    pub fn is_abandoned(&self, group: GroupId, arrived_at: u64) -> bool {
        self.forks.iter().any(|fork| {
            (fork.next_group..fork.first_group()).contains(&group)
                || (self.groups.contains_key(&group)
                    && fork.revision < arrived_at
                    && arrived_at < fork.first_revision())
        })
    }

    /// Returns the incarnation of the replica that follows one with the incarnation `previous`.
    pub(super) fn next_incarnation(&self, previous: u32) -> u32 {
        previous.saturating_add(1).max(self.forks.last().map_or(0, Fork::first_incarnation))
    }

    pub(super) fn recreate(&mut self, change: Recreation) -> CommandResult {
        let placement: Vec<_> = change.coordinators.iter().map(|it| it.replicas.clone()).collect();
        self.check_placement(change.placed_at, &placement, 0, COORDINATORS_MAX)?;
        let first_new = self.next_group;
        for NewPlacement { group: old, replicas } in change.coordinators {
            let mut slots = self.coordinators.iter_mut().enumerate();
            let Some((index, slot)) = slots.find(|(_, it)| it.group == old) else { continue };
            self.totals.remove(slot);
            *slot = Placement::new(self.next_group, replicas);
            self.totals.add(slot);
            self.groups.insert_mut(self.next_group, RaftGroupOwner::Coordinator(index));
            self.next_group = self.next_group.next();
            self.groups.remove_mut(&old);
            self.remove_relocation(old);
            self.given_up.remove(&old);
        }
        self.revision += u64::from(self.next_group > first_new);
        enforce(|| self.check_after_apply(&[], first_new));
        Ok(self.revision)
    }

    pub(super) fn check_forks(&self) -> CheckResult {
        ensure!(self.forks.is_sorted_by(|a, b| a.number < b.number), "the forks are out of order");
        for fork in &self.forks {
            let next = self.groups.range(fork.next_group..).next();
            let next = next.map_or(self.next_group, |(group, _)| *group);
            ensure!(next >= fork.first_group(), "group {next} was skipped");
            ensure!(self.revision >= fork.first_revision(), "the revision was skipped");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::fixtures::{create_coordinators, create_topic, move_group, nodes};

    #[test]
    fn a_fork_repeats_no_value_of_the_abandoned_history() {
        let mut image = Image::with_brokers(3);
        image.apply(create_topic(&image, 1, &[1])).unwrap();
        let mut abandoned = image.clone();
        image.fork(NodeId(1), None, 0, 0);
        for image in [&mut abandoned, &mut image] {
            image.apply(create_topic(image, 2, &[1])).unwrap();
            image.apply(move_group(image, 1, &[2])).unwrap();
        }
        let [kept, lost] = [1, 2].map(GroupId::new);
        assert!(image.placement(lost).is_none() && image.is_abandoned(lost, 0));
        assert!(image.member(kept, NodeId(2)) > abandoned.member(kept, NodeId(2)));
        assert!(image.is_abandoned(kept, abandoned.revision()));
        assert!(!image.is_abandoned(kept, 0) && !image.is_abandoned(kept, image.revision()));
        assert_eq!(Image::decode(&image.encode()).unwrap(), image);
    }

    #[test]
    fn a_coordinator_is_recreated_only_once() {
        let mut image = Image::with_brokers(3);
        image.apply(create_coordinators(&image, 2)).unwrap();
        image.apply(move_group(&image, 1, &[2])).unwrap();
        let revision = image.revision() + 1;
        for _ in 0..2 {
            let coordinators = vec![NewPlacement { group: GroupId::new(1), replicas: nodes(&[3]) }];
            let entry = Recreation { placed_at: image.revision(), coordinators }.encode();
            assert_eq!(image.apply_entry(&entry, |_| Ok(())).unwrap(), Ok(revision));
        }
        assert_eq!(image.name_of(GroupId::new(3)), "coordinator 0");
        assert!(image.is_deleted(GroupId::new(1)));
        assert_eq!(image.check_invariants(), Ok(()));
    }
}
