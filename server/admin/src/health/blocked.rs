//! The partitions in which an open transaction has held back the readers of committed records for a
//! long time.
//!
//! Each broker reports the partitions that it leads. One that does not respond, or runs an older
//! version, reports none.

use super::Health;
use protocol::TopicPartition;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::routing::{Call, NotServed, RetrySafety, Serve, Target, plain_messages};
use server_core::fan_out::join_all;
use server_core::maps::CollectMap;
use server_core::metadata::METADATA_GROUP;
use server_core::tasks::boxed;
use server_core::transaction::TransactionalId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The age from which a transaction blocks its partitions. It is half of the default timeout of
/// Kafka's producers, so that the transaction of a crashed producer is reported before it is
/// aborted.
pub const BLOCKING_AGE_MS: u64 = 30_000;
/// The time a broker has to respond.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests the blockers of the partitions that a broker leads. The reply has at most one for each
/// of them.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetBlockers {
    age_min_ms: u64,
}

impl Call for GetBlockers {
    type Reply = Vec<Blocker>;
    const KIND: u8 = 130;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

/// The open transaction at a partition's last stable offset.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Blocker {
    pub at: TopicPartition,
    pub id: TransactionalId,
    /// The time since the transaction reached the partition.
    pub age_ms: u64,
}

plain_messages!(GetBlockers);

impl Health {
    /// Returns the blockers that are at least `age_min_ms` old, ordered by partition. Queries every
    /// broker.
    #[boxed]
    pub async fn blockers(&self, age_min_ms: u64) -> Vec<Blocker> {
        let image = self.router.image();
        let queries = image.brokers().map(|it| self.query_blockers(it.id, age_min_ms));
        let reported = join_all(queries).await.into_iter().flatten().flatten();
        // Deduplicate by partition, because two brokers can both claim to lead it.
        let distinct: BTreeMap<_, _> = reported.map(|it| (it.at.clone(), it)).collect_map();
        distinct.into_values().collect()
    }

    async fn query_blockers(&self, broker: NodeId, age_min_ms: u64) -> Option<Vec<Blocker>> {
        if broker == self.router.id() {
            return Some(self.local_blockers(age_min_ms));
        }
        if !self.liveness.is_alive(broker) {
            return None;
        }
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let call = GetBlockers { age_min_ms };
        self.router.call_broker(broker, METADATA_GROUP, call, deadline).await.ok()?.ok()
    }

    fn local_blockers(&self, age_min_ms: u64) -> Vec<Blocker> {
        let image = self.router.image();
        let now_ms = self.liveness.now_ms();
        let partitions = self.replicas.open_transactions().into_iter();
        let blockers = partitions.filter(|it| it.unstable_offsets > 0).filter_map(|partition| {
            let with_records = partition.open.into_iter().filter(|it| it.first_offset.is_some());
            let first = with_records.min_by_key(|it| it.first_offset)?;
            let age_ms = u64::try_from(now_ms.saturating_sub(first.opened_at_ms)).unwrap_or(0);
            let (topic, number, _, _) = image.group(partition.group)?;
            Some(Blocker { at: TopicPartition::new(topic.clone(), number), id: first.id, age_ms })
        });
        blockers.filter(|blocker| blocker.age_ms >= age_min_ms).collect()
    }
}

impl Serve<GetBlockers> for Health {
    async fn serve(
        &self,
        _: &Target,
        call: GetBlockers,
        _: Instant,
    ) -> Result<Vec<Blocker>, NotServed> {
        Ok(self.local_blockers(call.age_min_ms))
    }
}
