//! The temporary topic that a run writes to. It is created before the run and deleted afterwards,
//! even if the run fails.
//!
//! An existing cluster is left unchanged: the topic has a unique name, and nothing else is created,
//! written or deleted.

use super::connection::Connection;
use super::kafka;
use super::login::Login;
use crate::options::{Load, WritePath};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::kafka_identity;
use cli::stop::ShutdownSignals;
use client::{Client, Error, NewTopic};
use protocol::TopicName;
use protocol::api::BrokerView;
use server_core::maps::CollectMap;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, interval};

/// The interval between checks that all replicas are in sync.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The additional time allowed per partition for the replicas to get in sync.
const TIMEOUT_PER_PARTITION: Duration = Duration::from_millis(100);

/// A topic and the addresses of its partitions' leaders.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) client: Client,
    pub(crate) topic: TopicName,
    /// The brokers' HTTP addresses.
    pub(crate) http: Addresses,
    /// The brokers' Kafka protocol addresses, or `None` if any broker lacks one.
    pub(crate) kafka: Option<Addresses>,
    /// The TLS configuration and credentials for new connections.
    pub(crate) login: Login,
    /// The number of replicas per partition.
    pub(crate) replicas: u32,
}

/// The addresses of the brokers for one protocol.
#[derive(Debug, Clone)]
pub(crate) struct Addresses {
    /// `host:port` of every broker.
    pub(crate) brokers: Vec<String>,
    /// `host:port` of each partition's leader when the run began.
    pub(crate) leaders: Vec<String>,
}

/// Generates a unique topic name.
pub(crate) fn unique_name() -> TopicName {
    let name = format!("bench-{}", uuid::Uuid::new_v4().simple());
    TopicName::new(&name).expect("letters, digits and a hyphen")
}

/// Creates the topic with the partitions and settings that the load needs.
pub(crate) async fn create(client: &Client, topic: &TopicName, load: &Load) -> Result<(), Failure> {
    let settings = load.settings().into_iter();
    let new_topic = NewTopic {
        partitions: Some(load.partitions),
        replication_factor: load.replication_factor,
        config: settings.map(|(name, value)| (name.to_owned(), value)).collect_map(),
    };
    client.create(topic, &new_topic).await?;
    Ok(())
}

