//! Descriptions of consumer groups, which combine the coordinator's state with log offsets from the partition leaders.

use super::ConsumerGroups;
use super::classic::{GroupNow, topics_of};
use super::origin::is_origin;
use crate::coordinator::classic::CONSUMER;
use crate::coordinator::{
    ClassicGroup, ClassicMember, ClassicState, Committed, Delivery, GroupName, GroupState, Groups,
    Member, MemberId, Offsets, Partitions, Subscription,
};
use crate::error::{Error, ErrorKind};
use crate::metadata::Image;
use crate::partition::{Freshness, LogEnds};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use protocol::api::{GroupSummary, GroupView, LagView, MemberView, PlaceView};
use protocol::kafka::consumer::assigned_partitions;
use protocol::{PartitionId, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of partitions whose log offsets are queried concurrently.
const TAILS_AT_ONCE: usize = 16;

/// The summary of a group that its coordinator reports for listings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::broker) struct GroupListingRow {
    name: GroupName,
    state: GroupState,
    members: u32,
    generation: u32,
    assignor: String,
}

/// The full state of a group, as reported by its coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::broker) struct GroupSnapshot {
    row: GroupListingRow,
    now: GroupNow,
    pub(super) offsets: Vec<(TopicPartition, Committed)>,
}

impl GroupListingRow {
    pub(super) fn of(name: &GroupName, now: &GroupNow) -> Self {
        let (state, members, generation, assignor) = match now {
            GroupNow::Native(group) => {
                let assignor = group.basis().map(|basis| basis.assignor).unwrap_or_default();
                (group.state(), group.members().len(), group.generation(), assignor.name())
            }
            GroupNow::Classic { state, group } => {
                let state = match state {
                    ClassicState::Empty => GroupState::Empty,
                    ClassicState::PreparingRebalance | ClassicState::CompletingRebalance => {
                        GroupState::Assigning
                    }
                    ClassicState::Stable => GroupState::Stable,
                };
                (state, group.members.len(), classic_generation(group), group.protocol.as_str())
            }
        };
        Self {
            name: name.clone(),
            state,
            members: u32::try_from(members).unwrap_or(u32::MAX),
            generation,
            assignor: assignor.to_owned(),
        }
    }

    pub(super) fn summary(self, coordinator: u64) -> GroupSummary {
        GroupSummary {
            group: self.name.to_string(),
            state: self.state.name().to_owned(),
            members: self.members,
            generation: self.generation,
            assignor: self.assignor,
            coordinator,
        }
    }
}

impl GroupSnapshot {
    pub(super) fn of(groups: &Groups, name: &GroupName, now: GroupNow) -> Self {
        let offsets = groups.offsets(name).into_iter().flat_map(Offsets::iter);
        let offsets = offsets.map(|(at, stored)| (at.clone(), stored.clone())).collect();
        Self { row: GroupListingRow::of(name, &now), now, offsets }
    }

    /// Returns the description of a member, or an error if it is not in the group.
    pub(super) fn member(&self, id: &MemberId) -> Result<MemberView, Error> {
        match &self.now {
            GroupNow::Native(group) => Ok(member_view(group.member(id)?)),
            GroupNow::Classic { group, .. } => {
                let member = group.members.get(&id.to_string());
                let member = member.map(|member| classic_view(&id.to_string(), member, group));
                member.ok_or_else(|| {
                    let message = format!("the group has no member {id}");
                    Error::new(ErrorKind::UnknownMember, message)
                })
            }
        }
    }

    fn members(&self) -> Vec<MemberView> {
        match &self.now {
            GroupNow::Native(group) => {
                group.members().map(|(_, member)| member_view(member)).collect()
            }
            GroupNow::Classic { group, .. } => {
                let view =
                    |(id, member): (&String, &ClassicMember)| classic_view(id, member, group);
                group.members.iter().map(view).collect()
            }
        }
    }
}

/// Maps each partition to its owner, or to the member that it is being assigned to if it has no owner.
fn readers(members: &[MemberView]) -> BTreeMap<TopicPartition, &str> {
    let mut readers = BTreeMap::new();
    let meant = members.iter().map(|member| (member, &member.target));
    let owned = members.iter().map(|member| (member, &member.assigned));
    for (member, places) in meant.chain(owned) {
        let id = member.member_id.as_str();
        readers.extend(places.iter().filter_map(|at| Some((place(at)?, id))));
    }
    readers
}

fn place(at: &PlaceView) -> Option<TopicPartition> {
    let topic = TopicName::new(&at.topic).ok()?;
    Some(TopicPartition { topic, partition: PartitionId(at.partition) })
}

fn classic_generation(group: &ClassicGroup) -> u32 {
    u32::try_from(group.generation).unwrap_or_default()
}

/// Describes a member of a classic group. Its topics and partitions are known only if the protocol type is `consumer`.
fn classic_view(id: &str, member: &ClassicMember, group: &ClassicGroup) -> MemberView {
    let topics = topics_of(member, group);
    let assignment = Bytes::copy_from_slice(&member.assignment);
    let assigned = if group.protocol_type == CONSUMER {
        assigned_partitions(assignment).unwrap_or_default()
    } else {
        Vec::new()
    };
    let places = assigned.into_iter().flat_map(|(topic, partitions)| {
        let numbers = partitions.into_iter().filter_map(|partition| u32::try_from(partition).ok());
        numbers.map(move |partition| PlaceView { topic: topic.clone(), partition })
    });
    let assigned: Vec<PlaceView> = places.collect();
    MemberView {
        member_id: id.to_owned(),
        instance_id: member.instance.clone(),
        client_id: member.client_id.clone(),
        generation: classic_generation(group),
        topics,
        topic_pattern: None,
        exclude_pattern: None,
        manual: Vec::new(),
        target: assigned.clone(),
        assigned,
        delivery: "client".to_owned(),
        session_timeout_ms: member.session_timeout_ms,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        settings: BTreeMap::new(),
    }
}

