//! The account of what a move from Kafka does not carry over. The dry run, the promotion and the
//! verification all fail on a loss, unless the user has accepted its kind. The check of promoted
//! topics also applies to an Ottla source.

use super::failures::combine_failures;
use super::revocations;
use super::source::{LossKind, Source};
use crate::acl::format_acl;
use crate::error::{Error, ErrorKind};
use crate::kafka::{KafkaCluster, is_denied};
use crate::report::Reporter;
use crate::text::pluralize;
use crate::transfer::cluster_state::{ClusterStateKind, ClusterWideState};
use crate::transfer::compare::{self, LogTailComparison};
use crate::transfer::log::{Cursor, Log, RemoteLog};
use crate::transfer::offsets::{self, Offsets};
use crate::transfer::plan::is_promoted;
use crate::transfer::remote::RemoteCluster;
use crate::transfer::source::parse_topic_name;
use client::PartitionId;
use protocol::api::{Inventory, InventoryTopic};
use protocol::guard::Verdict;
use serde::Serialize;
use server_core::maps::CollectMap;
use server_core::registry::limits::LOADED_BYTES_MAX;
use server_core::registry::{self, Review};
use server_core::tasks::blocking;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of losses of one kind that are listed.
const LISTED_MAX: usize = 100;

/// Something that does not carry over.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Loss {
    pub(super) kind: LossKind,
    pub(super) description: String,
    pub(super) is_accepted: bool,
}

/// The findings about some topics of a source.
pub(super) struct Account<'a> {
    pub(super) source: &'a Source,
    pub(super) target: &'a RemoteCluster,
    pub(super) losses: Vec<Loss>,
    /// The lines of a plan about the differences that lose nothing.
    pub(super) lines: Vec<String>,
}

impl<'a> Account<'a> {
    pub(super) const fn new(source: &'a Source, target: &'a RemoteCluster) -> Self {
        Self { source, target, losses: Vec::new(), lines: Vec::new() }
    }

    /// Examines the selected topics, their groups and the cluster's ACLs. `copies_acls` says that
    /// the target has yet to get those.
    pub(super) async fn assess(
        &mut self,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
        copies_acls: bool,
    ) -> Result<(), Error> {
        let Some(kafka) = self.source.kafka() else { return Ok(()) };
        // Read the target, then the source's offsets, then its topics, so that a concurrent commit
        // or trim does not look like a loss.
        let inventory = self.target.inventory().await?;
        let positions = offsets::read(self.target).await?;
        let committed = self.source.offsets().await?;
        let topics = self.source.poll(is_selected).await?.topics;
        self.check_groups(&topics, &committed, &inventory, &positions);
        if kafka.sizes().await.is_err_and(|error| is_denied(&error)) {
            let reason = "this user lacks Describe on the source cluster, and sees";
            let ids: BTreeSet<_> = topics.iter().map(|topic| topic.id).collect();
            if committed.rows.keys().any(|(_, topic, _)| ids.contains(topic))
                || kafka.shows_any_group().await?
            {
                self.lines
                    .push(format!("! {reason} only the groups and topics that it may describe"));
            } else {
                self.add(LossKind::Offsets, format!("{reason} no group of these topics"));
            }
        }
        let copies = self.copies(&inventory.topics, is_selected);
        Box::pin(self.check_hidden_groups(kafka, &copies, &committed, &positions)).await?;
        self.check_acls(kafka, &inventory, copies_acls).await?;
        if let Some(topic) = topics.iter().find(|topic| topic.name == registry::TOPIC) {
            Box::pin(self.check_registry(topic)).await?;
        }
        self.lines.extend(topics.iter().flat_map(|topic| kafka.setting_warnings(topic.id)));
        Ok(())
    }

