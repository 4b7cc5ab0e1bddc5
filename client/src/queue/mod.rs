//! Work queues: any number of workers share the records of topics, and finish each record
//! individually.
//!
//! ```
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data = tempfile::tempdir()?;
//! # let server = server::Server::start_alone(data.path()).await?;
//! # let client = client::Client::new(&[server.http_address().to_string()], Duration::from_secs(60));
//! # client.create(&client::TopicName::new("emails")?, &client::NewTopic::default()).await?;
//! # let producer = client.producer().build()?;
//! # producer.send("emails", "ada", "Welcome").await?;
//! # producer.close().await?;
//! use client::api::ReceiptStatus;
//! use client::queue::{QueueSpec, Receive};
//! use std::time::Duration;
//!
//! let queue = client.queue("senders");
//! queue.declare(&QueueSpec::on(["emails"])).await?;
//!
//! let jobs = queue.receive(Receive::up_to(10).wait(Duration::from_secs(20))).await?;
//! assert_eq!(jobs[0].record.text(), "Welcome");
//! assert_eq!(queue.ack(&[&jobs[0].receipt]).await?, [ReceiptStatus::Ok]);
//! # server.shutdown().await?;
//! # Ok(()) }
//! ```
//!
//! [`Worker`] runs this loop for a handler. Delivery is at least once, so a handler must tolerate a
//! repeated record.

mod admin;
mod receive;
mod scheduled;
mod settle;
mod worker;

pub use admin::{QueueOffset, QueueSpec, QueueStart, Redrive, WithTiming};
pub use receive::{Job, Receive, Received};
pub use scheduled::Jobs;
pub use worker::{Decision, Worker, WorkerTotals};

use crate::{Call, Client};
use protocol::path::segment;
use reqwest::Method;
use std::time::Duration;

/// A handle to a queue, created by [`Client::queue`]. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Queue {
    client: Client,
    name: String,
}

impl Client {
    /// Returns a handle to a queue, without checking that it exists.
    pub fn queue(&self, name: impl Into<String>) -> Queue {
        Queue { client: self.clone(), name: name.into() }
    }
}

impl Queue {
    /// Returns the name of the queue.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn path(&self, suffix: &str) -> String {
        format!("/v1/queues/{}{suffix}", segment(&self.name))
    }

    /// Returns a request that carries the client's timeout.
    fn request(&self, method: Method, suffix: &str) -> Call {
        Call::new(method, self.path(suffix)).forward_timeout()
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}
