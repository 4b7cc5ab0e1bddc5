//! Transaction drills: interleavings that random faults almost never produce.
//!
//! A drill has two partitions with one replica each, so that it knows which link every message
//! takes. [`LOCAL`] is on the node that leads the transaction's coordinator, and [`REMOTE`] is on
//! another. The checks also hold if an election moves the coordinator in the meantime.

use super::{CHANGE_TIMEOUT, Cluster};
use crate::faults::State;
use crate::member::{http_of, kafka_of};
use jepsen::client::{Client, Session, TransactionClient, TransactionRecord};
use jepsen::history::Key;
use jepsen::history::transaction::{INPUTS, RecordId};
use protocol::batch::Decision;
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use server_broker::{MoveRequest, PartitionMove, QueueEdit};
use server_core::coordinator::GroupName;
use simulation::Termination;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The environment variable that replaces the rounds of a run by one transaction drill, or by `all`
/// in turn.
const DRILL_VARIABLE: &str = "SIM_TRANSACTION_DRILL";
const LOCAL: Key = INPUTS[0];
const REMOTE: Key = INPUTS[1];

/// The records of a drill's transactions. Both partitions start with a committed `INITIAL`.
const INITIAL: RecordId = RecordId(1, 0);
const FIRST: RecordId = RecordId(2, 0);
const SECOND: RecordId = RecordId(3, 0);

/// A transaction timeout that no drill reaches.
const TRANSACTION_TIMEOUT: Duration = Duration::from_mins(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Enough attempts for a request to outlast a failover.
const ATTEMPTS_MAX: u32 = 1000;
/// Enough time for a few rounds of replication, but too little for an election or for the sweep of
/// orphans.
const DELIVERY_TIME: Duration = Duration::from_millis(200);
/// Enough time for an attempt to write a marker to fail, or for a compaction.
const BACKGROUND_TIME: Duration = Duration::from_secs(4);
/// The time in which a cut link is noticed and bypassed.
const CUT_TIMEOUT: Duration = Duration::from_secs(8);
/// The number of records that fill two segments.
const FILLING_RECORDS: usize = 140;

/// The guarantee that a transaction drill checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionDrill {
    /// A write that the end of its transaction overtakes does not open the transaction again.
    LateWrite,
    /// A delayed marker of a deposed coordinator does not end the producer's next transaction.
    LateMarker,
    /// A transaction is atomic if its coordinator fails between two markers.
    HalfMarked,
    /// A commit reaches a partition that was offline, whatever the producer has done since.
    MissedMarker,
    /// The records of an open transaction supersede nothing in a compacted topic.
    OpenRewrite,
    /// Transactions commit while the link between their coordinator and a partition is cut.
    CutLink,
    /// A consumer gets the commits that follow an abort whose marker a repack has removed.
    RepackedAbort,
}

impl TransactionDrill {
    const ALL: [Self; 7] = [
        Self::LateWrite,
        Self::HalfMarked,
        Self::LateMarker,
        Self::MissedMarker,
        Self::OpenRewrite,
        Self::CutLink,
        Self::RepackedAbort,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::LateWrite => "late-write",
            Self::LateMarker => "late-marker",
            Self::HalfMarked => "half-marked",
            Self::MissedMarker => "missed-marker",
            Self::OpenRewrite => "open-rewrite",
            Self::CutLink => "cut-link",
            Self::RepackedAbort => "repacked-abort",
        }
    }

    /// Returns the drills that the environment selects, if any.
    pub fn selected() -> Vec<Self> {
        super::selected_drills(DRILL_VARIABLE, &Self::ALL, Self::name)
    }
}

/// The clients and nodes of one drill.
struct Scene {
    producer: TransactionClient,
    session: Session,
    /// Takes over the producer's transactional id.
    successor: TransactionClient,
    is_v2: bool,
    /// The node that has the coordinator and [`LOCAL`].
    coordinator: NodeId,
    /// The node that has [`REMOTE`].
    remote: NodeId,
}

