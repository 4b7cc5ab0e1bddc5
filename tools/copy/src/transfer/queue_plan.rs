//! Plans and applies the changes that bring a target's queues up to those of a source. Each queue
//! takes at most one metadata change.
//!
//! A partition gets the source's whole progress, unless that would undo work in the target:
//!
//! | the partition in the target | mirror | restore | rewind |
//! |---|---|---|---|
//! | has locked records | no | no | no |
//! | was not used by workers | yes | unless it is ahead | yes |
//! | was used by workers | if the source has finished as many records, as in a failback | no | yes |
//!
//! Otherwise only its start offset can follow. A reset discards the
//! state of a partition, so the first row that applies decides:
//!
//! | the queue in the target | the partition |
//! |---|---|
//! | does not read the topic yet | starts at the source's offset |
//! | is to be rewound, and differs | is reset, or is a conflict if it has locked records |
//! | is ahead of the source | is kept, with a note |
//! | has locked records | is kept, with a note if it is behind |
//! | would have a smaller backlog at the source's offset | is reset |
//! | otherwise | is kept |

use super::queue_progress::{ProgressCopy, ProgressKey, SourceProgress, Statuses};
use super::queues::{SourceQueue, describe_with_statuses};
use super::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::error::{Error, ErrorKind};
use crate::text::{first_names, pluralize};
use client::Client;
use client::queue::{QueueOffset, QueueSpec};
use futures::{StreamExt, stream};
use protocol::api::{ProgressStatus, QueuePartitionView, QueueView};
use server_core::fan_out::FanOut;
use server_core::maps::CollectMap;
use server_core::queue::{SettingChanges, names};
use std::collections::{BTreeMap, BTreeSet};

/// How a queue that exists in the target is treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueueCopyMode {
    /// Its settings and its progress follow the source.
    Mirror,
    /// It keeps its settings, and its progress only advances.
    Restore,
    /// It keeps its settings, and its progress is replaced.
    Rewind,
    /// Its settings and its start offsets follow a share group of Kafka.
    ShareGroup,
    /// Like `ShareGroup`, for the last copy before a promotion: a start offset also moves back,
    /// unless workers have used the partition.
    Cutover,
}

/// Plans the queues of one copy.
#[derive(Debug)]
pub(crate) struct QueuePlanner {
    pub(crate) mode: QueueCopyMode,
    /// Whether all topics are copied. Only then are the queues without topics copied too.
    pub(crate) is_whole_cluster: bool,
    /// The end offsets of the copied topics in the target.
    pub(crate) ends: BTreeMap<String, Vec<u64>>,
    /// The topics that the target had before.
    pub(crate) target_topics: BTreeSet<String>,
    /// The partitions whose whole progress the source has.
    pub(crate) progress: BTreeMap<ProgressKey, SourceProgress>,
}

/// The changes to the queues of a target.
#[derive(Debug, Default)]
pub(crate) struct QueuePlan {
    pub(crate) steps: Vec<QueueStep>,
    /// The progress to replace after the steps.
    pub(crate) copies: Vec<ProgressCopy>,
    /// The lines of the plan about what is not copied.
    pub(crate) notes: BTreeSet<String>,
    /// Why queues cannot be copied. They have no steps.
    pub(crate) conflicts: Vec<Error>,
    /// Whether a partition is skipped because its start offset is unknown on either side.
    pub(crate) is_incomplete: bool,
    /// The partitions that do not get the source's progress because they are unavailable in the
    /// target.
    pub(crate) unavailable: Vec<ProgressKey>,
}