/// Deletes the topic if it exists. If that fails or is interrupted, the error names the topic and
/// how to delete it.
pub(crate) async fn delete(
    client: &Client,
    topic: &TopicName,
    signals: &mut ShutdownSignals,
) -> Result<(), Failure> {
    let deleted = signals.run_cancellable(async {
        match client.accepting_loss().delete(topic).await {
            Ok(()) | Err(Error::Refused { status: 404, .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    });
    deleted.await.map_err(|failure| {
        let reason =
            if failure.message.is_empty() { "interrupted again" } else { &failure.message };
        let message = format!("topic {topic} was not deleted: {reason}");
        Failure::new(failure.exit, message).hint(format!("ottla topic delete {topic}"))
    })
}

fn other_cluster(address: &str) -> Failure {
    let reason = format!("a broker advertises {address}, where another cluster answers");
    Failure::new(Exit::Failed, reason)
        .hint("the benchmark needs the advertised addresses; ottla doctor checks them")
}

impl Target {
    /// Waits until each partition of the topic has its leader and all replicas are in sync.
    pub(crate) async fn open(client: &Client, topic: TopicName) -> Result<Self, Failure> {
        let brokers = client.discover().await?;
        // The load connects to each broker directly, so every advertised address must lead to this
        // cluster.
        for broker in brokers.iter().filter(|broker| broker.alive) {
            if client.is_other_cluster(&broker.http).await? {
                return Err(other_cluster(&broker.http));
            }
        }
        let login = Login::from_client(client)?;
        let start = Instant::now();
        let mut ticker = interval(POLL_INTERVAL);
        loop {
            ticker.tick().await;
            let view = client.describe(&topic).await?;
            let broker = |id: u64| brokers.iter().find(|broker| broker.id == id);
            let ready = view
                .partitions
                .iter()
                .filter(|partition| partition.in_sync.len() == partition.replicas.len());
            let leaders: Vec<&BrokerView> =
                ready.filter_map(|partition| broker(partition.leader?)).collect();
            if leaders.len() == view.partitions.len() {
                let addresses = |address: fn(&BrokerView) -> Option<String>| {
                    Some(Addresses {
                        brokers: brokers.iter().map(address).collect::<Option<_>>()?,
                        leaders: leaders.iter().copied().map(address).collect::<Option<_>>()?,
                    })
                };
                let http = addresses(|broker| Some(broker.http.clone()));
                let http = http.expect("every broker has an HTTP address");
                let kafka = addresses(|broker| broker.kafka.values().next().cloned());
                let client = client.clone();
                let replicas = view.replication_factor;
                return Ok(Self { client, topic, http, kafka, login, replicas });
            }
            let ready = leaders.len();
            let total = view.partitions.len();
            let partitions = u32::try_from(total).unwrap_or(u32::MAX);
            let timeout = client.timeout() + TIMEOUT_PER_PARTITION.saturating_mul(partitions);
            if start.elapsed() >= timeout {
                let seconds = timeout.as_secs();
                let reason = format!("{ready} of {total} partitions are in sync after {seconds} s");
                return Err(Failure::new(Exit::Unavailable, reason));
            }
        }
    }

    /// Fails if an advertised Kafka address leads to another cluster. With TLS, the certificate of
    /// a listener identifies it.
    pub(crate) async fn check_kafka_addresses(&self) -> Result<(), Failure> {
        let Some(kafka) = &self.kafka else { return Ok(()) };
        let cluster_id = self.client.cluster().await?.cluster_id;
        for address in &kafka.brokers {
            if kafka_identity::is_other_cluster(address, cluster_id).await == Some(true) {
                return Err(other_cluster(address));
            }
        }
        Ok(())
    }

    /// Connects to a broker. A Kafka protocol connection authenticates here, whereas each HTTP
    /// request carries its own credentials.
    pub(crate) async fn connect(&self, broker: &str, path: WritePath) -> io::Result<Connection> {
        let connection = Connection::open(broker, &self.login).await?;
        match self.login.user() {
            Some((name, password)) if path == WritePath::Kafka => {
                kafka::authenticate(connection, name, password).await
            }
            Some(_) | None => Ok(connection),
        }
    }

    /// Returns the addresses for the protocol that `path` uses.
    pub(crate) fn addresses(&self, path: WritePath) -> &Addresses {
        match (path, &self.kafka) {
            (WritePath::Kafka, Some(kafka)) => kafka,
            (
                WritePath::Kafka
                | WritePath::Raw
                | WritePath::Json
                | WritePath::Ndjson
                | WritePath::Single
                | WritePath::Keyless,
                _,
            ) => &self.http,
        }
    }
}

impl Addresses {
    /// Returns the address of the partition's leader at the start of the run.
    pub(crate) fn leader(&self, partition: u32) -> &str {
        let index = usize::try_from(partition).unwrap_or(usize::MAX);
        self.leaders.get(index).map_or("", String::as_str)
    }

    /// Returns a broker's address, selected round-robin by the counter `counter`.
    pub(crate) fn broker(&self, counter: usize) -> &str {
        self.brokers
            .iter()
            .cycle()
            .nth(counter % self.brokers.len().max(1))
            .map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_topic_deletion_is_reported_with_a_remedy() {
        let client = Client::new(&["127.0.0.1:1".to_owned()], Duration::from_millis(1));
        let topic = unique_name();
        let mut signals = ShutdownSignals::listen().unwrap();
        let failure = delete(&client, &topic, &mut signals).await.unwrap_err();
        assert_eq!(failure.exit, Exit::Unavailable);
        let expected = format!("topic {topic} was not deleted: no broker is reachable");
        assert!(failure.message.starts_with(&expected), "{}", failure.message);
        assert_eq!(failure.hint, Some(format!("ottla topic delete {topic}")));
    }

    #[test]
    fn no_two_runs_have_the_same_topic() {
        assert_ne!(unique_name(), unique_name());
    }
}