impl Scene {
    async fn write(&mut self, partitions: &[Key], id: RecordId) {
        for partition in partitions {
            self.producer.send(&mut self.session, &record(*partition, id)).await.unwrap();
        }
    }

    async fn end(&mut self, decision: Decision) {
        self.producer.end(&mut self.session, decision).await.unwrap();
    }

    async fn is_stable(&mut self, partition: Key) -> bool {
        let page = self.producer.read_committed(partition, 0).await.unwrap();
        page.stable == page.high_watermark
    }

    /// Waits until no transaction is open in a partition, and returns its committed records.
    async fn committed(&mut self, partition: Key) -> Vec<RecordId> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        while !self.is_stable(partition).await {
            assert!(Instant::now() < deadline, "a transaction stays open in {partition}");
            sleep(DELIVERY_TIME).await;
        }
        let mut records = Vec::new();
        let mut from = 0;
        loop {
            let page = self.producer.read_committed(partition, from).await.unwrap();
            records.extend(page.records.iter().map(|(_, id)| *id));
            if page.next >= page.stable {
                return records;
            }
            assert!(page.next > from, "reads of {partition} do not pass offset {from}");
            from = page.next;
        }
    }

    async fn rewrite_while_open(&mut self) {
        self.write(&[REMOTE], FIRST).await;
        self.end(Decision::Commit).await;
        let rewrite = TransactionRecord { key: FIRST, ..record(REMOTE, SECOND) };
        for _ in 0..FILLING_RECORDS {
            self.producer.send(&mut self.session, &rewrite).await.unwrap();
        }
        sleep(BACKGROUND_TIME).await;
        self.end(Decision::Abort).await;
        sleep(BACKGROUND_TIME).await;
        let records = self.committed(REMOTE).await;
        assert_eq!(records, [INITIAL, FIRST], "an uncommitted record superseded a committed one");
    }
}

impl Cluster {
    /// Draws a random transaction drill.
    pub fn draw_transaction_drill(&mut self) -> TransactionDrill {
        *TransactionDrill::ALL.choose(&mut self.rng).unwrap()
    }

    /// Runs a drill on a healthy cluster. `number` makes its topic and its transactional id unique.
    pub async fn transaction_drill(&mut self, drill: TransactionDrill, number: u64) {
        let client = self.kafka_client(&format!("{}-{number}", drill.name()));
        let topic = TopicName::new(&client.transaction_topics()[0]).unwrap();
        let scene = &mut self.set_scene(&client, &topic).await;
        self.trace.record_node_event(scene.coordinator, format!("drill: {}", drill.name()));
        self.coverage.record(drill.name(), &[State::Calm.name()]);
        match drill {
            TransactionDrill::LateWrite => self.delay_write(scene).await,
            TransactionDrill::LateMarker => self.delay_marker(scene).await,
            TransactionDrill::HalfMarked => self.fail_between_markers(scene).await,
            TransactionDrill::MissedMarker => self.miss_marker(scene).await,
            TransactionDrill::OpenRewrite => scene.rewrite_while_open().await,
            TransactionDrill::CutLink => self.commit_across_cut(scene).await,
            TransactionDrill::RepackedAbort => self.repack_abort(scene, &topic).await,
        }
        self.settle().await;
        self.compare_replicas().await;
        self.delete_topic(&topic).await;
    }

    pub(super) fn kafka_client(&self, name: &str) -> Client {
        let nodes = || self.nodes().iter().map(|node| (u8::try_from(node.0).unwrap(), *node));
        let http = nodes().map(|(number, node)| (number, http_of(node))).collect();
        let client = Client::simulated(http, name, self.clients(), REQUEST_TIMEOUT).unwrap();
        client.with_kafka(nodes().map(|(number, node)| (number, kafka_of(node))).collect())
    }

