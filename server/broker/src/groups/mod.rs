//! Consumer groups, accessible through any node. Each group is managed by the leader of one
//! coordinator, whose state machine is [`server_core::coordinator`].
//!
//! ```text
//!   any node                                   the coordinator's leader
//!   ────────                                   ────────────────────────
//!   mod: join, commit, …  ──── calls ────────► serve ──► Command ──► its Raft group
//!   poll: begin, read, end                       │
//!   receipts: which v2 responses arrived         │
//!   reset, describe: also query partitions     starts: initial offsets of groups
//!                                              coordinator: the timers of [`Leadership`], which tracks
//!                                              heartbeats, deliveries and due commands
//! ```
//!
//! Kafka clients that use the classic protocol compute the assignment themselves: see [`classic`].
//!
//! Replicated state survives failover. State that only the leader keeps (the last heartbeats, and
//! the positions of members with `delivery=server`) is rebuilt by the next leader, so no records
//! are lost but some may be delivered twice.

mod activity;
mod bulk;
mod calls;
mod classic;
mod classic_requests;
mod classic_store;
mod coordinator;
mod delivery_outcome;
mod describe;
mod expected_growth;
mod gaps;
mod origin;
mod partition_commits;
mod pending;
mod poll;
mod progress;
mod readers;
mod receipts;
mod request;
mod reset;
mod reset_marks;
mod serve;
mod share;
mod start_offsets;
mod unused_starts;

pub(super) use activity::GetGroupActivity;
pub use bulk::{CommitForward, ExportOffsets};
pub use calls::{
    BeginPoll, CheckPollDelivery, Commit, CommitReceived, DeleteGroup, DeleteOffsets,
    DescribeGroup, EndPoll, GetCommitted, GetOffsetsWithStability, GetPositions, Join, Leave,
    ListGroups, MemberHeartbeat, Seek, Subscribe,
};
pub use classic::CurrentGroup;
pub use classic_requests::{ClassicError, ClassicSession, FIRST_EPOCH};
pub use origin::member_host;
pub use partition_commits::GetPartitionCommits;
pub(super) use pending::TransactionOffsets;
pub use progress::GroupProgress;
pub(super) use readers::{GetExpiringOffsets, GetGroupHolds, GetHolds, StartAddedPartitions};
pub use receipts::Receipt;
pub use request::{
    AT_MOST_ONCE, AUTO_COMMIT, AUTO_OFFSET_RESET, CommitOffsets, Confirmation, Delivered, Gaps,
    Heartbeat, JoinGroup, Joined, NewOffset, OffsetReset, Poll, Polled, PolledPartition,
    ResetOffsets, ResetTo, SeekTo,
};
pub use reset_marks::GetResets;

use super::access::Access;
use super::cluster::{Change, Cluster};
use super::lag::{ReadStarts, Trends};
use super::replicas::{READ_TIMEOUT, Replicas};
use super::routing::{Call, Router, Serve, Target};
use coordinator::Coordinator;
use describe::is_current_offset;
use futures::future::try_join_all;
use origin::MemberAcls;
use parking_lot::Mutex;
use protocol::TopicPartition;
use protocol::api::{CommittedOffset, GroupSummary, GroupView, MemberView};
use raft::{GroupId, Offset, Term};
use receipts::Receipts;
use server_core::config::LiveConfig;
use server_core::coordinator::limits::{REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS};
use server_core::coordinator::offsets::unset_id;
use server_core::coordinator::{
    Committed, Committer, Delivery, GroupName, MemberAssignment, MemberId, MemberSpec,
    OffsetCommit, Subscription, name,
};
use server_core::error::{Error, ErrorKind};
use server_core::partition::FetchFrom;
use server_core::tasks::{Tasks, boxed};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thread_safe::ThreadSafe;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The maximum number of heartbeats from this node that may long-poll a coordinator, because each
/// occupies an inter-broker call slot. Beyond it, a poll checks for assignment changes only when
/// its next heartbeat is due.
const WAITING_HEARTBEATS_MAX: usize = 256;
/// The longest that a heartbeat waits locally when too many are long-polling. It cannot see
/// assignment changes during that time.
const LOCAL_WAIT_MAX: Duration = Duration::from_secs(1);

/// The consumer groups of the cluster, and the coordinators on this node.
#[derive(ThreadSafe)]
pub struct ConsumerGroups {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    acls: MemberAcls,
    read_starts: ReadStarts,
    /// The lag trends of the groups that this node coordinates. The monitor adds a round of samples
    /// every few seconds.
    pub trends: Mutex<Trends>,
    live: LiveConfig,
    /// The coordinators whose replicas are open on this node.
    coordinators: Mutex<BTreeMap<GroupId, Arc<Coordinator>>>,
    /// Tracks whether poll responses reached their clients.
    receipts: Receipts,
    waiting_heartbeats: Semaphore,
    /// How long a changed group waits for further changes before it is rebalanced.
    rebalance_delay: Duration,
    tasks: Tasks,
}