/// The creation of a queue, or all changes to it.
#[derive(Debug, Clone)]
pub struct QueueStep {
    /// The name of the queue.
    pub name: String,
    /// Whether the step creates the queue.
    pub is_new: bool,
    /// The topics, settings and start offsets to set.
    pub spec: QueueSpec,
    /// The topics of `spec` that the queue lacks, if the step must keep those that are added or
    /// removed concurrently.
    pub added_topics: Option<Vec<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PartitionAction {
    Reset,
    Keep,
    KeepAhead,
    KeepInUse,
    KeepUnknown,
}

impl QueuePlanner {
    /// Compares the source's queues with the target's, without changing anything.
    pub(crate) async fn plan(
        &self,
        source: &BTreeMap<String, SourceQueue>,
        target: &RemoteCluster,
    ) -> Result<QueuePlan, Error> {
        let is_copied = |queue: &SourceQueue| {
            (self.is_whole_cluster && queue.topics.is_empty())
                || queue.topics.keys().any(|topic| self.ends.contains_key(topic))
        };
        let queues: Vec<_> = source.iter().filter(|(_, queue)| is_copied(queue)).collect();
        let selected: Vec<String> = queues.iter().map(|(name, _)| String::clone(name)).collect();
        let mut plan = QueuePlan::default();
        let (existing, statuses) = describe_with_statuses(target, selected).await?;
        let has_new = existing.len() < queues.len();
        let groups =
            if has_new { target.retry(|| target.client().groups()).await? } else { Vec::new() };
        for (name, queue) in queues {
            let current = existing.get(name);
            if current.is_none() && groups.iter().any(|group| group.group == *name) {
                let message = format!(
                    "queue {name:?} cannot be copied: the target has a consumer group of that name"
                );
                plan.conflicts.push(
                    Error::new(ErrorKind::Conflict, message)
                        .hint("delete it with `ottla group delete`"),
                );
                continue;
            }
            if let Err(conflict) = self.plan_queue(name, queue, current, &statuses, &mut plan) {
                plan.copies.retain(|copy| copy.key.queue != *name);
                plan.conflicts.push(conflict);
            }
        }
        Ok(plan)
    }

    /// Plans one queue. `statuses` is `None` if the target cannot import a progress.
    fn plan_queue(
        &self,
        name: &str,
        source: &SourceQueue,
        current: Option<&QueueView>,
        statuses: &Statuses,
        plan: &mut QueuePlan,
    ) -> Result<(), Error> {
        let mut spec = QueueSpec {
            overrides: self.plan_settings(name, source, current, plan),
            ..QueueSpec::default()
        };
        let mut topics = current.map_or_default(|view| view.summary.topics.clone());
        let rows = current.into_iter().flat_map(|view| &view.partitions);
        let rows: BTreeMap<_, _> = rows.map(|row| ((&row.topic, row.partition), row)).collect_map();
        let has_unavailable = current.is_some_and(|view| view.summary.unavailable_partitions > 0);
        for (topic, starts) in &source.topics {
            let Some(ends) = self.ends.get(topic) else { continue };
            let is_added = !topics.contains(topic);
            topics.extend(is_added.then(|| topic.clone()));
            for (partition, &end) in (0..).zip(ends) {
                let start = starts.get(&partition).copied();
                let offset = start.unwrap_or(0).min(end);
                let row = rows.get(&(topic, partition)).copied();
                let key = ProgressKey { queue: name.to_owned(), topic: topic.clone(), partition };
                let is_whole = match start {
                    Some(start) if row.is_some() || is_added || !has_unavailable => {
                        self.plan_progress(key.clone(), start, row, statuses.get(&key), plan)
                    }
                    _ => false,
                };
                if start.is_some() && self.progress.is_empty() && !self.mode.is_from_kafka() {
                    plan.notes.insert(format!(
                        "! queue {name} gets only its start offsets, so finished records behind an unfinished one are delivered again; \
                         the source does not have its whole progress"
                    ));
                }
                let action = match (start, row) {
                    (_, Some(_)) if is_whole => PartitionAction::Keep,
                    (None, _) => PartitionAction::KeepUnknown,
                    (Some(start), Some(row)) => self.mode.action(start, end, row),
                    (Some(_), None) if has_unavailable && !is_added => {
                        plan.unavailable.push(key);
                        PartitionAction::KeepUnknown
                    }
                    (Some(_), None) if offset == 0 => PartitionAction::Keep,
                    (Some(_), None) => PartitionAction::Reset,
                };
                if action == PartitionAction::Reset {
                    spec.offsets.push(QueueOffset { topic: topic.clone(), partition, offset });
                } else if action == PartitionAction::KeepInUse && self.mode == QueueCopyMode::Rewind
                {
                    let message =
                        format!("queue {name:?} has locked records, so it cannot be rewound");
                    return Err(
                        Error::new(ErrorKind::Conflict, message).hint("stop its workers first")
                    );
                }
                plan.is_incomplete |= action == PartitionAction::KeepUnknown;
                plan.notes.extend(self.mode.note(action, name, topic));
            }
        }
        let added_topics = current.map(|view| topics.get(view.summary.topics.len()..));
        let added_topics =
            added_topics.flatten().filter(|added| !added.is_empty()).map(<[_]>::to_vec);
        spec.topics = current.is_none_or(|view| view.summary.topics != topics).then_some(topics);
        if spec != QueueSpec::default() {
            plan.steps.push(QueueStep {
                name: name.to_owned(),
                is_new: current.is_none(),
                spec,
                added_topics,
            });
        }
        Ok(())
    }

