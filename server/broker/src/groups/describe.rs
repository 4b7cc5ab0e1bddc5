//! Descriptions of consumer groups, which combine the coordinator's state with log offsets from the
//! partition leaders.

use super::ConsumerGroups;
use super::activity::GroupActivity;
use super::classic::{CurrentGroup, member_topics};
use super::coordinator::now_ms;
use super::origin::{is_origin, member_host};
use super::progress::{GroupProgress, HostedMember, PartitionProgress, partition_owners};
use crate::lag::{ReadStarts, Reading, Symptoms};
use crate::replicas::{Counted, READ_TIMEOUT};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::join;
use futures::stream;
use protocol::TopicPartition;
use protocol::api::{GroupSummary, GroupView, LagProgress, LagView, MemberView, PlaceView};
use protocol::kafka::consumer::assigned_partitions;
use serde::{Deserialize, Serialize};
use server_core::coordinator::classic::CONSUMER;
use server_core::coordinator::{
    ClassicGroup, ClassicMember, ClassicState, Committed, Delivery, Group, GroupName, GroupState,
    Groups, Member, MemberId, Offsets, Partitions, Subscription,
};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::metadata::Image;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The maximum number of partitions whose log offsets are queried concurrently.
const LOOKUPS_IN_FLIGHT_MAX: usize = 16;

/// The summary of a group that its coordinator reports for listings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupListingRow {
    name: GroupName,
    state: GroupState,
    members: u32,
    generation: u32,
    assignor: String,
}

/// The full state of a group, as reported by its coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSnapshot {
    row: GroupListingRow,
    now: CurrentGroup,
    pub offsets: Vec<(TopicPartition, Committed)>,
}

