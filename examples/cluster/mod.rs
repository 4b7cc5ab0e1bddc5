//! The cluster that an example runs against. This is the cluster given by `--server host:port,…`, or else an in-process
//! cluster on free ports with a temporary data directory.
#![allow(dead_code, reason = "each example uses only part of this module")]

use client::{Client, NewTopic, TopicName};
use server::config::{Config, Founder, KafkaListener};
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
const DEADLINE: Duration = Duration::from_mins(2);
/// The timeout for the cluster to form and for client calls, followed by the interval between readiness checks.
const PATIENCE: Duration = Duration::from_secs(30);
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// Runs an example with a time limit and converts its result into an exit code.
pub(crate) async fn run(example: impl Future<Output = Outcome<()>>) -> ExitCode {
    let done = timeout(DEADLINE, example).await;
    match done.unwrap_or_else(|_late| Err(format!("not done within {DEADLINE:?}").into())) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("FAILED: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the value of a command-line flag.
pub(crate) fn flag(name: &str) -> Option<String> {
    let mut words = std::env::args().skip_while(|word| word != name);
    words.next()?;
    words.next()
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
        let held: Result<Vec<_>, _> = (0..nodes).map(|_| free_port()).collect();
        let founders: Result<Vec<Founder>, std::io::Error> = (1..)
            .zip(held?)
            .map(|(id, held)| Ok(Founder { id, peer: held.local_addr()?.to_string() }))
            .collect();
        let founders = founders?;
        let mut running = Vec::new();
        for Founder { id, peer } in &founders {
            let config = Config {
                node_id: *id,
                data: data.path().join(format!("node-{id}")),
                http: "127.0.0.1:0".to_owned(),
                peer: peer.clone(),
                kafka: vec![KafkaListener::new("127.0.0.1:0")],
                initial: founders.clone(),
                ..Config::default()
            };
            running.push(Box::pin(Server::start(config)).await?);
        }
        let deadline = Instant::now() + PATIENCE;
        let are_ready = || {
            running.iter().all(|node| {
                let broker = node.broker();
                broker.cluster().ready().is_ok()
                    && broker.cluster().view().brokers.len() == running.len()
            })
        };
        while !are_ready() {
            if Instant::now() >= deadline {
                return Err(format!("the nodes did not form a cluster within {PATIENCE:?}").into());
            }
            sleep(LOOK_AGAIN).await;
        }
        let servers = running.iter().map(|node| node.http_address().to_string()).collect();
        let replicas = u32::try_from(founders.len())?;
        Ok(Self { servers, nodes: running, replicas, _data: Some(data) })
    }

    /// Returns the `host:port` of each broker.
    pub(crate) fn servers(&self) -> Vec<String> {
        self.servers.clone()
    }

    /// Creates a client for the cluster.
    pub(crate) fn client(&self) -> Client {
        Client::new(&self.servers, PATIENCE)
    }

    /// Creates a topic with unlimited retention. Fails if the topic already exists.
    pub(crate) async fn topic(&self, name: &str, partitions: u32) -> Outcome<TopicName> {
        let name = TopicName::new(name)?;
        let new = NewTopic {
            partitions: Some(partitions),
            replication_factor: Some(self.replicas),
            config: BTreeMap::from([("retention.ms".to_owned(), "-1".to_owned())]),
        };
        let (is_new, _) = self.client().create(&name, &new).await?;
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
