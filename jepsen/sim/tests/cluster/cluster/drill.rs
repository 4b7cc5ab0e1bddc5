//! Drills: checks of guarantees that client histories cannot show. One drill runs after each round,
//! on a cluster that has recovered but still carries the state from all earlier faults.

use super::{CHANGE_TIMEOUT, Cluster, selected_drills};
use crate::faults::State;
use crate::matrix::files::{intact_entries, segments};
use crate::member::Member;
use crate::outside::AttackPorts;
use jepsen::fault::{attempt_unauthorized, send_forged_requests};
use protocol::api::{Claim, ClaimTarget, CopyKind, CopyState, EpochStart};
use protocol::batch::{BatchBuilder, Compression, RecordBatch};
use protocol::{PartitionId, TopicName};
use raft::{Acks, GroupId, NodeId};
use rand::RngExt;
use rand::seq::IndexedRandom;
use server_admin::Broker;
use server_broker::{Fetch, FetchFrom, Freshness, Produce};
use server_core::error::ErrorKind;
use simulation::Termination;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use storage::EngineKind;
use storage::disk::Disk;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The time within which every node detects a change in the state of a disk.
const DETECTION_TIME: Duration = Duration::from_secs(5);
/// How long partitions take to become idle, and how long they are observed afterwards.
const IDLE_TIME: Duration = Duration::from_secs(10);
/// More partitions than a node checks in one pass.
const IDLE_PARTITIONS: u32 = 70;
/// The record size, chosen so that two records fill a segment and the tail cache.
const VALUE_BYTES: usize = 30_000;
const FIRST_PARTITION: PartitionId = PartitionId(0);

/// The guarantee that a drill checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drill {
    /// A secured cluster rejects unauthorized clients, and an unsecured one rejects a non-member on
    /// the peer port.
    Attack,
    /// A chunk of a copy that is sent twice concurrently is appended once.
    Copy,
    /// A claimed topic keeps its origin and rejects other writers across a power cut, until its
    /// session expires.
    Claim,
    /// Idle partitions keep their leaders.
    Idle,
    /// A node with an empty disk cannot rejoin under the id of a member.
    WipedDisk,
    /// Writes are rejected while disks are nearly full, and accepted again afterwards.
    FullDisks,
    /// A node recovers from a file descriptor shortage without a restart.
    Descriptors,
    /// A record that is corrupted on the leader's disk is not served.
    BitRot,
    /// Scrubbing heals a corrupted record on a follower's disk, which no client reads.
    Scrub,
    /// Records that a disk falsely reported as flushed, and lost in a power cut, are restored from
    /// the other replicas.
    LyingDisk,
    /// A leader whose disk has stalled loses its leadership, and is not in sync.
    StalledLeader,
    /// A repair makes no disk low, and begins once there is room.
    NoRoom,
}

const DRILLS: [(Drill, &str); 12] = [
    (Drill::Attack, "attack"),
    (Drill::Copy, "copy"),
    (Drill::Claim, "claim"),
    (Drill::Idle, "rest"),
    (Drill::WipedDisk, "wiped-disk"),
    (Drill::FullDisks, "full-disks"),
    (Drill::Descriptors, "descriptors"),
    (Drill::BitRot, "rot"),
    (Drill::Scrub, "scrub"),
    (Drill::LyingDisk, "lying-disk"),
    (Drill::StalledLeader, "stalled-leader"),
    (Drill::NoRoom, "no-room"),
];

impl Drill {
    /// Returns the drills that the environment selects to run instead of rounds.
    pub fn selected() -> Vec<Self> {
        selected_drills("SIM_DRILL", &DRILLS.map(|(drill, _)| drill), Self::name)
    }

    fn name(self) -> &'static str {
        DRILLS.iter().find(|(drill, _)| *drill == self).unwrap().1
    }
}

impl Cluster {
    pub fn draw_drill(&mut self) -> Drill {
        DRILLS.choose(&mut self.rng).unwrap().0
    }

