//! The cluster that an example runs against. This is the cluster given by `--server host:port,…`,
//! or else an in-process cluster on free ports with a temporary data directory.
#![allow(dead_code, reason = "each example uses only part of this module")]

use client::{Client, NewTopic, TopicName};
use server::config::{Config, InitialMember, KafkaListener};
use server::{Server, free_port};
use std::collections::BTreeMap;
use std::error::Error;
use std::future::Future;
use std::process::ExitCode;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

pub(crate) type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The time limit for a whole example.
const EXAMPLE_TIMEOUT: Duration = Duration::from_mins(2);
/// The timeout for the cluster to form and for client calls, followed by the interval between
/// readiness checks.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs an example with a time limit and converts its result into an exit code.
pub(crate) async fn run(example: impl Future<Output = Outcome<()>>) -> ExitCode {
    let result = timeout(EXAMPLE_TIMEOUT, example).await;
    match result
        .unwrap_or_else(|_elapsed| Err(format!("not done within {EXAMPLE_TIMEOUT:?}").into()))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAILED: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the value of a command-line flag.
pub(crate) fn flag(name: &str) -> Option<String> {
    let mut args = std::env::args().skip_while(|arg| arg != name);
    args.next()?;
    args.next()
}

/// A cluster for an example to use.
pub(crate) struct Cluster {
    servers: Vec<String>,
    nodes: Vec<Server>,
    replicas: u32,
    _data: Option<TempDir>,
}

impl Cluster {
    /// Uses the cluster given by `--server`, or starts an in-process cluster of `nodes` nodes.
    pub(crate) async fn open(nodes: u64) -> Outcome<Self> {
        if let Some(servers) = flag("--server") {
            let servers = servers.split(',').map(str::to_owned).collect();
            return Ok(Self { servers, nodes: Vec::new(), replicas: 1, _data: None });
        }
        let data = tempfile::tempdir()?;
        // Keep every port bound until all are chosen, so that they are distinct.
        let reserved: Result<Vec<_>, _> = (0..nodes).map(|_| free_port()).collect();
        let initial_members: Result<Vec<InitialMember>, std::io::Error> = (1..)
            .zip(reserved?)
            .map(|(id, reserved)| {
                Ok(InitialMember { id, peer: reserved.local_addr()?.to_string() })
            })
            .collect();
        let initial_members = initial_members?;
        let mut running = Vec::new();
        for InitialMember { id, peer } in &initial_members {
            let config = Config {
                node_id: *id,
                data: data.path().join(format!("node-{id}")),
                http: "127.0.0.1:0".to_owned(),
                peer: peer.clone(),
                kafka: vec![KafkaListener::new("127.0.0.1:0")],
                initial: initial_members.clone(),
                ..Config::default()
            };
            running.push(Box::pin(Server::start(config)).await?);
        }
        let deadline = Instant::now() + TIMEOUT;
        let all_ready = || {
            running.iter().all(|node| {
                let broker = node.broker();
                broker.cluster().ready().is_ok()
                    && broker.cluster().view().brokers.len() == running.len()
            })
        };
        while !all_ready() {
            if Instant::now() >= deadline {
                return Err(format!("the nodes did not form a cluster within {TIMEOUT:?}").into());
            }
            sleep(POLL_INTERVAL).await;
        }
        let servers = running.iter().map(|node| node.http_address().to_string()).collect();
        let replicas = u32::try_from(initial_members.len())?;
        Ok(Self { servers, nodes: running, replicas, _data: Some(data) })
    }

    /// Returns the `host:port` of each broker.
    pub(crate) fn servers(&self) -> Vec<String> {
        self.servers.clone()
    }

    /// Creates a client for the cluster.
    pub(crate) fn client(&self) -> Client {
        Client::new(&self.servers, TIMEOUT)
    }

    /// Creates a topic with unlimited retention. Fails if the topic already exists.
    pub(crate) async fn create_topic(&self, name: &str, partitions: u32) -> Outcome<TopicName> {
        let name = TopicName::new(name)?;
        let new_topic = NewTopic {
            partitions: Some(partitions),
            replication_factor: Some(self.replicas),
            config: BTreeMap::from([("retention.ms".to_owned(), "-1".to_owned())]),
        };
        let (is_new, _) = self.client().create(&name, &new_topic).await?;
        if !is_new {
            return Err(format!("topic {name} already exists: delete it first").into());
        }
        Ok(name)
    }

    /// Stops the in-process nodes, if there are any.
    pub(crate) async fn stop(self) -> Outcome<()> {
        for node in self.nodes {
            node.shutdown().await?;
        }
        Ok(())
    }
}
