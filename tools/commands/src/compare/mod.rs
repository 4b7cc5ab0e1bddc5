//! `ottla cluster compare`: compares the replicas of logs, and repairs those that differ.

mod repair;
mod report;
mod scan;

use super::topic;
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use client::{Call, Client};
use protocol::TopicName;
use protocol::api::ComparableLogs;
use report::Report;
use server_core::tasks::boxed;
use std::collections::BTreeSet;

/// Flags of `ottla cluster compare`.
#[derive(Debug, Args)]
pub struct CompareArgs {
    /// The logs to compare, such as orders-0, "coordinator 3" or metadata; by default all
    #[arg(value_name = "LOG")]
    logs: Vec<String>,
    /// Compare the partitions of this topic
    #[arg(long, conflicts_with = "logs", value_parser = topic::parse_name)]
    topic: Option<TopicName>,
    /// Replace the replicas that differ from the one on this broker, and wait until all agree
    #[arg(long, value_name = "BROKER")]
    repair_from: Option<u64>,
    /// Repair even if a replaced replica may have data that the chosen one lacks
    #[arg(long, short, requires = "repair_from")]
    yes: bool,
}

/// Runs `ottla cluster compare`.
#[boxed(?Send)]
pub(crate) async fn run(
    args: CompareArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let CompareArgs { mut logs, topic, repair_from, yes } = args;
    let comparable = comparable_logs(topic, client).await?;
    let is_named = !logs.is_empty();
    if is_named {
        let mut seen = BTreeSet::new();
        logs.retain(|log| seen.insert(log.clone()));
    } else {
        logs = comparable;
    }
    if let Some(source) = repair_from
        && !client.cluster().await?.brokers.iter().any(|broker| broker.id == source)
    {
        return Err(Failure::new(Exit::NotFound, format!("there is no broker {source}")));
    }
    let mut results = scan::compare_logs(logs, is_named, client, output).await?;
    if let Some(source) = repair_from {
        repair::repair_logs(&mut results, source, yes, client, output).await?;
    }
    let report = Report::new(results);
    output.result(&report, Report::render)?;
    Ok(report.exit())
}

async fn comparable_logs(
    topic: Option<TopicName>,
    client: &Client,
) -> Result<Vec<String>, Failure> {
    let query = topic.map_or_default(|topic| format!("?topic={topic}"));
    let response = client.call(&Call::get(format!("/v1/cluster/comparison{query}"))).await?;
    Ok(response.json::<ComparableLogs>()?.logs)
}