    /// Runs a drill, if it applies to this cluster. `number` makes its topic unique.
    pub async fn drill(&mut self, drill: Drill, number: u64) {
        let topic = &TopicName::new(&format!("drill-{number}")).unwrap();
        let name = drill.name();
        let needs_segments = matches!(
            drill,
            Drill::Descriptors | Drill::BitRot | Drill::Scrub | Drill::LyingDisk | Drill::NoRoom
        );
        if needs_segments && self.engine != EngineKind::Segment {
            return;
        }
        // A repair needs a node without a replica.
        if drill == Drill::NoRoom && self.nodes().len() <= 3 {
            return;
        }
        // Skip tiered clusters, which keep writing generations to the journal. A lying disk would
        // then leave a damaged journal, with which the node rightly refuses to start.
        if drill == Drill::LyingDisk && self.topology.bucket.is_some() {
            return;
        }
        let node = *self.topology.nodes.choose(&mut self.rng).unwrap();
        self.trace.record_node_event(node, format!("drill: {name}"));
        self.coverage.record(name, &[State::Calm.name()]);
        let partitions = if drill == Drill::Idle { IDLE_PARTITIONS } else { 1 };
        self.create_topic(topic, partitions, None).await;
        match drill {
            Drill::Attack => self.attack(node, topic).await,
            Drill::Copy => self.copy_twice(node, topic).await,
            Drill::Claim => self.claim(node, topic).await,
            Drill::Idle => self.stay_idle(node, topic).await,
            Drill::WipedDisk => self.rejoin_with_empty_disk(node).await,
            Drill::FullDisks => self.fill_disks(node, topic).await,
            Drill::Descriptors => self.run_out_of_descriptors(node, topic).await,
            Drill::BitRot => self.bit_rot(node, topic).await,
            Drill::Scrub => self.scrub(node, topic).await,
            Drill::LyingDisk => self.lose_flushed_records(node, topic).await,
            Drill::StalledLeader => self.stall_leader(node, topic).await,
            Drill::NoRoom => self.repair_without_room(node, topic).await,
        }
        self.settle().await;
        self.compare_replicas().await;
        self.delete_topic(topic).await;
    }

    fn broker(&self, node: NodeId) -> &Broker {
        self.members[&node].process.as_ref().unwrap().server.broker()
    }

    /// Returns the Raft group and the replicas of the topic's first partition.
    pub(super) fn placement(&self, node: NodeId, topic: &TopicName) -> (GroupId, Vec<NodeId>) {
        let image = self.broker(node).cluster().metadata();
        let partition = &image.topic(topic).unwrap().partitions[0];
        (partition.group, partition.replicas.clone())
    }

    /// Appends `count` large records through `node`.
    pub(super) async fn produce(
        &self,
        node: NodeId,
        topic: &TopicName,
        count: u32,
    ) -> Result<(), ErrorKind> {
        for _ in 0..count {
            let produce = Produce {
                topic: topic.clone(),
                partition: FIRST_PARTITION,
                batch: large_record(),
                acks: Acks::Quorum,
                expected_end: None,
                deadline: Instant::now() + CHANGE_TIMEOUT,
            };
            self.broker(node).replicas().produce(produce).await.map_err(|error| error.kind)?;
        }
        Ok(())
    }

    async fn attack(&self, node: NodeId, topic: &TopicName) {
        let ports =
            AttackPorts { outside: &self.outside, node, peer_port: self.topology.peer_port };
        let (group, replicas) = self.placement(node, topic);
        let nodes: Vec<u8> = replicas.iter().map(|node| u8::try_from(node.0).unwrap()).collect();
        let on_violation = &mut |guarantee, detail: String| panic!("{guarantee:?}: {detail}");
        if self.topology.security.is_some() {
            attempt_unauthorized(&ports, &nodes, topic.as_str(), on_violation).await.unwrap();
        } else {
            let term = self.broker(node).cluster().metadata_quorum().term;
            send_forged_requests(&ports, &nodes, &[GroupId::new(0), group], term, on_violation)
                .await
                .unwrap();
        }
    }

    async fn copy_twice(&self, node: NodeId, topic: &TopicName) {
        let replicas = self.broker(node).replicas();
        let chunk = large_record();
        let copy = || {
            replicas.copy(
                topic,
                FIRST_PARTITION,
                vec![chunk.clone()],
                Instant::now() + CHANGE_TIMEOUT,
            )
        };
        let outcomes = tokio::join!(copy(), copy());
        let ends = replicas.tail(topic, FIRST_PARTITION, Freshness::Linearizable).await.unwrap();
        assert_eq!(ends.high_watermark, 1, "one record was copied twice: {outcomes:?}");
    }

