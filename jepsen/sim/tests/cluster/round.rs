//! One round of the simulation: creates a topic, runs clients under faults, and checks their
//! history.

use crate::cluster::{Cluster, Operation, is_tiered};
use crate::copies::read_replica;
use crate::history::{HISTORY, check_history};
use crate::member::{http_of, kafka_of};
use jepsen::check::Summary;
use jepsen::client::{Client, Failure, MemberAssignment};
use jepsen::cluster::name_of;
use jepsen::history::queue::QueueStep;
use jepsen::history::{Header, Key, Partition, schema};
use jepsen::recorder::Recorder;
use jepsen::run::FinalReader;
use jepsen::workload::{
    Load, LoadConfig, Workload, create_queue, create_transaction_topics, drain_queue,
    enable_tiering, read_transaction_topics, reread_transaction_topics, resolve_schemas,
};
use protocol::TopicName;
use raft::NodeId;
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The broker-side timeout of each request, which matches that of real runs.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the clients continue after all faults are repaired.
const COOLDOWN: Duration = Duration::from_secs(2);
/// How long a healthy consumer group may take to assign all partitions to a new member. The
/// sessions of the old members must expire first.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_mins(1);
/// The session timeout of a group member.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum failover time for an unresponsive node, even after many recent elections.
const FAILOVER_MAX: Duration = Duration::from_secs(5);
/// The workloads that a round draws from.
const WORKLOADS: [Workload; 8] = [
    Workload::Log,
    Workload::Idempotent,
    Workload::Group,
    Workload::Group,
    Workload::Compacted,
    Workload::Topics,
    Workload::Transactions,
    Workload::Queues,
];
/// The environment variable that selects one workload for all rounds.
const WORKLOAD_VARIABLE: &str = "SIM_WORKLOAD";

/// The parameters of a round.
pub struct Round {
    number: u64,
    config: LoadConfig,
    partitions: u32,
    time: Duration,
    /// Whether the round ends with a power cut of all machines, followed by another full read.
    ends_with_blackout: bool,
    operation: Option<Operation>,
}

/// The totals over all rounds.
#[derive(Default)]
pub struct Totals {
    pub rounds: u64,
    events: u64,
    acknowledged: u64,
    operations: BTreeMap<&'static str, u64>,
}

impl Totals {
    pub fn figures(&self) -> Vec<(&'static str, u64)> {
        let all = [
            ("rounds", self.rounds),
            ("client events", self.events),
            ("records acknowledged", self.acknowledged),
        ];
        all.into_iter().chain(self.operations.iter().map(|(name, count)| (*name, *count))).collect()
    }

    fn add(&mut self, summary: &Summary) {
        self.rounds += 1;
        self.events += summary.events;
        self.acknowledged += summary.acknowledged;
        for (name, outcomes) in &summary.operations {
            *self.operations.entry(name).or_default() += outcomes.ok;
        }
    }
}

impl Round {
    pub fn random(rng: &mut StdRng, number: u64) -> Self {
        let drawn = WORKLOADS[rng.random_range(0..WORKLOADS.len())];
        // A compacted topic cannot be tiered.
        let is_excluded = drawn == Workload::Compacted && is_tiered();
        let drawn = if is_excluded { Workload::Transactions } else { drawn };
        let workload = selected_workload().unwrap_or(drawn);
        // Use a lighter base load for workloads that add clients of their own.
        let has_extra_clients =
            matches!(workload, Workload::Transactions | Workload::Queues | Workload::Schemas);
        let (clients, rate) = if has_extra_clients { (4, 10) } else { (8, 40) };
        Self {
            number,
            config: LoadConfig { workload, clients, rate, seed: rng.random() },
            partitions: rng.random_range(1..=3),
            time: Duration::from_secs(rng.random_range(10..40)),
            ends_with_blackout: rng.random_range(0..3) == 0,
            // Half of all rounds have an operation.
            operation: Operation::ALL.get(rng.random_range(0..2 * Operation::ALL.len())).copied(),
        }
    }

    fn keys(&self) -> Vec<Key> {
        (0..self.partitions).map(Key).collect()
    }

    fn header(&self, topic: &TopicName, nodes: &[NodeId]) -> Header {
        let partition = |key: &Key| Partition { topic: topic.to_string(), partition: key.0 };
        let mut header = Header {
            seed: self.config.seed,
            nodes: nodes.iter().map(|node| name(*node)).collect(),
            keys: self.keys().iter().map(|key| (*key, partition(key))).collect(),
            final_replicas: u32::try_from(nodes.len()).unwrap(),
            ..Header::default()
        };
        self.config.workload.describe(&mut header);
        header
    }

