//! Finds the groups of a Kafka cluster that have members, and the topics that those use.

use super::cluster::KafkaCluster;
use super::codes::is_denied;
use super::groups::{Group, GroupKind};
use crate::error::Error;
use crate::transfer::remote::CONCURRENT_REQUESTS_MAX;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::kafka::{consumer, consumer_group_describe, describe_groups, share_group_describe};
use server_core::fan_out::FanOut;
use server_core::registry;
use std::collections::BTreeSet;

/// The protocol type of the group in which the nodes of Confluent's registry and of Karapace elect
/// their writer.
const REGISTRY_PROTOCOL: &str = "sr";
/// The protocol type of the workers of a Kafka Connect cluster.
const CONNECT_PROTOCOL: &str = "connect";

/// A group with members.
#[derive(Debug, Default)]
pub(crate) struct ActiveGroup {
    pub(crate) name: String,
    /// The client id and the host of each member.
    pub(crate) members: Vec<String>,
    /// The topics that the members subscribe to or own.
    pub(crate) topics: BTreeSet<String>,
    /// Whether a member does not show its topics, for example during a rebalance.
    pub(crate) has_unknown_topics: bool,
    /// Whether the members are workers of Kafka Connect, which show none of their topics.
    pub(crate) is_connect: bool,
}

impl KafkaCluster {
    /// Returns the groups with members, among those that the user may describe.
    pub(crate) async fn active_groups(&self) -> Result<Vec<ActiveGroup>, Error> {
        self.retry(|| async {
            let groups = self.groups().await?.into_iter().filter(|group| !group.is_empty);
            let described = stream::iter(groups).map(|group| async move {
                match self.describe_members(&group).await {
                    Err(error) if is_denied(&error) => Ok(ActiveGroup::default()),
                    described => described,
                }
            });
            let mut groups: Vec<ActiveGroup> =
                described.in_order(CONCURRENT_REQUESTS_MAX).try_collect().await?;
            groups.retain(|group| !group.members.is_empty() || group.has_unknown_topics);
            Ok(groups)
        })
        .await
    }

    async fn describe_members(&self, group: &Group) -> Result<ActiveGroup, Error> {
        let mut active = ActiveGroup { name: group.name.clone(), ..ActiveGroup::default() };
        match group.kind {
            GroupKind::Classic => self.add_classic_members(group, &mut active).await?,
            GroupKind::Consumer => self.add_consumer_members(group, &mut active).await?,
            GroupKind::Share => self.add_share_members(group, &mut active).await?,
            GroupKind::Unsupported => active.has_unknown_topics = true,
        }
        Ok(active)
    }

    async fn add_classic_members(
        &self,
        group: &Group,
        active: &mut ActiveGroup,
    ) -> Result<(), Error> {
        use describe_groups::{Request, Response};
        let request = Request { groups: vec![group.name.clone()], ..Default::default() };
        let code_of = |it: &Response| it.groups.first().map_or(0, |group| group.error_code);
        let response = self.call_coordinator(group, 0..=5, &request, code_of).await?;
        for described in response.unwrap_or_default().groups {
            active.is_connect = described.protocol_type == CONNECT_PROTOCOL;
            for member in described.members {
                let topics = match described.protocol_type.as_str() {
                    "consumer" => {
                        consumer::subscribed_topics(member.member_metadata).unwrap_or_default()
                    }
                    REGISTRY_PROTOCOL => vec![registry::TOPIC.to_owned()],
                    _ => Vec::new(),
                };
                active.add(&member.client_id, &member.client_host, topics);
            }
        }
        Ok(())
    }

    async fn add_consumer_members(
        &self,
        group: &Group,
        active: &mut ActiveGroup,
    ) -> Result<(), Error> {
        use consumer_group_describe::{Request, Response};
        let request = Request { group_ids: vec![group.name.clone()], ..Default::default() };
        let code_of = |it: &Response| it.groups.first().map_or(0, |group| group.error_code);
        let response = match self.call_coordinator(group, 0..=1, &request, code_of).await {
            // Kafka also refuses this request if the group reads one topic that the user may not
            // describe.
            Err(error) if is_denied(&error) => None,
            response => response?,
        };
        active.has_unknown_topics = response.is_none();
        for member in response.unwrap_or_default().groups.into_iter().flat_map(|it| it.members) {
            let mut topics = member.subscribed_topic_names;
            topics.extend(member.assignment.topic_partitions.into_iter().map(|it| it.topic_name));
            active.add(&member.client_id, &member.client_host, topics);
        }
        Ok(())
    }

    async fn add_share_members(
        &self,
        group: &Group,
        active: &mut ActiveGroup,
    ) -> Result<(), Error> {
        use share_group_describe::{Request, Response};
        let request = Request { group_ids: vec![group.name.clone()], ..Default::default() };
        let code_of = |it: &Response| it.groups.first().map_or(0, |group| group.error_code);
        let response = match self.call_coordinator(group, 1..=1, &request, code_of).await {
            Err(error) if is_denied(&error) => None,
            response => response?,
        };
        active.has_unknown_topics = response.is_none();
        for member in response.unwrap_or_default().groups.into_iter().flat_map(|it| it.members) {
            active.add(&member.client_id, &member.client_host, member.subscribed_topic_names);
        }
        Ok(())
    }
}

impl ActiveGroup {
    fn add(&mut self, client_id: &str, host: &str, topics: Vec<String>) {
        self.members.push(format!("{client_id:?} at {}", host.trim_start_matches('/')));
        self.has_unknown_topics |= topics.is_empty();
        self.topics.extend(topics);
    }
}
