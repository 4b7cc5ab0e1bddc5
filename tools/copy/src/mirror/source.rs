//! The cluster that a mirror reads: another Ottla cluster over HTTP, or any cluster over the Kafka
//! protocol.

use super::throttle::Throttle;
use crate::error::Error;
use crate::kafka::{KafkaCluster, KafkaLog, PendingCommits, is_denied};
use crate::transfer::batch::span;
use crate::transfer::cluster_state::{ClusterStateKind, ClusterWideState};
use crate::transfer::log::{ClusterLog, History, Log, Page, RemoteLog};
use crate::transfer::offsets::{self, Offsets};
use crate::transfer::remote::{RemoteCluster, is_deleted};
use crate::transfer::schemas;
use crate::transfer::source::{SourceTopic, TopicPattern, parse_topic_name};
use client::{PartitionId, TopicName};
use parking_lot::Mutex;
use protocol::api::InventoryTopic;
use serde::Serialize;
use server_core::registry;
use server_core::security::NameMapping;
use std::collections::BTreeMap;
use std::num::NonZeroU64;
use uuid::Uuid;

/// The id of a source topic, and a partition.
pub(super) type Place = (Uuid, u32);

/// The pages that a round has read in advance, each with the offset that it was read from.
type Staged = Mutex<BTreeMap<Place, (u64, Page)>>;

/// What a user can accept to lose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LossKind {
    /// Kafka has records that readers of the copies will not get.
    Records,
    /// A group would resume at another record than in Kafka.
    Offsets,
    /// The target allows more than Kafka does.
    Acls,
    /// Records cannot be decoded, or the registry decides differently.
    Schemas,
    /// A transaction may be in only some of its partitions.
    Transactions,
}

impl LossKind {
    /// Returns its name as a value of `--accept-loss`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::Offsets => "offsets",
            Self::Acls => "acls",
            Self::Schemas => "schemas",
            Self::Transactions => "transactions",
        }
    }
}

/// The source of a mirror.
#[derive(Debug)]
pub struct Source {
    pub(super) cluster: Cluster,
    throttle: Option<Throttle>,
    excluded_groups: Option<TopicPattern>,
    /// The kinds of loss that the user has accepted.
    pub(super) accepted: Vec<LossKind>,
    pub(super) staged: Staged,
}

#[derive(Debug)]
pub(super) enum Cluster {
    Ottla(Box<RemoteCluster>),
    Kafka(Box<KafkaCluster>),
}

/// The result of one poll of a source.
#[derive(Debug, Default)]
pub(super) struct SourceView {
    pub(super) topics: Vec<InventoryTopic>,
    /// The number of topics that the user may not describe, if the source reports it.
    pub(super) hidden_topics: u64,
    /// The number of queues that the user may not describe, if the source reports it.
    pub(super) hidden_queues: u64,
}

impl Source {
    /// Reads another Ottla cluster.
    pub fn from_ottla(cluster: RemoteCluster) -> Self {
        Self::new(Cluster::Ottla(Box::new(cluster)))
    }

    /// Reads a Kafka cluster.
    pub fn from_kafka(cluster: KafkaCluster) -> Self {
        Self::new(Cluster::Kafka(Box::new(cluster)))
    }

