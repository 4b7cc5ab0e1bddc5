//! Queue drills: a failure at the moment at which a record is in a particular state.
//!
//! A drill only arranges the interleaving. It then drains the queue, and the checker of the
//! `queues` workload judges the history, so an unplanned election cannot fail a drill.

use super::{CHANGE_TIMEOUT, Cluster};
use crate::faults::State;
use crate::history::{HISTORY, check_history};
use jepsen::client::{Client, Failure};
use jepsen::history::Header;
use jepsen::history::queue::{Action, DELIVERIES_MAX, Delivery};
use jepsen::recorder::Recorder;
use jepsen::timeouts::ScaledDeadline;
use jepsen::workload::{QueueClient, create_queue, drain_queue};
use protocol::TopicName;
use raft::NodeId;
use rand::RngExt;
use rand::seq::IndexedRandom;
use server_core::coordinator::GroupName;
use simulation::Termination;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The environment variable that replaces the rounds of a run by one queue drill, or by `all` in
/// turn.
const DRILL_VARIABLE: &str = "SIM_QUEUE_DRILL";
/// Two jobs with the same key. A drill starts with a long lock on the first, which holds back the
/// second.
const JOBS: [u64; 2] = [1, 11];
/// Enough time for an election, or for an attempt to write a dead letter.
const BACKGROUND_TIME: Duration = Duration::from_secs(2);
/// The number of records that fill two segments.
const FILLING_RECORDS: u64 = 70;

/// The guarantee that a queue drill checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueDrill {
    /// A leader that cannot replicate an acknowledgement does not confirm it.
    IsolatedAck,
    /// A new leader keeps a long lock, and the order behind it.
    InheritedLock,
    /// A record that fails under changing leaders dies at the delivery limit.
    PoisonRecord,
    /// A new leader writes the dead letter that its predecessor could not write.
    BlockedDeadLetter,
    /// Unfinished records survive when all replicas start from a later checkpoint.
    OldLock,
}

impl QueueDrill {
    const ALL: [Self; 5] = [
        Self::IsolatedAck,
        Self::InheritedLock,
        Self::PoisonRecord,
        Self::BlockedDeadLetter,
        Self::OldLock,
    ];

    const fn name(self) -> &'static str {
        match self {
            Self::IsolatedAck => "isolated-ack",
            Self::InheritedLock => "inherited-lock",
            Self::PoisonRecord => "poison-record",
            Self::BlockedDeadLetter => "blocked-letter",
            Self::OldLock => "old-lock",
        }
    }

    /// Returns the drills that the environment selects, if any.
    pub fn selected() -> Vec<Self> {
        super::selected_drills(DRILL_VARIABLE, &Self::ALL, Self::name)
    }
}

/// The clients of one drill, which uses only the first partition.
struct Scene {
    http: Client,
    worker: QueueClient,
}

impl Scene {
    async fn leader(&self) -> u8 {
        let mut deadline = ScaledDeadline::after(CHANGE_TIMEOUT);
        let described = deadline.until(async || {
            let partitions = self.http.describe_queue(self.http.nodes()[0]).await;
            partitions.map_err(Failure::into_message)
        });
        described.await.unwrap()[0].leader.try_into().unwrap()
    }

    /// Takes a long lock on the next record, if one is available.
    async fn hold(&self) -> Vec<Delivery> {
        let held = self.worker.receive(self.leader().await, 1).await;
        self.settle(Action::Extend, &held).await;
        held
    }

    async fn settle(&self, action: Action, held: &[Delivery]) {
        self.worker.settle(self.leader().await, action, held).await;
    }
}

impl Cluster {
    /// Draws a random queue drill.
    pub fn draw_queue_drill(&mut self) -> QueueDrill {
        *QueueDrill::ALL.choose(&mut self.rng).unwrap()
    }

    /// Runs a drill on a healthy cluster. `number` makes its queue and its topics unique.
    pub async fn queue_drill(&mut self, drill: QueueDrill, number: u64) {
        let http = self.kafka_client(&format!("{}-{number}", drill.name()));
        create_queue(&http).await.unwrap();
        self.settle().await;
        let header = Header { seed: self.rng.random(), ..Header::default() };
        let recorder = Arc::new(Recorder::begin(Path::new(HISTORY), &header).unwrap());
        let scene = &Scene { worker: QueueClient::new(&http, &recorder), http };
        let leader = scene.leader().await;
        self.trace.record_node_event(NodeId(leader.into()), format!("drill: {}", drill.name()));
        self.coverage.record(drill.name(), &[State::Calm.name()]);
        scene.worker.produce(leader, 0, &JOBS).await;
        let mut held = scene.hold().await;
        match drill {
            QueueDrill::IsolatedAck => {
                self.cut_outbound(NodeId(leader.into()), true);
                scene.worker.settle(leader, Action::Acknowledge, &held).await;
                self.replace_leader(leader).await;
            }
            QueueDrill::InheritedLock => {
                self.replace_leader(leader).await;
                scene.hold().await;
            }
            QueueDrill::PoisonRecord => {
                for _ in 1..DELIVERIES_MAX {
                    scene.settle(Action::Release, &held).await;
                    self.replace_leader(scene.leader().await).await;
                    held = scene.hold().await;
                }
            }
            QueueDrill::BlockedDeadLetter => {
                drop(scene.http.block_dead_letters(leader, true).await);
                self.settle().await;
                scene.settle(Action::Reject, &held).await;
                sleep(BACKGROUND_TIME).await;
                self.replace_leader(leader).await;
            }
            QueueDrill::OldLock => {
                for index in 1..=FILLING_RECORDS {
                    scene.worker.produce(leader, 0, &[2 * index]).await;
                }
                sleep(BACKGROUND_TIME).await;
                self.blackout();
                self.settle().await;
            }
        }
        drain_queue(&scene.http, &recorder).await.unwrap();
        recorder.finish().unwrap();
        check_history(&self.trace);
        self.compare_replicas().await;
        self.delete_queue(&scene.http).await;
    }

    /// Cuts a node's power until the others have elected new leaders, and restores its links.
    pub(super) async fn replace_leader(&mut self, leader: u8) {
        let node = NodeId(leader.into());
        self.end_process(node, Termination::PowerCut);
        sleep(BACKGROUND_TIME).await;
        self.cut_outbound(node, false);
        self.settle().await;
    }

    /// Deletes a client's queue and its topics from a healthy cluster.
    pub async fn delete_queue(&self, client: &Client) {
        let topics = client.queue_topics();
        let (_, broker) = self.brokers().next().unwrap();
        let name = GroupName::new(&topics[0]).unwrap();
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        broker.queues().delete(&name, deadline).await.unwrap();
        for topic in topics {
            self.delete_topic(&TopicName::new(&topic).unwrap()).await;
        }
    }
}
