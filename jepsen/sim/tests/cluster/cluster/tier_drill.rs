//! Tiering drills: failures at particular points between the upload of a record and its download.
//!
//! Every drill ends with a power cut of all machines, which empties the caches, and reads the whole
//! partition. It then checks that the bucket alone has the same records, as if all disks were lost.

use super::{CHANGE_TIMEOUT, Cluster};
use crate::bucket::BucketFault;
use crate::faults::State;
use jepsen::client::{
    Client, Failure, FetchOptions, Session, TransactionClient, TransactionRecord,
};
use jepsen::history::transaction::{INPUTS, RecordId};
use jepsen::history::{Key, ReadMode};
use jepsen::workload::{Workload, enable_tiering};
use protocol::batch::Decision;
use protocol::{PartitionId, TopicName};
use rand::RngExt;
use rand::seq::IndexedRandom;
use server_admin::BLOCKING_AGE_MS;
use server_broker::{Fetch, FetchFrom, Freshness, MoveRequest, PartitionMove};
use server_core::error::ErrorKind;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The environment variable that replaces the rounds of a run by one tiering drill, or by `all` in
/// turn.
const DRILL_VARIABLE: &str = "SIM_TIER_DRILL";
const PARTITION: Key = INPUTS[0];
/// A duration that no drill reaches.
const FOREVER: Duration = Duration::from_mins(10);
/// Enough attempts for a request to outlast a failover.
const ATTEMPTS_MAX: u32 = 1000;
/// The pause after each record, which is long enough for the next one to start a segment.
const RECORD_INTERVAL: Duration = Duration::from_millis(600);
/// The number of records in a transaction, which therefore stays open over several uploads.
const TRANSACTION_RECORDS: u32 = 4;
/// Enough transactions to cover two slow sweeps.
const SWEEP_TRANSACTIONS: u32 = 10;

/// The guarantee that a tiering drill checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TierDrill {
    /// While the bucket is down, writes succeed and stay on the disks.
    Outage,
    /// A replica that has never had the evicted records serves them.
    NewReplica,
    /// A transaction that aborts after its segments were sealed stays invisible.
    LateAbort,
    /// A sweep keeps the objects that are uploaded during its listing.
    SlowSweep,
    /// A read of a missing object fails with an error that clients retry.
    MissingObject,
    /// A cluster that starts from earlier copies of the disks changes nothing in the bucket.
    Clone,
}

impl TierDrill {
    const ALL: [Self; 6] = [
        Self::Outage,
        Self::NewReplica,
        Self::LateAbort,
        Self::SlowSweep,
        Self::MissingObject,
        Self::Clone,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::Outage => "outage",
            Self::NewReplica => "new-replica",
            Self::LateAbort => "late-abort",
            Self::SlowSweep => "slow-sweep",
            Self::MissingObject => "missing-object",
            Self::Clone => "clone",
        }
    }

    /// Returns the drills that the environment selects, if any.
    pub fn selected() -> Vec<Self> {
        super::selected_drills(DRILL_VARIABLE, &Self::ALL, Self::name)
    }
}

/// The producer of a drill, and what it has committed.
struct Producer {
    client: TransactionClient,
    session: Session,
    written: u64,
    committed: Vec<RecordId>,
}

impl Producer {
    async fn transact(&mut self, decision: Decision) {
        for _ in 0..TRANSACTION_RECORDS {
            self.written += 1;
            let id = RecordId(self.written, 0);
            let record = TransactionRecord { partition: PARTITION, key: id, id };
            self.client.send(&mut self.session, &record).await.unwrap();
            self.committed.extend((decision == Decision::Commit).then_some(id));
            sleep(RECORD_INTERVAL).await;
        }
        self.client.end(&mut self.session, decision).await.unwrap();
    }

    /// Returns the offsets of the records.
    async fn assert_readable(&mut self) -> Vec<u64> {
        let mut records = Vec::new();
        let mut offsets = Vec::new();
        let mut from = 0;
        loop {
            let page = self.client.read_committed(PARTITION, from).await;
            let page = page.expect("evicted records cannot be read");
            records.extend(page.records.iter().map(|(_, id)| *id));
            offsets.extend(page.records.iter().map(|(offset, _)| *offset));
            if page.next >= page.high_watermark {
                break;
            }
            assert!(page.next > from, "reads do not pass offset {from}");
            from = page.next;
        }
        assert_eq!(records, self.committed, "a read differs from the committed records");
        offsets
    }
}

impl Cluster {
    /// Draws a random tiering drill.
    pub fn draw_tier_drill(&mut self) -> TierDrill {
        *TierDrill::ALL.choose(&mut self.rng).unwrap()
    }

