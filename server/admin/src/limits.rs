//! The use of the limits that an ordinary workload can reach as a cluster grows.
//!
//! Each node measures what it holds: the metadata, its replicas and its coordinators. The metrics
//! report those figures, and a health check collects them from all nodes.

use crate::census::capacity::open_replicas_max;
use crate::{Broker, BrokerComponents};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::cluster::{QUEUE_PARTITIONS_MAX, QUEUES_MAX};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::coordinator::limits::{Capacity, STATE_BYTES_MAX};
use server_core::fan_out::join_all;
use server_core::maps::CollectMap;
use server_core::metadata::{IMAGE_BYTES_MAX, METADATA_GROUP};
use server_core::registry::limits::CATALOG_BYTES_MAX;
use server_core::tasks::boxed;
use server_core::tier::OBJECTS_MAX;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The use of a limit, in percent, from which health checks warn.
const WARNING_PERCENT: u64 = 80;
/// The timeout for another node to report its limits.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// A limit that is reported. Peers exchange it, so new variants go at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Limit {
    MetadataBytes,
    Queues,
    QueuePartitions,
    SchemaBytes,
    Replicas,
    Groups,
    Offsets,
    GroupBytes,
    TransactionalIdBytes,
    TierObjects,
}

/// How a limit is presented.
struct Description {
    /// The label in the metrics.
    name: &'static str,
    /// What is counted.
    unit: &'static str,
    remedy: &'static str,
}

impl Limit {
    fn describe(self) -> Description {
        const GROUPS_REMEDY: &str = "delete unused groups, or set offset-retention-ms";
        let (name, unit, remedy) = match self {
            Self::MetadataBytes => (
                "metadata_bytes",
                "bytes of metadata",
                "delete unused topics, queues, users, tokens or ACLs",
            ),
            Self::Queues => ("queues", "queues", "delete unused queues"),
            Self::QueuePartitions => (
                "queue_partitions",
                "partitions in queues",
                "delete unused queues, or remove topics from them",
            ),
            Self::SchemaBytes => {
                ("schema_bytes", "bytes of schemas", "delete unused versions permanently")
            }
            Self::Replicas => (
                "replicas",
                "replicas",
                "raise its limit of open files or --replicas-max, add a broker, or delete unused topics",
            ),
            Self::Groups => ("groups", "consumer groups", GROUPS_REMEDY),
            Self::Offsets => ("offsets", "committed offsets", GROUPS_REMEDY),
            Self::GroupBytes => ("group_bytes", "bytes of group state", GROUPS_REMEDY),
            Self::TransactionalIdBytes => (
                "transactional_id_bytes",
                "bytes of transactional ids that were used within an hour",
                "let producers reuse their transactional ids",
            ),
            Self::TierObjects => (
                "tier_objects",
                "entries in its list of tiered objects",
                "lower the retention of its topic, or add partitions",
            ),
        };
        Description { name, unit, remedy }
    }
}

/// The use of one limit. If the limit applies to each coordinator or partition, this is the
/// fullest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitUse {
    limit: Limit,
    /// The cluster, broker, coordinator or partition to which the figures belong.
    holder: String,
    pub used: u64,
    pub max: u64,
}

impl LimitUse {
    fn new(limit: Limit, holder: &str, used: impl TryInto<u64>, max: usize) -> Self {
        let used = used.try_into().unwrap_or(u64::MAX);
        Self { limit, holder: holder.to_owned(), used, max: max.try_into().unwrap_or(u64::MAX) }
    }

    /// Returns the name of the limit in the metrics.
    pub fn name(&self) -> &'static str {
        self.limit.describe().name
    }

    fn percent(&self) -> u64 {
        self.used.saturating_mul(100) / self.max.max(1)
    }

    fn warning(&self) -> Option<String> {
        let Self { holder, used, max, .. } = self;
        let Description { unit, remedy, .. } = self.limit.describe();
        let percent = self.percent();
        (percent >= WARNING_PERCENT)
            .then(|| format!("{holder} has {used} of at most {max} {unit} ({percent} %); {remedy}"))
    }
}

/// Keeps the highest use of each limit.
fn fullest(uses: impl IntoIterator<Item = LimitUse>) -> Vec<LimitUse> {
    let mut uses: Vec<LimitUse> = uses.into_iter().collect();
    uses.sort_by_key(|it| (it.percent(), it.used));
    let by_limit: BTreeMap<Limit, LimitUse> =
        uses.into_iter().map(|it| (it.limit, it)).collect_map();
    by_limit.into_values().collect()
}

