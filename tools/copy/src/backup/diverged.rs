//! Finds the groups and queues whose positions in the target only the user can reconcile with the
//! backup.
//!
//! A position that is behind the backup's may have been rewound on purpose, and advancing it would
//! skip the records in between. The target does not record who has committed an offset, so an
//! offset counts as restored if it is that of the newest backup whose records the target has. A
//! group that lacks an offset which a restore has set was deleted, and is at the log start.

use super::reader::SavedLog;
use super::snapshot::{SavedPartition, Snapshot};
use crate::error::{Error, ErrorKind};
use crate::text::first_names;
use crate::transfer::plan::TopicPlan;
use crate::transfer::queue_plan::QueuePlan;
use crate::transfer::queue_progress::ProgressKey;
use crate::transfer::queues::describe_with_statuses;
use crate::transfer::remote::RemoteCluster;
use bucket::Storage;
use client::queue::QueueSpec;
use server_core::queue::Progress;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of snapshots that are searched for the one that the target has.
const SNAPSHOTS_MAX: usize = 256;

/// The position of a group or a queue in a partition of the target.
#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    offset: u64,
    /// The end of the partition before the restore.
    end: u64,
    /// Whether a restore or a mirror has set this position.
    is_restored: bool,
}

impl Position {
    /// Returns whether this position may have been moved back to read records again.
    fn may_be_rewound(self) -> bool {
        self.offset < self.end && !self.is_restored
    }

    /// Returns whether the user must choose between this position and `restored`. If the restore
    /// `is_cut`, it leaves out the output that a later position may have been committed with.
    pub(super) fn has_diverged(self, restored: u64, is_cut: bool) -> bool {
        (self.offset < restored && self.may_be_rewound()) || (self.offset > restored && is_cut)
    }
}

/// A group or a queue, a topic, a partition and an offset.
type Row = (String, String, u32, u64);

/// What the target has before a restore.
#[derive(Debug, Default)]
pub(super) struct Baseline {
    /// The end offsets of the restored topics that exist.
    ends: BTreeMap<String, Vec<u64>>,
    /// The offsets that a restore of the target's records has given to groups.
    groups: BTreeSet<Row>,
    /// The offsets that such a restore has given to queues, if its backup has only their start
    /// offsets.
    queues: BTreeSet<Row>,
    completed: Completed,
}

/// The restore that has written all its records. Only then does a restore set group offsets.
#[derive(Debug, Clone, Copy, Default)]
enum Completed {
    /// The target is empty, or ends within a backup.
    #[default]
    None,
    /// The target ends where the backup of [`Baseline::groups`] does.
    Earlier,
    Current,
}

