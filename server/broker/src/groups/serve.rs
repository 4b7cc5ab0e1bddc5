//! The handlers of consumer group calls on the leader of a coordinator.

use super::ConsumerGroups;
use super::bulk::CommitForward;
use super::calls::{
    BeginPoll, BeginPollReply, CheckPollDelivery, Commit, CommitReceived, DeleteGroup,
    DeleteOffsets, DescribeGroup, DescribeGroupReply, EndPoll, GetCommitted,
    GetOffsetsWithStability, GetPositions, GroupList, Join, Leave, ListGroups, MemberHeartbeat,
    Seek, Subscribe,
};
use super::coordinator::{COALESCE_INTERVAL, CoordinatorContext, now_ms};
use super::describe::{GroupListingRow, GroupSnapshot};
use super::pending::unstable_offset;
use super::request::{AT_MOST_ONCE, AUTO_COMMIT, reset_policy, starts_at_latest};
use crate::routing::{Call, NotServed, Serve, Target};
use protocol::{TopicName, TopicPartition};
use raft::Offset;
use server_core::coordinator::DeliveryStanding;
use server_core::coordinator::fencing::FencingCommand;
use server_core::coordinator::{
    Applied, Command, CommitRule, Committed, Committer, Delivery, Denied, Group, GroupName, Groups,
    HeartbeatOutcome as Due, Member, MemberAssignment, MemberId, MemberReader, MemberSpec,
    OffsetCommit, Offsets, Partitions, Received, Subscription, Unsettled, offsets,
};
use server_core::error::{Error, ErrorKind};
use server_core::maps::CollectMap;
use server_core::stages::{self, Stage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use uuid::Uuid;

/// The minimum interval between auto-commits for a member.
const AUTO_COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum heartbeat interval, which bounds how long a member takes to learn of a rebalance.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_secs(3);

/// How long a read of offsets waits for the transactions that have committed newer ones.
const STABILITY_WAIT_MAX: Duration = Duration::from_secs(1);

/// Returns a member's heartbeat interval: at most a third of the session timeout, so that two
/// heartbeats can be lost.
pub(super) fn heartbeat_interval(session_timeout_ms: u32) -> Duration {
    (Duration::from_millis(u64::from(session_timeout_ms)) / 3).min(HEARTBEAT_INTERVAL_MAX)
}

/// The context of one call for one group on its coordinator.
struct GroupCallContext<'a> {
    context: CoordinatorContext<'a>,
    name: &'a GroupName,
}

/// Dispatches each call to a method of [`GroupCallContext`].
macro_rules! serve {
    ($($call:ty => $method:ident),* $(,)?) => { $(
        impl Serve<$call> for ConsumerGroups {
            async fn serve(
                &self,
                target: &Target,
                call: $call,
                deadline: Instant,
            ) -> Result<<$call as Call>::Reply, NotServed> {
                let coordinator = self.coordinator(target.group)?;
                let context = CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline };
                GroupCallContext { context, name: &call.group }.$method(&call).await
            }
        }
    )* };
}

serve! {
    Join => join,
    MemberHeartbeat => heartbeat,
    Subscribe => subscribe,
    Leave => leave,
    Commit => commit,
    CommitForward => commit_forward,
    CommitReceived => commit_received,
    DeleteOffsets => delete_offsets,
    DeleteGroup => delete,
    DescribeGroup => describe,
    GetCommitted => committed,
    GetOffsetsWithStability => committed_with_stability,
    BeginPoll => begin_poll,
    EndPoll => end_poll,
    Seek => seek,
    GetPositions => positions,
}

impl Serve<ListGroups> for ConsumerGroups {
    async fn serve(
        &self,
        target: &Target,
        _: ListGroups,
        deadline: Instant,
    ) -> Result<GroupList, NotServed> {
        let coordinator = self.coordinator(target.group)?;
        let context =
            CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline };
        let term = context.confirm_leadership().await?;
        let row = |name: GroupName| {
            let current = coordinator.classics.current_group(term, &name);
            // Skip a group that was deleted in the meantime.
            Some(GroupListingRow::new(&name, &current.ok()?))
        };
        let rows = coordinator.classics.all_names().into_iter().filter_map(row).collect();
        Ok(GroupList { leader: self.router.id(), rows })
    }
}