    const fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            throttle: None,
            excluded_groups: None,
            accepted: Vec::new(),
            staged: Mutex::new(BTreeMap::new()),
        }
    }

    /// Leaves out the consumer groups and Kafka's share groups whose names match.
    pub fn excluding_groups(mut self, pattern: Option<TopicPattern>) -> Self {
        if let Cluster::Kafka(kafka) = &mut self.cluster {
            kafka.excluded_groups.clone_from(&pattern);
        }
        Self { excluded_groups: pattern, ..self }
    }

    /// Renames the certificate users in Kafka's ACLs and quotas as the target names them.
    pub fn with_certificate_names(mut self, mapping: NameMapping) -> Self {
        if let Cluster::Kafka(kafka) = &mut self.cluster {
            kafka.certificate_names = mapping;
        }
        self
    }

    /// Turns these kinds of loss from failures into warnings.
    pub fn accepting(self, accepted: Vec<LossKind>) -> Self {
        Self { accepted, ..self }
    }

    pub(super) fn may_lose_offsets(&self) -> bool {
        self.accepted.contains(&LossKind::Offsets)
    }

    pub(super) fn has_group(&self, name: &str) -> bool {
        !self.excluded_groups.as_ref().is_some_and(|pattern| pattern.matches(name))
    }

    /// Limits the rate at which records are read, in bytes per second.
    pub fn throttled(self, rate: Option<NonZeroU64>) -> Self {
        Self { throttle: rate.map(Throttle::new), ..self }
    }

    /// Disables retries of transient errors, for a caller that has its own retry loop.
    pub fn without_retries(self) -> Self {
        let cluster = match self.cluster {
            Cluster::Ottla(cluster) => Cluster::Ottla(Box::new(cluster.without_retries())),
            Cluster::Kafka(cluster) => Cluster::Kafka(Box::new(cluster.without_retries())),
        };
        Self { cluster, ..self }
    }

    pub(super) fn ottla(&self) -> Option<&RemoteCluster> {
        match &self.cluster {
            Cluster::Ottla(cluster) => Some(cluster),
            Cluster::Kafka(_) => None,
        }
    }

    pub(super) fn kafka(&self) -> Option<&KafkaCluster> {
        match &self.cluster {
            Cluster::Ottla(_) => None,
            Cluster::Kafka(cluster) => Some(cluster),
        }
    }

    pub(super) fn cluster_id(&self) -> Uuid {
        match &self.cluster {
            Cluster::Ottla(cluster) => cluster.cluster_id(),
            Cluster::Kafka(cluster) => cluster.cluster_id(),
        }
    }

    /// Describes the selected topics.
    pub(super) async fn poll(
        &self,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<SourceView, Error> {
        match &self.cluster {
            Cluster::Ottla(cluster) => {
                let mut inventory = cluster.inventory().await?;
                inventory.topics.retain(|topic| is_selected(&topic.name));
                Ok(SourceView {
                    topics: inventory.topics,
                    hidden_topics: inventory.hidden_topics.unwrap_or(0),
                    hidden_queues: inventory.hidden_queues.unwrap_or(0),
                })
            }
            Cluster::Kafka(cluster) => {
                Ok(SourceView { topics: cluster.topics(is_selected).await?, ..Default::default() })
            }
        }
    }

    /// Returns a polled topic with its partitions. Fails if the user may not read its settings.
    pub(super) fn open(
        &self,
        topic: InventoryTopic,
    ) -> Result<(SourceTopic, Vec<SourceLog<'_>>), Error> {
        if self.kafka().is_some() && topic.config.is_none() {
            return Err(crate::kafka::denied("DescribeConfigs", &format!("topic {}", topic.name)));
        }
        let topic = SourceTopic::from_inventory(self.cluster_id(), topic)?;
        let partitions: Vec<Partition<'_>> = match &self.cluster {
            Cluster::Ottla(cluster) => {
                RemoteLog::all(cluster, &topic).into_iter().map(Partition::Ottla).collect()
            }
            Cluster::Kafka(cluster) => {
                KafkaLog::all(cluster, &topic).into_iter().map(Partition::Kafka).collect()
            }
        };
        let (throttle, staged, id) = (self.throttle.as_ref(), &self.staged, topic.id);
        let log =
            |(number, partition)| SourceLog { partition, place: (id, number), throttle, staged };
        Ok((topic, (0..).zip(partitions).map(log).collect()))
    }

    /// Returns whether the source no longer has a topic.
    pub(super) async fn has_deleted(&self, topic: &InventoryTopic) -> bool {
        let Ok(name) = TopicName::new(&topic.name) else { return false };
        match &self.cluster {
            Cluster::Ottla(cluster) => match cluster.client().describe(&name).await {
                Ok(view) => view.id != topic.id,
                Err(error) => is_deleted(&error.into()),
            },
            // A recreated topic does not count as deleted and stays an error, because its records
            // are not migrated.
            Cluster::Kafka(cluster) => cluster.topic_id(&topic.name).is_none(),
        }
    }

    /// Returns whether the user may not describe a topic of this name.
    pub(super) async fn hides_topic(&self, name: &str) -> Result<bool, Error> {
        match &self.cluster {
            Cluster::Ottla(cluster) => {
                let name = parse_topic_name(name)?;
                let described = cluster.retry(|| cluster.client().describe(&name)).await;
                match described.map_err(Error::from) {
                    Err(error) if is_denied(&error) => Ok(true),
                    Err(error) if !is_deleted(&error) => Err(error),
                    Ok(_) | Err(_) => Ok(false),
                }
            }
            Cluster::Kafka(cluster) => cluster.hides_topic(name).await,
        }
    }

    /// Reads the offsets of all consumer groups.
    pub(super) async fn offsets(&self) -> Result<Offsets, Error> {
        match &self.cluster {
            Cluster::Ottla(cluster) => {
                let mut offsets = offsets::read(cluster).await?;
                offsets.rows.retain(|(group, ..), _| self.has_group(group));
                Ok(offsets)
            }
            Cluster::Kafka(cluster) => Ok(cluster.offsets(PendingCommits::Ignore).await?.offsets),
        }
    }

    /// Reads cluster-wide state. Also returns the lines of a plan about the entries that are left
    /// out.
    pub(super) async fn state(
        &self,
        kinds: &[ClusterStateKind],
    ) -> Result<(ClusterWideState, Vec<String>), Error> {
        match &self.cluster {
            Cluster::Ottla(cluster) => {
                Ok((ClusterWideState::read(cluster, kinds).await?, Vec::new()))
            }
            Cluster::Kafka(cluster) => cluster.state(kinds).await,
        }
    }

    /// Returns the id and the current end offset of `_schemas`, or `None` if the source has no such
    /// topic for this user.
    pub(super) async fn registry_end(&self) -> Result<Option<(Uuid, u64)>, Error> {
        match &self.cluster {
            Cluster::Ottla(cluster) => Ok(schemas::history(cluster)
                .await?
                .map(|history| (history.topic_id, history.ends.high_watermark))),
            Cluster::Kafka(cluster) => {
                let Some(id) = cluster.topic_id(registry::TOPIC) else { return Ok(None) };
                Ok(Some((id, cluster.high_watermark(registry::TOPIC, id, 0).await?)))
            }
        }
    }
}

