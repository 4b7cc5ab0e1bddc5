//! `ottla queue list`.

use super::describe::{format_topics, warn_if_incomplete};
use crate::held_back;
use cli::clock::format_age;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use cli::table::Table;
use client::Client;
use client::queue::WithTiming;
use protocol::api::QueueSummary;

/// Lists all queues by name.
pub(super) async fn run(client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let queues = client.queues_with_timing().await?;
    if queues.is_empty() && output.format() == Format::Text {
        output.note("no queues yet; create one with `ottla queue create NAME --topic TOPIC`");
        return Ok(Exit::Done);
    }
    output.result(&queues, |queues| format_table(queues))?;
    output.flush()?;
    for entry in &queues {
        warn_if_incomplete(&entry.queue, output);
    }
    let topics = queues.iter().flat_map(|entry| &entry.queue.topics).map(String::as_str);
    held_back::warn(&held_back::in_topics(client, topics).await, output);
    Ok(Exit::Done)
}

/// Formats queues with their counts.
pub(crate) fn format_table(queues: &[WithTiming<QueueSummary>]) -> String {
    let headers = ["QUEUE", "READY", "LOCKED", "DELAYED", "DEAD", "TOPICS", "OLDEST READY"];
    let mut table = Table::new(headers).right_align([1, 2, 3, 4, 6]);
    for WithTiming { queue, timing, .. } in queues {
        table.row([
            queue.name.clone(),
            queue.counts.ready.to_string(),
            queue.counts.locked.to_string(),
            queue.counts.delayed.to_string(),
            queue.counts.dead.to_string(),
            format_topics(queue),
            format_age(timing.oldest_ready_age_ms),
        ]);
    }
    table.render()
}
