//! Chooses the tier settings of a copy.
//!
//! | source     | target                    | the copy gets             |
//! |------------|---------------------------|---------------------------|
//! | not tiered | the copy is tiered        | its own tier settings     |
//! | any        | has no tier location      | no tier settings          |
//! | any        | otherwise                 | the source's              |
//!
//! A copy never disables tiering, because that would delete the records that only the location has.
//! Applying the result and choosing again gives the same result, so a running mirror settles.

use super::remote::RemoteCluster;
use super::source::SourceTopic;
use crate::error::{Error, ErrorKind};
use protocol::api::InventoryTopic;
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
