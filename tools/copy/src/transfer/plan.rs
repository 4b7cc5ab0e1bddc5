//! Computes the changes that make a topic a copy of a source. Planning is read-only, so a rejected
//! topic is left unchanged.

use super::identity::{self, PartitionCheckResult, PartitionPair, TopicMatchRequirement};
use super::log::{Log, RemoteLog};
use super::remote::RemoteCluster;
use super::source::{SourceTopic, visible_config};
use super::{compare, lineage, tiering};
use crate::error::{Error, ErrorKind};
use crate::text::pluralize;
use client::TopicName;
use futures::{StreamExt, TryStreamExt, stream};
use planted::planted;
use protocol::api::{
    CopyKind, CopyShape, CopyState, EpochStart, InventoryTopic, PartitionEnds, TransactionSpans,
};
use server_core::maps::CollectMap;
use server_core::metadata::settings::{self, Setting, is_satisfied};
use std::collections::BTreeMap;
use uuid::Uuid;

/// The maximum number of partitions of one topic that are checked concurrently.
const CONCURRENT_PARTITIONS_MAX: usize = 4;
const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// Changes of settings by name; `None` resets a setting.
pub type SettingChanges = BTreeMap<String, Option<String>>;

/// Plans topics for one target cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Planner<'a> {
    pub(crate) target: &'a RemoteCluster,
    /// The number of brokers of the target.
    pub(crate) brokers: u32,
    pub(crate) kind: CopyKind,
    /// The topics that the user declared to be copies with `--adopt`.
    pub(crate) adopt: &'a [TopicName],
    /// Whether a copy is trimmed when the log start offset of its source advances.
    pub(crate) follows_trims: bool,
}

/// The changes that one topic needs.
#[derive(Debug, Clone)]
pub(crate) struct TopicPlan {
    pub(crate) source: SourceTopic,
    /// The id and the partition count of the target topic, if it exists.
    pub(crate) existing: Option<(Uuid, u32)>,
    /// The source's partition count, replication factor and settings, adjusted to the size of the
    /// target cluster.
    pub(crate) shape: CopyShape,
    pub(crate) settings: SettingChanges,
    pub(crate) partitions: Vec<PartitionPlan>,
    /// The lines that describe the plan, excluding those of [`TopicPlan::record_lines`].
    pub(crate) lines: Vec<String>,
}

/// The position from which copying a partition resumes.
#[derive(Debug, Clone, Default)]
pub(crate) struct PartitionPlan {
    /// The log start offset of the copy.
    pub(crate) start: u64,
    /// The end offset of the copy.
    pub(crate) end: u64,
    /// The highest offset to which the copy may be trimmed to follow the source's log start offset.
    pub(crate) trim_limit: u64,
    /// The source's leader epochs around `end`.
    pub(crate) epochs: Vec<EpochStart>,
    /// The source's leader epoch when the records were compared.
    pub(crate) checked_epoch: Option<u64>,
    /// The transactions of which the copy has only a part.
    pub(crate) unfinished: TransactionSpans,
}

impl PartitionPlan {
    /// Returns the offset below which the copy shows all records.
    pub(crate) fn stable_end(&self) -> u64 {
        self.unfinished.stable_offset().unwrap_or(self.end)
    }
}

