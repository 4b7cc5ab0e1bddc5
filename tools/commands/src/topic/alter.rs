//! `ottla topic alter`.

use super::setting::{self, Setting};
use crate::guard::{GuardFlags, Prompt};
use crate::moves::{await_moves, confirm_replica_reduction, show_plan};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::pluralize;
use cli::table::Table;
use client::{Client, MovePlan};
use protocol::TopicName;
use protocol::api::TopicView;
use server_core::maps::CollectMap;
use std::collections::BTreeMap;

/// Flags of `ottla topic alter`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
pub struct AlterArgs {
    /// The topic to change
    #[arg(value_parser = super::parse_name)]
    name: TopicName,
    /// Set a topic setting, such as retention.ms=7d or retention.bytes=10GB; repeatable
    #[arg(
        long,
        short = 'c',
        visible_alias = "config",
        alias = "add-config",
        value_name = "NAME=VALUE",
        group = "changes"
    )]
    set: Vec<Setting>,
    /// Reset a topic setting to the value that a new topic would get; repeatable
    #[arg(long, alias = "delete-config", value_name = "NAME", group = "changes")]
    delete: Vec<String>,
    /// Change the number of replicas per partition: 1, 3 or 5
    #[arg(long, value_name = "N", group = "changes")]
    replication_factor: Option<u32>,
    /// Wait for the replica moves to complete, with no time limit
    #[arg(long, short, requires = "replication_factor")]
    wait: bool,
    #[command(flatten)]
    guard: GuardFlags,
}

/// Changes the replication factor if requested, then applies all setting changes together and
/// prints them.
pub(super) async fn run(
    args: AlterArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let AlterArgs { name, set, delete, replication_factor, wait, guard } = args;
    let mut changes: BTreeMap<String, Option<String>> =
        setting::by_name(set)?.into_iter().map(|(name, value)| (name, Some(value))).collect_map();
    for setting in delete {
        if changes.insert(setting.clone(), None).is_some() {
            let message = format!("{setting} is both set and deleted");
            return Err(Failure::new(Exit::Usage, message));
        }
    }
    let (topic, settings) = (&name, &changes);
    let alter = |client: Client| async move { client.alter(topic, settings).await };
    let mut confirmed = client.clone();
    if !changes.is_empty() {
        let impact = match client.preview(alter).await {
            Ok(impact) => impact,
            Err(error) => return Err(super::topic_failure(client, &name, error).await),
        };
        confirmed = client.confirming(&impact);
        let question = format!("Change the settings of {name}?");
        guard.review(&[impact], (Prompt::IfLossy, &question), output).await?;
    }
    if let Some(factor) = replication_factor {
        let topic = Some(name.to_string());
        let move_plan = MovePlan { topic, replication_factor, ..MovePlan::default() };
        if guard.dry_run {
            show_plan(move_plan, client, output).await?;
            return Ok(Exit::Done);
        }
        confirm_replica_reduction(&move_plan, guard.sure.yes, client, output).await?;
        let topic = change_replication_factor(&name, factor, wait, client, output).await?;
        if changes.is_empty() {
            output.done(&topic, |topic| format_replication(topic, factor))?;
            return Ok(Exit::Done);
        }
        output.note(format_replication(&topic, factor));
    }
    if guard.dry_run {
        return Ok(Exit::Done);
    }
    let mut settings = match alter(confirmed).await {
        Ok(settings) => settings,
        Err(error) => return Err(super::topic_failure(client, &name, error).await),
    };
    let rack = changes.get("leader.rack").and_then(Option::as_ref);
    super::leaders::warn_about_empty_rack(rack, client, output).await;
    settings.retain(|setting| changes.contains_key(&setting.name));
    output.done(&settings, |settings| {
        let mut table = Table::new(["SETTING", "VALUE", "DEFAULT"]);
        for setting in settings {
            table.row([setting.name.clone(), setting.value.clone(), setting.default.clone()]);
        }
        table.render()
    })?;
    Ok(Exit::Done)
}

/// Changes the replication factor, optionally waits for the moves, and returns the topic's current
/// description.
async fn change_replication_factor(
    name: &TopicName,
    factor: u32,
    wait: bool,
    client: &Client,
    output: &Output,
) -> Result<TopicView, Failure> {
    if let Err(error) = client.set_replication_factor(name, factor).await {
        return Err(super::topic_failure(client, name, error).await);
    }
    if wait {
        await_moves(client, output, |moving| moving.topic.as_deref() == Some(name.as_str()))
            .await?;
    }
    Ok(client.describe(name).await?)
}

/// Describes the requested and the current replication factor. They can differ, because replicas
/// are added and removed asynchronously.
fn format_replication(topic: &TopicView, desired: u32) -> String {
    let name = &topic.name;
    let replicas = pluralize(desired, "replica");
    if topic.replication_factor == desired {
        return format!("{name} has {replicas} of each partition");
    }
    let current = topic.replication_factor;
    format!(
        "{name} will have {replicas} of each partition, and has {current} now; `ottla partition moves` shows the progress"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alter_reports_the_target_and_current_replication_factor() {
        let topic = |replication_factor| TopicView {
            name: "t".to_owned(),
            id: uuid::Uuid::nil(),
            replication_factor,
            partitions: Vec::new(),
            config: Vec::new(),
        };
        assert_eq!(format_replication(&topic(1), 1), "t has 1 replica of each partition");
        let message = format_replication(&topic(3), 1);
        assert!(
            message.starts_with("t will have 1 replica of each partition, and has 3 now"),
            "{message}"
        );
    }
}