impl ConsumerGroups {
    pub fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        cluster: Arc<Cluster>,
        access: Arc<Access>,
        rebalance_delay: Duration,
        live: LiveConfig,
        tasks: Tasks,
    ) -> Self {
        Self {
            read_starts: ReadStarts::new(Arc::clone(&router), replicas.store().state().clone()),
            trends: Mutex::default(),
            router,
            replicas,
            cluster,
            acls: MemberAcls(access),
            coordinators: Mutex::default(),
            receipts: Receipts::default(),
            waiting_heartbeats: Semaphore::new(WAITING_HEARTBEATS_MAX),
            rebalance_delay,
            live,
            tasks,
        }
    }

    /// Adds a member to its group, and creates the group if it does not exist.
    #[boxed]
    pub async fn join(&self, join: JoinGroup, deadline: Instant) -> Result<Joined, Error> {
        let group = join.group.clone();
        let spec = member_spec(join)?;
        let member = spec.id.clone();
        let session_timeout_ms = spec.session_timeout_ms;
        let metadata_revision = self.router.image().revision();
        let join = Join { group: group.clone(), spec, metadata_revision };
        let assignment = self.call_coordinator(&group, join, deadline).await?;
        Ok(Joined {
            member,
            assignment,
            session_timeout: Duration::from_millis(session_timeout_ms.into()),
            heartbeat_interval: serve::heartbeat_interval(session_timeout_ms),
        })
    }

    /// Handles a member's heartbeat, which acknowledges a generation, and returns the member's
    /// assignment.
    #[boxed]
    pub async fn heartbeat(
        &self,
        request: Heartbeat,
        deadline: Instant,
    ) -> Result<MemberAssignment, Error> {
        let Heartbeat { group, member, generation, mut wait } = request;
        let permit = self.waiting_heartbeats.try_acquire();
        if !wait.is_zero() && permit.is_err() {
            // Wait locally, which does not occupy an inter-broker call slot.
            sleep(wait.min(LOCAL_WAIT_MAX)).await;
            wait = Duration::ZERO;
        }
        let request = MemberHeartbeat { group: group.clone(), member, generation, wait };
        self.call_coordinator(&group, request, deadline).await
    }

    /// Changes a member's subscription.
    #[boxed]
    pub async fn subscribe(
        &self,
        group: &GroupName,
        member: &MemberId,
        subscription: Subscription,
        deadline: Instant,
    ) -> Result<(), Error> {
        subscription.check()?;
        let group = group.clone();
        let member = member.clone();
        let metadata_revision = self.router.image().revision();
        let subscribe = Subscribe { group: group.clone(), member, subscription, metadata_revision };
        self.call_coordinator(&group, subscribe, deadline).await
    }

    /// Removes a member. With auto-commit, first commits the records that it has confirmed.
    #[boxed]
    pub async fn leave(
        &self,
        group: &GroupName,
        member: &MemberId,
        confirmation: Confirmation,
        deadline: Instant,
    ) -> Result<(), Error> {
        let leave = |received| Leave { group: group.clone(), member: member.clone(), received };
        self.call_with_confirmation((group, member), confirmation, leave, deadline).await
    }

    /// Returns the description of a member.
    #[boxed]
    pub async fn member(&self, group: &GroupName, member: &MemberId) -> Result<MemberView, Error> {
        self.fetch_snapshot(group).await?.1.member(member)
    }

    /// Commits offsets atomically.
    #[boxed]
    pub async fn commit_offsets(
        &self,
        commit: CommitOffsets,
        deadline: Instant,
    ) -> Result<(), Error> {
        let CommitOffsets { group, by: committer, offsets } = commit;
        self.store_offsets(&group, committer, offsets, deadline).await
    }

    /// Commits the offsets that follow the records that a member with `delivery=server` has
    /// confirmed, and those to which it has sought.
    #[boxed]
    pub async fn commit_delivery(
        &self,
        group: &GroupName,
        member: &MemberId,
        confirmation: Confirmation,
        deadline: Instant,
    ) -> Result<(), Error> {
        let commit =
            |received| CommitReceived { group: group.clone(), member: member.clone(), received };
        self.call_with_confirmation((group, member), confirmation, commit, deadline).await
    }

    /// Returns a group's committed offsets for `partitions` in the given order, or for all
    /// partitions. The result includes every commit that was acknowledged before the call. An
    /// unknown group has no offsets.
    ///
    /// Waits briefly for offsets that an open transaction has committed, and then fails with
    /// `UnstableOffsets`.
    #[boxed]
    pub async fn committed_offsets(
        &self,
        group: &GroupName,
        partitions: Option<Vec<TopicPartition>>,
    ) -> Result<Vec<CommittedOffset>, Error> {
        let lists_all = partitions.is_none();
        let request = GetCommitted { group: group.clone(), partitions };
        let mut rows = self.call_coordinator(group, request, Instant::now() + READ_TIMEOUT).await?;
        if lists_all {
            let missing = self.missing_partitions(rows.iter().map(|(at, _)| at)).await;
            rows.retain(|(at, _)| !missing.contains(at));
        }
        let image = self.router.image();
        let row = |(tp, stored): (TopicPartition, Option<Committed>)| {
            let stored = stored.filter(|stored| is_current_offset(&image, &tp, stored));
            committed_offset(&tp, stored.as_ref())
        };
        Ok(rows.into_iter().map(row).collect())
    }

    /// Deletes the committed offsets of partitions that no member owns.
    #[boxed]
    pub async fn delete_offsets(
        &self,
        group: &GroupName,
        partitions: Vec<TopicPartition>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let partitions = partitions.into_iter().collect();
        self.call_coordinator(group, DeleteOffsets { group: group.clone(), partitions }, deadline)
            .await
    }

    /// Deletes an empty group and its committed offsets.
    #[boxed]
    pub async fn delete(&self, group: &GroupName, deadline: Instant) -> Result<(), Error> {
        self.call_coordinator(group, DeleteGroup { group: group.clone() }, deadline).await
    }

    /// Lists all groups, sorted by name.
    #[boxed]
    pub async fn list(&self) -> Result<Vec<GroupSummary>, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        let deadline = Instant::now() + READ_TIMEOUT;
        let queries = image.coordinators().map(|(name, placement)| {
            let target = Target::from_placement(name, placement);
            async move {
                let list = self.router.route(self, &target, ListGroups, deadline).await?;
                let leader = list.leader.0;
                Ok::<_, Error>(list.rows.into_iter().map(move |row| row.summary(leader)))
            }
        });
        let mut groups: Vec<GroupSummary> =
            try_join_all(queries).await?.into_iter().flatten().collect();
        groups.sort_unstable_by(|a, b| a.group.cmp(&b.group));
        Ok(groups)
    }

    /// Describes a group with its members and its lag. Queries the leaders of its partitions.
    #[boxed]
    pub async fn describe(&self, group: &GroupName) -> Result<GroupView, Error> {
        let (leader, snapshot) = self.fetch_snapshot(group).await?;
        Ok(self.view(&snapshot, leader).await)
    }

    /// Lists the members of a group, each with the address from which it joined, if that was
    /// recorded.
    #[boxed]
    pub async fn members_with_hosts(
        &self,
        group: &GroupName,
    ) -> Result<Vec<(MemberView, Option<String>)>, Error> {
        Ok(self.fetch_snapshot(group).await?.1.members_with_hosts())
    }

    /// Returns the position of a member with `delivery=server` in each of its partitions. A
    /// position is `None` if nothing was delivered or committed yet.
    #[boxed]
    pub async fn positions(
        &self,
        group: &GroupName,
        member: &MemberId,
    ) -> Result<Vec<(TopicPartition, Option<u64>)>, Error> {
        let request = GetPositions { group: group.clone(), member: member.clone() };
        self.call_coordinator(group, request, Instant::now() + READ_TIMEOUT).await
    }

    /// Moves a member with `delivery=server` to other offsets of its partitions.
    #[boxed]
    pub async fn seek(
        &self,
        group: &GroupName,
        member: &MemberId,
        to: Vec<(TopicPartition, SeekTo)>,
    ) -> Result<(), Error> {
        let lookups = to.into_iter().map(|(tp, to)| async move {
            let from = match to {
                SeekTo::Offset(offset) => return Ok((tp, offset)),
                SeekTo::Beginning => FetchFrom::Earliest,
                SeekTo::End => FetchFrom::Latest,
                SeekTo::Timestamp(ms) => FetchFrom::Timestamp(ms),
            };
            let offset = self.find_offset(&tp, from).await?;
            Ok::<_, Error>((tp, offset))
        });
        let to = try_join_all(lookups).await?;
        let seek = Seek { group: group.clone(), member: member.clone(), to };
        self.call_coordinator(group, seek, Instant::now() + READ_TIMEOUT).await
    }

    async fn fetch_snapshot(
        &self,
        group: &GroupName,
    ) -> Result<(u64, describe::GroupSnapshot), Error> {
        let request = DescribeGroup { group: group.clone() };
        let response = self.call_coordinator(group, request, Instant::now() + READ_TIMEOUT).await?;
        Ok((response.leader.0, response.group))
    }

    /// Commits offsets, bound to the current IDs of their topics.
    async fn store_offsets(
        &self,
        group: &GroupName,
        committer: Committer,
        offsets: Vec<NewOffset>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let (offsets, metadata_revision) = self.bind_offsets(offsets)?;
        let commit = Commit { group: group.clone(), by: committer, offsets, metadata_revision };
        self.call_coordinator(group, commit, deadline).await
    }

    /// Validates offsets and binds them to the current IDs of their topics. Also returns the
    /// metadata revision.
    fn bind_offsets(&self, offsets: Vec<NewOffset>) -> Result<(Vec<OffsetCommit>, u64), Error> {
        let image = self.router.image();
        let mut rows = Vec::with_capacity(offsets.len());
        for NewOffset { at, offset, metadata, leader_epoch } in offsets {
            let (topic, _) = image.partition(&at.topic, at.partition)?;
            rows.push(OffsetCommit {
                partition: at,
                topic_id: if offset.cast_signed() < 0 { unset_id(topic.id) } else { topic.id },
                offset: Offset::new(offset),
                leader_epoch: leader_epoch.map(Term::new),
                metadata,
            });
        }
        server_core::coordinator::offsets::check(&rows)?;
        Ok((rows, image.revision()))
    }

    /// Sends a call to the leader of the group's coordinator.
    async fn call_coordinator<C: Call>(
        &self,
        group: &GroupName,
        call: C,
        deadline: Instant,
    ) -> Result<C::Reply, Error>
    where
        Self: Serve<C>,
    {
        let target = self.coordinator_of(group, deadline).await?;
        // Boxed, because this future would otherwise be inlined into every caller's future.
        Box::pin(self.router.route(self, &target, call, deadline)).await
    }

    /// Returns the coordinator of a group, and creates all coordinators on first use.
    async fn coordinator_of(&self, group: &GroupName, deadline: Instant) -> Result<Target, Error> {
        self.coordinator_for(group.as_str(), deadline).await
    }

    /// Returns the coordinator that a name hashes to, and creates all coordinators on first use.
    pub(super) async fn coordinator_for(
        &self,
        key: &str,
        deadline: Instant,
    ) -> Result<Target, Error> {
        let known = || {
            let image = self.router.image();
            let (name, placement) = image.coordinator_of(key)?;
            Some(Target::from_placement(name, placement))
        };
        if let Some(known) = known() {
            return Ok(known);
        }
        Box::pin(self.cluster.change_and_propagate(Change::CreateCoordinators, deadline)).await?;
        known().ok_or_else(|| {
            Error::new(
                ErrorKind::NotReady,
                "the coordinators were created, but this node's metadata does not show them yet",
            )
        })
    }
}