    /// Places the partitions and commits [`INITIAL`], which also opens the connections that a drill
    /// uses.
    async fn set_scene(&mut self, client: &Client, topic: &TopicName) -> Scene {
        let connect = || client.transaction_client(None).unwrap().with_attempts(ATTEMPTS_MAX);
        let mut producer = connect();
        let mut successor = connect();
        let is_v2 = self.rng.random();
        init(&mut successor, is_v2).await;
        self.create_topic(topic, 2, Some(("cleanup.policy", "compact"))).await;
        let session = init(&mut producer, is_v2).await;
        let coordinator = NodeId(producer.coordinator().unwrap().into());
        let others = self.topology.nodes.iter().copied().filter(|node| *node != coordinator);
        let remote = others.choose(&mut self.rng).unwrap();
        let moves = [(LOCAL, coordinator), (REMOTE, remote)].map(|(key, node)| PartitionMove {
            topic: topic.clone(),
            partition: PartitionId(key.0),
            replicas: vec![node],
        });
        let (_, broker) = self.brokers().next().unwrap();
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let moves = MoveRequest::Partitions(moves.into());
        broker.moves().move_replicas(moves, deadline).await.unwrap();
        self.settle().await;
        let mut scene = Scene { producer, session, successor, is_v2, coordinator, remote };
        scene.write(&[LOCAL, REMOTE], INITIAL).await;
        scene.end(Decision::Commit).await;
        for partition in [LOCAL, REMOTE] {
            assert_eq!(scene.committed(partition).await, [INITIAL]);
        }
        scene
    }

    /// Holds back the coordinator's permission for a write until the transaction has been aborted.
    async fn delay_write(&self, scene: &mut Scene) {
        self.wires.hold_responses(scene.coordinator, scene.remote, true);
        let fence = async {
            sleep(DELIVERY_TIME).await;
            init(&mut scene.successor, scene.is_v2).await;
            self.wires.hold_responses(scene.coordinator, scene.remote, false);
        };
        let late = record(REMOTE, FIRST);
        let (sent, ()) = tokio::join!(scene.producer.send(&mut scene.session, &late), fence);
        // A longer wait would let the sweep of orphans hide the failure.
        sleep(DELIVERY_TIME).await;
        assert!(scene.is_stable(REMOTE).await, "a write reopened an ended transaction: {sent:?}");
        assert_eq!(scene.committed(REMOTE).await, [INITIAL]);
    }

    /// Holds back a commit marker until another leader has repeated it and the next transaction is
    /// open.
    async fn delay_marker(&self, scene: &mut Scene) {
        scene.write(&[REMOTE], FIRST).await;
        self.wires.cut(scene.coordinator, scene.remote, true);
        scene.end(Decision::Commit).await;
        self.cut_outbound(scene.coordinator, true);
        assert_eq!(scene.committed(REMOTE).await, [INITIAL, FIRST]);
        scene.write(&[REMOTE], SECOND).await;
        self.cut_outbound(scene.coordinator, false);
        sleep(DELIVERY_TIME).await;
        scene.end(Decision::Abort).await;
        let records = scene.committed(REMOTE).await;
        assert_eq!(records, [INITIAL, FIRST], "a late marker committed the next transaction");
    }

    /// Commits two transactions while the coordinator and a partition can reach each other only
    /// through a third node.
    async fn commit_across_cut(&self, scene: &mut Scene) {
        let link = [(scene.coordinator, scene.remote), (scene.remote, scene.coordinator)];
        for (from, to) in link {
            self.wires.cut(from, to, true);
        }
        let commits = async {
            for id in [FIRST, SECOND] {
                scene.write(&[LOCAL, REMOTE], id).await;
                scene.end(Decision::Commit).await;
            }
            scene.committed(REMOTE).await
        };
        let records = timeout(CUT_TIMEOUT, commits).await.expect("one cut link stalls commits");
        assert_eq!(records, [INITIAL, FIRST, SECOND]);
        for (from, to) in link {
            self.wires.cut(from, to, false);
        }
    }

