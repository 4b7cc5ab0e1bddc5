//! Reports the progress of several queues with one record.

use super::Queues;
use super::reader::arrival_of;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::TopicPartition;
use protocol::batch::RecordRef;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::queue::{Arrival, RecordProgress};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// Requests the progress with a record from its partition's leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetRecordProgress {
    queues: Vec<String>,
    offset: u64,
}

/// The progress by the name of the queue.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ProgressByQueue(BTreeMap<String, RecordProgress>);

plain_messages!(GetRecordProgress, ProgressByQueue);

declare_call!(GetRecordProgress => ProgressByQueue, 250, Safe);

impl Queues {
    /// Returns the progress of `queues` with a record. It omits those that were changed meanwhile.
    #[boxed]
    pub async fn record_progress(
        &self,
        queues: Vec<String>,
        at: &TopicPartition,
        offset: u64,
        deadline: Instant,
    ) -> Result<BTreeMap<String, RecordProgress>, Error> {
        if queues.is_empty() {
            return Ok(BTreeMap::new());
        }
        let target = self.router.partition(&at.topic, at.partition)?;
        let call = GetRecordProgress { queues, offset };
        Ok(Box::pin(self.router.route(self, &target, call, deadline)).await?.0)
    }
}

impl Serve<GetRecordProgress> for Queues {
    async fn serve(
        &self,
        target: &Target,
        call: GetRecordProgress,
        deadline: Instant,
    ) -> Result<ProgressByQueue, NotServed> {
        let GetRecordProgress { queues, offset } = call;
        let mut leaders = Vec::new();
        for name in &queues {
            match self.current_leader(name, target) {
                Ok(leader) => leaders.push(leader),
                Err(NotServed::Failed(error)) if error.kind == ErrorKind::UnknownQueue => {}
                Err(error) => return Err(error),
            }
        }
        let Some(first) = leaders.first() else { return Ok(ProgressByQueue::default()) };
        // Read the record, because its delivery time is stored nowhere else.
        let stable = first.update(|_, end| (offset < end).then_some(offset)).into_iter().collect();
        let times = |record: &RecordRef<'_>| Some((record.timestamp, arrival_of(record).due_ms));
        let found = self.select_at(first, stable, deadline, times).await?.remove(&offset);
        let record = found.map(|(timestamp, due_ms)| Arrival { key: None, timestamp, due_ms });
        let image = self.router.image();
        let rows = leaders.iter().filter_map(|leader| {
            let (_, partition, topic, _) = image.group(target.group)?;
            let cursor = image.queue(&leader.queue_name).ok()?.cursor(topic.id, partition.0)?;
            let progress = leader.update(|it, _| it.progress_of(offset, record, cursor.start));
            (cursor.id == leader.cursor).then(|| (leader.queue_name.clone(), progress))
        });
        Ok(ProgressByQueue(rows.collect()))
    }
}