impl GroupListingRow {
    pub fn new(name: &GroupName, current: &CurrentGroup) -> Self {
        let (state, members, generation, assignor) = match current {
            CurrentGroup::Native(group) => {
                let assignor = group.basis().map_or_default(|basis| basis.assignor);
                (group.state(), group.members().len(), group.generation(), assignor.name())
            }
            CurrentGroup::Classic { state, group } => {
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

    pub fn summary(self, coordinator: u64) -> GroupSummary {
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
    pub fn new(groups: &Groups, name: &GroupName, current: CurrentGroup) -> Self {
        let offsets = groups.offsets(name).into_iter().flat_map(Offsets::iter);
        let offsets = offsets.map(|(tp, stored)| (tp.clone(), stored.clone())).collect();
        Self { row: GroupListingRow::new(name, &current), now: current, offsets }
    }

    /// Returns the description of a member, or an error if it is not in the group.
    pub fn member(&self, id: &MemberId) -> Result<MemberView, Error> {
        match &self.now {
            CurrentGroup::Native(group) => Ok(member_view(group.member(id)?)),
            CurrentGroup::Classic { group, .. } => {
                let member = group.members.get(&id.to_string());
                let member = member.map(|member| classic_view(&id.to_string(), member, group));
                member.ok_or_else(|| {
                    let message = format!("the group has no member {id}");
                    Error::new(ErrorKind::UnknownMember, message)
                })
            }
        }
    }

    /// Returns each member with the address from which it joined, if that was recorded.
    pub(super) fn members_with_hosts(&self) -> Vec<HostedMember> {
        match &self.now {
            CurrentGroup::Native(group) => native_members(group),
            CurrentGroup::Classic { group, .. } => classic_members(group),
        }
    }
}

fn native_members(group: &Group) -> Vec<HostedMember> {
    let host = |member: &Member| member_host(member.spec()).map(|host| host.to_string());
    group.members().map(|(_, member)| (member_view(member), host(member))).collect()
}

pub(super) fn classic_members(group: &ClassicGroup) -> Vec<HostedMember> {
    // A classic member's host is stored in the format of Java's `InetAddress`.
    let host = |member: &ClassicMember| member.client_host.strip_prefix('/').map(str::to_owned);
    group
        .members
        .iter()
        .map(|(id, member)| (classic_view(id, member, group), host(member)))
        .collect()
}

fn classic_generation(group: &ClassicGroup) -> u32 {
    u32::try_from(group.generation).unwrap_or_default()
}

/// Describes a member of a classic group. Its topics and partitions are known only if the protocol
/// type is `consumer`.
fn classic_view(id: &str, member: &ClassicMember, group: &ClassicGroup) -> MemberView {
    let topics = member_topics(member, group);
    let assignment = Bytes::copy_from_slice(&member.assignment);
    let assigned = if group.protocol_type == CONSUMER {
        assigned_partitions(assignment).unwrap_or_default()
    } else {
        Vec::new()
    };
    let views = assigned.into_iter().flat_map(|(topic, partitions)| {
        let numbers = partitions.into_iter().filter_map(|partition| u32::try_from(partition).ok());
        numbers.map(move |partition| PlaceView { topic: topic.clone(), partition })
    });
    let assigned: Vec<PlaceView> = views.collect();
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

fn member_view(member: &Member) -> MemberView {
    let spec = member.spec();
    let to_views = |partitions: &Partitions| partitions.iter().map(PlaceView::from).collect();
    let mut topics = Vec::new();
    let mut manual = Vec::new();
    let mut topic_pattern = None;
    let mut exclude_pattern = None;
    match &spec.subscription {
        Subscription::Topics(names) => topics = names.iter().map(ToString::to_string).collect(),
        Subscription::Pattern(pattern) => topic_pattern = Some(pattern.as_str().to_owned()),
        Subscription::TopicsAndPattern(names, pattern) => {
            topics = names.iter().map(ToString::to_string).collect();
            topic_pattern = Some(pattern.as_str().to_owned());
        }
        Subscription::Manual(partitions) => manual = to_views(partitions),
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
        assigned: to_views(member.owned()),
        target: to_views(member.target()),
        delivery: match spec.delivery {
            Delivery::Client => "client".to_owned(),
            Delivery::Server => "server".to_owned(),
        },
        session_timeout_ms: spec.session_timeout_ms,
        rebalance_timeout_ms: spec.rebalance_timeout_ms,
        settings,
    }
}

/// The records of a partition that count as a group's lag.
struct Unread {
    log: Counted,
    reading: Reading,
    /// The time of the first one, if it could be read.
    oldest_ms: Option<i64>,
}

fn lag_view(
    row: &PartitionProgress,
    stored: Option<&Committed>,
    unread: Option<&Unread>,
    owner: Option<&str>,
    activity: &GroupActivity,
) -> LagView {
    let committed_at_ms = stored.map(|stored| stored.committed_at_ms);
    let symptoms = unread.map(|unread| Symptoms {
        now: unread.reading,
        oldest_ms: unread.oldest_ms,
        has_member: owner.is_some(),
        committed_at_ms,
        trend: activity.trends.get(&row.log).copied(),
    });
    let lag_seconds = unread.and_then(|Unread { reading, oldest_ms, .. }| {
        let oldest_ms = if reading.records == 0 { reading.at_ms } else { (*oldest_ms)? };
        Some(u64::try_from(reading.at_ms.saturating_sub(oldest_ms) / 1000).unwrap_or(0))
    });
    let poll = activity.polls.get(&row.at);
    LagView {
        topic: row.at.topic.to_string(),
        partition: row.at.partition.0,
        committed: stored.map(|stored| stored.offset.get()),
        metadata: stored.map_or_else(String::new, |stored| stored.metadata.clone()),
        committed_at_ms,
        log_start: unread.map(|unread| unread.log.log_start),
        log_end: unread.map(|unread| unread.log.high_watermark),
        lag: unread.map(|unread| unread.reading.records),
        member_id: owner.map(str::to_owned),
        lag_seconds,
        polled_at_ms: poll.map(|poll| poll.at_ms),
        position: poll.and_then(|poll| poll.position),
        stalled_since_ms: symptoms.and_then(|symptoms| symptoms.stalled_since_ms()),
        progress: symptoms.map_or(LagProgress::Unknown, |symptoms| symptoms.progress()),
    }
}

impl ConsumerGroups {
    /// Returns the record of where members without a commit have started.
    pub fn read_starts(&self) -> &ReadStarts {
        &self.read_starts
    }

    /// Returns the progress of each group that this node coordinates.
    pub fn local_progress(&self) -> Vec<GroupProgress> {
        let image = self.router.image();
        let coordinators: Vec<_> = self.coordinators.lock().values().cloned().collect();
        let progress = |groups: &Groups| -> Vec<GroupProgress> {
            let rows = groups.iter().map(|(name, group, offsets)| {
                let mut members = native_members(group);
                if let Ok(classic) = groups.classic(name) {
                    members.extend(classic_members(classic));
                }
                let stored =
                    offsets.iter().filter(|(tp, stored)| is_current_offset(&image, tp, stored));
                GroupProgress::new(&image, name, &members, &stored.collect())
            });
            rows.collect()
        };
        let led = coordinators.iter().filter(|open| open.term().is_some());
        led.flat_map(|open| open.groups.with_groups(progress)).collect()
    }

    /// Describes a group, with the log offsets and the lag of every partition that it reads or
    /// has read.
    pub async fn view(&self, snapshot: &GroupSnapshot, coordinator: u64) -> GroupView {
        let image = self.router.image();
        // Ignore offsets from an earlier topic of the same name.
        let stored: BTreeMap<&TopicPartition, &Committed> = snapshot
            .offsets
            .iter()
            .filter(|(tp, stored)| is_current_offset(&image, tp, stored))
            .map(|(tp, stored)| (tp, stored))
            .collect();
        let members = snapshot.members_with_hosts();
        let progress = GroupProgress::new(&image, &snapshot.row.name, &members, &stored);
        Box::pin(self.read_starts.find(progress.readers())).await;
        let starts = progress
            .partitions
            .iter()
            .map(|row| (row.at.clone(), row.lag_start(&self.read_starts).offset()))
            .collect();
        let (unread, activity) =
            Box::pin(join(self.measure_unread(starts), self.activity(&snapshot.row.name))).await;
        let owners = partition_owners(&members);
        let view = |row: &PartitionProgress| {
            let owner = owners.get(&row.at).map(|(owner, _)| owner.member_id.as_str());
            lag_view(row, stored.get(&row.at).copied(), unread.get(&row.at), owner, &activity)
        };
        let offsets: Vec<LagView> = progress.partitions.iter().map(view).collect();
        let GroupSummary { group, state, generation, assignor, coordinator, .. } =
            snapshot.row.clone().summary(coordinator);
        GroupView {
            group,
            state,
            generation,
            assignor,
            coordinator,
            offsets,
            members: members.into_iter().map(|(member, _)| member).collect(),
            lag: 0,
            lag_seconds: None,
            progress: LagProgress::Unknown,
        }
        .with_totals()
    }

    /// Measures the records from the given offset on, in each partition that has a leader.
    async fn measure_unread(
        &self,
        starts: Vec<(TopicPartition, u64)>,
    ) -> BTreeMap<TopicPartition, Unread> {
        let lookups = stream::iter(starts).map(|(tp, start)| async move {
            let log = self.replicas.count_from(&tp, start).await.ok()?;
            let records = log.records.iter().sum();
            let mut oldest_ms = None;
            if records > 0 {
                let deadline = Instant::now() + READ_TIMEOUT;
                let found = self.replicas.find_oldest(&tp, vec![(start, None)], deadline).await;
                oldest_ms = found.into_iter().flatten().next().map(|oldest| oldest.time_ms);
            }
            let reading = Reading { at_ms: now_ms(), start, records };
            Some((tp, Unread { log, reading, oldest_ms }))
        });
        lookups.in_any_order(LOOKUPS_IN_FLIGHT_MAX).filter_map(std::future::ready).collect().await
    }
}

/// Returns whether a commit is a position in the current topic, rather than a negative number or
/// a position in a deleted topic of the same name.
pub(super) fn is_current_offset(image: &Image, tp: &TopicPartition, stored: &Committed) -> bool {
    image.partition(&tp.topic, tp.partition).is_ok_and(|(topic, _)| topic.id == stored.topic_id)
}
