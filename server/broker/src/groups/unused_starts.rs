//! The offsets of partitions that were never added.
//!
//! The start of an added partition is stored before the partition exists, so a growth that fails
//! leaves offsets behind. Reads hide them, and the coordinator's leader deletes them once no growth
//! can be in progress.

use super::ConsumerGroups;
use super::coordinator::{Coordinator, CoordinatorContext};
use crate::routing::{METADATA_TIMEOUT, Target};
use protocol::TopicPartition;
use raft::{Group, Role};
use server_core::coordinator::{Command, ORPHANS_MAX, Orphan};
use server_core::metadata::Image;
use std::collections::BTreeSet;
use tokio::time::Instant;

fn is_beyond_end(image: &Image, at: &TopicPartition) -> bool {
    image.topic(&at.topic).is_ok_and(|topic| at.partition.0 >= topic.partition_count())
}

impl ConsumerGroups {
    /// Returns those of `partitions` that their topics certainly do not have. To hide the offset of
    /// one that this node has yet to learn of would make a consumer skip its records.
    pub(super) async fn missing_partitions(
        &self,
        partitions: impl Iterator<Item = &TopicPartition>,
    ) -> BTreeSet<TopicPartition> {
        let image = self.router.image();
        let mut missing: BTreeSet<_> =
            partitions.filter(|at| is_beyond_end(&image, at)).cloned().collect();
        if !missing.is_empty() {
            let current = self.router.confirm_image(Instant::now() + METADATA_TIMEOUT).await;
            missing.retain(|at| current.as_ref().is_ok_and(|image| is_beyond_end(image, at)));
        }
        missing
    }

    /// Deletes the unused starts in those of `groups` that are coordinators which this node leads.
    pub async fn drop_unused_starts(&self, groups: &[Group]) {
        for group in groups {
            if let Ok(coordinator) = self.coordinator(group.id())
                && let Role::Leading { term } = group.role()
            {
                Box::pin(self.drop_unused_starts_of(&coordinator, term.get())).await;
            }
        }
    }

    async fn drop_unused_starts_of(&self, coordinator: &Coordinator, term: u64) {
        let has_ended = || coordinator.expected_growth.lock().has_ended(term, Instant::now());
        let unused = |image: &Image| {
            let mut orphans = Vec::new();
            coordinator.groups.with_groups(|groups| {
                for (group, _, offsets) in groups.iter() {
                    let beyond = offsets.iter().filter(|(at, _)| is_beyond_end(image, at));
                    orphans.extend(beyond.map(|(at, stored)| Orphan {
                        group: group.clone(),
                        partition: at.clone(),
                        topic_id: stored.topic_id,
                    }));
                }
            });
            orphans
        };
        if !has_ended() || unused(&self.router.image()).is_empty() {
            return;
        }
        let Ok(image) = self.router.confirm_image(Instant::now() + METADATA_TIMEOUT).await else {
            return;
        };
        let group = coordinator.group.id();
        let target = Target { group, name: self.router.name_of(group), candidates: Vec::new() };
        for orphans in unused(&image).chunks(ORPHANS_MAX) {
            // A growth that has begun meanwhile relies on the offsets that exist.
            if !has_ended() {
                return;
            }
            let deadline = Instant::now() + METADATA_TIMEOUT;
            let context =
                CoordinatorContext { groups: self, coordinator, target: &target, deadline };
            if context.execute(&Command::DropOffsets { orphans: orphans.to_vec() }).await.is_err() {
                return;
            }
        }
    }
}
