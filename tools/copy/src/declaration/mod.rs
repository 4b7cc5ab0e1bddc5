//! The configuration of a cluster as a document. Each backup contains one, and
//! `ottla cluster export` prints one.

mod fields;
mod queues;

pub use queues::{QueueDeclaration, parse_setting_name};
pub use server_core::registry::TOPIC as REGISTRY_TOPIC;

use crate::error::{Error, ErrorKind};
use crate::text::pluralize;
use crate::transfer::offsets::{self, Offsets};
use crate::transfer::queues::ClusterQueues;
use crate::transfer::remote::RemoteCluster;
use crate::transfer::source::{parse_topic_name, visible_config};
use client::{AccessRule, Client, Commit, QuotaEntry};
use protocol::api::InventoryTopic;
use protocol::{PartitionId, TopicPartition};
use serde::{Deserialize, Serialize};
use server_core::maps::CollectMap;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The declared configuration of a cluster. `Count` is optional in a file that a user has written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Declaration<Count = u32> {
    /// The topics, by name.
    pub topics: BTreeMap<String, TopicDeclaration<Count>>,
    /// The queues, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub queues: BTreeMap<String, QueueDeclaration>,
    /// The cluster-wide broker settings that differ from the default.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "fields::settings")]
    pub settings: BTreeMap<String, String>,
    /// The users, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub users: BTreeMap<String, UserDeclaration>,
    /// The ACLs.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "fields::access_rules")]
    pub access_rules: Vec<AccessRule>,
    /// The quotas of users, client ids and addresses.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "fields::quotas")]
    pub quotas: Vec<QuotaEntry>,
    /// The committed offsets of consumer groups.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub offsets: ByPartition<u64>,
    /// The metadata of the commits that have any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    offset_metadata: ByPartition<String>,
}

/// Values by group, topic and partition.
pub type ByPartition<T> = BTreeMap<String, BTreeMap<String, BTreeMap<String, T>>>;

/// The partition count, replication factor and settings of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TopicDeclaration<Count = u32> {
    /// The number of partitions.
    pub partitions: Count,
    /// The number of replicas of each partition.
    pub replication_factor: Count,
    /// The settings that differ from the default.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(deserialize_with = "fields::settings")]
    pub config: BTreeMap<String, String>,
}

/// A user without its credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct UserDeclaration {
    /// Whether the user is an administrator.
    pub admin: bool,
    /// The roles that ACLs can refer to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
}

impl Declaration {
    /// Reads the configuration of a cluster, including committed offsets if `with_offsets` is set.
    pub async fn read(client: &Client, with_offsets: bool) -> Result<Self, Error> {
        let remote = RemoteCluster::connect(client).await?;
        let mut declaration = Self::default();
        let committed =
            if with_offsets { offsets::read(&remote).await? } else { Offsets::default() };
        let topics = remote.inventory().await?.topics;
        topics.iter().try_for_each(|topic| declaration.add_topic(topic))?;
        declaration.add_offsets(&topics, committed);
        declaration.add_queues(&topics, &Box::pin(ClusterQueues::read(&remote)).await?);
        declaration.read_cluster_wide(client).await?;
        Ok(declaration)
    }

    /// Summarizes the resources that [`Declaration::read`] omits for lack of `Describe` permission.
    pub async fn hidden(client: &Client, with_offsets: bool) -> Result<Vec<String>, Error> {
        let remote = RemoteCluster::connect(client).await?;
        let inventory = remote.inventory().await?;
        let may_hide_groups = with_offsets && inventory.user.is_some();
        let groups = if may_hide_groups { offsets::read(&remote).await?.hidden_groups } else { 0 };
        let counts = [
            (inventory.hidden_topics.unwrap_or(0), "topic", ", also from the topics of queues"),
            (inventory.hidden_queues.unwrap_or(0), "queue", ""),
            (groups, "consumer group", ""),
        ];
        let hidden = counts.into_iter().filter(|(count, ..)| *count > 0);
        let describe = |(count, noun, detail)| {
            format!("{}{detail}: this user lacks the describe permission", pluralize(count, noun))
        };
        Ok(hidden.map(describe).collect())
    }

