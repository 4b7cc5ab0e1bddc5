//! Finds the records that the location has beyond those that survive a recovery, so that their
//! offsets are not reused without the operator's consent.

use super::Tiering;
use super::error::TieringError;
use futures::{StreamExt, stream};
use protocol::TopicName;
use protocol::api::RecoveryView;
use serde::{Deserialize, Serialize};
use server_core::fan_out::FanOut;
use server_core::metadata::Image;
use server_core::tasks::boxed;
use server_core::tier::{OBJECTS_MAX, ObjectError, ObjectName, manifest_directory};
use uuid::Uuid;

const CONCURRENT_PARTITIONS_MAX: usize = 16;

/// A tiered partition of which the location may have records that no surviving replica has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoredPartition {
    /// The name of the partition, such as `orders-3`.
    pub name: String,
    /// The offset at which the surviving replica ends, or null if none survives.
    pub survivor_end_offset: Option<u64>,
    /// The offset at which the records in the location end, or null if it cannot be read.
    pub stored_end_offset: Option<u64>,
    /// Why the location cannot be read.
    pub error: Option<String>,
}

impl Tiering {
    /// Returns the partitions of a recovery plan whose records in the location end after those of
    /// the survivor, or cannot be counted.
    #[boxed]
    pub async fn stored_beyond(&self, plan: &RecoveryView) -> Vec<StoredPartition> {
        let image = self.router.image();
        let survivors = plan.survivors.iter().map(|it| (it.name.clone(), Some(it.end_offset)));
        let all = survivors.chain(plan.nothing_left.iter().map(|name| (name.clone(), None)));
        let tiered: Vec<_> = all
            .filter_map(|(name, end)| Some((tiered_partition(&image, &name)?, name, end)))
            .collect();
        if tiered.is_empty() {
            return Vec::new();
        }
        // Check the location first, because every partition appears to be empty in a wrong one.
        let failure = &self.check_location().await.err().map(|error| error.to_string());
        let reads =
            stream::iter(tiered).map(|((topic, number), name, survivor_end_offset)| async move {
                let end = match failure {
                    Some(error) => Err(error.clone()),
                    None => self.stored_end(topic, number).await.map_err(|error| error.to_string()),
                };
                let stored_end_offset = end.as_ref().ok().copied();
                StoredPartition { name, survivor_end_offset, stored_end_offset, error: end.err() }
            });
        let mut stored: Vec<_> = reads.in_order(CONCURRENT_PARTITIONS_MAX).collect().await;
        stored.retain(|partition| {
            partition
                .stored_end_offset
                .is_none_or(|end| end > partition.survivor_end_offset.unwrap_or(0))
        });
        stored
    }

    async fn stored_end(&self, topic: Uuid, partition: u32) -> Result<u64, TieringError> {
        let cluster = self.router.image().cluster();
        let directory = manifest_directory(cluster, topic, partition);
        if let Some(&name) = self.list_manifests(&directory).await?.names.last() {
            let manifest = self.read_manifest(&directory, name).await?;
            return Ok(manifest.ok_or(TieringError::Unavailable(ObjectError::Missing))?.tier.end);
        }
        // Below feature level 6 there is no manifest, so derive the end from the names of the
        // objects.
        let root = format!("{cluster}/{topic}");
        let names = self.remote().directories(&root).await.map_err(TieringError::Unavailable)?;
        let mut end = 0;
        for name in names.iter().filter(|name| name.starts_with(&format!("{partition}-"))) {
            let objects = self.remote().list(&format!("{root}/{name}"), 4 * OBJECTS_MAX).await;
            let objects = objects.map_err(TieringError::Unavailable)?;
            let ends = objects.iter().filter_map(|(path, _)| Some(ObjectName::parse(path)?.next));
            end = ends.fold(end, u64::max);
        }
        Ok(end)
    }
}

/// Returns the topic id and the number of the partition with this name, if it is tiered.
fn tiered_partition(image: &Image, name: &str) -> Option<(Uuid, u32)> {
    let (topic, number) = name.rsplit_once('-')?;
    let topic = image.topic(&TopicName::new(topic).ok()?).ok()?;
    topic.settings.is_tiered().then_some((topic.id, number.parse().ok()?))
}
