//! Exports and imports the whole progress of a queue in one partition, for backups and mirrors.

use super::Queues;
use super::calls::{ExportProgress, Exported, ImportProgress};
use super::job_index::JobIndex;
use super::reader::Reader;
use crate::routing::{NotServed, Serve, Target};
use protocol::TopicPartition;
use protocol::levels::PARKING_LEVEL;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Queue;
use server_core::queue::{CopySource, Progress, TRANSFER_BYTES_MAX};
use server_core::tasks::boxed;
use tokio::time::Instant;

impl Queues {
    /// Returns the encoded progress of a queue in a partition.
    #[boxed]
    pub async fn export_progress(
        &self,
        queue: &Queue,
        at: &TopicPartition,
        deadline: Instant,
    ) -> Result<Vec<u8>, Error> {
        let target = self.router.partition(&at.topic, at.partition)?;
        let call = ExportProgress { queue: queue.name.clone() };
        Ok(Box::pin(self.router.route(self, &target, call, deadline)).await?.0)
    }

    /// Replaces the progress of a queue in a partition with one that `source` has exported.
    #[boxed]
    pub async fn import_progress(
        &self,
        queue: &Queue,
        at: &TopicPartition,
        source: CopySource,
        rewinds: bool,
        progress: Vec<u8>,
        deadline: Instant,
    ) -> Result<(), Error> {
        if progress.len() > TRANSFER_BYTES_MAX {
            let message = format!("the progress of a queue has at most {TRANSFER_BYTES_MAX} bytes");
            return Err(Error::new(ErrorKind::BodyTooLarge, message));
        }
        let target = self.router.partition(&at.topic, at.partition)?;
        let call = ImportProgress { queue: queue.name.clone(), source, rewinds, progress };
        Box::pin(self.router.route(self, &target, call, deadline)).await
    }
}

impl Serve<ExportProgress> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: ExportProgress,
        _: Instant,
    ) -> Result<Exported, NotServed> {
        let leader = self.current_leader(&call.queue, target)?;
        self.count_expired(&leader).await?;
        Ok(Exported(leader.update(|dispatcher, _| dispatcher.snapshot()).export()))
    }
}

impl Serve<ImportProgress> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: ImportProgress,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let ImportProgress { queue, source, rewinds, progress } = call;
        let mut progress = Progress::import(&progress)?;
        let has_parked = progress.has_parked();
        if has_parked {
            self.router.image().require_level(PARKING_LEVEL, "a queue with parked jobs")?;
        }
        let leader = self.current_leader(&queue, target)?;
        let imported = leader.update(|dispatcher, end| {
            if dispatcher.counts(end).locked > 0 {
                return Err("workers hold records");
            }
            if dispatcher.is_used() && !rewinds {
                return Err(
                    "workers have received records in this cluster, or jobs were changed there",
                );
            }
            progress.adapt_to_copy(source, end, &dispatcher.settings);
            if dispatcher.replace(progress) {
                Ok(())
            } else {
                Err("the partition's queues have too much state")
            }
        });
        imported.map_err(|reason| {
            let message = format!(
                "the progress of queue {queue} in {} is not replaced: {reason}",
                target.name
            );
            Error::new(ErrorKind::IllegalState, message)
        })?;
        leader.state.lock().unscheduled_below = 0;
        if has_parked {
            // Earlier reads took the offsets of these jobs for gaps in the log.
            *leader.job_index.lock().await = JobIndex::default();
            *leader.reader.lock().await = Reader::default();
        }
        leader.commit().wait(deadline).await
    }
}
