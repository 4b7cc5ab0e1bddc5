//! Creates the queue of the `queues` workload, and drains it at the end.

use std::sync::Arc;
use std::time::Duration;

use protocol::api::{QueueCounts, QueuePartitionView};
use tokio::time::sleep;

use super::client::QueueClient;
use crate::client::{Client, Failure};
use crate::history::queue::{Action, FinalState, QueueStep};
use crate::recorder::Recorder;
use crate::timeouts::{POLL_INTERVAL, ScaledDeadline};

/// How long a healthy cluster may take to create the queue, or to serve its dead letters.
const TIMEOUT: Duration = Duration::from_mins(1);
/// How long the backlog may fail to shrink. It is far longer than a lock that was not extended.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of records in one receive.
const RECORDS_MAX: usize = 100;

/// Creates the queue of the `queues` workload, and its topics.
pub async fn create_queue(client: &Client) -> Result<(), String> {
    let mut nodes = client.nodes().into_iter().cycle();
    let mut deadline = ScaledDeadline::after(TIMEOUT);
    let created = deadline.until(async || {
        let node = nodes.next().ok_or("there are no nodes")?;
        client.create_queue(node).await.map_err(Failure::into_message)
    });
    created.await.map_err(|reason| format!("cannot create the queue: {reason}"))
}

/// Acknowledges all remaining records, and records the queue's counts and its dead letters. If
/// records stay unfinished, it records that state for the checker to report.
pub async fn drain_queue(http: &Client, recorder: &Arc<Recorder>) -> Result<(), String> {
    let client = QueueClient::new(http, recorder);
    let finished = Box::pin(finish_records(&client)).await;
    let partitions = finished.map_err(|reason| format!("cannot describe the queue: {reason}"))?;
    let mut nodes = http.nodes().into_iter().cycle();
    let mut deadline = ScaledDeadline::after(TIMEOUT);
    let read = deadline.until(async || {
        let node = nodes.next().ok_or("there are no nodes")?;
        http.dead_letters(node).await.map_err(Failure::into_message)
    });
    let dead_letters =
        read.await.map_err(|reason| format!("cannot read the dead letters: {reason}"))?;
    client.record(QueueStep::Final(FinalState { partitions, dead_letters }));
    Ok(())
}

/// Works until the backlog is empty or has stopped shrinking, and returns the state at that time.
async fn finish_records(client: &QueueClient) -> Result<Vec<QueuePartitionView>, String> {
    let mut deadline = ScaledDeadline::after(STALL_TIMEOUT);
    let mut backlog_min = u64::MAX;
    let mut nodes = client.http.nodes().into_iter().cycle();
    loop {
        let node = nodes.next().ok_or("there are no nodes")?;
        client.settle(node, Action::Release, &client.recorder.long_locks()).await;
        let deliveries = client.receive(node, RECORDS_MAX).await;
        client.settle(node, Action::Acknowledge, &deliveries).await;
        let described = client.http.describe_queue(node).await;
        if let Ok(partitions) = &described {
            let counts: QueueCounts = partitions.iter().map(|partition| partition.counts).sum();
            if counts.dying > 0 {
                drop(client.http.block_dead_letters(node, false).await);
            }
            if counts.backlog() < backlog_min {
                deadline = ScaledDeadline::after(STALL_TIMEOUT);
                backlog_min = counts.backlog();
            }
        }
        if backlog_min == 0 || deadline.is_expired() {
            return described.map_err(Failure::into_message);
        }
        if deliveries.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
    }
}