    async fn claim(&mut self, node: NodeId, topic: &TopicName) {
        let session = Uuid::from_u128(1);
        let deadline = || Instant::now() + CHANGE_TIMEOUT;
        let id = self.broker(node).cluster().topic(topic).unwrap().id;
        let claim = Claim {
            session,
            session_timeout_ms: 5000,
            kind: CopyKind::Mirror,
            source_cluster_id: Uuid::from_u128(2),
            source_topic_id: Uuid::from_u128(3),
            epochs: BTreeMap::new(),
            target: ClaimTarget::Existing(id),
            requires: Vec::new(),
            validate_only: false,
        };
        let cluster = self.broker(node).cluster();
        cluster.claim_topic(topic, claim, deadline()).await.unwrap();
        // These updates fill several segments of the metadata log, so the origin must be restored
        // from a checkpoint.
        let mut epochs = BTreeMap::new();
        for round in 0..8 {
            let starts =
                (0..4).map(|index| EpochStart { epoch: round + index, start_offset: 1 << 40 });
            epochs = (0..1000).map(|partition| (partition, starts.clone().collect())).collect();
            cluster.record_epochs(topic, (session, epochs.clone()), deadline()).await.unwrap();
        }
        sleep(DETECTION_TIME).await;
        self.blackout();
        self.settle().await;
        let origin = |broker: &Broker| broker.cluster().metadata().origins().get(id).cloned();
        for (other, broker) in self.brokers() {
            let has_origin = origin(&broker).is_some_and(|origin| origin.epochs == epochs);
            assert!(has_origin, "node {other} has lost the origin of a copy");
        }

        let heartbeats = async {
            loop {
                drop(self.broker(node).copies().heartbeat(session, None, deadline()).await);
                sleep(Duration::from_millis(500)).await;
            }
        };
        let write = async {
            sleep(DETECTION_TIME).await;
            self.produce(node, topic, 1).await
        };
        let result = tokio::select! {
            biased;
            written = write => written,
            never = heartbeats => never,
        };
        assert_eq!(result, Err(ErrorKind::PolicyViolation), "a claimed topic accepted a write");
        assert_eq!(self.produce(node, topic, 1).await, Ok(()), "the session has expired");
        sleep(DETECTION_TIME).await;
        assert_eq!(origin(self.broker(node)).unwrap().state, CopyState::Written);
    }

    async fn stay_idle(&self, node: NodeId, topic: &TopicName) {
        let mut leaders = [BTreeMap::new(), BTreeMap::new()];
        for leaders in &mut leaders {
            sleep(IDLE_TIME).await;
            for (leader, broker) in self.brokers() {
                let led = broker.census().led_partitions().await.into_iter();
                let led = led.filter(|it| it.topic == topic.as_str());
                leaders.extend(led.map(|it| (it.partition, (leader, it.leader_epoch))));
            }
        }
        let image = self.broker(node).cluster().metadata();
        for (partition, placement) in (0..).zip(&image.topic(topic).unwrap().partitions) {
            let [before, after] = leaders.each_ref().map(|it| it.get(&partition).copied());
            let preferred = placement.replicas[0];
            let rebalanced = before
                .filter(|(leader, _)| *leader != preferred)
                .map(|(_, term)| (preferred, term + 1));
            assert!(
                after.is_some() && [before, rebalanced].contains(&after),
                "idle partition {partition} had an election: {before:?}, then {after:?}"
            );
        }
    }

    async fn rejoin_with_empty_disk(&mut self, node: NodeId) {
        self.end_process(node, Termination::PowerCut);
        let level = self.members[&node].level;
        let mut empty = Member::new(node, self.engine, self.rng.random(), level);
        let dir = empty.machine.dir();
        let backup = "aside";
        fs::rename(&dir, backup).unwrap();
        let is_rejected = empty.is_rejected(&self.topology, &self.wires, &self.tasks).await;
        assert!(is_rejected, "node {node} lost its disk but was allowed to rejoin");
        fs::remove_dir_all(&dir).unwrap();
        fs::rename(backup, dir).unwrap();
    }

    async fn fill_disks(&self, node: NodeId, topic: &TopicName) {
        for (is_full, expected) in [(true, Err(ErrorKind::DiskFull)), (false, Ok(()))] {
            let mut free = Vec::new();
            for (id, process) in self.processes() {
                // Leave too little space for producers, but enough for followers.
                let limit = is_full.then_some(process.life.store.space().least / 4 * 3);
                self.members[&id].machine.disk.limit_space(limit);
                free.push(limit);
            }
            sleep(DETECTION_TIME).await;
            assert_eq!(self.produce(node, topic, 1).await, expected, "with {free:?} bytes free");
        }
    }

    async fn run_out_of_descriptors(&self, node: NodeId, topic: &TopicName) {
        let follower = self.placement(node, topic).1[2];
        let disk = &self.members[&follower].machine.disk;
        disk.limit_open_files(Some(0));
        // Write more segments than the follower has spare open files for.
        let produced = self.produce(node, topic, 14).await;
        self.trace.record(format_args!("{follower} cannot open files: {produced:?}"));
        disk.limit_open_files(None);
        sleep(DETECTION_TIME).await;
        if self.broker(follower).cluster().ready().is_err() {
            // An attempt to reopen the log during the shortage is repeated only after a backoff.
            sleep(DETECTION_TIME).await;
        }
        let ready = self.broker(follower).cluster().ready();
        assert_eq!(ready, Ok(()), "node {follower} did not recover from the descriptor shortage");
    }

