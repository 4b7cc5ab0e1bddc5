//! The checks that a dry run adds for a Kafka source: permissions, message formats, what stays
//! behind, and disk space.

use super::activity::end_offsets;
use super::engine::Mirror;
use crate::error::{Error, ErrorKind};
use crate::kafka::{
    self, Bound, GroupKind, KafkaCluster, PendingCommits, is_denied, tombstones_kept,
};
use crate::text::{Size, pluralize};
use crate::transfer::cluster_state::ClusterStateKind;
use crate::transfer::log::Log;
use crate::transfer::plan::TopicPlan;
use crate::transfer::remote::CONCURRENT_REQUESTS_MAX;
use futures::{StreamExt, stream};
use protocol::api::InventoryTopic;
use serde::Serialize;
use server_core::registry;
use std::collections::BTreeMap;
use std::time::Duration;

/// The `delete.retention.ms` below which the dry run warns. A copy then has to search for deleted
/// keys so often that it is noticeably slower.
const TOMBSTONES_KEPT_MIN: Duration = Duration::from_hours(1);

/// The disk space that a migration still needs in the target, for all replicas.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct DiskSpace {
    needed_bytes: u64,
    /// The sum over the target's brokers, if the user may see it.
    free_bytes: Option<u64>,
}

/// The findings.
#[derive(Debug, Default)]
pub(super) struct Readiness {
    pub(super) lines: Vec<String>,
    /// The problems that block the migration.
    pub(super) blockers: Vec<Error>,
    pub(super) disk: Option<DiskSpace>,
}

/// Checks the selected `topics`, of which those with a plan can be created in the target.
pub(super) async fn check(
    mirror: &Mirror<'_>,
    kafka: &KafkaCluster,
    topics: &[InventoryTopic],
    plans: &[TopicPlan],
) -> Result<Readiness, Error> {
    let mut readiness = Readiness::default();
    readiness.check_topics(mirror, topics).await;
    readiness.check_transactions(mirror, kafka, topics).await;
    readiness.check_registry(mirror, kafka);
    readiness.check_groups(kafka).await?;
    readiness.check_access(mirror, kafka).await;
    match kafka.sizes().await {
        Ok(sizes) => {
            let is_hidden = |name: &&String| {
                (mirror.options.is_selected)(name) && kafka.topic_id(name).is_none()
            };
            for name in sizes.keys().filter(is_hidden) {
                readiness.blockers.push(kafka::denied("Describe", &format!("topic {name}")));
            }
            readiness.check_disk(mirror, &sizes, plans).await;
        }
        Err(error) if is_denied(&error) => {
            let consequence =
                "so the disk space is unknown, and hidden topics and groups go unnoticed";
            let message = format!("{error}, {consequence}");
            // Block only a whole-cluster migration. A tenant of a shared cluster moves only its own
            // topics, and does not get this permission.
            if mirror.options.is_whole_cluster {
                readiness.blockers.push(Error { message, ..error });
            } else {
                readiness.lines.push(format!("! {message}"));
            }
        }
        Err(error) if error.kind == ErrorKind::Unavailable => {
            let message = format!("cannot check the disk space, or for hidden topics: {error}");
            readiness.blockers.push(Error { message, ..error });
        }
        // Some services that speak Kafka's protocol lack this request.
        Err(error) => readiness.lines.push(format!("! the disk space is unknown: {error}")),
    }
    Ok(readiness)
}

impl Readiness {
    async fn check_topics(&mut self, mirror: &Mirror<'_>, topics: &[InventoryTopic]) {
        let probes = stream::iter(topics).map(|topic| Box::pin(probe(mirror, topic)));
        let results: Vec<_> = probes.buffered(CONCURRENT_REQUESTS_MAX).collect().await;
        self.blockers.extend(results.into_iter().filter_map(Result::err));
        for topic in topics {
            let kept = topic.config.as_ref().and_then(tombstones_kept);
            if kept.is_some_and(|kept| kept < TOMBSTONES_KEPT_MIN) {
                self.lines.push(format!(
                    "! topic {}: delete.retention.ms is below an hour, which slows down the copy of a large topic",
                    topic.name
                ));
            }
        }
    }

    async fn check_transactions(
        &mut self,
        mirror: &Mirror<'_>,
        kafka: &KafkaCluster,
        topics: &[InventoryTopic],
    ) {
        let stable = kafka.bounds(Bound::LastStable, mirror.options.is_selected).await;
        let open = topics.iter().flat_map(|topic| {
            let stable = stable.get(&topic.name);
            let ends = (0..).zip(end_offsets(topic));
            ends.filter(move |(number, end)| {
                stable.and_then(|it| it.get(number)).is_some_and(|offset| offset < end)
            })
            .map(move |(number, _)| (topic, number))
        });
        let checks = stream::iter(open.collect::<Vec<_>>())
            .map(|(topic, number)| kafka.hanging_transaction(&topic.name, topic.id, number));
        let hanging: Vec<_> = checks.buffered(CONCURRENT_REQUESTS_MAX).collect().await;
        self.blockers.extend(
            hanging.into_iter().flatten().map(|message| Error::new(ErrorKind::Conflict, message)),
        );
    }

