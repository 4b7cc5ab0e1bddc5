//! Warns before a command removes scheduled jobs.

use crate::cli::output::Output;
use crate::cli::size::pluralize;
use client::queue::QueueOffset;
use client::{Client, TopicName};
use protocol::api::JobsAtRisk;
use std::collections::BTreeMap;

/// Prints how many scheduled jobs `change` removes before their time. Returns whether there may be
/// any.
pub(crate) fn warn(
    count: Result<JobsAtRisk, client::Error>,
    change: &str,
    output: &Output,
) -> bool {
    let count = match count {
        Ok(count) => count,
        // An earlier release has no such route, and the change itself reports an invalid request.
        Err(client::Error::Refused { status: 400..500, .. }) => return false,
        Err(error) => {
            output.warn(format!("cannot count the scheduled jobs that {change} removes: {error}"));
            return true;
        }
    };
    let jobs = pluralize(count.jobs, "scheduled job");
    match (count.jobs, count.is_complete) {
        (0, true) => return false,
        (0, false) => {
            output.warn(format!("{change} may remove scheduled jobs, which cannot be counted now"));
        }
        (_, true) => output.warn(format!("{change} removes {jobs} before delivery")),
        (_, false) => output.warn(format!("{change} removes at least {jobs} before delivery")),
    }
    true
}

/// Like [`warn`], for a change of a topic's settings.
pub(crate) async fn warn_about_settings(
    client: &Client,
    topic: &TopicName,
    changes: &BTreeMap<String, Option<String>>,
    output: &Output,
) -> bool {
    if !changes.keys().any(|name| name.starts_with("retention.") || name == "cleanup.policy") {
        return false;
    }
    let count = client.at_risk_from_settings(topic, changes).await;
    warn(count, &format!("the change of topic {topic}"), output)
}

/// Counts all scheduled jobs of a queue in some of its topics.
pub(crate) async fn in_topics(
    client: &Client,
    queue: &str,
    topics: impl IntoIterator<Item = TopicName>,
) -> Result<JobsAtRisk, client::Error> {
    let mut ends = Vec::new();
    for topic in topics {
        ends.extend(client.describe(&topic).await?.partitions.iter().map(|it| QueueOffset {
            topic: topic.to_string(),
            partition: it.partition,
            offset: u64::MAX,
        }));
    }
    client.queue(queue).at_risk_from_reset(&ends).await
}
