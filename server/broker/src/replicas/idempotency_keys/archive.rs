//! The leader's use of a partition's [archive](server_core::idempotency_archive).

use crate::replicas::Replicas;
use crate::routing::{NotServed, Target};
use protocol::batch::Sequenced;
use raft::Offset;
use server_core::idempotency_archive::{ArchiveContext, Recalled};
use server_core::producers::{ArchiveWork, ArchivedBatch, ProducerStateManager};
use tokio::time::Instant;

impl Replicas {
    /// Loads the earlier attempts of a batch, and makes room for it in the producer table. The
    /// caller keeps the result until the batch is claimed.
    pub(in crate::replicas) async fn prepare_archive(
        &self,
        target: &Target,
        producers: &ProducerStateManager,
        batch: &Sequenced,
        deadline: Instant,
    ) -> Result<Option<Recalled<ArchivedBatch>>, NotServed> {
        let Some(work) = producers.archive_work(batch) else { return Ok(None) };
        let (partition, topic) = self.partition(target)?;
        // Skip the index on a follower, where the later claim fails and names the leader.
        if !partition.is_leader() && partition.raft_group().leading(deadline).await.is_err() {
            return Ok(None);
        }
        let (archive, id) = (&producers.archive, ArchivedBatch::id_of(batch));
        let (group, memory) = (partition.raft_group(), &self.memory.key_indexes);
        let context = ArchiveContext { group, memory, now_ms: self.now_ms(), deadline };
        if work == ArchiveWork::LookUp && !archive.needs_recall(id, context) {
            return Ok(None);
        }
        // Boxed, because few batches get here.
        let slow_path = Box::pin(async {
            // Recall first, so that an index without memory fails the request before the archive
            // grows.
            let _earlier = archive.recall(id, context).await?;
            if work != ArchiveWork::LookUp {
                let window = topic.settings.idempotency_window();
                let must_wait = work == ArchiveWork::AwaitRoom;
                archive.extend(|| producers.due_run(batch), window, must_wait, context).await;
            }
            // Recall again, because the index may match the key to the new run too.
            archive.recall(id, context).await
        });
        Ok(Some(slow_path.await?))
    }

    /// Expires the archived keys of the local replicas, and moves to the end of the log the runs
    /// that keep released records from being purged.
    pub async fn maintain_archives(&self, groups: &[raft::Group], now_ms: i64) {
        for group in groups {
            let Some(state) = self.replicated(group.id()) else { continue };
            let evicted = state.tier.evicted().map(Offset::new);
            let packed = group.log().packs().map(|packs| packs.end());
            let released = group.watermark().log_start.max(evicted.max(packed).unwrap_or_default());
            state.producers.archive.maintain(group, released, now_ms).await;
        }
    }
}