    /// Plans the copy of a partition's whole progress. Returns whether the partition will then have
    /// it.
    fn plan_progress(
        &self,
        key: ProgressKey,
        start: u64,
        row: Option<&QueuePartitionView>,
        status: Option<&ProgressStatus>,
        plan: &mut QueuePlan,
    ) -> bool {
        let Some(source) = self.progress.get(&key) else {
            plan.is_incomplete |= !self.progress.is_empty();
            return false;
        };
        let mut rewinds = false;
        if let Some(row) = row {
            let Some(status) = status else {
                let ProgressKey { queue, topic, .. } = &key;
                plan.notes.insert(format!(
                    "! queue {queue} gets only its start offsets in partitions of {topic} whose progress is unavailable"
                ));
                plan.is_incomplete = true;
                plan.unavailable.push(key);
                return false;
            };
            if status.copied_from == Some(source.cluster_id)
                && status.copied_version.as_ref() == Some(&source.version)
            {
                return true;
            }
            let is_replaced = match self.mode {
                _ if row.counts.locked > 0 => false,
                QueueCopyMode::Mirror => {
                    !status.is_used
                        || source.finished >= row.counts.acknowledged_total + row.counts.dead_total
                }
                QueueCopyMode::Restore => !status.is_used && start >= row.start_offset,
                QueueCopyMode::Rewind => true,
                QueueCopyMode::ShareGroup | QueueCopyMode::Cutover => false,
            };
            if !is_replaced {
                if self.mode == QueueCopyMode::Restore && status.is_used {
                    let ProgressKey { queue, topic, .. } = &key;
                    plan.notes.insert(format!(
                        "! queue {queue} was used in partitions of {topic} in the target, so jobs that are finished or \
                         cancelled only in the backup can be delivered there; pass --rewind-groups to take the backup's progress"
                    ));
                }
                return false;
            }
            rewinds = status.is_used;
        }
        plan.copies.push(ProgressCopy { key, source: source.clone(), rewinds });
        true
    }

    fn plan_settings(
        &self,
        name: &str,
        source: &SourceQueue,
        current: Option<&QueueView>,
        plan: &mut QueuePlan,
    ) -> SettingChanges {
        let overrides = current.map_or_default(|view| view.overrides.clone());
        let mut changes = setting_changes(&overrides, &source.config);
        let is_restore = matches!(self.mode, QueueCopyMode::Restore | QueueCopyMode::Rewind);
        if current.is_some() && is_restore && !changes.is_empty() {
            plan.notes.insert(format!("= queue {name} exists and keeps its settings"));
            return SettingChanges::new();
        }
        if let Some(Some(topic)) = changes.get(names::DEAD_LETTER_TOPIC)
            && !(topic.is_empty()
                || self.ends.contains_key(topic)
                || self.target_topics.contains(topic))
        {
            plan.notes.insert(format!(
                "! skipped the dead-letter topic of queue {name}: the target has no topic {topic}"
            ));
            changes.remove(names::DEAD_LETTER_TOPIC);
        }
        changes
    }
}

/// Returns the changes that turn the explicit settings of a queue into `desired`.
pub fn setting_changes(
    current: &BTreeMap<String, String>,
    desired: &BTreeMap<String, String>,
) -> SettingChanges {
    let changed = current
        .keys()
        .chain(desired.keys())
        .filter(|name| current.get(*name) != desired.get(*name));
    changed.map(|name| (name.clone(), desired.get(name).cloned())).collect_map()
}

impl QueueCopyMode {
    fn is_from_kafka(self) -> bool {
        matches!(self, Self::ShareGroup | Self::Cutover)
    }

    /// Decides about a partition that starts at `start` in the source, and whose copy ends at
    /// `end`.
    fn action(self, start: u64, end: u64, current: &QueuePartitionView) -> PartitionAction {
        let offset = start.min(end);
        let counts = current.counts;
        let has_finished_records = counts.acknowledged_total + counts.dead_total > 0;
        let needs_reset = match self {
            Self::Rewind => offset != current.start_offset || has_finished_records,
            Self::Cutover if !has_finished_records => offset != current.start_offset,
            _ if !has_finished_records => offset > current.start_offset,
            Self::Mirror | Self::Restore | Self::ShareGroup | Self::Cutover => {
                offset > current.start_offset
                    && offset.saturating_add(counts.backlog()) > current.end_offset
            }
        };
        match (needs_reset, counts.locked) {
            (true, 0) => PartitionAction::Reset,
            (true, _) => PartitionAction::KeepInUse,
            (false, _) if start < current.start_offset => PartitionAction::KeepAhead,
            (false, _) => PartitionAction::Keep,
        }
    }

