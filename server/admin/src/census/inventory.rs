//! Describes all topics with one request to each broker.

use super::Census;
use protocol::api::{Inventory, InventoryTopic, PartitionEnds};
use server_core::error::Error;
use server_core::metadata::{Origin, Placement};
use server_core::tasks::boxed;

impl Census {
    /// Returns every topic with its settings, its origin and the offsets of its partitions.
    ///
    /// The size of the result is bounded by that of the metadata. The caller applies access
    /// control.
    #[boxed]
    pub async fn inventory(&self) -> Result<Inventory, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        let reports = self.gather_status(&image, None).await;
        let ends = |placement: &Placement| {
            reports.leader(placement.group).map(|(_, status)| PartitionEnds {
                log_start_offset: status.log_start,
                high_watermark: status.high_watermark,
                leader_epoch: status.term,
            })
        };
        let topics = image.topics().map(|(name, topic)| InventoryTopic {
            name: name.to_string(),
            id: topic.id,
            replication_factor: topic.replication_factor(),
            config: Some(topic.settings.iter().map(|(k, v)| (k.clone(), v.clone())).collect()),
            origin: image.origins().get(topic.id).map(Origin::view),
            partitions: topic.partitions.iter().map(ends).collect(),
        });
        let unchosen = image.topics().filter(|(_, topic)| image.has_unchosen_factor(topic));
        Ok(Inventory {
            cluster_id: image.cluster(),
            feature_level: image.software().level,
            brokers: u32::try_from(self.snapshot(&image).broker_count(&image)).unwrap_or(u32::MAX),
            user: None,
            denied: Vec::new(),
            hidden_topics: None,
            hidden_queues: None,
            topics: topics.collect(),
            unchosen_factors: unchosen.map(|(name, _)| name.to_string()).collect(),
        })
    }
}
