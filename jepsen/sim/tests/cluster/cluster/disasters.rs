//! A clone of the cluster that starts on the same bucket, and the loss of all disks.

use super::{CHANGE_TIMEOUT, Cluster};
use protocol::TopicName;
use server_core::tier::LocationProblem;
use server_core::tier::{Manifest, ManifestListing, manifest_directory};
use simulation::DiskCopy;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Longer than a cluster takes to claim a bucket that nobody uses, and then to sweep it twice.
const SEVERAL_SWEEPS: Duration = Duration::from_secs(30);
/// Longer than any request to the bucket is in flight.
const REQUEST_TIME: Duration = Duration::from_secs(1);

impl Cluster {
    /// Cuts the power, and copies the disks of all nodes.
    pub(super) fn copy_disks(&mut self) -> Vec<DiskCopy> {
        self.blackout();
        let nodes = self.topology.nodes.iter();
        nodes.map(|node| self.members.get_mut(node).unwrap().machine.copy_disks()).collect()
    }

    fn swap_disks(&mut self, copies: &mut [DiskCopy]) {
        self.blackout();
        for (node, copy) in self.topology.nodes.iter().zip(copies) {
            self.members.get_mut(node).unwrap().machine.swap_disks(copy);
        }
    }

    /// Runs the nodes on earlier copies of their disks, deletes a topic there, and checks that the
    /// bucket does not change. The nodes then have their own disks again.
    pub(super) async fn run_clone(&mut self, mut copies: Vec<DiskCopy>, topic: &TopicName) {
        self.swap_disks(&mut copies);
        sleep(REQUEST_TIME).await;
        let objects = self.bucket().objects();
        self.start_all().await;
        sleep(SEVERAL_SWEEPS).await;
        let errors: Vec<_> =
            self.brokers().map(|(_, it)| it.tiering().local_status().error).collect();
        let (_, broker) = self.brokers().next().unwrap();
        broker.cluster().delete_topic(topic, Instant::now() + CHANGE_TIMEOUT).await.unwrap();
        drop(broker);
        sleep(SEVERAL_SWEEPS).await;
        assert!(self.bucket().objects() == objects, "a clone has changed the bucket");
        let says_why = |error: &Option<LocationProblem>| {
            error.as_ref().is_some_and(|it| it.to_string().contains("same id"))
        };
        assert!(errors.iter().all(says_why), "a clone reports {errors:?}");
        self.swap_disks(&mut copies);
    }

    /// Returns the offsets of the committed records that the bucket alone has of a partition.
    pub(super) fn restorable_offsets(&self, topic: &TopicName, partition: u32) -> Vec<u64> {
        let (_, broker) = self.brokers().next().unwrap();
        let image = broker.cluster().metadata();
        let directory =
            manifest_directory(image.cluster(), image.topic(topic).unwrap().id, partition);
        let stored = self.bucket().objects();
        let paths = stored
            .keys()
            .map(String::as_str)
            .filter(|path| path.starts_with(&format!("{directory}/")));
        let name = ManifestListing::of(paths).names.pop().expect("the partition has no manifest");
        let Manifest { tier, .. } =
            Manifest::decode(&stored[&format!("{directory}/{name}")]).unwrap();
        let objects = tier.objects.iter().flat_map(|entry| match entry.page {
            Some(_) => entry.objects_of_page(&stored[&tier.path_of(entry)]).unwrap(),
            None => vec![*entry],
        });
        let batches =
            objects.flat_map(|it| it.committed_batches(&stored[&tier.path_of(&it)]).batches);
        let data = batches.filter(|batch| !batch.is_control());
        data.flat_map(|it| it.base_offset().cast_unsigned()..it.next_offset().cast_unsigned())
            .collect()
    }
}