    fn note(self, action: PartitionAction, queue: &str, topic: &str) -> Option<String> {
        Some(match action {
            PartitionAction::Reset | PartitionAction::Keep => return None,
            PartitionAction::KeepAhead if self == Self::ShareGroup => return None,
            PartitionAction::KeepAhead if self == Self::Cutover => {
                format!(
                    "! queue {queue} has finished records of {topic} in the target, and keeps that progress"
                )
            }
            PartitionAction::KeepAhead if self == Self::Mirror => format!(
                "! queue {queue} is ahead of the source in topic {topic} and is not rewound; to follow the source \
                 again, run `ottla queue reset` in the target before a failover"
            ),
            PartitionAction::KeepAhead => {
                format!(
                    "= queue {queue} keeps its later start offsets; pass --rewind-groups to replace them"
                )
            }
            PartitionAction::KeepInUse => {
                format!(
                    "! queue {queue} is not advanced in partitions of {topic} where the target has locked records"
                )
            }
            PartitionAction::KeepUnknown => {
                format!(
                    "! queue {queue} is not advanced in partitions of {topic} whose start offset is unavailable"
                )
            }
        })
    }
}

impl QueuePlan {
    /// Describes the steps, and what is not copied.
    pub(crate) fn lines(&self) -> Vec<String> {
        let copies = self.copies.chunk_by(|a, b| a.key.queue == b.key.queue).filter_map(|copies| {
            let queue = &copies.first()?.key.queue;
            Some(format!(
                "~ queue {queue}: the progress in {}",
                pluralize(copies.len(), "partition")
            ))
        });
        self.steps
            .iter()
            .map(QueueStep::line)
            .chain(copies)
            .chain(self.notes.iter().cloned())
            .collect()
    }

    /// Applies all changes, and returns the conflicts and failures. A rejected queue does not stop
    /// the others. `source` is the cluster that has the progress, unless a backup has it.
    pub(crate) async fn apply(
        self,
        source: Option<&RemoteCluster>,
        target: &RemoteCluster,
    ) -> Vec<Error> {
        let mut errors = BTreeMap::new();
        for step in &self.steps {
            errors.extend(
                step.apply(target.client()).await.err().map(|error| (step.name.clone(), error)),
            );
        }
        let possible: Vec<ProgressCopy> =
            self.copies.into_iter().filter(|it| !errors.contains_key(&it.key.queue)).collect();
        let copies = stream::iter(possible).map(|copy| async move {
            copy.apply(source, target).await.err().map(|error| (copy.key.queue, error))
        });
        errors.extend(
            copies
                .in_any_order(CONCURRENT_REQUESTS_MAX)
                .collect::<Vec<_>>()
                .await
                .into_iter()
                .flatten(),
        );
        let failures = errors.into_iter().map(|(queue, error)| {
            let failure = Error::from(error);
            Error { message: format!("queue {queue:?}: {}", failure.message), ..failure }
        });
        self.conflicts.into_iter().chain(failures).collect()
    }
}

impl QueueStep {
    /// Returns whether the step changes more than start offsets.
    pub(crate) fn changes_definition(&self) -> bool {
        self.spec.topics.is_some() || !self.spec.overrides.is_empty()
    }

    /// Describes the step as one line of a plan.
    pub fn line(&self) -> String {
        let QueueSpec { topics, overrides, offsets, .. } = &self.spec;
        let topics = topics.as_deref().map(|topics| match topics {
            [] => "no topics".to_owned(),
            topics => format!("reads {}", first_names(topics)),
        });
        let settings = overrides
            .iter()
            .map(|(name, value)| format!("{name}={}", value.as_deref().unwrap_or("default")));
        let offsets = (!offsets.is_empty()).then(|| pluralize(offsets.len(), "start offset"));
        let parts: Vec<String> = topics.into_iter().chain(settings).chain(offsets).collect();
        format!("{} queue {}: {}", if self.is_new { '+' } else { '~' }, self.name, parts.join("; "))
    }