impl Planner<'_> {
    /// Checks a topic against its source and returns what has to change. `logs` are the partitions
    /// of the source.
    pub(crate) async fn plan(
        &self,
        source: SourceTopic,
        logs: &[impl Log],
        existing: Option<&InventoryTopic>,
    ) -> Result<TopicPlan, Error> {
        let name = source.name.clone();
        let (mut shape, mut lines) = self.fit_to_target(&source, existing);
        lines.extend(
            tiering::fit_to_target(self.target, &source, existing, &mut shape.config).await?,
        );
        let values = shape.config.iter().map(|(name, value)| (name, Some(value)));
        settings::check(values)
            .map_err(|error| Error::new(ErrorKind::Other, format!("{name}: {error}")))?;
        let mut plan = TopicPlan {
            partitions: vec![self.empty_partition(&source); logs.len()],
            source,
            existing: None,
            shape,
            settings: SettingChanges::new(),
            lines: Vec::new(),
        };
        if let Some(existing) = existing {
            let current = visible_config(existing)?;
            // When restoring into the original topic, keep any settings that were changed after the
            // backup.
            if existing.id != plan.source.id {
                plan.settings = copy_changes(current, &plan.shape.config);
            }
            if planted!(CopyAltersRefused) {
                self.target.client().alter(&name, &plan.settings).await?;
            }
            let current_count = u32::try_from(existing.partitions.len()).unwrap_or(u32::MAX);
            plan.existing = Some((existing.id, current_count));
            self.check_existing(&mut plan, logs, existing).await?;
            plan.lines.extend(partitions_line(&name, current_count, plan.shape.partitions));
            plan.lines.extend(setting_lines(&name, current, &plan.settings));
        } else {
            let partitions = pluralize(plan.shape.partitions, "partition");
            let replicas = pluralize(plan.shape.replication_factor, "replica");
            plan.lines.push(format!("+ topic {name}: {partitions}, {replicas}"));
        }
        plan.lines.append(&mut lines);
        Ok(plan)
    }

    /// Adjusts the replication factor and `min.insync.replicas` to what the target supports, with a
    /// warning for each change.
    fn fit_to_target(
        &self,
        source: &SourceTopic,
        existing: Option<&InventoryTopic>,
    ) -> (CopyShape, Vec<String>) {
        let name = &source.name;
        let source_factor = source.replication_factor;
        let factor_max = [5, 3].into_iter().find(|factor| *factor <= self.brokers).unwrap_or(1);
        // Kafka allows even replication factors. Round up, because a factor of 1 instead of 2 would
        // tolerate no failure.
        let odd_factor =
            if source_factor.is_multiple_of(2) { source_factor + 1 } else { source_factor };
        let factor = existing.map_or(odd_factor.min(factor_max), |topic| topic.replication_factor);
        let mut config = source.config.clone();
        let mut warnings = Vec::new();
        if factor < source_factor {
            let replicas = pluralize(factor, "replica");
            let brokers = pluralize(self.brokers, "broker");
            warnings.push(format!(
                "! topic {name}: {replicas} instead of the source's {source_factor}; the target has {brokers}"
            ));
        } else if factor > source_factor && existing.is_none() {
            warnings.push(format!(
                "! topic {name}: {factor} replicas instead of the source's {source_factor}; Ottla needs an odd number"
            ));
        }
        let in_sync = config.get(MIN_INSYNC_REPLICAS).and_then(|value| value.parse::<u32>().ok());
        let limit = if factor < source_factor { factor / 2 + 1 } else { factor };
        if let Some(in_sync) = in_sync.filter(|in_sync| *in_sync > limit) {
            config.insert(MIN_INSYNC_REPLICAS.to_owned(), limit.to_string());
            warnings.push(format!(
                "! topic {name}: {MIN_INSYNC_REPLICAS} is {limit} instead of the source's {in_sync}"
            ));
        }
        let partitions = u32::try_from(source.partitions.len()).unwrap_or(u32::MAX);
        (CopyShape { partitions, replication_factor: factor, config }, warnings)
    }

    fn empty_partition(&self, source: &SourceTopic) -> PartitionPlan {
        let can_trim = !source.settings().is_compacted_only();
        let trim_limit = if can_trim && self.follows_trims { u64::MAX } else { 0 };
        PartitionPlan { trim_limit, ..PartitionPlan::default() }
    }

    async fn check_existing(
        &self,
        plan: &mut TopicPlan,
        logs: &[impl Log],
        existing: &InventoryTopic,
    ) -> Result<(), Error> {
        let source = &plan.source;
        let is_adopted = self.adopt.contains(&source.name);
        if self.kind == CopyKind::Mirror && is_promoted(existing) {
            let name = &source.name;
            if !is_adopted {
                return Err(Error::new(ErrorKind::Conflict, format!("topic {name} was promoted"))
                    .hint("to mirror into it again, pass --adopt TOPIC"));
            }
            plan.lines.push(format!("~ topic {name}: from promoted to mirrored"));
        }
        let ends = self.target_ends(source, existing).await?;
        if ends.iter().skip(logs.len()).any(|ends| ends.high_watermark > 0) {
            let reason = format!("the source has only {}", pluralize(logs.len(), "partition"));
            return Err(identity::mismatch_failure(source.name.as_str(), &reason));
        }
        if ends.iter().all(|ends| ends.high_watermark == 0) {
            return Ok(());
        }
        let requirement = if is_adopted {
            TopicMatchRequirement::Adopted
        } else {
            identity::match_requirement(source, existing)?
        };
        let partitions = (0..).zip(logs.iter().zip(ends));
        let checks = stream::iter(partitions).map(|(number, (log, ends))| {
            self.check_partition(source, existing, number, log, ends, requirement)
        });
        let checked: Vec<(PartitionPlan, PartitionCheckResult)> =
            checks.buffered(CONCURRENT_PARTITIONS_MAX).try_collect().await?;
        let results: Vec<PartitionCheckResult> =
            checked.iter().map(|(_, result)| *result).collect();
        identity::check_results(source.name.as_str(), &results)?;
        for (planned, (checked, _)) in plan.partitions.iter_mut().zip(checked) {
            *planned = checked;
        }
        Ok(())
    }

    /// Returns the offsets of each target partition, waiting for a leader where the inventory
    /// reported none.
    async fn target_ends(
        &self,
        source: &SourceTopic,
        existing: &InventoryTopic,
    ) -> Result<Vec<PartitionEnds>, Error> {
        let mut all_ends = Vec::with_capacity(existing.partitions.len());
        for (number, ends) in (0..).zip(&existing.partitions) {
            all_ends.push(match ends {
                Some(ends) => *ends,
                None => {
                    RemoteLog::new(self.target, source, existing.id, number).history().await?.ends
                }
            });
        }
        Ok(all_ends)
    }

    async fn check_partition(
        &self,
        source: &SourceTopic,
        existing: &InventoryTopic,
        number: u32,
        log: &impl Log,
        ends: PartitionEnds,
        requirement: TopicMatchRequirement,
    ) -> Result<(PartitionPlan, PartitionCheckResult), Error> {
        let mut plan = self.empty_partition(source);
        plan.start = ends.log_start_offset;
        plan.end = ends.high_watermark;
        if plan.end == 0 {
            return Ok((plan, PartitionCheckResult::Plausible));
        }
        let copy = RemoteLog::new(self.target, source, existing.id, number);
        let history = log.history().await?;
        let own = copy.history().await?;
        let transactions = own.transactions.clone().unwrap_or_default();
        let copied_end = identity::check_cuts(
            &copy.name(),
            plan.end,
            &transactions,
            &history,
            requirement,
            self.kind,
        )?;
        plan.unfinished = transactions.copied;
        let recorded = match &existing.origin {
            Some(origin) if origin.source_topic_id == source.id => {
                origin.epochs.get(&number).cloned()
            }
            None if existing.id == source.id => Some(own.partition.epochs),
            Some(_) | None => None,
        };
        let recorded = recorded.unwrap_or_default();
        let copied = plan.start..copied_end;
        let pair = PartitionPair {
            source: log,
            history: &history,
            copy: &copy,
            copied,
            recorded: &recorded,
        };
        let result = pair.check(requirement, source.settings().cleaning().is_some()).await?;
        log.release();
        let source_start = history.ends.log_start_offset;
        if plan.trim_limit == 0
            && plan.start < source_start
            && !source.settings().is_compacted_only()
        {
            // A killed command may have left empty offsets at the start of the copy. Trimming them
            // loses no records.
            let first = compare::first_offset(&copy, plan.start..plan.end).await?;
            // The records of an unfinished transaction cannot be read yet.
            let first = first.or(plan.unfinished.stable_offset());
            plan.trim_limit =
                if first.is_none_or(|it| it >= source_start) { source_start } else { 0 };
        }
        plan.epochs = lineage::epoch_window(&history.epochs, plan.end).0;
        plan.checked_epoch = Some(history.ends.leader_epoch);
        Ok((plan, result))
    }
}

