//! Warnings about the queues that a change to a topic affects. A failed lookup does not prevent the
//! change.

use crate::cli::output::Output;
use crate::cli::size::pluralize;
use client::Client;
use protocol::api::{QueueCounts, QueueSummary};
use server_core::security::terminal::escape_line;
use std::time::Duration;
use tokio::time::timeout;

/// How long one lookup may delay a command.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Names each queue that reads one of `topics`, with its backlog there, and each that writes dead
/// letters to one.
pub(crate) async fn warn_before_deletion(topics: &[&str], client: &Client, output: &Output) {
    for queue in list(client, output).await {
        let name = escape_line(&queue.name);
        for topic in queue.topics.iter().filter(|topic| topics.contains(&topic.as_str())) {
            let loss = match counts_in(&queue, topic, client).await {
                Some(counts) => format!(
                    "{} and {} dead",
                    pluralize(counts.backlog(), "unfinished record"),
                    counts.dead
                ),
                None => "an unknown number of unfinished records".to_owned(),
            };
            output.warn(format!("queue {name} reads {topic}, where it has {loss}"));
        }
        if let Some(topic) = &queue.config.dead_letter_topic
            && topics.contains(&topic.as_str())
        {
            output.warn(format!(
                "{topic} is the dead-letter topic of queue {name}; set another one with `ottla queue alter`"
            ));
        }
    }
}

/// Names each queue whose order by key does not hold across new partitions of `topic`.
pub(crate) async fn warn_about_order(topic: &str, client: &Client, output: &Output) {
    for queue in list(client, output).await {
        if queue.config.order_by_key == Some(true) && queue.topics.iter().any(|it| it == topic) {
            output.warn(format!(
                "queue {} is ordered by key, and new partitions of {topic} move keys: a new record can overtake an unfinished one \
                 with its key",
                escape_line(&queue.name)
            ));
        }
    }
}

async fn list(client: &Client, output: &Output) -> Vec<QueueSummary> {
    match timeout(LOOKUP_TIMEOUT, client.queues()).await {
        Ok(Ok(queues)) => return queues,
        // The cluster has no queues yet, or the command itself is about to report the same error.
        Ok(Err(error)) if !error.is_transient() => {}
        Ok(Err(client::Error::Unreachable { .. })) => {}
        Ok(Err(_)) | Err(_) => output.warn("cannot tell whether queues read the topic"),
    }
    Vec::new()
}

/// Returns the counts of a queue in one topic, unless some partitions are unavailable.
async fn counts_in(queue: &QueueSummary, topic: &str, client: &Client) -> Option<QueueCounts> {
    if queue.topics.len() == 1 {
        return (queue.unavailable_partitions == 0).then_some(queue.counts);
    }
    let view = timeout(LOOKUP_TIMEOUT, client.queue(&queue.name).describe()).await.ok()?.ok()?;
    let rows = view.partitions.iter().filter(|row| row.topic == topic);
    (view.summary.unavailable_partitions == 0).then(|| rows.map(|row| row.counts).sum())
}
