//! `ottla queue list`.

use super::describe::{format_topics, warn_if_incomplete};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::{Format, Output};
use crate::cli::table::Table;
use crate::commands::held_back;
use client::Client;

/// Lists all queues by name.
pub(super) async fn run(client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let queues = client.queues().await?;
    if queues.is_empty() && output.format() == Format::Text {
        output.note("no queues yet; create one with `ottla queue create NAME --topic TOPIC`");
        return Ok(Exit::Done);
    }
    output.result(&queues, |queues| {
        let headers = ["QUEUE", "READY", "LOCKED", "DELAYED", "DEAD", "TOPICS"];
        let mut table = Table::new(headers).right_align([1, 2, 3, 4]);
        for queue in queues {
            table.row([
                queue.name.clone(),
                queue.counts.ready.to_string(),
                queue.counts.locked.to_string(),
                queue.counts.delayed.to_string(),
                queue.counts.dead.to_string(),
                format_topics(queue),
            ]);
        }
        table.render()
    })?;
    output.flush()?;
    for queue in &queues {
        warn_if_incomplete(queue, output);
    }
    let topics = queues.iter().flat_map(|queue| &queue.topics).map(String::as_str);
    held_back::warn(&held_back::in_topics(client, topics).await, output);
    Ok(Exit::Done)
}