/// A partition of a [`Source`].
#[derive(Debug, Clone)]
pub(super) struct SourceLog<'a> {
    partition: Partition<'a>,
    pub(super) place: Place,
    throttle: Option<&'a Throttle>,
    staged: &'a Staged,
}

#[derive(Debug, Clone)]
enum Partition<'a> {
    Ottla(RemoteLog<'a>),
    Kafka(KafkaLog<'a>),
}

impl SourceLog<'_> {
    async fn read_page(
        &self,
        from: u64,
        bytes_max: u64,
        is_undecided: bool,
    ) -> Result<Page, Error> {
        if let Some((start, page)) = self.staged.lock().get(&self.place)
            && (*start..page.next).contains(&from)
        {
            let mut page = page.clone();
            page.batches.retain(|batch| span(batch).end > from);
            return Ok(page);
        }
        let bytes_max = self.throttle.map_or(bytes_max, |it| it.page_bytes().min(bytes_max));
        let page = match &self.partition {
            Partition::Ottla(log) if is_undecided => log.read_undecided(from, bytes_max).await?,
            Partition::Ottla(log) => log.read(from, bytes_max).await?,
            Partition::Kafka(log) => log.read(from, bytes_max).await?,
        };
        if let Some(throttle) = self.throttle {
            throttle.pay_for(page.transferred_bytes).await;
        }
        Ok(page)
    }
}

impl Log for SourceLog<'_> {
    fn name(&self) -> String {
        let (topic, partition) = self.topic_partition();
        format!("{topic}-{partition}")
    }

    async fn history(&self) -> Result<History, Error> {
        if let Some(history) =
            self.staged.lock().get(&self.place).and_then(|entry| entry.1.history.clone())
        {
            return Ok(history);
        }
        match &self.partition {
            Partition::Ottla(log) => log.history().await,
            Partition::Kafka(log) => log.history().await,
        }
    }

    async fn read(&self, from: u64, bytes_max: u64) -> Result<Page, Error> {
        self.read_page(from, bytes_max, false).await
    }

    async fn read_undecided(&self, from: u64, bytes_max: u64) -> Result<Page, Error> {
        self.read_page(from, bytes_max, true).await
    }

    fn reports_replacement(&self) -> bool {
        match &self.partition {
            Partition::Ottla(log) => log.reports_replacement(),
            Partition::Kafka(log) => log.reports_replacement(),
        }
    }
}

impl ClusterLog for SourceLog<'_> {
    fn topic_partition(&self) -> (&TopicName, PartitionId) {
        match &self.partition {
            Partition::Ottla(log) => log.topic_partition(),
            Partition::Kafka(log) => log.topic_partition(),
        }
    }

    async fn history_with_decisions(&self) -> Result<Option<History>, Error> {
        match &self.partition {
            Partition::Ottla(log) => log.history_with_decisions().await,
            // Kafka does not report its commits, so every record counts as the possible output of
            // one.
            Partition::Kafka(log) => log.history().await.map(Some),
        }
    }
}