    /// Creates or changes the queue.
    pub async fn apply(&self, client: &Client) -> Result<(), client::Error> {
        let queue = client.queue(&self.name);
        if self.is_new {
            queue.create(&self.spec).await.map(drop)
        } else if let Some(added) = &self.added_topics {
            let changes = QueueSpec { topics: None, ..self.spec.clone() };
            queue.alter_topics(added, &[], &changes).await.map(drop)
        } else if self.changes_definition() {
            queue.alter(&self.spec).await.map(drop)
        } else {
            queue.reset_offsets(&self.spec.offsets).await.map(drop)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::queues::tests::view;
    use super::PartitionAction::{Keep, KeepAhead, KeepInUse, Reset};
    use super::QueueCopyMode::{Cutover, Mirror, Restore, Rewind, ShareGroup};
    use super::*;
    use protocol::api::QueueCounts;

    #[test]
    fn a_partition_is_reset_only_if_that_advances_it_or_a_rewind_is_requested() {
        let idle = QueueCounts { ready: 50, ..QueueCounts::default() };
        let busy = QueueCounts { ready: 49, locked: 1, ..idle };
        let nearly_done = QueueCounts { ready: 1, acknowledged_total: 49, ..idle };
        for (mode, start, end, counts, expected) in [
            (Mirror, 60, 100, idle, Reset),
            (Mirror, 50, 100, idle, Keep),
            (Mirror, 60, 50, idle, Keep),
            (Mirror, 40, 100, idle, KeepAhead),
            (Mirror, 60, 100, busy, KeepInUse),
            (Mirror, 60, 100, nearly_done, Keep),
            (Mirror, 100, 100, nearly_done, Reset),
            // Markers take half of the offsets.
            (ShareGroup, 60, 100, QueueCounts { ready: 25, ..idle }, Reset),
            (ShareGroup, 40, 100, idle, KeepAhead),
            (Cutover, 40, 100, idle, Reset),
            (Cutover, 40, 100, nearly_done, KeepAhead),
            (Restore, 40, 100, idle, KeepAhead),
            (Rewind, 40, 100, idle, Reset),
            (Rewind, 50, 100, idle, Keep),
            (Rewind, 50, 100, nearly_done, Reset),
            (Rewind, 40, 100, busy, KeepInUse),
        ] {
            let action = mode.action(start, end, &view(50, counts).partitions[0]);
            assert_eq!(action, expected, "{mode:?} {start} {end} {counts:?}");
        }
    }

    #[test]
    fn a_restore_warns_if_it_skips_the_progress_of_a_used_partition() {
        let key = ProgressKey { queue: "q".to_owned(), topic: "t".to_owned(), partition: 0 };
        let saved = SourceProgress {
            cluster_id: uuid::Uuid::nil(),
            topic_id: uuid::Uuid::nil(),
            version: "1".to_owned(),
            finished: 0,
            saved: None,
        };
        let planner = QueuePlanner {
            mode: Restore,
            is_whole_cluster: true,
            ends: BTreeMap::new(),
            target_topics: BTreeSet::new(),
            progress: [(key.clone(), saved)].into(),
        };
        let current = view(0, QueueCounts::default());
        for is_used in [false, true] {
            let mut status = ProgressStatus::default();
            status.is_used = is_used;
            let mut plan = QueuePlan::default();
            let row = current.partitions.first();
            let is_copied = planner.plan_progress(key.clone(), 0, row, Some(&status), &mut plan);
            let warns = plan.lines().iter().any(|line| line.contains("--rewind-groups"));
            assert_eq!((is_copied, warns), (!is_used, is_used));
        }
    }

    #[test]
    fn offsets_are_clamped_to_the_copy_and_unavailable_partitions_are_not_reset() {
        let ends = [("t".to_owned(), vec![30])].into();
        let planner = QueuePlanner {
            mode: Mirror,
            is_whole_cluster: true,
            ends,
            target_topics: BTreeSet::new(),
            progress: BTreeMap::new(),
        };
        let source = SourceQueue {
            topics: [("t".to_owned(), [(0, 60)].into())].into(),
            ..SourceQueue::default()
        };
        let mut plan = QueuePlan::default();
        planner.plan_queue("q", &source, None, &Statuses::new(), &mut plan).unwrap();
        assert_eq!(plan.steps.pop().unwrap().spec.offsets[0].offset, 30);

        let mut current = view(0, QueueCounts::default());
        current.partitions = Vec::new();
        current.summary.unavailable_partitions = 1;
        planner.plan_queue("q", &source, Some(&current), &Statuses::new(), &mut plan).unwrap();
        assert!(plan.steps.is_empty() && plan.is_incomplete);
        assert_eq!(plan.unavailable.len(), 1);
    }
}