impl Serve<CheckPollDelivery> for ConsumerGroups {
    async fn serve(
        &self,
        _: &Target,
        call: CheckPollDelivery,
        _: Instant,
    ) -> Result<bool, NotServed> {
        Ok(self.receipts.arrived(&call.group, &call.member, call.number).await)
    }
}

impl GroupCallContext<'_> {
    fn members(&self) -> Result<Arc<Group>, Error> {
        self.context.coordinator.members(self.name)
    }

    fn renew_session(&self, term: u64, member: &MemberId) {
        let now = Instant::now().into_std();
        self.context.coordinator.leadership(term).renew_session(self.name, member, now);
    }

    /// Renews a member's session, or completes its expulsion if that was already decided. A member
    /// that is in the group afterwards has a full session.
    async fn renew_or_expel(&self, term: u64, member: &MemberId) -> Result<(), NotServed> {
        self.renew_session(term, member);
        let expulsion =
            self.context.coordinator.leadership(term).pending_expulsion(self.name, member);
        if let Some(expulsion) = expulsion {
            Box::pin(self.context.execute(&expulsion)).await?;
        }
        Ok(())
    }

    /// Fails if another process has joined under the member's id since `spec` was read. The
    /// delivery state belongs to one process, so a request must check this after each wait before
    /// it touches that state.
    fn check_not_replaced(&self, spec: &MemberSpec) -> Result<(), Error> {
        if self.members()?.member(&spec.id)?.spec().attempt == spec.attempt {
            return Ok(());
        }
        let message = format!("member {} was replaced by another process", spec.id);
        Err(Error::new(ErrorKind::FencedInstance, message))
    }

    /// Runs `work` on the delivery state of a member with `delivery=server`.
    fn with_reader<T>(
        &self,
        term: u64,
        spec: &MemberSpec,
        work: impl FnOnce(&mut MemberReader) -> T,
    ) -> T {
        work(self.context.coordinator.leadership(term).reader(self.name, spec))
    }

    async fn join(&self, call: &Join) -> Result<MemberAssignment, NotServed> {
        let Join { spec, metadata_revision, .. } = call;
        spec.check()?;
        self.context.groups.check_not_queue(self.name)?;
        let group = self.name.clone();
        let spec = spec.clone();
        let at_ms = now_ms();
        let term = self.context.leader_term()?;
        let applied =
            self.context.execute(&Command::Join { group, spec: spec.clone(), at_ms }).await;
        if matches!(&applied, Err(NotServed::Failed(error)) if error.kind == ErrorKind::MemberExists)
        {
            self.restart_member(term, &spec.id).await?;
        }
        let applied = applied?;
        let (Applied::Joined(mut assignment) | Applied::Acknowledged(mut assignment)) = applied
        else {
            return Err(unexpected(&applied).into());
        };
        if self.members()?.member(&spec.id)?.has_taken_over_id() {
            assignment = self.fence(&spec.id).await?.unwrap_or(assignment);
        }
        self.store_start_offsets(&spec, *metadata_revision).await;
        self.renew_session(term, &spec.id);
        Ok(assignment)
    }

    /// Redelivers the records that a member may not have processed. A join under its ID shows that
    /// its process was restarted, and the new process may continue polling even though that join
    /// was rejected.
    async fn restart_member(&self, term: u64, member: &MemberId) -> Result<(), NotServed> {
        let Ok(group) = self.members() else { return Ok(()) };
        let spec = group.member(member).map(Member::spec);
        let Some(spec) = spec.ok().filter(|spec| spec.delivery == Delivery::Server) else {
            return Ok(());
        };
        if has_auto_commit(spec) {
            self.with_reader(term, spec, |reader| reader.deliveries.restart());
        } else {
            self.fence(member).await?;
            self.with_reader(term, spec, |reader| reader.deliveries.restart_at_committed());
        }
        Ok(())
    }

    /// Makes the generation of a member's earlier processes stale, because their requests carry the
    /// same member id. Returns the new assignment.
    async fn fence(&self, member: &MemberId) -> Result<Option<MemberAssignment>, NotServed> {
        if storage::planted!(ReplacedUnfenced) {
            return Ok(None);
        }
        let command = FencingCommand::Fence { group: self.name.clone(), member: member.clone() };
        match Box::pin(self.context.execute_fencing(&command)).await? {
            Applied::Acknowledged(assignment) | Applied::Joined(assignment) => Ok(Some(assignment)),
            other @ (Applied::Done | Applied::Stale) => Err(unexpected(&other).into()),
        }
    }

    async fn subscribe(&self, call: &Subscribe) -> Result<(), NotServed> {
        let Subscribe { member, subscription, metadata_revision, .. } = call;
        subscription.check()?;
        self.context.leader_term()?;
        let group = self.name.clone();
        let subscription = subscription.clone();
        let command = Command::Subscribe { group, member: member.clone(), subscription };
        self.context.execute(&command).await?;
        let group = self.members()?;
        self.store_start_offsets(group.member(member)?.spec(), *metadata_revision).await;
        Ok(())
    }

    /// Stores the group's start offsets for a member that consumes only new records.
    async fn store_start_offsets(&self, spec: &MemberSpec, metadata_revision: u64) {
        if !starts_at_latest(spec) || spec.subscription == Subscription::empty() {
            return;
        }
        let topics = self.context.groups.topics_since(metadata_revision).await;
        let stored = self.context.store_starts(self.name, Some(&spec.id), &topics).await;
        if let Err(error) = stored {
            // The offsets are stored later, with the assignment or with the first poll.
            tracing::debug!(group = %self.name, member = %spec.id, why = ?error, "cannot store the start offsets yet");
        }
    }

    /// Handles a heartbeat. Waits for an assignment change for up to `wait`, but not beyond the
    /// heartbeat interval.
    async fn heartbeat(&self, call: &MemberHeartbeat) -> Result<MemberAssignment, NotServed> {
        let MemberHeartbeat { member, generation, wait, .. } = call;
        let coordinator = self.context.coordinator;
        let generation = *generation;
        let mut term = self.context.confirm_leadership().await?;
        let mut memberships = coordinator.groups.changes();
        let mut roles = coordinator.group.watch_role();
        let started_at = Instant::now();
        loop {
            roles.borrow_and_update();
            memberships.borrow_and_update();
            self.renew_or_expel(term, member).await?;
            let group = self.members()?;
            let spec = group.member(member)?.spec();
            let assignment = match group.heartbeat(member, generation)? {
                Due::Steady(assignment) => assignment,
                Due::Acknowledge => {
                    let assignment = self.acknowledge(member, group.generation()).await?;
                    // Renew the session again, so that replication time does not count against it.
                    self.renew_or_expel(term, member).await?;
                    self.members()?.member(member)?;
                    return Ok(assignment);
                }
            };
            let wait_deadline =
                started_at + (*wait).min(heartbeat_interval(spec.session_timeout_ms));
            let wait_deadline = wait_deadline.min(self.context.deadline);
            let has_changed =
                generation != Some(assignment.generation) || !assignment.revoke.is_empty();
            if has_changed || Instant::now() >= wait_deadline {
                return Ok(assignment);
            }
            let _stage = stages::begin(Stage::Wait, None);
            tokio::select! {
                changed = memberships.changed() => if changed.is_err() {
                    return Err(NotServed::no_leader());
                },
                changed = roles.changed() => if changed.is_err() { return Err(NotServed::no_leader()) },
                () = sleep_until(wait_deadline) => {}
            }
            sleep_until((Instant::now() + COALESCE_INTERVAL).min(wait_deadline)).await;
            term = self.context.leader_term()?;
            // A coordinator that was isolated in the meantime must not confirm partitions that
            // other members may own by now.
            if coordinator.group.renew_lease(self.context.deadline).await.is_err() {
                return Err(NotServed::no_leader());
            }
        }
    }

    async fn acknowledge(
        &self,
        member: &MemberId,
        generation: u32,
    ) -> Result<MemberAssignment, NotServed> {
        let group = self.name.clone();
        let member = member.clone();
        match self.context.execute(&Command::Acknowledge { group, member, generation }).await? {
            Applied::Acknowledged(assignment) | Applied::Joined(assignment) => Ok(assignment),
            other @ (Applied::Done | Applied::Stale) => Err(unexpected(&other).into()),
        }
    }

    async fn leave(&self, call: &Leave) -> Result<Result<(), Unsettled>, NotServed> {
        let Leave { member, received, .. } = call;
        let term = self.context.leader_term()?;
        let group = self.members()?;
        let spec = group.member(member)?.spec();
        if spec.delivery == Delivery::Server && has_auto_commit(spec) {
            let topics = self.topic_ids(group.member(member)?.owned());
            let owned = group.member(member)?.owned();
            let settled = self.with_reader(term, spec, |reader| {
                reader.deliveries.update_topic_ids(topics);
                reader.deliveries.retain_owned(owned);
                reader.deliveries.settle_on_leave(*received)
            });
            if let Err(unsettled) = settled {
                return Ok(Err(unsettled));
            }
            self.store_received(term, spec, CommitRule::Forward).await?;
        }
        let group = self.name.clone();
        let member = member.clone();
        let at_ms = now_ms();
        self.context.execute(&Command::Leave { group, member, at_ms }).await?;
        Ok(Ok(()))
    }

    async fn commit(&self, call: &Commit) -> Result<(), NotServed> {
        let Commit { by: committer, offsets, metadata_revision, .. } = call.clone();
        self.context.check_same_topics(self.name, &committer, &offsets)?;
        self.store_offsets(committer, offsets, CommitRule::Explicit, metadata_revision).await
    }

    async fn commit_forward(&self, call: &CommitForward) -> Result<(), NotServed> {
        let offsets = call.offsets.clone();
        let revision = call.metadata_revision;
        self.store_offsets(Committer::Nobody, offsets, CommitRule::Forward, revision).await
    }

    async fn delete_offsets(&self, call: &DeleteOffsets) -> Result<(), NotServed> {
        let group = self.name.clone();
        let partitions = call.partitions.clone();
        let current =
            self.context.coordinator.classics.current_group(self.context.leader_term()?, &group);
        if let Ok(current) = current
            && let Some(subscribed) = current.first_subscribed(&partitions)
        {
            let message =
                format!("members of the group are subscribed to topic {}", subscribed.topic);
            return Err(Error::new(ErrorKind::GroupNotEmpty, message).into());
        }
        // Refuse while a transaction has a pending offset, because its commit would restore the
        // deleted offset.
        let pending = self.context.coordinator.groups.with_groups(|groups| {
            groups.unstable_partitions(&group).find(|tp| partitions.contains(tp)).cloned()
        });
        if let Some(pending) = pending {
            let message = format!("an open transaction has committed an offset for {pending}");
            return Err(Error::new(ErrorKind::GroupNotEmpty, message).into());
        }
        self.context.execute(&Command::DeleteOffsets { group, partitions }).await.map(drop)
    }

    async fn delete(&self, _: &DeleteGroup) -> Result<(), NotServed> {
        self.context.execute(&Command::DeleteGroup { group: self.name.clone() }).await.map(drop)
    }

    async fn describe(&self, _: &DescribeGroup) -> Result<DescribeGroupReply, NotServed> {
        let term = self.context.confirm_leadership().await?;
        let coordinator = self.context.coordinator;
        let current = coordinator.classics.current_group(term, self.name)?;
        let group =
            coordinator.groups.with_groups(|groups| GroupSnapshot::new(groups, self.name, current));
        Ok(DescribeGroupReply { leader: self.context.groups.router.id(), group })
    }

    /// Returns the group's committed offsets once no transaction is replacing them. An unknown
    /// group has none.
    async fn committed(
        &self,
        call: &GetCommitted,
    ) -> Result<Vec<(TopicPartition, Option<Committed>)>, NotServed> {
        self.context.confirm_leadership().await?;
        let wait_until = self.context.deadline.min(Instant::now() + STABILITY_WAIT_MAX);
        let groups = &self.context.coordinator.groups;
        let mut rows = groups
            .with_groups(|groups| committed_offsets(groups, self.name, call.partitions.as_deref()));
        // Wait for each partition separately, because a busy group may never have stable offsets in
        // all partitions at the same time.
        for row in &mut rows {
            while row.2 {
                let partition = std::slice::from_ref(&row.0);
                match groups
                    .with_groups(|groups| committed_offsets(groups, self.name, Some(partition)))
                    .pop()
                {
                    Some(current) if !current.2 => *row = current,
                    _ if Instant::now() < wait_until => sleep(COALESCE_INTERVAL).await,
                    _ => return Err(unstable_offset(self.name, &row.0).into()),
                }
            }
        }
        Ok(rows.into_iter().map(|(partition, stored, _)| (partition, stored)).collect())
    }

    async fn committed_with_stability(
        &self,
        call: &GetOffsetsWithStability,
    ) -> Result<Vec<(TopicPartition, Option<Committed>, bool)>, NotServed> {
        self.context.confirm_leadership().await?;
        let groups = &self.context.coordinator.groups;
        let partitions = call.partitions.as_deref();
        Ok(groups.with_groups(|groups| committed_offsets(groups, self.name, partitions)))
    }

    async fn store_offsets(
        &self,
        committer: Committer,
        rows: Vec<OffsetCommit>,
        rule: CommitRule,
        metadata_revision: u64,
    ) -> Result<(), NotServed> {
        offsets::check(&rows)?;
        self.context.groups.check_not_queue(self.name)?;
        let term = self.context.leader_term()?;
        if let Committer::Member { id, .. } = &committer {
            self.renew_or_expel(term, id).await?;
        }
        let group = self.name.clone();
        let at_ms = now_ms();
        let command =
            Command::Commit { group, by: committer, offsets: rows, rule, metadata_revision, at_ms };
        #[cfg(feature = "sabotage")]
        if storage::planted!(CommitInMemory) {
            return self
                .context
                .coordinator
                .groups
                .apply_unreplicated(command)
                .map(drop)
                .map_err(NotServed::Failed);
        }
        self.context.execute(&command).await?;
        if let Command::Commit { by: by @ Committer::Member { id, .. }, offsets, .. } = &command {
            self.context.confirm_deliveries(term, self.name, by, offsets);
            self.renew_session(term, id);
        }
        Ok(())
    }

    /// Commits the records that a member with `delivery=server` has received since its last commit,
    /// if any.
    async fn store_received(
        &self,
        term: u64,
        spec: &MemberSpec,
        rule: CommitRule,
    ) -> Result<(), NotServed> {
        let (received, rewound) = self.with_reader(term, spec, |reader| {
            (reader.deliveries.received().clone(), reader.deliveries.rewound().clone())
        });
        if received.is_empty() {
            return Ok(());
        }
        let (lowered, others): (Vec<_>, Vec<_>) =
            received.clone().into_iter().partition(|(tp, _)| rewound.contains(tp));
        for (offsets, rule) in [(lowered, CommitRule::Explicit), (others, rule)] {
            if !offsets.is_empty() {
                self.commit_for_member(spec, offsets.into_iter(), rule).await?;
            }
        }
        self.check_not_replaced(spec)?;
        self.with_reader(term, spec, |reader| {
            reader.deliveries.committed(&received);
            reader.committed = Some(Instant::now().into_std());
        });
        Ok(())
    }

    /// Commits offsets on behalf of a member with `delivery=server`.
    async fn commit_for_member(
        &self,
        spec: &MemberSpec,
        offsets: impl Iterator<Item = (TopicPartition, u64)>,
        rule: CommitRule,
    ) -> Result<(), NotServed> {
        let image = self.context.groups.router.image();
        let row = |(partition, offset): (TopicPartition, u64)| {
            // A topic that was deleted in the meantime needs no offset.
            let topic_id = image.topic(&partition.topic).ok()?.id;
            let offset = Offset::new(offset);
            let metadata = String::new();
            Some(OffsetCommit { partition, topic_id, offset, leader_epoch: None, metadata })
        };
        let committer = Committer::Member { id: spec.id.clone(), generation: None };
        self.store_offsets(committer, offsets.filter_map(row).collect(), rule, image.revision())
            .await
    }

    async fn commit_received(
        &self,
        call: &CommitReceived,
    ) -> Result<Result<(), Unsettled>, NotServed> {
        let CommitReceived { member, received, .. } = call;
        let (term, group) = self.check_server_delivery(member).await?;
        let spec = group.member(member)?.spec();
        let owned = group.member(member)?.owned();
        let topics = self.topic_ids(owned);
        let named = match *received {
            Received::NOTHING | Received::Answer { arrived: false, .. } | Received::Untold => None,
            Received::Named(number) | Received::Answer { number, arrived: true } => Some(number),
        };
        let standing = named
            .map(|it| self.with_reader(term, spec, |reader| reader.deliveries.standing_of(it)));
        let is_named = matches!(received, Received::Named(_));
        let refusal = |reason: &str| {
            let message = format!("nothing was committed, because {reason}; join the group again");
            Err(Error::new(ErrorKind::UnknownMember, message).into())
        };
        let has_polled = self.with_reader(term, spec, |reader| reader.polled_at_ms.is_some());
        match standing {
            Some(DeliveryStanding::NeverIssued) if is_named => {
                return refusal(&format!("member {member} has had no such delivery"));
            }
            // A node's report may be of an older poll than the last, which another node has served.
            Some(DeliveryStanding::Forgotten) if is_named || !has_polled => {
                // Remove the member, so that a client that joins under a new id gets its
                // partitions.
                let (group, at_ms) = (self.name.clone(), now_ms());
                self.context
                    .execute(&Command::Leave { group, member: member.clone(), at_ms })
                    .await?;
                return refusal("the coordinator has restarted or has repeated that delivery");
            }
            Some(_) | None => {}
        }
        let settled = self.with_reader(term, spec, |reader| {
            reader.deliveries.update_topic_ids(topics);
            reader.deliveries.retain_owned(owned);
            if is_named && standing == Some(DeliveryStanding::Confirmed) {
                return Ok(false);
            }
            reader.deliveries.settle(*received)
        });
        if let Err(unsettled) = settled {
            return Ok(Err(unsettled));
        }
        self.store_received(term, spec, CommitRule::Explicit).await?;
        Ok(Ok(()))
    }

    /// Renews the member's session and returns the term and the current group. Fails unless the
    /// member uses `delivery=server`.
    async fn check_server_delivery(
        &self,
        member: &MemberId,
    ) -> Result<(u64, Arc<Group>), NotServed> {
        let term = self.context.confirm_leadership().await?;
        self.renew_or_expel(term, member).await?;
        let group = self.members()?;
        let delivery = group.member(member)?.spec().delivery;
        match delivery {
            Delivery::Server => Ok((term, group)),
            Delivery::Client => {
                let message = format!(
                    "member {member} joined with delivery=client, so it must fetch records itself"
                );
                Err(Error::new(ErrorKind::InvalidRequest, message).into())
            }
        }
    }

    /// Begins a poll: settles the previous delivery, releases revoked partitions, and takes over
    /// newly assigned ones.
    async fn begin_poll(
        &self,
        call: &BeginPoll,
    ) -> Result<Result<BeginPollReply, Unsettled>, NotServed> {
        let BeginPoll { member, received, .. } = call;
        let (term, group) = self.check_server_delivery(member).await?;
        let member_state = group.member(member)?;
        let spec = member_state.spec();
        let topics = self.topic_ids(member_state.owned());
        let settled = self.with_reader(term, spec, |reader| {
            reader.polled_at_ms = Some(now_ms());
            let deliveries = &mut reader.deliveries;
            deliveries.update_topic_ids(topics);
            deliveries.retain_owned(member_state.owned());
            let is_idle = !deliveries.settle_for_poll(*received)?;
            let is_due = reader.committed.is_none_or(|last| last.elapsed() >= AUTO_COMMIT_INTERVAL);
            Ok(is_idle || is_due)
        });
        let commit_now = match settled {
            Ok(commit_now) => commit_now,
            Err(unsettled) => return Ok(Err(unsettled)),
        };
        let due = group.heartbeat(member, Some(group.generation()))?;
        if has_auto_commit(spec) && (commit_now || due == Due::Acknowledge) {
            match self.store_received(term, spec, CommitRule::Forward).await {
                Err(NotServed::Failed(error)) => {
                    // The next poll retries the commit. At worst the next owner gets the records
                    // again, so none are lost.
                    tracing::debug!(group = %self.name, %member, %error, "auto-commit failed");
                }
                result => result?,
            }
        }
        let assignment = match due {
            Due::Steady(assignment) => assignment,
            Due::Acknowledge => self.acknowledge(member, group.generation()).await?,
        };
        // The steps above may have waited while another process took over the member's id.
        self.check_not_replaced(spec)?;
        let topics = self.topic_ids(&assignment.assigned);
        // A partition whose offset is not stable yet is left for a later poll, unless the member
        // has a position in it.
        let mut readable = assignment.assigned.clone();
        let unstable: Vec<_> = self
            .context
            .coordinator
            .groups
            .with_groups(|groups| groups.unstable_partitions(self.name).cloned().collect());
        self.with_reader(term, spec, |reader| {
            reader.deliveries.update_topic_ids(topics);
            for partition in unstable.iter().filter(|tp| reader.deliveries.position(tp).is_none()) {
                readable.remove(partition);
            }
        });
        let mut stored = self.stored_offsets(&readable);
        if stored.len() < readable.len() && starts_at_latest(spec) {
            self.store_start_offsets(spec, 0).await;
            self.check_not_replaced(spec)?;
            stored = self.stored_offsets(&readable);
        }
        let start = self.with_reader(term, spec, |reader| {
            reader.deliveries.begin_poll(&readable, |tp| stored.get(tp).copied())
        });
        let reset = reset_policy(spec);
        let interval = heartbeat_interval(spec.session_timeout_ms);
        Ok(Ok(BeginPollReply { assignment, start, reset, beat_every: interval }))
    }

    /// Ends a poll by advancing the member's positions, and returns the delivery number.
    async fn end_poll(&self, call: &EndPoll) -> Result<Result<u64, Denied>, NotServed> {
        let EndPoll { member, ticket, advances, by, .. } = call;
        let (term, group) = self.check_server_delivery(member).await?;
        let spec = group.member(member)?.spec();
        let starts = advances.iter().filter(|advance| advance.before.is_none());
        if starts.clone().next().is_some() {
            // Commit the offset that the reset policy resolved to. Otherwise the next member would
            // resolve it again, and skip the records that were produced or removed in between.
            let starts = starts.map(|advance| (advance.at.clone(), advance.from));
            self.commit_for_member(spec, starts, CommitRule::Forward).await?;
        }
        self.check_not_replaced(spec)?;
        let assigned: Partitions = self.members()?.assignment(member)?.assigned;
        let delivered = self.with_reader(term, spec, |reader| {
            reader.deliveries.deliver(*ticket, advances, &assigned, *by)
        });
        if let Ok(number) = delivered
            && spec.settings.contains_key(AT_MOST_ONCE)
        {
            self.with_reader(term, spec, |reader| {
                reader.deliveries.settle(Received::Named(number))
            })
            .ok();
            self.store_received(term, spec, CommitRule::Forward).await?;
        }
        Ok(delivered)
    }

    /// Returns the current IDs of the topics of `partitions`.
    fn topic_ids(&self, partitions: &Partitions) -> BTreeMap<TopicName, Uuid> {
        let image = self.context.groups.router.image();
        let mut ids = BTreeMap::new();
        for tp in partitions {
            if !ids.contains_key(&tp.topic)
                && let Ok(topic) = image.topic(&tp.topic)
            {
                ids.insert(tp.topic.clone(), topic.id);
            }
        }
        ids
    }

    /// Returns the committed offsets of `partitions`, ignoring offsets from earlier topics of the
    /// same name.
    fn stored_offsets(&self, partitions: &Partitions) -> BTreeMap<TopicPartition, u64> {
        let image = self.context.groups.router.image();
        self.context.coordinator.groups.with_groups(|groups| {
            let Ok(offsets) = groups.offsets(self.name) else { return BTreeMap::new() };
            let stored = partitions.iter().filter_map(|tp| {
                let stored = offsets.get(tp)?;
                let is_current =
                    image.topic(&tp.topic).is_ok_and(|topic| topic.id == stored.topic_id);
                is_current.then(|| (tp.clone(), stored.offset.get()))
            });
            stored.collect_map()
        })
    }

    async fn seek(&self, call: &Seek) -> Result<(), NotServed> {
        let Seek { member, to, .. } = call;
        let (term, group) = self.check_server_delivery(member).await?;
        check_owned(&group, member, to.iter().map(|(tp, _)| tp))?;
        let spec = group.member(member)?.spec();
        let topics = self.topic_ids(group.member(member)?.owned());
        self.with_reader(term, spec, |reader| {
            reader.deliveries.update_topic_ids(topics);
            reader.deliveries.seek(to.iter().cloned());
        });
        Ok(())
    }

    async fn positions(
        &self,
        call: &GetPositions,
    ) -> Result<Vec<(TopicPartition, Option<u64>)>, NotServed> {
        let member = &call.member;
        let (term, group) = self.check_server_delivery(member).await?;
        let member_state = group.member(member)?;
        let stored = self.stored_offsets(member_state.owned());
        Ok(self.with_reader(term, member_state.spec(), |reader| {
            let position = |tp: &TopicPartition| {
                let stored = || stored.get(tp).copied();
                (tp.clone(), reader.deliveries.position(tp).or_else(stored))
            };
            member_state.owned().iter().map(position).collect()
        }))
    }
}