    /// Fills several segments, then corrupts the first record on one replica. Replica 0 is the
    /// preferred leader.
    async fn damage(&mut self, node: NodeId, topic: &TopicName, replica: usize) {
        self.produce(node, topic, 8).await.unwrap();
        sleep(DETECTION_TIME).await;
        let (group, replicas) = self.placement(node, topic);
        let machine = &self.members[&replicas[replica]].machine;
        let segments = machine.disk.list(&machine.segments_of(group)).unwrap();
        machine.disk.flip(&segments[0], self.rng.random_range(10_000..VALUE_BYTES as u64), 1);
    }

    async fn scrub(&mut self, node: NodeId, topic: &TopicName) {
        self.damage(node, topic, 1).await;
        self.scrub_until_intact(node, topic, "scrubbing did not find the corrupted record").await;
    }

    /// Scrubs until the sealed segments of all replicas are intact.
    async fn scrub_until_intact(&self, node: NodeId, topic: &TopicName, failure: &str) {
        self.set_scrubbing(node, Some(DETECTION_TIME)).await;
        let deadline = Instant::now() + 6 * DETECTION_TIME;
        let (group, replicas) = self.placement(node, topic);
        for machine in replicas.iter().map(|replica| &self.members[replica].machine) {
            let log = machine.segments_of(group);
            while let Err(damage) = intact_entries(&segments(&machine.disk, &log)) {
                assert!(Instant::now() < deadline, "{failure}: {damage}");
                sleep(Duration::from_secs(1)).await;
            }
        }
        self.set_scrubbing(node, None).await;
    }

    async fn set_scrubbing(&self, node: NodeId, interval: Option<Duration>) {
        let interval = interval.map(|interval| interval.as_millis().to_string());
        let change = BTreeMap::from([("scrub-every-ms".to_owned(), interval)]);
        let cluster = self.broker(node).cluster();
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        cluster.alter_live_settings(change, deadline).await.unwrap();
    }

    async fn bit_rot(&mut self, node: NodeId, topic: &TopicName) {
        self.damage(node, topic, 0).await;
        self.assert_intact(node, topic, 0).await;
    }

    /// Cuts the power of a replica whose disk ignores syncs. The other replicas catch up first,
    /// because the faulty one might otherwise be needed for a record's majority.
    async fn lose_flushed_records(&mut self, node: NodeId, topic: &TopicName) {
        let faulty = *self.placement(node, topic).1.choose(&mut self.rng).unwrap();
        let before = self.rng.random_range(0..4);
        let after = self.rng.random_range(1..8);
        self.produce(node, topic, before).await.unwrap();
        // Sync everything first, because a node that loses part of its metadata log rightly refuses
        // to start. Recent entries are durable only in the journal, which drops them when it wraps
        // around without a working sync.
        let disk = &self.members[&faulty].machine.disk;
        disk.sync_filesystem(Path::new("/")).unwrap();
        disk.ignore_syncs();
        self.produce(node, topic, after).await.unwrap();
        sleep(DETECTION_TIME).await;
        self.end_process(faulty, Termination::PowerCut);
        self.settle().await;
        self.produce(node, topic, 1).await.unwrap();
        sleep(DETECTION_TIME).await;
        let (group, replicas) = self.placement(node, topic);
        for (replica, process) in self.processes().filter(|(it, _)| replicas.contains(it)) {
            let end = process.life.store.log(group).unwrap().state().next_offset;
            assert_eq!(end.get(), u64::from(before + after + 1), "log end on node {replica}");
        }
        // A node reads only the end of a log at startup, so only a scrub finds a loss in a sealed
        // segment.
        self.scrub_until_intact(node, topic, "a sealed segment still lacks its records").await;
        for offset in 0..before + after {
            self.assert_intact(node, topic, offset.into()).await;
        }
    }

    /// Reads one large record through `node` and checks that it is intact.
    async fn assert_intact(&self, node: NodeId, topic: &TopicName, offset: u64) {
        let fetch = Fetch {
            topic: topic.clone(),
            partition: FIRST_PARTITION,
            from: FetchFrom::Offset(offset),
            bytes_max: 1,
            bytes_min: 0,
            wait: Duration::ZERO,
            freshness: Freshness::Leader,
        };
        let fetched = self.broker(node).replicas().fetch(fetch).await.unwrap();
        let records = fetched.batches[0].decode(usize::MAX).unwrap();
        let value = records.iter().next().unwrap().unwrap().value;
        assert!(value == Some(&vec![7; VALUE_BYTES]), "a damaged record was served");
    }
}

fn large_record() -> RecordBatch {
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap();
    let mut batch = BatchBuilder::new();
    batch.push(now_ms, None, Some(&vec![7; VALUE_BYTES]), []);
    batch.finish(Compression::None)
}