    /// Runs the round. The cluster must be healthy beforehand, and is healthy afterwards.
    pub async fn run(self, cluster: &mut Cluster, totals: &mut Totals) {
        let Self { config, time, .. } = &self;
        let topic = TopicName::new(&format!("round-{}", self.number)).unwrap();
        cluster.trace.record(format_args!("{topic}: {} for {time:?}", config.workload));
        let is_compacted = config.workload.record_keys().is_some();
        let setting = is_compacted.then_some(("cleanup.policy", "compact"));
        cluster.create_topic(&topic, self.partitions, setting).await;
        let (http, _) = self.clients(&topic, cluster.nodes(), cluster);
        let has_transactions = config.workload == Workload::Transactions;
        let has_queue = config.workload == Workload::Queues;
        let extra_topics = http.transaction_topics().map(|name| TopicName::new(&name).unwrap());
        if has_transactions {
            create_transaction_topics(&http).await.unwrap();
            cluster.settle().await;
        } else if has_queue {
            create_queue(&http).await.unwrap();
            cluster.settle().await;
        }
        if is_tiered() {
            enable_tiering(&http, config.workload).await.unwrap();
        }

        let nodes = cluster.plan(self.operation, *time / 4);
        let header = self.header(&topic, &nodes);
        let recorder = Arc::new(Recorder::begin(Path::new(HISTORY), &header).unwrap());
        let (http, kafka) = self.clients(&topic, &nodes, cluster);
        let keys = self.keys();
        let load = Load::start(*config, (&http, &kafka), None, &keys, &recorder).unwrap();
        cluster.inject_faults(*time).await;
        if has_queue {
            recorder.record_queue_step(QueueStep::ClockShifted(cluster.clock_shift_ms));
        }
        sleep(COOLDOWN).await;
        let values = load.stop().await;
        cluster.settle().await;

        let (http, kafka) = self.clients(&topic, cluster.nodes(), cluster);
        let final_recorder = Arc::clone(&recorder);
        let seed = config.seed;
        let targets = (keys, config.workload.groups());
        let mut reader =
            FinalReader::new(seed, (http.clone(), None), targets, values, final_recorder);
        reader.write_all().await.unwrap();
        if is_tiered() {
            cluster.wait_evicted().await;
        }
        reader.read_all(0).await.unwrap();
        self.read_extra_topics(&http, &kafka, &recorder).await;
        self.compare_disks(&topic, cluster, &mut reader);
        if self.ends_with_blackout {
            cluster.lose_quorum().await;
            cluster.blackout();
            cluster.settle().await;
            reader.read_all(1).await.unwrap();
            self.read_extra_topics(&http, &kafka, &recorder).await;
        }
        recorder.finish().unwrap();
        totals.add(&check_history(&cluster.trace));
        cluster.compare_replicas().await;
        if is_tiered() {
            cluster.wait_swept().await;
        }
        self.admit_members(&[&http, &kafka]).await;
        cluster.assert_removed_node_rejected().await;
        self.fail_over(&topic, cluster, &http).await;
        cluster.delete_topic(&topic).await;
        for topic in extra_topics.iter().filter(|_| has_transactions) {
            cluster.delete_topic(topic).await;
        }
        if has_queue {
            cluster.delete_queue(&http).await;
            let drill = cluster.draw_queue_drill();
            cluster.queue_drill(drill, self.number).await;
        }
        if config.workload == Workload::Schemas {
            self.delete_registry(cluster).await;
        }
        let drill = cluster.draw_drill();
        cluster.drill(drill, self.number).await;
        if config.workload == Workload::Group {
            cluster.late_call_drill(self.number).await;
        }
        if has_transactions {
            let drill = cluster.draw_transaction_drill();
            cluster.transaction_drill(drill, self.number).await;
        }
        if is_tiered() {
            let drill = cluster.draw_tier_drill();
            cluster.tier_drill(drill, self.number).await;
        }
    }

    /// Records the final state of the topics that the workload has besides the round's own.
    async fn read_extra_topics(&self, http: &Client, kafka: &Client, recorder: &Arc<Recorder>) {
        if self.config.workload == Workload::Transactions {
            read_transaction_topics(http, recorder).await.unwrap();
            let consumer = kafka.transaction_client(None).unwrap();
            Box::pin(reread_transaction_topics(consumer, self.config.seed, recorder))
                .await
                .unwrap();
        } else if self.config.workload == Workload::Queues {
            drain_queue(http, recorder).await.unwrap();
        } else if self.config.workload == Workload::Schemas {
            resolve_schemas(http, recorder).await.unwrap();
        }
    }

    /// Deletes the registry's topic, so that the next round creates it under faults. A move may
    /// also have left it with one replica, which a later loss of a disk would destroy.
    async fn delete_registry(&self, cluster: &Cluster) {
        let topic = TopicName::new(schema::TOPIC).unwrap();
        let (node, process) = cluster.processes().next().unwrap();
        if process.server.broker().cluster().metadata().topic(&topic).is_ok() {
            let (http, _) = self.clients(&topic, &[node], cluster);
            http.set(http.nodes()[0], "schema.registry.builtin", "false").await.unwrap();
            cluster.delete_topic(&topic).await;
        }
    }