impl TopicPlan {
    /// Returns the plan lines about records: how many will be copied, which are no longer
    /// available, and which will be trimmed.
    pub(crate) fn record_lines(&self) -> Vec<String> {
        let name = &self.source.name;
        let mut lines = Vec::new();
        let mut offsets = 0;
        let has_gaps = !self.source.settings().is_compacted_only();
        for (number, (plan, ends)) in
            self.partitions.iter().zip(&self.source.partitions).enumerate()
        {
            let Some(PartitionEnds { log_start_offset: start, high_watermark, .. }) = *ends else {
                continue;
            };
            offsets += high_watermark.saturating_sub(plan.end.max(start));
            if has_gaps && (1..start).contains(&plan.end) {
                lines.push(format!(
                    "! {}",
                    describe_gap(&format!("{name}-{number}"), plan.end, start)
                ));
            }
            if plan.trim_limit == u64::MAX && plan.start < start.min(plan.end) {
                let reason = "the source has removed them";
                lines.push(format!(
                    "- {name}-{number}: the records before offset {start}; {reason}"
                ));
            }
        }
        if offsets > 0 {
            lines.insert(0, format!("+ topic {name}: up to {}", pluralize(offsets, "record")));
        }
        lines
    }

    /// Returns the ACL operations on the topic that the plan requires, apart from `create` and
    /// `alter`.
    pub(super) fn required_operations(&self) -> Vec<String> {
        let can_trim = !self.source.settings().is_compacted_only();
        let trims = self.partitions.iter().zip(&self.source.partitions).any(|(plan, ends)| {
            let start = ends.map_or(0, |ends| ends.log_start_offset);
            plan.start < if plan.end == 0 { start } else { start.min(plan.trim_limit) }
        });
        let required =
            [("delete", can_trim && trims), ("alter-configs", !self.settings.is_empty())];
        required
            .into_iter()
            .filter(|(_, is_required)| *is_required)
            .map(|(name, _)| name.to_owned())
            .collect()
    }
}

