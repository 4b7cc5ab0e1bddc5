//! Lifecycle operations: disks fail, brokers join and leave, and versions and addresses change.
//!
//! A round has at most one operation, which advances by one step per second while faults continue.

use super::{CLIENTS, Cluster};
use crate::member::Member;
use raft::NodeId;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use server_admin::Broker;
use server_core::error::Error;
use server_core::metadata::{BrokerState, Image};
use simulation::Termination;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use storage::EngineKind;
use storage::disk::Disk;
use tokio::time::Instant;

/// The timeout of an admin request. The request is repeated until the metadata reflects it.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(1);
/// A byte that the checksum of a segment's header covers.
const HEADER_BYTE: u64 = 20;

/// A multi-step operator procedure, or an event that the cluster must repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A node never comes back, and an empty one joins.
    LostDisk,
    /// An empty node joins, and another one leaves permanently.
    Decommission,
    /// Each node is drained and upgraded, one is rolled back in between, and the upgrade is
    /// finalized.
    Upgrade,
    /// All nodes stop, and start at other addresses.
    NewAddresses,
    /// A bit flips in the log of a replica.
    BitFlip,
}

impl Operation {
    pub const ALL: [Self; 5] =
        [Self::LostDisk, Self::Decommission, Self::Upgrade, Self::NewAddresses, Self::BitFlip];

    const fn name(self) -> &'static str {
        match self {
            Self::LostDisk => "lost-disk",
            Self::Decommission => "decommission",
            Self::Upgrade => "upgrade",
            Self::NewAddresses => "new-addresses",
            Self::BitFlip => "bit-flip",
        }
    }
}

/// One step of an operation, applied to one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Begin(Operation),
    Join,
    Vanish,
    /// Removes the broker. This is rejected until the cluster has replaced the broker's replicas
    /// automatically.
    Remove,
    Become(BrokerState),
    Install {
        level: u32,
    },
    Finalize {
        level: u32,
    },
    NewAddresses,
    FlipBit,
}

/// The operation of this round.
#[derive(Default)]
pub struct Agenda {
    operation: Option<(Operation, Instant)>,
    steps: VecDeque<(NodeId, Step)>,
    /// The node that left the cluster during the operation.
    departed: Option<NodeId>,
}

impl Agenda {
    /// Returns the step that is due now, if any.
    pub fn due(&self) -> Option<(NodeId, Step)> {
        let (_, start) = self.operation?;
        self.steps.front().copied().filter(|_| start <= Instant::now())
    }

    /// Returns the replica counts that a move may choose during this operation. A sole replica must
    /// not be lost, and one of five replicas would have no node to move to.
    pub fn replica_counts(&self) -> &'static [usize] {
        match self.operation {
            Some((Operation::LostDisk, _)) => &[3],
            Some((Operation::Decommission, _)) => &[1, 3],
            Some((Operation::BitFlip, _)) => &[3, 5],
            Some((Operation::Upgrade | Operation::NewAddresses, _)) | None => &[1, 3, 5],
        }
    }
}

impl Cluster {
    /// Schedules an operation to start after `after`. Returns the current nodes, plus the node that
    /// will join, if any.
    pub fn plan(&mut self, operation: Option<Operation>, after: Duration) -> Vec<NodeId> {
        let mut nodes = self.nodes().to_vec();
        let old = *nodes.choose(&mut self.rng).unwrap();
        let new = NodeId(self.members.len() as u64 + 1);
        self.agenda = Agenda::default();
        let operation =
            operation.filter(|it| *it != Operation::BitFlip || self.engine == EngineKind::Segment);
        let operation =
            operation.filter(|it| *it != Operation::LostDisk || !self.hosts_sole_replica(old));
        let Some(operation) = operation.filter(|_| new < CLIENTS) else { return nodes };
        let steps = match operation {
            Operation::LostDisk => {
                vec![(old, Step::Vanish), (new, Step::Join), (old, Step::Remove)]
            }
            Operation::Decommission => {
                vec![
                    (new, Step::Join),
                    (old, Step::Become(BrokerState::Leaving)),
                    (old, Step::Vanish),
                ]
            }
            Operation::Upgrade => upgrade(&nodes, old, self.members[&old].level + 1),
            Operation::NewAddresses => vec![(old, Step::NewAddresses)],
            Operation::BitFlip => vec![(old, Step::FlipBit)],
        };
        nodes.extend(steps.contains(&(new, Step::Join)).then_some(new));
        let steps = [(old, Step::Begin(operation))].into_iter().chain(steps).collect();
        self.agenda =
            Agenda { operation: Some((operation, Instant::now() + after)), steps, departed: None };
        nodes
    }

    /// Returns whether `node` hosts the only replica of a partition. A topic can outlive the round
    /// in which it was moved.
    fn hosts_sole_replica(&self, node: NodeId) -> bool {
        self.brokers().any(|(_, broker)| {
            broker
                .cluster()
                .metadata()
                .hosted_by(node)
                .any(|(_, partition)| partition.replicas == [node])
        })
    }

