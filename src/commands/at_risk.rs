//! Warns before a command removes scheduled jobs.

use crate::cli::output::Output;
use client::queue::QueueOffset;
use client::{Client, TopicName};
use protocol::api::JobsAtRisk;
use protocol::guard::Verdict;
use std::collections::BTreeMap;

/// The topic settings that decide when records are removed.
const REMOVING_SETTINGS: [&str; 4] =
    ["retention.ms", "retention.bytes", "cleanup.policy", "remote.storage.enable"];

/// Prints how many scheduled jobs `change` removes before their time. Returns whether there may be
/// any.
pub(crate) fn warn(
    count: Result<JobsAtRisk, client::Error>,
    change: &str,
    output: &Output,
) -> bool {
    judge(count, change).require_safe().map_err(|reason| output.warn(reason)).is_err()
}

fn judge(count: Result<JobsAtRisk, client::Error>, change: &str) -> Verdict {
    match count {
        Ok(count) => count.verdict(change),
        // The change itself fails in the same way. The plain code 404 instead means that the
        // route is missing, as behind a proxy.
        Err(error @ client::Error::Refused { status: 400 | 404 | 422, .. })
            if error.code() != Some(404) =>
        {
            Verdict::Safe
        }
        Err(error) => Verdict::Unknown(format!(
            "cannot count the scheduled jobs that {change} removes: {error}"
        )),
    }
}

/// Like [`warn`], for a change of a topic's settings.
pub(crate) async fn warn_about_settings(
    client: &Client,
    topic: &TopicName,
    changes: &BTreeMap<String, Option<String>>,
    output: &Output,
) -> bool {
    if !REMOVING_SETTINGS.iter().any(|name| changes.contains_key(*name)) {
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
