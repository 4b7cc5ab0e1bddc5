//! Runs the same checks as a real mirror, and reports the changes that it would make and all
//! obstacles.

use super::engine::{Mirror, TargetView};
use super::hidden::Hidden;
use super::losses::Account;
use super::queues::{CopiedTopics, plan_queues};
use super::readiness::{self, DiskSpace};
use super::sync::{CopiedEnds, check_rejected, pending_commits, plan_cluster_state};
use crate::error::{Error, ErrorKind};
use crate::text::pluralize;
use crate::transfer::cluster_state::{ClusterStateKind, ClusterWideState};
use crate::transfer::offsets::{self, Offsets};
use crate::transfer::plan::TopicPlan;
use crate::transfer::remote::{CONCURRENT_REQUESTS_MAX, is_deleted};
use crate::transfer::source::with_topic_name;
use futures::{StreamExt, stream};
use protocol::PARTITIONS_MAX;
use protocol::api::{ImportMode, InventoryTopic};
use protocol::guard::Verdict;
use serde::Serialize;
use server_core::maps::CollectMap;
use std::collections::BTreeSet;
use tokio::time::Instant;

/// The result of a dry run.
#[derive(Debug, Serialize)]
pub struct MirrorDryRun {
    dry_run: bool,
    /// The number of topics that can be mirrored.
    pub topics: usize,
    /// Only a Kafka source reports its size.
    #[serde(skip_serializing_if = "Option::is_none")]
    disk: Option<DiskSpace>,
}

pub(super) async fn dry_run(mirror: &Mirror<'_>) -> Result<MirrorDryRun, Error> {
    let start = Instant::now();
    let committed = mirror.source.offsets().await?;
    let view = mirror.initial_poll().await?;
    let target = mirror.poll_target(start).await?;
    let mut failures = Vec::from_iter(mirror.check_hidden(Hidden::of(&view, &committed)).err());
    let topics = view.topics;
    match plan_cluster_state(mirror, &target, &ClusterWideState::default()).await {
        Ok((plan, _)) => {
            mirror.reporter.plan(&plan.lines)?;
            let may_lose_offsets = mirror.source.may_lose_offsets();
            failures
                .extend(plan.check_settings(mirror.session.target(), may_lose_offsets).await.err());
        }
        Err(failure) if failure.kind == ErrorKind::InvalidInput => return Err(failure),
        Err(failure) => failures.push(failure),
    }

    let mut plans = Vec::new();
    let results = stream::iter(&topics).map(|topic| plan_topic(mirror, topic, &target));
    let mut results = results.buffered(CONCURRENT_REQUESTS_MAX);
    while let Some(result) = results.next().await {
        match result {
            Ok(plan) => {
                mirror.reporter.plan(&[plan.lines.clone(), plan.record_lines()].concat())?;
                plans.push(plan);
            }
            Err(failure) if is_deleted(&failure) => {}
            Err(failure) => failures.push(failure),
        }
    }
    failures.extend(check_capacity(mirror, &plans).await.err());
    failures.extend(plan_offsets(mirror, committed, &plans).await?);

    let copied: CopiedTopics = plans
        .iter()
        .map(|plan| (plan.source.name.to_string(), (plan.source.id, source_ends(plan))))
        .collect_map();
    let queues = Box::pin(plan_queues(mirror, &target, copied)).await?;
    mirror.reporter.plan(&queues.lines())?;
    failures.extend(queues.conflicts);

    let mut disk = None;
    if let Some(kafka) = mirror.source.kafka() {
        let readiness = Box::pin(readiness::check(mirror, kafka, &topics, &plans)).await?;
        mirror.reporter.plan(&readiness.lines)?;
        failures.extend(readiness.blockers);
        disk = readiness.disk;
        let mut account = Account::new(mirror.source, mirror.session.target());
        let copies_acls = mirror.options.include.contains(&ClusterStateKind::Acls);
        failures
            .extend(Box::pin(account.assess(mirror.options.is_selected, copies_acls)).await.err());
        failures.extend(account.settle(mirror.reporter).err());
    }
    match failures.into_iter().reduce(Error::and) {
        Some(failure) => Err(failure),
        None => Ok(MirrorDryRun { dry_run: true, topics: plans.len(), disk }),
    }
}

async fn plan_topic(
    mirror: &Mirror<'_>,
    topic: &InventoryTopic,
    target: &TargetView,
) -> Result<TopicPlan, Error> {
    let (source, logs) = mirror.source.open(topic.clone())?;
    let plan = mirror.plan(source, &logs, target, &mirror.options.session.adopt).await?;
    mirror.session.validate(&plan).await.map_err(|error| with_topic_name(&topic.name, error))?;
    Ok(plan)
}