impl Baseline {
    pub(super) async fn find(
        storage: &Storage,
        current: &Snapshot,
        topics: &[(TopicPlan, Vec<SavedLog<'_>>)],
    ) -> Result<Self, Error> {
        let mut baseline = Self::default();
        let mut adds_records = false;
        for (topic, logs) in topics.iter().filter(|(topic, _)| topic.existing.is_some()) {
            let ends: Vec<u64> = topic.partitions.iter().map(|it| it.end).collect();
            adds_records |=
                logs.iter().zip(&ends).any(|(log, end)| *end < log.ends().high_watermark);
            baseline.ends.insert(topic.source.name.to_string(), ends);
        }
        // A restore that adds no records may be a rerun, so do not attribute the offsets of earlier
        // backups to it.
        if !adds_records {
            baseline.completed = Completed::Current;
            return Ok(baseline);
        }
        let mut names = Snapshot::names(storage).await?;
        names.retain(|name| *name <= current.name());
        for name in names.iter().rev().take(SNAPSHOTS_MAX) {
            let earlier = match Snapshot::read(storage, name).await {
                Err(error) if matches!(error.kind, ErrorKind::Corrupt | ErrorKind::NotFound) => {
                    continue;
                }
                earlier => earlier?,
            };
            if baseline.has_records_of(&earlier, current) {
                baseline.add_positions(&earlier, current)?;
                if baseline.ends_with(&earlier) {
                    baseline.completed = Completed::Earlier;
                }
                break;
            }
        }
        Ok(baseline)
    }

    fn end(&self, topic: &str, partition: u32) -> u64 {
        let index = usize::try_from(partition).unwrap_or(usize::MAX);
        self.ends.get(topic).and_then(|ends| ends.get(index)).copied().unwrap_or(0)
    }

    fn has_records_of(&self, earlier: &Snapshot, current: &Snapshot) -> bool {
        let mut shared = earlier.topics.iter().filter(|(name, topic)| {
            self.ends.contains_key(*name) && current.topic_id(name) == Some(topic.id)
        });
        earlier.is_complete
            && (earlier.selection.is_none() || earlier.selection == current.selection)
            && shared.all(|(name, topic)| {
                let mut partitions = (0..).zip(&topic.partitions);
                partitions.all(|(number, saved)| lowest_end(saved) <= self.end(name, number))
            })
    }

    /// Returns whether the target has no record after those of `earlier`.
    fn ends_with(&self, earlier: &Snapshot) -> bool {
        self.ends.iter().all(|(name, ends)| {
            (0..).zip(ends).all(|(number, end)| {
                *end <= earlier.partition(name, number).map_or(0, |saved| saved.next)
            })
        })
    }

    fn add_positions(&mut self, earlier: &Snapshot, current: &Snapshot) -> Result<(), Error> {
        for (group, commits) in earlier.cluster.commits()? {
            for commit in commits {
                let (topic, number) = (commit.at.topic.to_string(), commit.at.partition.0);
                let replaced = earlier.replaced_offsets.as_ref();
                let replaced = replaced.and_then(|it| it.get(group)?.get(&topic)?.get(&number));
                // Record both offsets, because the earlier restore used either, depending on
                // `--latest-offsets`.
                for offset in replaced.copied().into_iter().chain([commit.offset]) {
                    self.groups.insert((group.to_owned(), topic.clone(), number, offset));
                }
            }
        }
        if earlier.queue_progress.is_empty() {
            for (name, queue) in earlier.cluster.source_queues()? {
                for (topic, starts) in queue.topics {
                    let row =
                        |(number, start): (u32, u64)| (name.clone(), topic.clone(), number, start);
                    self.queues.extend(starts.into_iter().map(row));
                }
            }
        }
        for rows in [&mut self.groups, &mut self.queues] {
            rows.retain(|(_, topic, ..)| earlier.topic_id(topic) == current.topic_id(topic));
        }
        Ok(())
    }

    /// Describes the offset of a group in the target.
    pub(super) fn group(&self, group: &str, topic: &str, number: u32, offset: u64) -> Position {
        let row = (group.to_owned(), topic.to_owned(), number, offset);
        Position { offset, end: self.end(topic, number), is_restored: self.groups.contains(&row) }
    }

    /// Describes a group without an offset in the target, if a restore has given it one.
    pub(super) fn deleted_group(
        &self,
        group: &str,
        topic: &str,
        number: u32,
        log_start: u64,
    ) -> Option<Position> {
        let row = |offset| (group.to_owned(), topic.to_owned(), number, offset);
        let was_restored = match self.completed {
            Completed::None => false,
            Completed::Earlier => self.groups.range(row(0)..=row(u64::MAX)).next().is_some(),
            Completed::Current => true,
        };
        let end = self.end(topic, number);
        was_restored.then_some(Position { offset: log_start, end, is_restored: false })
    }

    /// Removes the changes from `plan` that would advance diverged queues, and returns their names.
    pub(super) async fn withhold_queues(
        &self,
        plan: &mut QueuePlan,
        target: &RemoteCluster,
    ) -> Result<BTreeSet<String>, Error> {
        let mut names: BTreeSet<String> = plan.steps.iter().map(|it| it.name.clone()).collect();
        names.extend(plan.copies.iter().map(|it| it.key.queue.clone()));
        if names.is_empty() || self.ends.is_empty() {
            return Ok(BTreeSet::new());
        }
        let (views, statuses) = describe_with_statuses(target, names.into_iter().collect()).await?;
        let mut rewound = BTreeMap::new();
        for (queue, view) in views {
            for row in view.partitions {
                let (offset, end) = (row.start_offset, self.end(&row.topic, row.partition));
                let start = (queue.clone(), row.topic.clone(), row.partition, offset);
                let key = ProgressKey {
                    queue: queue.clone(),
                    topic: row.topic,
                    partition: row.partition,
                };
                let is_restored = self.queues.contains(&start)
                    || statuses.get(&key).is_some_and(|it| it.copied_from.is_some());
                let position = Position { offset, end, is_restored };
                rewound.extend(position.may_be_rewound().then_some((key, offset)));
            }
        }
        let mut diverged = BTreeSet::new();
        plan.copies.retain(|copy| {
            let skips = rewound.get(&copy.key).is_some_and(|start| {
                let saved = copy.source.saved.as_ref().and_then(|it| Progress::import(it).ok());
                saved.is_none_or(|progress| progress.may_skip_from(*start))
            });
            diverged.extend(skips.then(|| copy.key.queue.clone()));
            !skips
        });
        for step in &mut plan.steps {
            let queue = &step.name;
            step.spec.offsets.retain(|reset| {
                let (topic, partition) = (reset.topic.clone(), reset.partition);
                let start = rewound.get(&ProgressKey { queue: queue.clone(), topic, partition });
                let skips = start.is_some_and(|start| *start < reset.offset);
                diverged.extend(skips.then(|| queue.clone()));
                !skips
            });
        }
        plan.steps.retain(|step| step.spec != QueueSpec::default());
        plan.notes.extend(diverged.iter().map(|queue| kept_warning("queue", queue)));
        Ok(diverged)
    }
}

/// Returns the lowest offset at which a restore of a whole backup ends a partition.
fn lowest_end(saved: &SavedPartition) -> u64 {
    saved.transactions.as_ref().and_then(|it| it.unfinished.chain_start()).unwrap_or(saved.next)
}

/// Returns the line of the plan for a diverged group or queue that is left as it is.
pub(super) fn kept_warning(kind: &str, name: &str) -> String {
    format!("! {kind} {name} keeps its position in the target, which differs from the backup's")
}

/// Fails if any group or queue has diverged.
pub(super) fn refuse(groups: &BTreeSet<String>, queues: &BTreeSet<String>) -> Result<(), Error> {
    let groups = groups.iter().map(|name| format!("group {name}"));
    let names: Vec<String> =
        groups.chain(queues.iter().map(|name| format!("queue {name}"))).collect();
    if names.is_empty() {
        return Ok(());
    }
    let message = format!(
        "positions in the target have diverged from the backup, so records could be skipped: {}\n\
         nothing was changed",
        first_names(&names)
    );
    Err(Error::new(ErrorKind::Conflict, message).hint(
        "pass --rewind-groups to take the backup's positions, or --accept-loss offsets to keep the \
         target's",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_has_diverged_if_it_may_be_rewound_or_is_ahead_of_a_cut() {
        for (offset, end, is_restored, is_cut, expected) in [
            (3, 10, false, false, true),
            (3, 10, false, true, true),
            (3, 10, true, false, false),
            (3, 3, false, false, false),
            (0, 0, false, false, false),
            (7, 10, false, true, false),
            (9, 10, false, false, false),
            (9, 10, false, true, true),
            (9, 9, true, true, true),
        ] {
            let position = Position { offset, end, is_restored };
            assert_eq!(position.has_diverged(7, is_cut), expected, "{position:?} {is_cut}");
        }
    }
}