    /// Returns an HTTP client, and a client that uses the Kafka protocol where possible.
    fn clients(&self, topic: &TopicName, nodes: &[NodeId], cluster: &Cluster) -> (Client, Client) {
        let number = |node: &NodeId| u8::try_from(node.0).unwrap();
        let nodes = || nodes.iter();
        let addresses = nodes().map(|node| (number(node), http_of(*node))).collect();
        let client =
            Client::simulated(addresses, topic.as_str(), cluster.clients(), REQUEST_TIMEOUT);
        let client = client.unwrap().with_keys(self.config.workload.record_keys());
        let kafka = nodes().map(|node| (number(node), kafka_of(*node))).collect();
        (client.clone(), client.with_kafka(kafka))
    }

    /// Records the on-disk contents of every replica in the history.
    fn compare_disks(&self, topic: &TopicName, cluster: &Cluster, reader: &mut FinalReader) {
        for (node, process) in cluster.processes() {
            let image = process.server.broker().cluster().metadata();
            let placed = &image.topic(topic).unwrap().partitions;
            let hosted = self.keys().into_iter().zip(placed);
            let hosted = hosted.filter(|(_, placed)| placed.replicas.contains(&node));
            let store = &process.life.store;
            let copies =
                hosted.map(|(key, it)| read_replica(&name(node), key, store, it.group).unwrap());
            reader.record_dumps(u8::try_from(node.0).unwrap(), copies.collect());
        }
    }

    /// Powers off one machine, then checks that every other node serves all replicated partitions
    /// and groups on the first request.
    async fn fail_over(&self, topic: &TopicName, cluster: &mut Cluster, client: &Client) {
        let off = cluster.power_off_one();
        sleep(FAILOVER_MAX).await;
        for (node, process) in cluster.processes() {
            let node = u8::try_from(node.0).unwrap();
            let image = process.server.broker().cluster().metadata();
            for (key, placement) in
                self.keys().into_iter().zip(&image.topic(topic).unwrap().partitions)
            {
                if placement.replicas != [off] {
                    let end = client.latest(node, key).await;
                    assert!(
                        end.is_ok(),
                        "with node {off} powered off, {node} does not serve {key}: {end:?}"
                    );
                }
            }
            for group in self.config.workload.groups() {
                let offsets = client.committed(node, group, &self.keys()).await;
                assert!(
                    offsets.is_ok(),
                    "with node {off} powered off, {node} does not serve {group}: {offsets:?}"
                );
            }
        }
        cluster.settle().await;
    }

    /// Checks that every group admits a new member, and assigns it all partitions once the other
    /// members have expired.
    async fn admit_members(&self, clients: &[&Client]) {
        for (group, client) in self.config.workload.groups().iter().zip(clients) {
            let deadline = Instant::now() + ASSIGNMENT_TIMEOUT;
            let mut nodes = client.nodes().into_iter().cycle();
            let mut member = None;
            loop {
                let node = client.coordinator().or_else(|| nodes.next()).unwrap();
                let reason = match request_assignment(client, node, group, member.take()).await {
                    Ok((name, assignment)) if assignment.assigned.len() == self.keys().len() => {
                        client.leave(node, group, &name).await.unwrap();
                        break;
                    }
                    Ok((name, assignment)) => {
                        let reason = format!("it was assigned only {:?}", assignment.assigned);
                        member = Some((name, assignment.generation));
                        reason
                    }
                    Err(failure) => failure.into_message(),
                };
                assert!(
                    Instant::now() < deadline,
                    "a new member of {group} did not get all partitions in {ASSIGNMENT_TIMEOUT:?}: {reason}"
                );
                sleep(Duration::from_millis(500)).await;
            }
        }
    }
}

/// Returns a member's name and assignment, joining first if needed. Over the Kafka protocol, it
/// rejoins every time.
async fn request_assignment(
    client: &Client,
    node: u8,
    group: &str,
    member: Option<(String, u64)>,
) -> Result<(String, MemberAssignment), Failure> {
    let name = match (member, client.uses_kafka()) {
        (Some((name, generation)), false) => {
            let assignment = client.heartbeat(node, group, &name, generation).await?;
            return Ok((name, assignment.unwrap()));
        }
        (Some((name, _)), true) => name,
        (None, true) => String::new(),
        (None, false) => Uuid::new_v4().to_string(),
    };
    client.join(node, group, &name, SESSION_TIMEOUT).await
}

/// Returns the workload that the environment selects, if any.
fn selected_workload() -> Option<Workload> {
    let name = std::env::var(WORKLOAD_VARIABLE).ok()?;
    let mut selectable = WORKLOADS.into_iter().chain([Workload::Schemas]);
    let workload = selectable.find(|workload| workload.to_string() == name);
    Some(workload.unwrap_or_else(|| panic!("{WORKLOAD_VARIABLE}: no workload {name:?}")))
}

/// Returns the name that histories use for a node.
fn name(node: NodeId) -> String {
    name_of(u8::try_from(node.0).unwrap())
}