    /// Aborts a transaction between two commits, in a topic that is repacked for a queue.
    async fn repack_abort(&self, scene: &mut Scene, topic: &TopicName) {
        let (_, broker) = self.brokers().next().unwrap();
        let admin = self.kafka_client(topic.as_str());
        // Each batch gets its own segment, so a repack frees more than it writes.
        for (name, value) in [
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("segment.ms", "1"),
            ("message.timestamp.type", "LogAppendTime"),
        ] {
            admin.set(scene.remote.0.try_into().unwrap(), name, value).await.unwrap();
        }
        for (id, decision) in [(FIRST, Decision::Abort), (SECOND, Decision::Commit)] {
            sleep(DELIVERY_TIME).await;
            scene.write(&[REMOTE], id).await;
            sleep(DELIVERY_TIME).await;
            scene.end(decision).await;
        }
        let queue = GroupName::new(topic.as_str()).unwrap();
        let edit =
            QueueEdit { creates: true, subscribe: [topic.clone()].into(), ..QueueEdit::default() };
        broker.queues().edit(&queue, edit, Instant::now() + CHANGE_TIMEOUT).await.unwrap();
        sleep(BACKGROUND_TIME).await;
        let records = scene.committed(REMOTE).await;
        assert_eq!(records, [INITIAL, SECOND], "a repacked abort hides a later commit");
        broker.queues().delete(&queue, Instant::now() + CHANGE_TIMEOUT).await.unwrap();
    }

    pub(super) fn cut_outbound(&self, node: NodeId, is_cut: bool) {
        for other in self.nodes().iter().filter(|other| **other != node) {
            self.wires.cut(node, *other, is_cut);
        }
    }

    /// Cuts the coordinator's power when only one marker can have arrived, and then aborts whatever
    /// is undecided.
    async fn fail_between_markers(&mut self, scene: &mut Scene) {
        scene.write(&[LOCAL, REMOTE], FIRST).await;
        self.wires.cut(scene.coordinator, scene.remote, true);
        let commit = scene.producer.end(&mut scene.session, Decision::Commit);
        let is_acknowledged = timeout(DELIVERY_TIME, commit).await == Ok(Ok(()));
        sleep(DELIVERY_TIME).await;
        self.end_process(scene.coordinator, Termination::PowerCut);
        self.wires.cut(scene.coordinator, scene.remote, false);
        self.settle().await;
        init(&mut scene.successor, scene.is_v2).await;
        let records = scene.committed(LOCAL).await;
        assert_eq!(records, scene.committed(REMOTE).await, "a transaction is torn");
        assert!(records.contains(&FIRST) || !is_acknowledged, "an acknowledged commit is lost");
    }

    /// Commits while a partition is offline, and tries to run another transaction. That one would
    /// replace the decision from which the sweep of orphans could repair a missing marker.
    async fn miss_marker(&mut self, scene: &mut Scene) {
        scene.write(&[LOCAL, REMOTE], FIRST).await;
        self.end_process(scene.remote, Termination::PowerCut);
        scene.end(Decision::Commit).await;
        sleep(BACKGROUND_TIME).await;
        let next = async {
            scene.write(&[LOCAL], SECOND).await;
            scene.end(Decision::Abort).await;
        };
        let has_run = timeout(REQUEST_TIMEOUT, next).await.is_ok();
        self.settle().await;
        init(&mut scene.successor, scene.is_v2).await;
        for partition in [LOCAL, REMOTE] {
            let records = scene.committed(partition).await;
            assert_eq!(records, [INITIAL, FIRST], "a commit did not reach {partition}");
        }
        assert!(!has_run, "a transaction began before the previous one had all its markers");
    }
}

/// Starts a session of the drill's transactional id, which ends the transactions of earlier
/// sessions.
async fn init(client: &mut TransactionClient, is_v2: bool) -> Session {
    client.init("producer", TRANSACTION_TIMEOUT, is_v2).await.unwrap()
}

fn record(partition: Key, id: RecordId) -> TransactionRecord {
    TransactionRecord { partition, key: id, id }
}
