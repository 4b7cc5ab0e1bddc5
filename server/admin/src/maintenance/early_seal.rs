//! Seals active segments early while a disk is low, because retention and eviction free only whole
//! sealed segments. Sealing deletes nothing.
//!
//! Every replica of an affected partition seals its own segment: the leader's segments determine
//! how far the log is trimmed or evicted, and a follower's determine how much space that frees.

use raft::GroupId;
use server_broker::replicas::Replicas;
use server_broker::routing::Router;
use server_core::metadata::Topic;
use server_core::partition::Partition;
use server_core::retention::Retention;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::DiskState;
use tokio::time::Instant;

/// The size from which a segment is worth sealing.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// The interval at which a tiered partition seals even a smaller segment. Its few records may be
/// the end of a large segment on another replica.
const SMALL_SEGMENT_INTERVAL: Duration = Duration::from_mins(1);
/// Sealing writes to the disk, so it needs 1/N of the full threshold to be free.
const FREE_DIVISOR: u64 = 4;

/// An active segment that has records.
#[derive(Debug, Clone, Copy, Default)]
struct ActiveSegment {
    bytes: u64,
    retention: Retention,
    /// Whether all records of the earlier segments are trimmed.
    is_oldest: bool,
    /// Whether all earlier segments are uploaded. Sealing for an upload requires this, so that an
    /// unreachable location or an open transaction does not cause a series of small segments.
    is_next_upload: bool,
    follows_recent_seal: bool,
}

impl ActiveSegment {
    fn of(partition: &Partition, topic: &Topic, follows_recent_seal: bool) -> Option<Self> {
        let group = partition.raft_group();
        let (sealed, active) = group.log().segment_ends();
        let first = sealed.last().map_or(group.log().first_offset(), |it| it.marker.next_offset);
        let uploads = topic.settings.tier_policy().is_some_and(|policy| policy.uploads);
        Some(Self {
            bytes: active.filter(|it| it.marker.next_offset > first)?.bytes,
            retention: topic.settings.retention(),
            is_oldest: first <= group.watermark().log_start,
            is_next_upload: uploads && first.get() <= partition.tier().snapshot().end,
            follows_recent_seal,
        })
    }

    fn is_due(self) -> bool {
        if self.bytes < SEGMENT_BYTES_MIN {
            return self.is_next_upload && !self.follows_recent_seal;
        }
        // A segment's age is that of its last record, so an active segment must be sealed before it
        // can expire.
        let delays_expiry = self.is_oldest && self.retention.ms.is_some();
        let is_oversized = self.retention.bytes.is_some_and(|limit| self.bytes >= limit / 2);
        self.is_next_upload || delays_expiry || is_oversized
    }
}

/// Runs for the lifetime of the broker.
pub(crate) async fn seal_early(router: Arc<Router>, replicas: Arc<Replicas>) {
    let mut sealed_at: BTreeMap<GroupId, Instant> = BTreeMap::new();
    loop {
        replicas.disks().await_low_disk().await;
        sealed_at.retain(|_, at| at.elapsed() < SMALL_SEGMENT_INTERVAL);
        let image = router.image();
        for partition in replicas.open_partitions() {
            let group = partition.raft_group();
            let space = replicas.store().space();
            if space.free >= space.least / FREE_DIVISOR
                && space.inode_state != DiskState::Full
                && replicas.disks().is_on_low_disk(group.id())
                && let Some((_, _, topic, _)) = image.group(group.id())
                && ActiveSegment::of(&partition, topic, sealed_at.contains_key(&group.id()))
                    .is_some_and(ActiveSegment::is_due)
            {
                // Ignore an error, because a failed log stops its replica, which reports the cause.
                drop(group.seal().await);
                sealed_at.insert(group.id(), Instant::now());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_is_sealed_early_only_if_that_helps_to_free_it() {
        let large = ActiveSegment { bytes: 4 << 20, ..ActiveSegment::default() };
        let by_age = Retention { ms: Some(1000), bytes: None };
        let by_size = |mib: u64| Retention { ms: None, bytes: Some(mib << 20) };
        let tiered = ActiveSegment { is_next_upload: true, follows_recent_seal: true, ..large };
        for (segment, expected) in [
            (ActiveSegment { is_oldest: true, ..large }, false),
            (ActiveSegment { retention: by_age, ..large }, false),
            (ActiveSegment { retention: by_age, is_oldest: true, ..large }, true),
            (ActiveSegment { retention: by_size(8), ..large }, true),
            (ActiveSegment { retention: by_size(9), ..large }, false),
            (ActiveSegment { retention: by_size(0), bytes: 100, ..large }, false),
            (tiered, true),
            (ActiveSegment { bytes: 100, ..tiered }, false),
            (ActiveSegment { bytes: 100, follows_recent_seal: false, ..tiered }, true),
        ] {
            assert_eq!(segment.is_due(), expected, "{segment:?}");
        }
    }
}