    /// Returns the selected `topics` of the target that were copied from the source.
    pub(super) fn copies<'t>(
        &self,
        topics: &'t [InventoryTopic],
        is_selected: &dyn Fn(&str) -> bool,
    ) -> Vec<&'t InventoryTopic> {
        let is_copy = |topic: &&InventoryTopic| {
            topic.origin.as_ref().is_some_and(|it| it.source_cluster_id == self.source.cluster_id())
        };
        topics.iter().filter(is_copy).filter(|topic| is_selected(&topic.name)).collect()
    }

    /// Records a loss unless `verdict` is safe.
    pub(super) fn judge(&mut self, kind: LossKind, verdict: Verdict) {
        if let Err(reason) = verdict.require_safe() {
            self.add(kind, reason);
        }
    }

    /// Records a loss, unless another check has found it.
    pub(super) fn add(&mut self, kind: LossKind, mut description: String) {
        if self.losses.iter().any(|loss| loss.description == description) {
            return;
        }
        let count = self.losses.iter().filter(|loss| loss.kind == kind).count();
        if count == LISTED_MAX {
            description = format!("there are more losses of {}", kind.name());
        }
        if count <= LISTED_MAX {
            let is_accepted = self.source.accepted.contains(&kind);
            self.losses.push(Loss { kind, description, is_accepted });
        }
    }

    /// Reports the warnings and the accepted losses, and fails with the others.
    pub(super) fn settle(mut self, reporter: &dyn Reporter) -> Result<(), Error> {
        let accepted = self.losses.iter().filter(|loss| loss.is_accepted);
        self.lines.extend(accepted.map(|loss| format!("! accepted: {}", loss.description)));
        reporter.plan(&self.lines)?;
        self.check()
    }

    /// Fails with the losses that are not accepted.
    pub(super) fn check(self) -> Result<(), Error> {
        let refused: Vec<Loss> = self.losses.into_iter().filter(|it| !it.is_accepted).collect();
        let kinds: BTreeSet<_> = refused.iter().map(|it| it.kind.name()).collect();
        let kinds = Vec::from_iter(kinds);
        let failures =
            refused.into_iter().map(|it| Error::new(ErrorKind::Conflict, it.description));
        let hint = format!("to go on without them, pass --accept-loss {}", kinds.join(","));
        combine_failures(failures.collect()).map_err(|failure| failure.hint(hint))
    }

    /// Finds the groups whose next record is not the one that Kafka would give them.
    fn check_groups(
        &mut self,
        topics: &[InventoryTopic],
        committed: &Offsets,
        target: &Inventory,
        positions: &Offsets,
    ) {
        let copies: BTreeMap<&String, _> =
            target.topics.iter().map(|it| (&it.name, it)).collect_map();
        let topics: BTreeMap<_, _> = topics.iter().map(|it| (it.id, it)).collect_map();
        for ((group, id, number), (offset, _)) in &committed.rows {
            let ends_of =
                |topic: &InventoryTopic| *topic.partitions.get(usize::try_from(*number).ok()?)?;
            let Some((topic, ends)) = topics.get(id).and_then(|it| Some((it, ends_of(it)?))) else {
                continue;
            };
            let name = format!("{}-{number}", topic.name);
            let copy = copies.get(&topic.name).filter(|copy| copy.origin.is_some());
            let mut next = *offset;
            if let Some(copy) = copy.filter(|copy| is_promoted(copy)) {
                let Some((position, _)) = positions.rows.get(&(group.clone(), copy.id, *number))
                else {
                    continue;
                };
                next = *position;
            } else if next > ends.high_watermark {
                self.add(LossKind::Offsets, format!(
                    "group {group:?} is at offset {next}, beyond the end of {name}; Kafka would apply its \
                     auto.offset.reset, but here it resumes at the end; reset it in Kafka"
                ));
            }
            let copy_start =
                copy.and_then(|it| ends_of(it)).map_or(0, |ends| ends.log_start_offset);
            let unread = next.max(ends.log_start_offset)..copy_start.min(ends.high_watermark);
            if !unread.is_empty() {
                self.add(LossKind::Records, format!(
                    "the copy of {name} has deleted offsets {} to {}, which Kafka has and group {group:?} has not \
                     read; let it read them there, or raise the retention and copy the topic again",
                    unread.start,
                    unread.end - 1
                ));
            }
        }
    }

    async fn check_acls(
        &mut self,
        kafka: &KafkaCluster,
        inventory: &Inventory,
        copies_acls: bool,
    ) -> Result<(), Error> {
        let mut acls = match kafka.acls().await {
            // The denial shows that Kafka enforces ACLs, which the target may lack.
            Err(error) if is_denied(&error) => {
                let reason = format!("the ACLs of Kafka cannot be compared: {error}");
                self.judge(LossKind::Acls, Verdict::Unknown(reason));
                return Ok(());
            }
            acls => acls?,
        };
        if acls.rules.is_empty() {
            return Ok(());
        }
        if inventory.user.is_none() {
            let count = pluralize(acls.rules.len(), "ACL");
            self.add(LossKind::Acls, format!("Kafka has {count}, but the target is unsecured"));
            return Ok(());
        }
        let mut widenings = acls.widenings;
        if !copies_acls {
            let current = match ClusterWideState::read(self.target, &[ClusterStateKind::Acls]).await
            {
                Ok(current) => current,
                Err(error) => {
                    let reason = format!("the ACLs of the target cannot be compared: {error}");
                    self.judge(LossKind::Acls, Verdict::Unknown(reason));
                    return Ok(());
                }
            };
            // A target that has none of Kafka's grants manages its own ACLs, so skip the
            // comparison.
            if !acls.rules.iter().any(|it| it.permission == "allow" && current.acls.contains(it)) {
                return Ok(());
            }
            self.lines.extend(revocations::undo(&mut acls.rules, &current.acls, &inventory.topics));
            let (denials, grants): (Vec<_>, Vec<_>) =
                acls.rules.difference(&current.acls).partition(|rule| rule.permission == "deny");
            let describe = |rule| format!("the target lacks this denial: {}", format_acl(rule));
            widenings.extend(denials.into_iter().map(describe));
            if !grants.is_empty() {
                self.lines.push(format!(
                    "! the target lacks {} of Kafka",
                    pluralize(grants.len(), "grant")
                ));
            }
        }
        for widening in widenings {
            self.add(LossKind::Acls, widening);
        }
        Ok(())
    }

    async fn check_registry(&mut self, topic: &InventoryTopic) -> Result<(), Error> {
        let (_, logs) =
            self.source.open(InventoryTopic { config: Some(BTreeMap::new()), ..topic.clone() })?;
        let [log] = logs.as_slice() else {
            let reason = "has several partitions, so the schema registry cannot use it";
            self.add(LossKind::Schemas, format!("topic {} {reason}", topic.name));
            return Ok(());
        };
        let history = log.history().await?;
        let mut cursor =
            Cursor::new(log, history.ends.log_start_offset..history.last_stable_offset);
        let mut review = Review::default();
        while let Some((_, record)) = cursor.next().await? {
            review.replay(record.key.as_deref(), record.value.as_deref());
            if review.bytes() > LOADED_BYTES_MAX {
                let description =
                    format!("the schemas exceed the limit of {LOADED_BYTES_MAX} bytes");
                self.add(LossKind::Schemas, description);
                return Ok(());
            }
        }
        self.lines.push(match review.global_level() {
            Some(level) => format!("= the registry's global compatibility level is {}", level.name()),
            None => format!(
                "! the registry's global compatibility level becomes BACKWARD, because {} does not have it; set \
                 it in the old registry with PUT /config",
                topic.name
            ),
        });
        let lost = blocking(move || [review.lost_schemas(), review.lost_settings()].concat()).await;
        for description in lost.map_err(|error| Error::new(ErrorKind::Other, error.to_string()))? {
            self.add(LossKind::Schemas, description);
        }
        Ok(())
    }

    /// Finds the promoted topics among `names` that lack records of the source.
    pub(super) async fn check_promoted(&mut self, names: &BTreeSet<&str>) -> Result<(), Error> {
        let copies = self.target.inventory().await?.topics;
        let copies: BTreeMap<&String, _> =
            copies.iter().map(|copy| (&copy.name, copy)).collect_map();
        let source = if self.source.kafka().is_some() { "Kafka" } else { "the source" };
        let topics = self.source.poll(&|name| names.contains(name)).await?.topics;
        self.check_hidden_topics(names.clone(), &topics).await?;
        for topic in topics {
            let Some(copy) = copies.get(&topic.name) else { continue };
            if Box::pin(self.has_grown(topic, copy)).await? {
                let name = &copy.name;
                let advice = if Box::pin(self.has_cut(copy)).await? {
                    "no mirror can continue the copy, because it has aborted transactions that were \
                     copied in part; copy those records yourself or, unless clients have written to \
                     it here, delete the topic here and mirror it again"
                        .to_owned()
                } else {
                    format!(
                        "unless clients have written to it here, mirror it again with --adopt {name}"
                    )
                };
                self.add(
                    LossKind::Records,
                    format!("topic {name} has records in {source} that its promoted copy lacks; {advice}"),
                );
            }
        }
        Ok(())
    }

    /// Returns whether a promoted copy has aborted transactions that it had only in part, or is
    /// about to. Its abort markers take offsets that the source uses for other records.
    async fn has_cut(&self, copy: &InventoryTopic) -> Result<bool, Error> {
        let name = parse_topic_name(&copy.name)?;
        for number in (0..).take(copy.partitions.len()) {
            let history = self.target.history(&name, PartitionId(number), false).await?;
            if history
                .transactions
                .is_some_and(|it| it.cut.is_some() || it.copied.stable_offset().is_some())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn has_grown(&self, topic: InventoryTopic, copy: &InventoryTopic) -> Result<bool, Error> {
        let (topic, logs) = self.source.open(topic)?;
        for (number, (index, log)) in (0..).zip(logs.iter().enumerate()) {
            let ends = log.history().await?.ends;
            let copied = copy.partitions.get(index).copied();
            if ends.high_watermark == 0 {
                continue;
            }
            if copied.is_none_or(|copied| {
                copied.is_some_and(|it| it.high_watermark < ends.high_watermark)
            }) {
                return Ok(true);
            }
            let own = RemoteLog::new(self.target, &topic, copy.id, number);
            let start =
                ends.log_start_offset.max(copied.flatten().map_or(0, |copy| copy.log_start_offset));
            let tail = compare::last_records(log, &own, start..ends.high_watermark).await?;
            if matches!(tail, LogTailComparison::Differs(_)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
