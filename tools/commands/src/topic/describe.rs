//! `ottla topic describe`.

use super::retention;
use super::tiering::TopicTiering;
use crate::held_back;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Count, Size, pluralize};
use cli::table::Table;
use client::Client;
use protocol::api::{PartitionView, TopicRetention, TopicView};
use protocol::{ErrorKind, TopicName};
use serde::Serialize;
use server_core::tier::PartitionTierStatus;

/// Flags of `ottla topic describe`.
#[derive(Debug, clap::Args)]
pub struct DescribeArgs {
    /// The topic to describe
    #[arg(value_parser = super::parse_name)]
    name: TopicName,
}

#[derive(Serialize)]
struct Description<'a> {
    #[serde(flatten)]
    topic: &'a TopicView,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    tiering: &'a [PartitionTierStatus],
    #[serde(skip_serializing_if = "Option::is_none")]
    retention: Option<&'a TopicRetention>,
}

/// Prints the summary, partitions and settings of a topic.
pub(super) async fn run(
    args: DescribeArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let topic = super::describe_existing(client, &args.name).await?;
    let counts = client.count_records(&args.name).await;
    let records_of = |partition: &PartitionView| match &counts {
        Ok(counts) => counts.iter().find(|it| it.partition == partition.partition)?.records,
        Err(error) if error.code() == Some(ErrorKind::PartitionBroken.row().code) => None,
        // Without a count, estimate from the offsets, which give an upper bound.
        Err(_) => Some(partition.high_watermark?.saturating_sub(partition.log_start_offset?)),
    };
    let records: Vec<Option<u64>> = topic.partitions.iter().map(records_of).collect();
    let tiering = TopicTiering::read(client, &topic).await;
    let retention = retention::read(client, &args.name).await;
    let retention = retention.as_ref();
    let description = Description { topic: &topic, tiering: &tiering.partitions, retention };
    output.result(&description, |_| format_topic(&topic, &records, &tiering, retention))?;
    output.flush()?;
    for warning in &tiering.warnings {
        output.warn(warning);
    }
    held_back::warn(&held_back::in_topics(client, [args.name.as_str()]).await, output);
    Ok(Exit::Done)
}

/// Formats a topic whose partitions have the given numbers of records.
fn format_topic(
    topic: &TopicView,
    records: &[Option<u64>],
    tiering: &TopicTiering,
    retention: Option<&TopicRetention>,
) -> String {
    let size: u64 = topic.partitions.iter().filter_map(|partition| partition.size_bytes).sum();
    let size = match tiering.remote_size() {
        Some(remote) => format!("{} local, {remote} remote", Size(size)),
        None => Size(size).to_string(),
    };
    let tables = [
        Some(partitions_table(topic)),
        tiering.table(),
        retention.and_then(retention::removals_table),
        retention.and_then(retention::mirrors_table),
        Some(settings_table(topic)),
    ];
    let unknown = records.iter().filter(|records| records.is_none()).count();
    let records = Count(records.iter().flatten().sum()).to_string();
    let has_leader = topic.partitions.iter().any(|partition| partition.leader.is_some());
    let records = match unknown {
        0 => records,
        _ if unknown == topic.partitions.len() && !has_leader => {
            "unknown: no partition has a leader".to_owned()
        }
        // Name no cause, because a count also fails if the leader lacks records or cannot read the
        // tier.
        _ if unknown == topic.partitions.len() => "unknown".to_owned(),
        _ => {
            format!("{records}, plus an unknown number in {}", pluralize(unknown, "partition"))
        }
    };
    format!(
        "topic       {}\nid          {}\npartitions  {}\nreplicas    {}\nrecords     {}\n\
         size        {}\n\n{}",
        topic.name,
        topic.id,
        topic.partitions.len(),
        topic.replication_factor,
        records,
        size,
        tables.into_iter().flatten().collect::<Vec<_>>().join("\n\n"),
    )
}

fn partitions_table(topic: &TopicView) -> String {
    let headers = ["PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN-SYNC", "START", "END", "SIZE"];
    let mut table = Table::new(headers).right_align([0, 1, 2, 5, 6, 7]);
    for partition in &topic.partitions {
        table.row([
            partition.partition.to_string(),
            or_dash(partition.leader),
            or_dash(partition.leader_epoch),
            format_ids(&partition.replicas),
            format_ids(&partition.in_sync),
            or_dash(partition.log_start_offset),
            or_dash(partition.high_watermark),
            or_dash(partition.size_bytes.map(Size)),
        ]);
    }
    table.render()
}

fn settings_table(topic: &TopicView) -> String {
    if topic.config.is_empty() {
        return "The settings are hidden: they require describe-configs on the topic.".to_owned();
    }
    let mut table = Table::new(["SETTING", "VALUE", "SOURCE"]);
    for setting in &topic.config {
        let source = match (setting.is_default, setting.value == setting.default) {
            (true, true) => "default",
            (true, false) => "built-in",
            (false, _) => "topic",
        };
        table.row([setting.name.clone(), setting.value.clone(), source.to_owned()]);
    }
    format!("{}\n\n`ottla config explain SETTING` describes a setting.", table.render())
}

fn format_ids(nodes: &[u64]) -> String {
    let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
    nodes.join(",")
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