    fn check_registry(&mut self, mirror: &Mirror<'_>, kafka: &KafkaCluster) {
        let topic = registry::TOPIC;
        if kafka.topic_id(topic).is_none() {
            self.lines.push(format!("= no schemas: the source shows no topic {topic}"));
        } else if !(mirror.options.is_selected)(topic) && !mirror.options.session.without_schemas {
            self.lines.push(format!(
                "! --topics leaves out {topic}, so records that name a schema are copied only if another mirror copies it"
            ));
        }
    }

    async fn check_groups(&mut self, kafka: &KafkaCluster) -> Result<(), Error> {
        self.blockers.extend(kafka.offsets(PendingCommits::Ignore).await?.denied);
        let groups = kafka.retry(|| kafka.groups()).await?;
        for group in groups.iter().filter(|group| group.kind == GroupKind::Unsupported) {
            self.lines.push(format!(
                "! group {:?}: Ottla lacks its protocol; its offsets are copied, and its members need group.protocol=classic",
                group.name
            ));
        }
        Ok(())
    }

    /// Lists the ACLs, quotas and users that will not be copied. Read errors are ignored, because
    /// the migration does not need these entries.
    async fn check_access(&mut self, mirror: &Mirror<'_>, kafka: &KafkaCluster) {
        for (kind, noun) in [(ClusterStateKind::Acls, "ACL"), (ClusterStateKind::Quotas, "quota")] {
            if !mirror.options.include.contains(&kind)
                && let Ok((state, _)) = kafka.state(&[kind]).await
                && state.len(kind) > 0
            {
                let entries = pluralize(state.len(kind), noun);
                self.lines.push(format!("! skipped {entries}: pass --include {}", kind.name()));
            }
        }
        for user in kafka.scram_users().await.unwrap_or_default() {
            self.lines.push(format!(
                "! user {user:?} is not copied, because Kafka exports no passwords; create it in the target"
            ));
        }
    }

    async fn check_disk(
        &mut self,
        mirror: &Mirror<'_>,
        sizes: &BTreeMap<String, BTreeMap<i32, u64>>,
        plans: &[TopicPlan],
    ) {
        let needed = plans.iter().filter_map(|plan| {
            let bytes = uncopied_bytes(plan, sizes.get(plan.source.name.as_str())?);
            Some(bytes.saturating_mul(plan.shape.replication_factor.into()))
        });
        let needed_bytes = needed.fold(0, u64::saturating_add);
        let nodes = mirror.session.target().client().activity().await.ok();
        let free_bytes = nodes.and_then(|nodes| {
            nodes.iter().map(|node| node.samples.last().map(|it| it.disk_free_bytes)).sum()
        });
        self.disk = Some(DiskSpace { needed_bytes, free_bytes });
        let free = free_bytes.map(|it| format!("; the target has {} free", Size(it)));
        let text = format!(
            "disk space: about {} for all replicas{}",
            Size(needed_bytes),
            free.unwrap_or_default()
        );
        if free_bytes.is_some_and(|free| free < needed_bytes) {
            self.blockers.push(Error::new(ErrorKind::Conflict, format!("not enough {text}")));
        } else {
            self.lines.push(format!("= {text}"));
        }
    }
}

/// Reads the oldest batch of each partition, which needs the permission to read and has the oldest
/// message format.
async fn probe(mirror: &Mirror<'_>, topic: &InventoryTopic) -> Result<(), Error> {
    // Use empty settings, because the plan already reports unreadable ones.
    let topic = InventoryTopic { config: Some(BTreeMap::new()), ..topic.clone() };
    let (topic, logs) = mirror.source.open(topic)?;
    for (log, ends) in logs.iter().zip(&topic.partitions) {
        log.read(ends.map_or(0, |ends| ends.log_start_offset), 1).await?;
    }
    Ok(())
}

/// Estimates the bytes that one replica of a copy lacks, assuming that all offsets of a partition
/// take the same space.
fn uncopied_bytes(plan: &TopicPlan, sizes: &BTreeMap<i32, u64>) -> u64 {
    let mut total: u128 = 0;
    for (number, (copy, source)) in (0..).zip(plan.partitions.iter().zip(&plan.source.partitions)) {
        let Some((source, size)) = source.zip(sizes.get(&number)) else { continue };
        let offsets = source.high_watermark.saturating_sub(source.log_start_offset);
        let uncopied = source.high_watermark.saturating_sub(copy.end).min(offsets);
        total +=
            (u128::from(*size) * u128::from(uncopied)).checked_div(offsets.into()).unwrap_or(0);
    }
    total.try_into().unwrap_or(u64::MAX)
}