/// Returns the partitions that are assigned to the members of a classic group.
pub(super) fn read_by(group: &ClassicGroup) -> Vec<TopicPartition> {
    let views = group.members.iter().map(|(id, member)| classic_view(id, member, group));
    views.flat_map(|view| view.assigned).filter_map(|at| place(&at)).collect()
}

fn member_view(member: &Member) -> MemberView {
    let spec = member.spec();
    let places = |partitions: &Partitions| partitions.iter().map(PlaceView::from).collect();
    let (mut topics, mut manual) = (Vec::new(), Vec::new());
    let (mut topic_pattern, mut exclude_pattern) = (None, None);
    match &spec.subscription {
        Subscription::Topics(names) => topics = names.iter().map(ToString::to_string).collect(),
        Subscription::Pattern(pattern) => topic_pattern = Some(pattern.as_str().to_owned()),
        Subscription::TopicsAndPattern(names, pattern) => {
            topics = names.iter().map(ToString::to_string).collect();
            topic_pattern = Some(pattern.as_str().to_owned());
        }
        Subscription::Manual(partitions) => manual = places(partitions),
        Subscription::PatternExcept(pattern, except) => {
            topic_pattern = Some(pattern.as_str().to_owned());
            exclude_pattern = Some(except.as_str().to_owned());
        }
    }
    let mut settings = spec.settings.clone();
    settings.retain(|name, _| !is_origin(name));
    MemberView {
        member_id: spec.id.to_string(),
        instance_id: spec.instance.as_ref().map(ToString::to_string),
        client_id: spec.client.clone(),
        generation: member.epoch(),
        topics,
        topic_pattern,
        exclude_pattern,
        manual,
        assigned: places(member.owned()),
        target: places(member.target()),
        delivery: match spec.delivery {
            Delivery::Client => "client".to_owned(),
            Delivery::Server => "server".to_owned(),
        },
        session_timeout_ms: spec.session_timeout_ms,
        rebalance_timeout_ms: spec.rebalance_timeout_ms,
        settings,
    }
}

fn lag_view(
    at: &TopicPartition,
    stored: Option<&Committed>,
    tail: Option<LogEnds>,
    reader: Option<&str>,
) -> LagView {
    let committed = stored.map(|stored| stored.offset.get());
    // Records that were deleted before they were read do not count as lag.
    let next = |tail: LogEnds| committed.map_or(tail.log_start, |next| next.max(tail.log_start));
    LagView {
        topic: at.topic.to_string(),
        partition: at.partition.0,
        committed,
        metadata: stored.map_or_else(String::new, |stored| stored.metadata.clone()),
        committed_at_ms: stored.map(|stored| stored.committed_at_ms),
        log_start: tail.map(|tail| tail.log_start),
        log_end: tail.map(|tail| tail.high_watermark),
        lag: tail.map(|tail| tail.high_watermark.saturating_sub(next(tail))),
        member_id: reader.map(str::to_owned),
    }
}

impl ConsumerGroups {
    /// Describes a group, with the log offsets and the lag of every partition that is assigned or has a committed
    /// offset.
    pub(super) async fn view(&self, described: &GroupSnapshot, coordinator: u64) -> GroupView {
        let image = self.router.image();
        // Ignore offsets from an earlier topic of the same name.
        let stored: BTreeMap<&TopicPartition, &Committed> = described
            .offsets
            .iter()
            .filter(|(at, stored)| is_of(&image, at, stored))
            .map(|(at, stored)| (at, stored))
            .collect();
        let members = described.members();
        let readers = readers(&members);
        let places: BTreeSet<&TopicPartition> =
            stored.keys().copied().chain(readers.keys()).collect();
        let tails = self.tails(places.iter().copied()).await;
        let row = |at: &TopicPartition| {
            let tail = tails.get(at).copied();
            lag_view(at, stored.get(at).copied(), tail, readers.get(at).copied())
        };
        let offsets: Vec<LagView> = places.into_iter().map(row).collect();
        let GroupSummary { group, state, generation, assignor, coordinator, .. } =
            described.row.clone().summary(coordinator);
        GroupView {
            group,
            state,
            generation,
            assignor,
            coordinator,
            lag: offsets.iter().filter_map(|row| row.lag).sum(),
            offsets,
            members,
        }
    }

    /// Returns the log start offset and the high watermark of each partition that has a leader.
    pub(super) async fn tails(
        &self,
        partitions: impl Iterator<Item = &TopicPartition>,
    ) -> BTreeMap<TopicPartition, LogEnds> {
        let asked: Vec<TopicPartition> = partitions.cloned().collect();
        let tails = stream::iter(asked).map(|at| async move {
            let tail = self.replicas.tail(&at.topic, at.partition, Freshness::Leader).await;
            tail.ok().map(|tail| (at, tail))
        });
        tails.buffer_unordered(TAILS_AT_ONCE).filter_map(std::future::ready).collect().await
    }
}

/// Returns whether a committed offset belongs to the current topic, rather than to a deleted topic of the same name.
pub(super) fn is_of(image: &Image, at: &TopicPartition, stored: &Committed) -> bool {
    image.topic(&at.topic).is_ok_and(|topic| topic.id == stored.topic_id)
}
