//! Waits for new partitions to elect leaders, because a partition accepts no records until it has one.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::wait::Wait;
use client::Client;
use protocol::TopicName;
use std::time::Duration;
use tokio::time::{Instant, interval};

/// The polling interval while waiting for leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until every partition of the topic has a leader. On timeout, the error reports how many have one.
pub(super) async fn await_leaders(client: &Client, name: &TopicName) -> Result<Exit, Failure> {
    let deadline = Instant::now() + client.timeout();
    let mut ticker = interval(POLL_INTERVAL);
    let wait = Wait::begin(format!("topic {name}"));
    wait.set_cause("its new partitions have not all elected a leader yet");
    loop {
        ticker.tick().await;
        let topic = client.describe(name).await?;
        let total = topic.partitions.len();
        let with_leader =
            topic.partitions.iter().filter(|partition| partition.leader.is_some()).count();
        if with_leader == total {
            return Ok(Exit::Done);
        }
        if Instant::now() >= deadline {
            let message = format!(
                "topic {name} exists, but only {with_leader} of {total} partitions have a leader"
            );
            let failure = Failure::new(Exit::Unavailable, message);
            return Err(failure.hint("run `ottla cluster health` for details"));
        }
    }
}
