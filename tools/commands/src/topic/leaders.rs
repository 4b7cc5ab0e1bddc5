//! Checks the leaders of a topic that was created or changed. A partition accepts no records until
//! it has one.

use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::wait::Wait;
use client::Client;
use protocol::TopicName;
use std::time::Duration;
use tokio::time::{Instant, interval};

/// The polling interval while waiting for leaders.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until every partition of the topic has a leader. On timeout, the error reports how many
/// have one.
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

/// Warns if no broker is in a topic's `leader.rack`. That is not an error, because such a broker
/// may join later.
pub(super) async fn warn_about_empty_rack(rack: Option<&String>, client: &Client, output: &Output) {
    let Some(rack) = rack.map(|it| it.trim()).filter(|rack| !rack.is_empty()) else { return };
    let Ok(cluster) = client.cluster().await else { return };
    if !cluster.brokers.iter().any(|broker| broker.rack.as_deref() == Some(rack)) {
        output.warn(format!(
            "no broker is in rack {rack}, so leader.rack has no effect; `ottla broker list` shows the racks"
        ));
    }
}