/// Builds and validates a member's specification from a join request, and fills in the defaults.
fn member_spec(join: JoinGroup) -> Result<MemberSpec, Error> {
    let JoinGroup { member, client, delivery, mut settings, .. } = join;
    let id = match member {
        Some(id) => id,
        None => generate_member_id(&client)?,
    };
    if delivery == Delivery::Server {
        settings.insert(AUTO_OFFSET_RESET.into(), join.auto_offset_reset.as_str().into());
        settings.insert(AUTO_COMMIT.into(), join.auto_commit.to_string());
    }
    let to_millis = |timeout: Option<Duration>, default: u32| {
        timeout.map_or(default, |timeout| u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX))
    };
    let spec = MemberSpec {
        id,
        attempt: Uuid::new_v4(),
        instance: join.instance,
        client,
        subscription: join.subscription,
        assignor: join.assignor,
        delivery,
        session_timeout_ms: to_millis(join.session_timeout, SESSION_TIMEOUT_MS),
        rebalance_timeout_ms: to_millis(join.rebalance_timeout, REBALANCE_TIMEOUT_MS),
        settings,
    };
    spec.check()?;
    Ok(spec)
}

/// Generates a unique member ID, prefixed with the client ID for readability.
fn generate_member_id(client: &str) -> Result<MemberId, Error> {
    let unique = Uuid::new_v4();
    let prefix_bytes_max = name::NAME_BYTES_MAX - unique.hyphenated().to_string().len() - 1;
    let mut prefix = String::new();
    for c in client.chars().filter(|c| !c.is_control()) {
        if prefix.len() + c.len_utf8() > prefix_bytes_max {
            break;
        }
        prefix.push(c);
    }
    let prefix = if prefix.is_empty() { "member" } else { &prefix };
    MemberId::new(&format!("{prefix}-{unique}"))
}

fn committed_offset(tp: &TopicPartition, stored: Option<&Committed>) -> CommittedOffset {
    CommittedOffset {
        topic: tp.topic.to_string(),
        partition: tp.partition.0,
        offset: stored.map(|stored| stored.offset.get()),
        metadata: stored.map_or_else(String::new, |stored| stored.metadata.clone()),
        committed_at_ms: stored.map(|stored| stored.committed_at_ms),
        leader_epoch: stored.and_then(|stored| stored.leader_epoch).map(Term::get),
    }
}
