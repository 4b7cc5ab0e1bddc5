//! `ottla queue describe`.

use crate::held_back;
use cli::clock::{format_age, format_timestamp};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Count, pluralize};
use cli::table::Table;
use client::Client;
use client::queue::WithTiming;
use jiff::Timestamp;
use protocol::api::{QueuePartitionView, QueueSummary, QueueView};
use server_core::queue::QUEUE_SETTINGS;
use server_core::security::terminal::escape_line;

/// Flags of `ottla queue describe`.
#[derive(Debug, clap::Args)]
pub struct DescribeArgs {
    /// The queue to describe
    #[arg(value_parser = super::parse_name)]
    name: String,
}

/// Prints the totals, settings and partitions of a queue, and warns about what holds it back.
pub(super) async fn run(
    args: DescribeArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let described = client.queue(args.name).describe_with_timing().await?;
    output.result(&described, format_queue)?;
    output.flush()?;
    let view = described.queue;
    warn_if_incomplete(&view.summary, output);
    let topics = view.summary.topics.iter().map(String::as_str);
    held_back::warn(&held_back::in_topics(client, topics).await, output);
    let limited = view.partitions.iter().filter(|partition| partition.at_limit).count();
    if limited > 0 {
        let partitions = pluralize(limited, "partition");
        output.warn(format!("a limit on locked or unfinished records is reached in {partitions}"));
    }
    if let Some(error) = view.partitions.iter().find_map(|it| it.dead_letter_error.as_ref()) {
        let letters = pluralize(view.summary.counts.dying, "dead letter");
        output.warn(format!("{letters} cannot be written: {}", escape_line(error)));
    }
    Ok(Exit::Done)
}

/// Warns if the counts of a queue lack some partitions.
pub(super) fn warn_if_incomplete(queue: &QueueSummary, output: &Output) {
    if queue.unavailable_partitions > 0 {
        let partitions = pluralize(queue.unavailable_partitions, "unavailable partition");
        output.warn(format!("the counts of queue {} omit {partitions}", escape_line(&queue.name)));
    }
}

/// Formats the topics of a queue as one table cell.
pub(super) fn format_topics(queue: &QueueSummary) -> String {
    if queue.topics.is_empty() { "-".to_owned() } else { queue.topics.join(",") }
}

fn format_queue(described: &WithTiming<QueueView>) -> String {
    let view = &described.queue;
    let counts = view.summary.counts;
    let totals = [
        ("queue", escape_line(&view.summary.name).to_string()),
        ("topics", format_topics(&view.summary)),
        ("backlog", Count(counts.backlog()).to_string()),
        ("oldest ready", format_age(described.timing.oldest_ready_age_ms)),
        ("scheduled", Count(described.timing.scheduled).to_string()),
        ("next due", described.next_due_at.map_or_else(|| "-".to_owned(), format_timestamp)),
        ("acknowledged", Count(counts.acknowledged_total).to_string()),
        ("dead", Count(counts.dead).to_string()),
        ("expired", Count(counts.expired_total).to_string()),
    ];
    let totals = totals.map(|(title, value)| format!("{title:<14}{value}")).join("\n");
    let mut sections = vec![totals, settings_table(view)];
    sections.extend((!view.partitions.is_empty()).then(|| partitions_table(&view.partitions)));
    sections.join("\n\n")
}

/// Lists the common settings, and the others if they are set.
fn settings_table(view: &QueueView) -> String {
    let mut table = Table::new(["SETTING", "VALUE"]);
    for setting in QUEUE_SETTINGS {
        let explicit = view.overrides.get(setting.name).map(String::as_str);
        let Some(value) = explicit.or(setting.field.map(|_| setting.default)) else { continue };
        let value = if value.is_empty() { "-" } else { value };
        table.row([setting.field.unwrap_or(setting.name).to_owned(), value.to_owned()]);
    }
    table.render()
}

fn partitions_table(partitions: &[QueuePartitionView]) -> String {
    let headers =
        ["TOPIC", "PARTITION", "START", "END", "READY", "LOCKED", "DELAYED", "DEAD", "OLDEST"];
    let mut table = Table::new(headers).right_align([1, 2, 3, 4, 5, 6, 7]);
    for row in partitions {
        let oldest = row.oldest_timestamp.and_then(|ms| Timestamp::from_millisecond(ms).ok());
        table.row([
            row.topic.clone(),
            row.partition.to_string(),
            row.start_offset.to_string(),
            row.end_offset.to_string(),
            row.counts.ready.to_string(),
            row.counts.locked.to_string(),
            row.counts.delayed.to_string(),
            row.counts.dead.to_string(),
            oldest.map_or_else(|| "-".to_owned(), |time| format!("{time:.0}")),
        ]);
    }
    table.render()
}