fn check_owned<'a>(
    group: &Group,
    member: &MemberId,
    mut partitions: impl Iterator<Item = &'a TopicPartition>,
) -> Result<(), Error> {
    match partitions.find(|tp| group.owner(tp) != Some(member)) {
        None => Ok(()),
        Some(tp) => {
            let message = format!("{tp} does not belong to member {member}");
            Err(Error::new(ErrorKind::NotOwner, message))
        }
    }
}

/// Returns a group's committed offsets, each with whether a transaction is replacing it. An unknown
/// group has none.
fn committed_offsets(
    groups: &Groups,
    name: &GroupName,
    partitions: Option<&[TopicPartition]>,
) -> Vec<(TopicPartition, Option<Committed>, bool)> {
    let offsets = groups.offsets(name).ok();
    let unstable: BTreeSet<_> = groups.unstable_partitions(name).collect();
    let row = |tp: &TopicPartition| {
        (tp.clone(), offsets.and_then(|it| it.get(tp)).cloned(), unstable.contains(tp))
    };
    match partitions {
        None => {
            // A transaction may be committing the first offset of a partition.
            let mut all = unstable.clone();
            all.extend(offsets.into_iter().flat_map(Offsets::iter).map(|(tp, _)| tp));
            all.into_iter().map(row).collect()
        }
        Some(partitions) => partitions.iter().map(row).collect(),
    }
}

/// Returns whether auto-commit is enabled for a member.
fn has_auto_commit(spec: &MemberSpec) -> bool {
    spec.settings.get(AUTO_COMMIT).is_none_or(|value| value != "false")
}

fn unexpected(applied: &Applied) -> Error {
    Error::new(
        ErrorKind::Internal,
        format!("unexpected response from the coordinator: {applied:?}"),
    )
}
