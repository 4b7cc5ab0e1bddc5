//! Lists the groups of a Kafka cluster, and reads their committed offsets.

use super::cluster::KafkaCluster;
use super::codes::{check, is_denied};
use super::layout::{OFFSETS_TOPIC, address};
use crate::error::{Error, ErrorKind};
use crate::transfer::offsets::Offsets;
use crate::transfer::remote::CONCURRENT_REQUESTS_MAX;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::kafka::{ErrorCode, Request, find_coordinator, list_groups, offset_fetch};
use server_core::fan_out::FanOut;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use uuid::Uuid;

/// The hint for a group that may read the selected topics, but cannot be examined.
pub(super) const DENIED_HINT: &str =
    "grant the permission, or leave out the groups of others with --exclude-groups";

/// The protocol that a group's members speak.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupKind {
    Classic,
    /// The consumer group protocol (KIP-848).
    Consumer,
    /// The share group protocol (KIP-932).
    Share,
    /// Any other, such as the streams groups of KIP-1071.
    Unsupported,
}

#[derive(Debug, Clone)]
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) kind: GroupKind,
    /// Whether the group is known to have no members.
    pub(super) is_empty: bool,
    /// The broker that listed the group, which is usually its coordinator.
    listed_by: String,
}

/// The policy for partitions that have a pending transactional offset commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PendingCommits {
    /// The read returns the offset from before the transaction.
    Ignore,
    /// The read returns no offset, and lists the group in [`GroupOffsets::pending`].
    Report,
}

/// The committed offsets of all consumer groups.
#[derive(Debug, Default)]
pub(crate) struct GroupOffsets {
    pub(crate) offsets: Offsets,
    /// The groups and topics with a commit in an open transaction.
    pub(crate) pending: BTreeSet<(String, Uuid)>,
    /// The errors for the groups that the user may list but not describe.
    pub(crate) denied: Vec<Error>,
}

impl KafkaCluster {
    /// Lists all groups. Fails unless every coordinator responds, because the list would silently
    /// be incomplete.
    pub(crate) async fn groups(&self) -> Result<Vec<Group>, Error> {
        let layout = self.layout();
        if layout.topics.get(OFFSETS_TOPIC).is_some_and(|topic| topic.leaders.contains(&None)) {
            let message = format!("a partition of {OFFSETS_TOPIC} has no leader in the source");
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        let lists = stream::iter(layout.brokers.values()).map(|broker| async move {
            let response = self.call(broker, 0..=5, &list_groups::Request::default()).await?;
            check(response.error_code, "Describe", "the cluster")?;
            let groups = response.groups.into_iter().map(|listed| Group::new(listed, broker));
            Ok::<Vec<Group>, Error>(groups.collect())
        });
        let mut groups = lists.in_order(CONCURRENT_REQUESTS_MAX).try_concat().await?;
        groups.retain(|group| {
            !self.excluded_groups.as_ref().is_some_and(|it| it.matches(&group.name))
        });
        let by_name: BTreeMap<_, _> = groups.into_iter().map(|it| (it.name.clone(), it)).collect();
        Ok(by_name.into_values().collect())
    }

    /// Sends a request about a group to its coordinator, and checks the error code that `code_of`
    /// finds in the response. Returns `None` if the group no longer exists.
    pub(super) async fn call_coordinator<R: Request + Sync>(
        &self,
        group: &Group,
        versions: RangeInclusive<i16>,
        request: &R,
        code_of: fn(&R::Response) -> i16,
    ) -> Result<Option<R::Response>, Error> {
        let resource = group.resource();
        let mut response = self.call(&group.listed_by, versions.clone(), request).await?;
        if ErrorCode(code_of(&response)) == ErrorCode::NOT_COORDINATOR {
            let find = find_coordinator::Request { key: group.name.clone(), ..Default::default() };
            let found = self.call_any(0..=3, &find).await?;
            check(found.error_code, "Describe", &resource)?;
            response = self.call(&address(&found.host, found.port), versions, request).await?;
        }
        if ErrorCode(code_of(&response)) == ErrorCode::GROUP_ID_NOT_FOUND {
            return Ok(None);
        }
        check(code_of(&response), "Describe", &resource)?;
        Ok(Some(response))
    }

    /// Reads the offsets of all consumer groups. Their leader epochs are dropped, because a copy
    /// has its own.
    pub(crate) async fn offsets(&self, pending: PendingCommits) -> Result<GroupOffsets, Error> {
        self.retry(|| self.read_offsets(pending)).await
    }

    async fn read_offsets(&self, pending: PendingCommits) -> Result<GroupOffsets, Error> {
        // Take the layout first. If a topic is recreated during the read, its offsets then get the
        // old id and match no topic.
        let layout = self.layout();
        let groups =
            self.groups().await?.into_iter().filter(|group| group.kind != GroupKind::Share);
        let responses = stream::iter(groups).map(|group| async move {
            let request = offset_fetch::Request {
                group_id: group.name.clone(),
                topics: None,
                require_stable: pending == PendingCommits::Report,
                ..Default::default()
            };
            let response = self
                .call_coordinator(&group, 2..=7, &request, |response| response.error_code)
                .await;
            (group, response)
        });
        let mut responses = responses.in_order(CONCURRENT_REQUESTS_MAX);
        let mut result = GroupOffsets::default();
        while let Some((group, response)) = responses.next().await {
            let topics = match response {
                Ok(response) => response.unwrap_or_default().topics,
                Err(error) if is_denied(&error) => {
                    result.offsets.hidden_groups += 1;
                    result.denied.push(error.hint(DENIED_HINT));
                    continue;
                }
                Err(error) => return Err(error),
            };
            for topic in topics {
                if let Some(known) = layout.topics.get(&topic.name) {
                    result.add(&group, known.id, topic.partitions)?;
                }
            }
        }
        Ok(result)
    }
}

impl GroupOffsets {
    fn add(
        &mut self,
        group: &Group,
        topic: Uuid,
        rows: Vec<offset_fetch::ResponsePartition>,
    ) -> Result<(), Error> {
        for row in rows {
            if ErrorCode(row.error_code) == ErrorCode::UNSTABLE_OFFSET_COMMIT {
                self.pending.insert((group.name.clone(), topic));
                continue;
            }
            check(row.error_code, "Describe", &group.resource())?;
            if let Ok(partition) = u32::try_from(row.partition_index)
                && let Ok(offset) = u64::try_from(row.committed_offset)
            {
                let key = (group.name.clone(), topic, partition);
                self.offsets.rows.insert(key, (offset, row.metadata.unwrap_or_default()));
            }
        }
        Ok(())
    }
}

impl Group {
    fn new(listed: list_groups::ListedGroup, broker: &str) -> Self {
        let kind = match listed.group_type.to_ascii_lowercase().as_str() {
            "" | "classic" => GroupKind::Classic,
            "consumer" => GroupKind::Consumer,
            "share" => GroupKind::Share,
            _ => GroupKind::Unsupported,
        };
        let is_empty =
            ["empty", "dead"].contains(&listed.group_state.to_ascii_lowercase().as_str());
        Self { name: listed.group_id, kind, is_empty, listed_by: broker.to_owned() }
    }

    /// Names the group in a message.
    pub(super) fn resource(&self) -> String {
        format!("group {:?}", self.name)
    }
}