    /// Restarts the node that left in this round with its old disk, and asserts that it exits on
    /// its own.
    pub async fn assert_removed_node_rejected(&mut self) {
        let Some(node) = self.agenda.departed else { return };
        let member = self.members.get_mut(&node).unwrap();
        let is_rejected = member.is_rejected(&self.topology, &self.wires, &self.tasks).await;
        assert!(is_rejected, "node {node} was removed but keeps running");
    }

    /// Executes or retries the step that is due.
    pub(super) async fn operate(&mut self) {
        let images = self.brokers().map(|(_, broker)| broker.cluster().metadata());
        let Some(image) = images.max_by_key(|image| image.revision()) else { return };
        let Some((node, step)) = self.agenda.due() else {
            // A delayed drain request may have been applied after the request that ended the drain.
            for node in self.nodes().to_vec() {
                if image.state_of(node) == BrokerState::Draining {
                    self.execute_step(node, Step::Become(BrokerState::Active), &image).await;
                }
            }
            return;
        };
        if self.execute_step(node, step, &image).await {
            self.trace.record_node_event(node, format!("{step:?}"));
            self.agenda.steps.pop_front();
            self.schedule.set_nodes(&self.topology.nodes);
        }
    }

    /// Returns whether the step is done.
    async fn execute_step(&mut self, node: NodeId, step: Step, image: &Image) -> bool {
        match step {
            Step::Begin(operation) => {
                let states: Vec<&str> =
                    self.states().await.iter().map(|state| state.name()).collect();
                self.coverage.record(operation.name(), &states);
            }
            Step::Join => {
                let level = self.members[&self.nodes()[0]].level;
                self.members.insert(node, Member::new(node, self.engine, self.rng.random(), level));
                self.topology.nodes.push(node);
                self.start(node).await;
            }
            Step::Vanish => {
                self.end_process(node, Termination::PowerCut);
                self.topology.nodes.retain(|other| *other != node);
                self.agenda.departed = Some(node);
            }
            Step::Remove | Step::Become(_) if image.removed().any(|it| it == node) => {}
            Step::Become(state)
                if state != BrokerState::Leaving && image.state_of(node) == state => {}
            Step::Finalize { level } if image.software().level == level => {}
            Step::Remove => {
                self.send_admin(move |broker, deadline| async move {
                    broker.moves().remove_broker(node, deadline).await
                });
                return false;
            }
            Step::Become(state) => {
                self.send_admin(move |broker, deadline| async move {
                    broker.moves().set_broker_state(node, (state, None), deadline).await
                });
                return false;
            }
            Step::Finalize { .. } => {
                self.send_admin(|broker, deadline| async move {
                    broker.cluster().finalize(deadline).await.map(drop)
                });
                return false;
            }
            Step::Install { level } => {
                self.members.get_mut(&node).unwrap().level = level;
                self.restart(node).await;
            }
            Step::NewAddresses => {
                self.blackout();
                self.topology.peer_port += 1;
            }
            Step::FlipBit => self.flip_bit(node, image),
        }
        true
    }

    /// Sends an admin request to a random node, without waiting for the response.
    fn send_admin<F>(&mut self, request: impl FnOnce(Broker, Instant) -> F)
    where
        F: Future<Output = Result<(), Error>> + Send + 'static,
    {
        let brokers: Vec<Broker> = self.brokers().map(|(_, broker)| broker).collect();
        let broker = brokers.choose(&mut self.rng).unwrap().clone();
        let response = request(broker, Instant::now() + ADMIN_TIMEOUT);
        let trace = Arc::clone(&self.trace);
        self.tasks.spawn(async move {
            let outcome = response.await;
            trace.record(format_args!("admin request result: {outcome:?}"));
        });
    }

    /// Corrupts a segment header of one of the node's replicated logs, so that the node detects it
    /// at its next start.
    fn flip_bit(&mut self, node: NodeId, image: &Image) {
        self.end_process(node, Termination::Killed);
        let machine = &self.members[&node].machine;
        let placement = image
            .hosted_by(node)
            .map(|(_, placement)| placement)
            .chain(image.coordinators_on(node));
        let logs = placement.filter(|placement| placement.replicas.len() > 1);
        let logs = logs.map(|placement| machine.segments_of(placement.group));
        let segments = logs.flat_map(|log| machine.disk.list(&log).unwrap_or_default());
        if let Some(segment) = segments.choose(&mut self.rng) {
            machine.disk.flip(&segment, HEADER_BYTE, 1);
        }
    }
}

/// Returns the steps of a rolling upgrade. It begins with one node that is upgraded and then rolled
/// back.
fn upgrade(nodes: &[NodeId], first: NodeId, level: u32) -> Vec<(NodeId, Step)> {
    let trial = [level, level - 1].map(|level| (first, level));
    let installs = trial.into_iter().chain(nodes.iter().map(|node| (*node, level)));
    let steps = installs.flat_map(|(node, level)| {
        let drain = Step::Become(BrokerState::Draining);
        let undrain = Step::Become(BrokerState::Active);
        [drain, Step::Install { level }, undrain].map(|step| (node, step))
    });
    steps.chain([(first, Step::Finalize { level })]).collect()
}