/// Checks that the target has room for all new partitions, by validating one topic with as many
/// replicas.
async fn check_capacity(mirror: &Mirror<'_>, plans: &[TopicPlan]) -> Result<(), Error> {
    let new: Vec<&TopicPlan> = plans.iter().filter(|plan| plan.existing.is_none()).collect();
    let widest = new.iter().max_by_key(|plan| plan.shape.replication_factor);
    let Some(widest) = widest.filter(|_| new.len() > 1) else { return Ok(()) };
    let replicas: u32 =
        new.iter().map(|it| it.shape.partitions * it.shape.replication_factor).sum();
    let partitions = (replicas / widest.shape.replication_factor.max(1)).min(PARTITIONS_MAX);
    let validated = mirror.session.validate_partitions(widest, partitions).await;
    judge_capacity(validated, new.len(), replicas).require_safe()
}

fn judge_capacity(validated: Result<(), Error>, topics: usize, replicas: u32) -> Verdict<Error> {
    use protocol::ErrorKind::{InvalidSettings, PolicyViolation};
    let Err(failure) = validated else { return Verdict::Safe };
    // The request has no settings, so these errors can only mean the limits on replicas and on the
    // metadata's size.
    let limits = [InvalidSettings, PolicyViolation].map(|kind| Some(kind.row().code));
    if limits.contains(&failure.error_code) {
        let message = format!(
            "the {topics} new topics do not fit together; as one with {replicas} replicas: {failure}"
        );
        return Verdict::Loses(Error::new(ErrorKind::Conflict, message));
    }
    let message = format!("cannot check whether the {topics} new topics fit together: {failure}");
    Verdict::Unknown(Error { message, ..failure })
}

/// Reports how many groups would change, and returns a failure for each that the target would
/// reject.
async fn plan_offsets(
    mirror: &Mirror<'_>,
    committed: Offsets,
    plans: &[TopicPlan],
) -> Result<Vec<Error>, Error> {
    // A topic that does not exist in the target yet has no id there. Use the source's id, under
    // which the target has no committed offsets either.
    let target_id = |plan: &TopicPlan| plan.existing.map_or(plan.source.id, |(id, _)| id);
    let copies: CopiedEnds = plans
        .iter()
        .map(|plan| (plan.source.id, (target_id(plan), source_ends(plan))))
        .collect_map();
    let target = mirror.session.target();
    let commits = pending_commits(committed, &offsets::read(target).await?, &copies);
    let groups: BTreeSet<&String> = commits.keys().map(|(group, ..)| group).collect();
    if !groups.is_empty() {
        mirror
            .reporter
            .plan(&[format!("~ the offsets of {}", pluralize(groups.len(), "group"))])?;
    }
    let rejected = offsets::commit(target, &commits, ImportMode::Validate).await?;
    let mut failures: Vec<_> =
        rejected.chunks(1).filter_map(|group| check_rejected(group).err()).collect();
    let committed: BTreeSet<_> = commits.keys().map(|(_, id, _)| id).collect();
    let new_topics =
        plans.iter().filter(|it| it.existing.is_none() && committed.contains(&it.source.id));
    let new_topics: Vec<_> = new_topics.map(|plan| &plan.source.name).collect();
    failures.extend(offsets::check_readable(target, new_topics).await.err());
    Ok(failures)
}

fn source_ends(plan: &TopicPlan) -> Vec<u64> {
    plan.source
        .partitions
        .iter()
        .map(|ends| ends.map_or(u64::MAX, |it| it.high_watermark))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_fit_only_if_the_target_says_so() {
        use protocol::ErrorKind::{InvalidSettings, NotAllowed, NotReady, PolicyViolation};
        let failure = || Error::new(ErrorKind::Other, "replicas");
        let refused = |kind: protocol::ErrorKind| {
            Err(Error { error_code: Some(kind.row().code), ..failure() })
        };
        for (validated, expected) in [
            (Ok(()), Verdict::Safe),
            (refused(InvalidSettings), Verdict::Loses(())),
            (refused(PolicyViolation), Verdict::Loses(())),
            (refused(NotAllowed), Verdict::Unknown(())),
            (refused(NotReady), Verdict::Unknown(())),
            (Err(failure()), Verdict::Unknown(())),
        ] {
            assert_eq!(judge_capacity(validated, 2, 6).map(drop), expected);
        }
    }
}
