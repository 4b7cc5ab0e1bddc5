//! Waits for the leaders of new partitions: nothing can be produced to a partition before it has one.

use crate::exit::Exit;
use crate::failure::Failure;
use client::Client;
use protocol::TopicName;
use std::time::Duration;
use tokio::time::{Instant, interval};

/// Between two looks.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// Returns once every partition of the topic has a leader; says how many have when the client's patience ends.
pub(super) async fn await_leaders(client: &Client, name: &TopicName) -> Result<Exit, Failure> {
    let deadline = Instant::now() + client.timeout();
    let mut looks = interval(LOOK_EVERY);
    loop {
        looks.tick().await;
        let topic = client.describe(name).await?;
        let all = topic.partitions.len();
        let led = topic.partitions.iter().filter(|partition| partition.leader.is_some()).count();
        if led == all {
            return Ok(Exit::Done);
        }
        if Instant::now() >= deadline {
            let message =
                format!("topic {name} is there, but {led} of {all} partitions have a leader");
            let failure = Failure::new(Exit::Unavailable, message);
            return Err(failure.hint("`ottla cluster health` says why"));
        }
    }
}