    /// Omits the replication factors that were not set explicitly, because applying the declaration
    /// would make them explicit.
    pub async fn without_unchosen_factors(
        self,
        client: &Client,
    ) -> Result<Declaration<Option<u32>>, Error> {
        let remote = RemoteCluster::connect(client).await?;
        let unchosen: BTreeSet<String> =
            remote.inventory().await?.unchosen_factors.into_iter().collect();
        let Self {
            topics,
            queues,
            settings,
            users,
            access_rules,
            quotas,
            offsets,
            offset_metadata,
        } = self;
        let declare = |(name, topic): (String, TopicDeclaration)| {
            let declared = TopicDeclaration {
                partitions: Some(topic.partitions),
                replication_factor: (!unchosen.contains(&name)).then_some(topic.replication_factor),
                config: topic.config,
            };
            (name, declared)
        };
        let topics = topics.into_iter().map(declare).collect_map();
        Ok(Declaration {
            topics,
            queues,
            settings,
            users,
            access_rules,
            quotas,
            offsets,
            offset_metadata,
        })
    }

    /// Adds a topic. Fails if the user may not read its settings.
    pub(crate) fn add_topic(&mut self, topic: &InventoryTopic) -> Result<(), Error> {
        let declared = TopicDeclaration {
            partitions: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
            replication_factor: topic.replication_factor,
            config: visible_config(topic)?.clone(),
        };
        self.topics.insert(topic.name.clone(), declared);
        Ok(())
    }

    /// Removes a topic and the offsets of groups and queues in it.
    pub(crate) fn remove_topic(&mut self, name: &str) {
        self.topics.remove(name);
        for queue in self.queues.values_mut() {
            queue.topics.remove(name);
            queue.offsets.remove(name);
        }
        self.offsets.retain(|_, topics| topics.remove(name).is_none() || !topics.is_empty());
        self.offset_metadata
            .retain(|_, topics| topics.remove(name).is_none() || !topics.is_empty());
    }

    /// Adds the offsets that groups have committed in these topics.
    pub(crate) fn add_offsets(&mut self, topics: &[InventoryTopic], committed: Offsets) {
        let names: BTreeMap<_, _> =
            topics.iter().map(|topic| (topic.id, &topic.name)).collect_map();
        self.add_named_offsets(&names, committed);
    }

    /// Adds the offsets that groups have committed in the topics whose ids `names` has.
    pub(crate) fn add_named_offsets(
        &mut self,
        names: &BTreeMap<Uuid, &String>,
        committed: Offsets,
    ) {
        for ((group, topic_id, partition), (offset, metadata)) in committed.rows {
            let Some(&topic) = names.get(&topic_id) else { continue };
            if !metadata.is_empty() {
                let group_entries = self.offset_metadata.entry(group.clone()).or_default();
                group_entries
                    .entry(topic.clone())
                    .or_default()
                    .insert(partition.to_string(), metadata);
            }
            let group_entries = self.offsets.entry(group).or_default();
            group_entries.entry(topic.clone()).or_default().insert(partition.to_string(), offset);
        }
    }

    /// Reads the cluster-wide broker settings, users, ACLs and quotas.
    pub(crate) async fn read_cluster_wide(&mut self, client: &Client) -> Result<(), Error> {
        let settings =
            client.cluster_config().await?.into_iter().filter(|setting| !setting.is_default);
        self.settings = settings.map(|setting| (setting.name, setting.value)).collect_map();
        for user in client.users().await? {
            self.users.insert(user.name, UserDeclaration { admin: user.admin, roles: user.roles });
        }
        self.access_rules = client.access_rules().await?;
        self.quotas = client.quotas().await?;
        Ok(())
    }
}

impl<Count> Declaration<Count> {
    /// Returns the commits of each group.
    pub fn commits(&self) -> Result<BTreeMap<&str, Vec<Commit>>, Error> {
        let mut commits: BTreeMap<&str, Vec<Commit>> = BTreeMap::new();
        for (group, topics) in &self.offsets {
            for (topic, partitions) in topics {
                for (partition, offset) in partitions {
                    let number = partition.parse().map_err(|_not_a_number| {
                        let message =
                            format!("group {group}: {topic} has no partition {partition:?}");
                        Error::new(ErrorKind::InvalidInput, message)
                    })?;
                    let group_metadata = self.offset_metadata.get(group);
                    let metadata =
                        group_metadata.and_then(|topics| topics.get(topic)?.get(partition));
                    commits.entry(group).or_default().push(Commit {
                        at: TopicPartition {
                            topic: parse_topic_name(topic)?,
                            partition: PartitionId(number),
                        },
                        offset: *offset,
                        metadata: metadata.cloned().unwrap_or_default(),
                    });
                }
            }
        }
        Ok(commits)
    }
}
