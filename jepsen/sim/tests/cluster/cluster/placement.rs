//! The rack spread of a quiet cluster, and the drill of a repair that does not fit.

use super::Cluster;
use protocol::TopicName;
use raft::NodeId;
use server_admin::Broker;
use simulation::Termination;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use storage::disk::Disk;
use tokio::time::{Instant, sleep};

/// The file of another program that takes up a disk.
const BALLAST: &str = "/ballast";
/// The space that the ballast leaves above the low threshold, enough for the other logs to grow.
const HEADROOM_BYTES: u64 = 512 << 10;
/// The number of large records that take twice the headroom.
const RECORDS: u32 = 36;
/// Long enough for a repair to begin and to finish.
const REPAIR_TIME: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Cluster {
    fn rack_count(&self, nodes: &[NodeId]) -> usize {
        nodes.iter().map(|node| self.topology.rack_of(*node)).collect::<BTreeSet<_>>().len()
    }

    /// Describes a partition, a coordinator or the metadata group if it could be in more racks.
    pub(super) fn narrow_group(&self, broker: &Broker) -> Option<String> {
        let image = broker.cluster().metadata();
        let partitions = image.topics().flat_map(|(_, topic)| topic.partitions.iter());
        let placements = partitions.chain(image.coordinators().map(|(_, it)| it));
        let voters = broker.cluster().metadata_quorum().voters;
        let voters =
            ("the metadata group".to_owned(), voters.iter().map(|voter| voter.0).collect());
        let mut groups =
            placements.map(|it| (image.name_of(it.group), it.replicas.clone())).chain([voters]);
        let racks = self.rack_count(self.nodes());
        let (name, nodes) = groups.find(|(_, on)| self.rack_count(on) < racks.min(on.len()))?;
        Some(format!("{name} is in too few of the {racks} racks, on {nodes:?}"))
    }

    /// Returns how many bytes a node's disk can take before it is low, or `None` if it is low.
    fn headroom(&self, node: NodeId) -> Option<u64> {
        let size = self.members[&node].machine.disk.room(Path::new("/")).unwrap();
        // A twentieth is the default low-disk threshold at the simulated disk sizes.
        size.free.checked_sub(size.total / 20)
    }

    /// Loses a replica while no other disk has room for it, and then makes room.
    pub(super) async fn repair_without_room(&mut self, node: NodeId, topic: &TopicName) {
        let (_, mut replicas) = self.placement(node, topic);
        let spares: Vec<NodeId> =
            self.nodes().iter().copied().filter(|it| !replicas.contains(it)).collect();
        // If the lost node's rack has no spare, the repair narrows the spread until it returns.
        let rack_of = |node: &NodeId| self.topology.rack_of(*node);
        replicas.sort_by_key(|it| spares.iter().any(|spare| rack_of(spare) == rack_of(it)));
        let (lost, survivor) = (replicas[0], replicas[1]);
        self.produce(node, topic, RECORDS).await.unwrap();
        for spare in &spares {
            let ballast = self.members[spare].machine.disk.create(Path::new(BALLAST)).unwrap();
            ballast.allocate(self.headroom(*spare).unwrap() - HEADROOM_BYTES).unwrap();
        }
        self.end_process(lost, Termination::PowerCut);
        let until = Instant::now() + REPAIR_TIME;
        while Instant::now() < until {
            for spare in &spares {
                assert!(
                    self.headroom(*spare).is_some(),
                    "a repair made the disk of node {spare} low"
                );
            }
            sleep(POLL_INTERVAL).await;
        }
        assert_eq!(self.produce(survivor, topic, 1).await, Ok(()), "while a repair waits for room");

        for spare in &spares {
            self.members[spare].machine.disk.remove(Path::new(BALLAST)).unwrap();
        }
        let deadline = Instant::now() + REPAIR_TIME;
        while self.placement(survivor, topic).1.contains(&lost) {
            assert!(
                Instant::now() < deadline,
                "node {lost} is not replaced although there is room"
            );
            sleep(POLL_INTERVAL).await;
        }
    }
}