impl Broker {
    /// Returns the use of each limit, as far as this node holds what is limited.
    pub fn limits(&self) -> Vec<LimitUse> {
        self.components.limits()
    }

    /// Returns a warning for each limit that is nearly reached on any broker that responds.
    #[boxed]
    pub async fn limit_warnings(&self) -> Vec<String> {
        let router = &self.components.data.router;
        let (image, node) = (router.image(), router.node());
        let can_respond =
            |id: &NodeId| *id != router.id() && node.reachable(*id).is_ok() && !node.is_silent(*id);
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let peers = image.brokers().map(|broker| broker.id).filter(can_respond);
        let queries = peers.map(|id| router.call_broker(id, METADATA_GROUP, GetLimits, deadline));
        let replies = join_all(queries).await.into_iter().filter_map(|reply| reply.ok()?.ok());
        let uses = fullest(replies.flatten().chain(self.limits()));
        uses.iter().filter_map(LimitUse::warning).collect()
    }
}

impl BrokerComponents {
    fn limits(&self) -> Vec<LimitUse> {
        const CLUSTER: &str = "the cluster";
        let image = self.data.router.image();
        let id = self.data.router.id();
        let queued_topics = image.queues().flat_map(|queue| queue.topics.keys());
        let queued_topics = queued_topics.filter_map(|topic| image.topic_of(*topic));
        let queued: usize = queued_topics.map(|(_, topic)| topic.partitions.len()).sum();
        let replicas_max = open_replicas_max().min(self.replicas_max);
        let broker = format!("broker {id}");
        let mut uses = vec![
            LimitUse::new(
                Limit::MetadataBytes,
                CLUSTER,
                image.encoded_bytes_max(),
                IMAGE_BYTES_MAX,
            ),
            LimitUse::new(Limit::Queues, CLUSTER, image.queues().count(), QUEUES_MAX),
            LimitUse::new(Limit::QueuePartitions, CLUSTER, queued, QUEUE_PARTITIONS_MAX),
            LimitUse::new(
                Limit::SchemaBytes,
                CLUSTER,
                self.data.schemas.memory().bytes,
                CATALOG_BYTES_MAX,
            ),
            LimitUse::new(Limit::Replicas, &broker, image.replica_count(id), replicas_max),
        ];
        uses.extend(self.coordinator_limits());
        uses.extend(self.tiering.list_lengths().iter().map(|(partition, entries)| {
            LimitUse::new(Limit::TierObjects, partition, *entries, OBJECTS_MAX)
        }));
        fullest(uses)
    }

    fn coordinator_limits(&self) -> Vec<LimitUse> {
        let now_ms = self.data.cluster.liveness().now_ms();
        let mut uses = Vec::new();
        for (group, groups, transactions) in self.data.groups.local_states() {
            let name = self.data.router.name_of(group);
            let (ids_bytes, ids_bytes_max) = transactions.with(|it| it.recent_ids_bytes(now_ms));
            uses.push(LimitUse::new(Limit::TransactionalIdBytes, &name, ids_bytes, ids_bytes_max));
            uses.extend(groups.with_groups(|state| {
                [
                    LimitUse::new(
                        Limit::Groups,
                        &name,
                        state.occupied_count(),
                        Capacity::LARGE.groups,
                    ),
                    LimitUse::new(
                        Limit::Offsets,
                        &name,
                        state.offset_count(),
                        Capacity::LARGE.offsets,
                    ),
                    LimitUse::new(
                        Limit::GroupBytes,
                        &name,
                        state.encoded_bytes_max(),
                        STATE_BYTES_MAX,
                    ),
                ]
            }));
        }
        uses
    }
}

/// Requests a broker's use of the limits.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetLimits;

declare_call!(GetLimits => Vec<LimitUse>, 180, Safe);

plain_messages!(GetLimits);

impl Serve<GetLimits> for BrokerComponents {
    async fn serve(
        &self,
        _: &Target,
        _: GetLimits,
        _: Instant,
    ) -> Result<Vec<LimitUse>, NotServed> {
        Ok(self.limits())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_holder_of_each_limit_is_reported_from_80_percent() {
        let uses = fullest([
            LimitUse::new(Limit::Replicas, "broker 1", 900, 10_000),
            LimitUse::new(Limit::Replicas, "broker 2", 400, 500),
            LimitUse::new(Limit::Queues, "the cluster", 1599, 2000),
        ]);
        let warnings: Vec<String> = uses.iter().filter_map(LimitUse::warning).collect();
        assert_eq!((uses.len(), warnings.len()), (2, 1));
        assert!(warnings[0].starts_with("broker 2 has 400 of at most 500 replicas (80 %); raise"));
    }
}