    /// Runs a drill on a healthy cluster. `number` makes its topic and its transactional id unique.
    pub async fn tier_drill(&mut self, drill: TierDrill, number: u64) {
        self.trace.record_node_event(self.nodes()[0], format!("drill: {}", drill.name()));
        self.coverage.record(drill.name(), &[State::Calm.name()]);
        // No clock changes during a drill.
        self.clock_shift_ms = 0;
        let client = self.kafka_client(&format!("{}-{number}", drill.name()));
        let topic = TopicName::new(&client.transaction_topics()[0]).unwrap();
        self.create_topic(&topic, 1, None).await;
        let reader = self.kafka_client(topic.as_str());
        enable_tiering(&reader, Workload::Log).await.unwrap();
        let mut client = client.transaction_client(None).unwrap().with_attempts(ATTEMPTS_MAX);
        let session = client.init("producer", FOREVER, self.rng.random()).await.unwrap();
        let mut producer = Producer { client, session, written: 0, committed: Vec::new() };
        producer.transact(Decision::Commit).await;
        self.wait_evicted().await;
        match drill {
            TierDrill::Outage => self.write_during_outage(&topic, &mut producer).await,
            TierDrill::NewReplica => self.replace_replicas(&topic).await,
            TierDrill::LateAbort => producer.transact(Decision::Abort).await,
            TierDrill::SlowSweep => {
                self.bucket().inject(BucketFault::SlowListing, FOREVER);
                for _ in 0..SWEEP_TRANSACTIONS {
                    producer.transact(Decision::Commit).await;
                }
            }
            TierDrill::MissingObject => self.read_missing_object(&topic, &reader).await,
            TierDrill::Clone => {
                let copies = self.copy_disks();
                self.settle().await;
                producer.transact(Decision::Commit).await;
                self.wait_evicted().await;
                self.run_clone(copies, &topic).await;
            }
        }
        self.settle().await;
        producer.transact(Decision::Commit).await;
        self.wait_evicted().await;
        self.blackout();
        self.settle().await;
        let downloads = self.bucket().requests().downloads;
        let offsets = producer.assert_readable().await;
        assert!(self.bucket().requests().downloads > downloads, "the read did not use the bucket");
        let restorable = self.restorable_offsets(&topic, PARTITION.0);
        assert_eq!(restorable, offsets, "the bucket alone has other records");
        self.compare_replicas().await;
        self.delete_topic(&topic).await;
    }

    async fn write_during_outage(&self, topic: &TopicName, producer: &mut Producer) {
        self.bucket().inject(BucketFault::Down, FOREVER);
        // The end offset of the first transaction, including its marker.
        let end = producer.written + 1;
        producer.transact(Decision::Commit).await;
        producer.transact(Decision::Commit).await;
        let starts = self.disk_starts(topic, PARTITION.0);
        assert!(
            starts.iter().all(|start| *start <= end),
            "the bucket went down at offset {end}, but the disks start at {starts:?}"
        );
    }

    /// Moves the partition to one node and then to another, which has to start from a snapshot.
    async fn replace_replicas(&mut self, topic: &TopicName) {
        for node in [self.nodes()[0], self.nodes()[1]] {
            let partition = PartitionId(PARTITION.0);
            let only = PartitionMove { topic: topic.clone(), partition, replicas: vec![node] };
            let (_, broker) = self.brokers().next().unwrap();
            let moves = MoveRequest::Partitions(vec![only]);
            broker.moves().move_replicas(moves, Instant::now() + CHANGE_TIMEOUT).await.unwrap();
            self.settle().await;
        }
    }

    async fn read_missing_object(&self, topic: &TopicName, kafka: &Client) {
        self.bucket().inject(BucketFault::Missing, FOREVER);
        let (_, broker) = self.brokers().next().unwrap();
        let fetch = Fetch {
            topic: topic.clone(),
            partition: PartitionId(PARTITION.0),
            from: FetchFrom::Offset(0),
            bytes_max: 1,
            bytes_min: 0,
            wait: Duration::ZERO,
            freshness: Freshness::Leader,
        };
        let result = broker.replicas().fetch(fetch).await.map(drop).map_err(|error| error.kind);
        assert_eq!(result, Err(ErrorKind::NotReady), "a read of a missing object is not retriable");
        for node in kafka.nodes() {
            let mode = kafka.mode(ReadMode::Linearizable);
            let options = FetchOptions { from: 0, records_max: 1, wait: RECORD_INTERVAL, mode };
            let result = kafka.fetch(node, PARTITION, options).await.map(|page| page.next);
            let is_skipped = matches!(result, Ok(1..) | Err(Failure::OutOfRange { .. }));
            assert!(!is_skipped, "a Kafka consumer would skip a missing object: {result:?}");
        }
        let statuses = broker.tiering().cluster_status().await;
        let mut unreadable = statuses
            .iter()
            .flat_map(|it| &it.partitions)
            .flat_map(|partition| &partition.unreadable);
        assert!(unreadable.any(|it| it.first_offset == 0), "a missing object is not reported");
        let health = broker.health().health_report(BLOCKING_AGE_MS).await;
        assert!(health.broken.is_empty(), "a missing object stopped replicas: {:?}", health.broken);
    }
}