/// Returns whether an operator has failed over to a topic.
pub(crate) fn is_promoted(topic: &InventoryTopic) -> bool {
    topic.origin.as_ref().is_some_and(|origin| origin.state == CopyState::Promoted)
}

/// Describes offsets that the source removed before they were copied.
pub(crate) fn describe_gap(partition: &str, first: u64, next: u64) -> String {
    format!(
        "{partition} is missing offsets {first} to {}: the source removed them before they were copied",
        next - 1
    )
}

fn partitions_line(name: &TopicName, current: u32, desired: u32) -> Option<String> {
    match current.cmp(&desired) {
        std::cmp::Ordering::Less => {
            Some(format!("~ topic {name}: from {current} to {desired} partitions"))
        }
        std::cmp::Ordering::Equal => None,
        std::cmp::Ordering::Greater => Some(format!(
            "! topic {name} has {current} partitions but the source has {desired}, so keys map to different partitions"
        )),
    }
}

/// Returns the changes that turn the settings `current` into exactly the settings `desired`.
pub fn setting_changes(
    current: &BTreeMap<String, String>,
    desired: &BTreeMap<String, String>,
) -> SettingChanges {
    let updates = desired
        .iter()
        .filter(|(key, value)| !is_satisfied(key, current.get(*key).map(String::as_str), value));
    let updates = updates.map(|(key, value)| (key.clone(), Some(value.clone())));
    let reset = current.keys().filter(|key| !desired.contains_key(*key));
    updates.chain(reset.map(|key| (key.clone(), None))).collect_map()
}

/// Returns the changes that give a copy its source's settings. The copy may keep a built-in value
/// that the source leaves unset, because that overrides the target's default.
pub(crate) fn copy_changes(
    copy: &BTreeMap<String, String>,
    source: &BTreeMap<String, String>,
) -> SettingChanges {
    let mut changes = setting_changes(copy, source);
    changes.retain(|name, value| {
        value.is_some() || copy.get(name).map(String::as_str) != built_in(name)
    });
    changes
}

/// Returns the value of a topic setting that is not set.
pub fn built_in(name: &str) -> Option<&'static str> {
    Setting::named(name).ok().map(|setting| setting.default)
}

/// Describes each change of a topic's settings. A reset must lead to the built-in value.
pub fn setting_lines(
    name: &TopicName,
    current: &BTreeMap<String, String>,
    changes: &SettingChanges,
) -> Vec<String> {
    let line = |(key, value): (&String, &Option<String>)| {
        let old_value = current.get(key).map_or("default", String::as_str);
        let reset = || format!("default ({})", built_in(key).unwrap_or_default());
        let new_value = value.clone().unwrap_or_else(reset);
        format!("~ topic {name}: {key} from {old_value} to {new_value}")
    };
    changes.iter().map(line).collect()
}
