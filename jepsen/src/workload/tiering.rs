//! Switches the topics of a workload to tiered storage.

use std::time::Duration;

use serde_json::json;

use super::Workload;
use crate::client::{Client, Failure};
use crate::timeouts::ScaledDeadline;

/// How long a healthy cluster may take to change the settings.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Tiers the workload's topics, which must exist, so that a record leaves the disks about a second
/// after its append.
pub async fn enable_tiering(client: &Client, workload: Workload) -> Result<(), String> {
    let mut topics = vec![client.topic().to_owned()];
    match workload {
        Workload::Compacted => return Err("a compacted topic cannot be tiered".to_owned()),
        Workload::Transactions => topics.extend(client.transaction_topics()),
        Workload::Queues => topics.extend(client.queue_topics()),
        Workload::Keys => topics.push(client.key_topic()),
        Workload::Log
        | Workload::Idempotent
        | Workload::Group
        | Workload::Topics
        | Workload::Schemas => {}
    }
    let settings = json!({
        "cleanup.policy": "delete",
        "remote.storage.enable": "true",
        "local.retention.ms": "1",
        "segment.ms": "500",
        // Segments roll by the timestamps of records, which the harness's Kafka client leaves at
        // zero.
        "message.timestamp.type": "LogAppendTime",
    });
    let mut nodes = client.nodes().into_iter().cycle();
    let mut deadline = ScaledDeadline::after(TIMEOUT);
    for topic in topics {
        let changed = deadline.until(async || {
            let node = nodes.next().ok_or("there are no nodes")?;
            client.configure(node, &topic, &settings).await.map_err(Failure::into_message)
        });
        changed.await.map_err(|reason| format!("cannot enable tiering for {topic}: {reason}"))?;
    }
    Ok(())
}
