//! Chooses the tier settings of a copy, and finds the tiered records that a target has lost.
//!
//! | source     | target                    | the copy gets             |
//! |------------|---------------------------|---------------------------|
//! | not tiered | the copy is tiered        | its own tier settings     |
//! | any        | has no tier location      | no tier settings          |
//! | any        | otherwise                 | the source's              |
//!
//! A copy never disables tiering, because that would delete the records that only the location has.
//! Applying the result and choosing again gives the same result, so a running mirror settles.

use super::compare;
use super::log::{Cursor, Log};
use super::remote::RemoteCluster;
use super::source::SourceTopic;
use crate::error::{Error, ErrorKind};
use client::Call;
use protocol::api::InventoryTopic;
use serde::Deserialize;
use server_core::metadata::Settings;
use server_core::metadata::settings::TIER_SETTINGS;
use std::collections::BTreeMap;

type Config = BTreeMap<String, String>;

/// Adjusts `config`, which has the source's tier settings, to the target. Returns the warnings for
/// the plan.
pub(super) async fn fit_to_target(
    target: &RemoteCluster,
    source: &SourceTopic,
    existing: Option<&InventoryTopic>,
    config: &mut Config,
) -> Result<Vec<String>, Error> {
    // A restore into the original topic changes no settings.
    if existing.is_some_and(|topic| topic.id == source.id) {
        return Ok(Vec::new());
    }
    let name = &source.name;
    let is_source_tiered = source.settings().is_tiered();
    if let Some(own) = existing.and_then(|topic| topic.config.as_ref())
        && Settings::of(own.clone()).is_tiered()
    {
        return if is_source_tiered { Ok(Vec::new()) } else { keep_own(source, own, config) };
    }
    if !config.keys().any(|key| is_tier_setting(key)) || target.can_tier(name).await? {
        return Ok(Vec::new());
    }
    config.retain(|key, _| !is_tier_setting(key));
    Ok(Vec::from_iter(is_source_tiered.then(|| {
        format!("! topic {name} is not tiered, so all its records stay on disk; the target needs --tier-location and a finalized upgrade")
    })))
}

/// The part of `GET /v1/tiering` that tells which offsets are lost.
#[derive(Deserialize)]
struct Losses {
    nodes: Vec<NodeLosses>,
}

#[derive(Deserialize)]
struct NodeLosses {
    partitions: Vec<PartitionLosses>,
}

#[derive(Deserialize)]
struct PartitionLosses {
    partition: usize,
    unreadable: Vec<LostOffsets>,
    #[serde(default)]
    discarded: Vec<LostOffsets>,
}

#[derive(Deserialize)]
struct LostOffsets {
    first_offset: u64,
    last_offset: u64,
}

/// Fails if `logs` have records that the existing topic has lost in its tier. A copy only appends,
/// so it cannot put them back.
pub(crate) async fn check_no_losses(
    target: &RemoteCluster,
    source: &SourceTopic,
    logs: &[impl Log],
    existing: &InventoryTopic,
) -> Result<(), Error> {
    if !existing.config.as_ref().is_some_and(|it| Settings::of(it.clone()).is_tiered()) {
        return Ok(());
    }
    let call = Call::get(format!("/v1/tiering?topic={}", source.name));
    let losses: Losses = target.retry(|| target.client().call(&call)).await?.json()?;
    for partition in losses.nodes.into_iter().flat_map(|node| node.partitions) {
        let Some(log) = logs.get(partition.partition) else { continue };
        for lost in partition.unreadable.iter().chain(&partition.discarded) {
            let LostOffsets { first_offset: first, last_offset: last } = *lost;
            let is_saved =
                compare::first_offset(log, first..last.saturating_add(1)).await?.is_some();
            log.release();
            if is_saved {
                let problem = format!("has lost offsets {first} to {last} in its tier");
                return Err(cannot_fill(source, log, &problem));
            }
        }
    }
    Ok(())
}

/// Fails if a copy lacks a record below `end` that retention and compaction cannot have removed.
pub(crate) async fn check_no_gaps(
    source: &SourceTopic,
    log: &impl Log,
    copy: &impl Log,
    end: u64,
) -> Result<(), Error> {
    let held = copy.history().await?;
    let offsets = held.ends.log_start_offset..held.last_stable_offset.min(end);
    let mut originals = Cursor::new(log, offsets.clone());
    let mut copies = Cursor::new(copy, offsets);
    while let Some((offset, _)) = originals.next().await? {
        if copies.seek(offset).await?.is_none()
            && held.compaction_decided.compacted_below <= offset
            && copy.history().await?.ends.log_start_offset <= offset
        {
            return Err(cannot_fill(source, log, &format!("has a gap at offset {offset}")));
        }
    }
    log.release();
    Ok(())
}

pub(crate) fn cannot_fill(source: &SourceTopic, log: &impl Log, problem: &str) -> Error {
    let message = format!(
        "{} {problem}, and a restore cannot put records back into the middle of a partition",
        log.name()
    );
    let hint = format!("restore them beside it with --topic {} --as NEW", source.name);
    Error::new(ErrorKind::Conflict, message).hint(hint)
}

fn is_tier_setting(name: &str) -> bool {
    TIER_SETTINGS.contains(&name)
}

/// Keeps the copy's tier settings, except local limits that the target would reject together with
/// the source's retention.
fn keep_own(source: &SourceTopic, own: &Config, config: &mut Config) -> Result<Vec<String>, Error> {
    let name = &source.name;
    let settings = source.settings();
    if settings.cleaning().is_some() {
        let message = format!("topic {name} is compacted in the source, but its copy is tiered");
        return Err(Error::new(ErrorKind::Conflict, message).hint(
            "a topic cannot be both; delete the copy, or turn off compaction in the source",
        ));
    }
    config.retain(|key, _| !is_tier_setting(key));
    config.extend(own.clone().into_iter().filter(|(key, _)| is_tier_setting(key)));
    let is_read_only = own.get("remote.log.copy.disable").is_some_and(|value| value == "true");
    let retention = settings.retention();
    let mut warnings = Vec::new();
    for (key, total) in
        [("local.retention.ms", retention.ms), ("local.retention.bytes", retention.bytes)]
    {
        // -2 stands for the total limit, and -1 for none.
        let Some(local) = own.get(key).filter(|value| *value != "-2") else { continue };
        let [local, total] = [local.parse().ok(), total].map(|limit| limit.unwrap_or(u64::MAX));
        if local > total || (is_read_only && local != total) {
            config.remove(key);
            warnings.push(format!(
                "! topic {name}: {key} is reset, because it conflicts with the source's retention"
            ));
        }
    }
    Ok(warnings)
}
