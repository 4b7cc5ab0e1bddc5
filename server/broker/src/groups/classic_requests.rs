//! Requests from members of classic groups. Kafka clients locate a group's coordinator themselves,
//! so these requests are never forwarded: any other broker responds that it is not the coordinator.

use super::ConsumerGroups;
use super::classic::CurrentGroup;
use super::coordinator::{Coordinator, CoordinatorContext, now_ms};
use crate::NewOffset;
use crate::routing::{LeaderRequirement, NotServed, Target};
use protocol::TopicPartition;
use server_core::coordinator::classic::{
    ClassicRejection, JoinOutcome, JoinRequest, LeaveRequest, SyncOutcome, SyncRequest,
    SyncResponse,
};
use server_core::coordinator::fencing::{FencingCommand, KafkaMember};
use server_core::coordinator::{Committer, Group, GroupName, MemberId, Rebalancer, Subscription};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Placement;
use server_core::stages::{self, Stage};
use server_core::tasks::boxed;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep, sleep_until};

/// The lowest epoch of a KIP-848 member. Epoch 0 means joining, so a member reports this one while
/// its group has had nothing to assign and is still in generation 0.
pub const FIRST_EPOCH: u32 = 1;
/// The timeout for replicating a change of a group.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a coordinator to confirm its leadership.
const LEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay between lease renewal attempts. It prevents a busy loop, because a stopped Raft group
/// fails immediately.
const LEASE_BACKOFF: Duration = Duration::from_millis(10);

/// The reason why a request from a classic member failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClassicError {
    /// Another broker coordinates the group, or none does.
    NotCoordinator,
    /// The group's state does not allow the request.
    Refused(ClassicRejection),
    /// The member is in a native group and used an outdated member epoch (KIP-848).
    StaleEpoch,
    /// The request failed with this error.
    Failed(Error),
}

/// The identity that a member of a classic group sends with its requests.
#[derive(Debug, Clone, Copy)]
pub struct ClassicSession<'a> {
    /// The member's id within its group.
    pub id: &'a str,
    /// The static member ID (`group.instance.id`), if any.
    pub instance: Option<&'a str>,
    /// The last generation that the member knows.
    pub generation: i32,
}

impl From<ClassicRejection> for ClassicError {
    fn from(error: ClassicRejection) -> Self {
        Self::Refused(error)
    }
}

impl From<NotServed> for ClassicError {
    fn from(error: NotServed) -> Self {
        match error {
            NotServed::NotLeader { .. } => Self::NotCoordinator,
            NotServed::Failed(error) | NotServed::Removed(error) => Self::Failed(error),
        }
    }
}

/// The context of one request for one group, on a coordinator that this node leads.
pub(super) struct ClassicRequestContext<'a> {
    groups: &'a ConsumerGroups,
    pub coordinator: Arc<Coordinator>,
    target: Target,
    name: &'a GroupName,
    pub term: u64,
}

impl ConsumerGroups {
    /// Returns the group's coordinator after confirming that this node leads it.
    pub(super) async fn classic_context<'a>(
        &'a self,
        name: &'a GroupName,
    ) -> Result<ClassicRequestContext<'a>, ClassicError> {
        let deadline = Instant::now() + STORE_TIMEOUT;
        let target = self.coordinator_of(name, deadline).await.map_err(ClassicError::Failed)?;
        let coordinator = self.coordinator(target.group)?;
        let context = CoordinatorContext {
            groups: self,
            coordinator: &coordinator,
            target: &target,
            deadline,
        };
        let lease_deadline = Instant::now() + LEASE_TIMEOUT;
        let mut term = context.leader_term()?;
        // Retry on a busy machine: a redirected client would only be sent back to this node.
        while coordinator.group.renew_lease(deadline).await.is_err() {
            if Instant::now() >= lease_deadline {
                let message = format!("the coordinator of group {name} cannot reach a quorum");
                return Err(ClassicError::Failed(Error::new(ErrorKind::NotReady, message)));
            }
            term = context.leader_term()?;
            sleep(LEASE_BACKOFF).await;
        }
        coordinator.confirm_clocks(term);
        Ok(ClassicRequestContext { groups: self, coordinator, target, name, term })
    }

    /// Returns the broker that currently coordinates a group, if known. Creates the coordinators if
    /// there are none, and waits briefly for an election in progress.
    #[boxed]
    pub async fn find_coordinator(&self, name: &GroupName) -> Result<Option<raft::NodeId>, Error> {
        let target = self.coordinator_of(name, Instant::now() + STORE_TIMEOUT).await?;
        let placement = Placement::new(target.group, target.candidates);
        let leaders = self.router.leaders(&[&placement], LeaderRequirement::Any).await;
        Ok(leaders.get(&placement.group).map(|(leader, _)| *leader))
    }

    /// Joins a classic group, and waits until all members have joined.
    #[boxed]
    pub async fn join_classic(
        &self,
        name: &GroupName,
        join: JoinRequest,
    ) -> Result<JoinOutcome, ClassicError> {
        let context = self.classic_context(name).await?;
        if self.check_not_queue(name).is_err()
            || context.coordinator.members(name).is_ok_and(|group| group.members().len() > 0)
        {
            return Err(ClassicRejection::Protocol.into());
        }
        let instance = join.member.instance.clone();
        match context.with_group(|group, now| group.join(join, now))? {
            JoinOutcome::Waits(id) => {
                let joined = context.wait_until(|group, now| {
                    group.check_instance(&id, instance.as_deref())?;
                    group.join_result(&id, now)
                });
                joined.await.map(JoinOutcome::Answer)
            }
            response @ JoinOutcome::Answer(_) => {
                // The next coordinator must know the new id of a static member that was restarted.
                context.store().await?;
                Ok(response)
            }
            id @ JoinOutcome::IdRequired(_) => Ok(id),
        }
    }

    /// Returns the assignment that the leader of a classic group computed for the member, once it
    /// is replicated.
    #[boxed]
    pub async fn sync_classic(
        &self,
        name: &GroupName,
        sync: SyncRequest,
    ) -> Result<SyncResponse, ClassicError> {
        let context = self.classic_context(name).await?;
        let id = sync.member_id.clone();
        let instance = sync.instance.clone();
        let generation = sync.generation;
        let (syncing, is_leader) =
            context.with_group(|group, now| (group.sync(sync, now), group.group().leader == id));
        if let SyncOutcome::Answer(response) = syncing? {
            return Ok(response);
        }
        if is_leader {
            context.store().await?;
        }
        let synced = context.wait_until(|group, now| {
            group.check_instance(&id, instance.as_deref())?;
            group.sync_result(&id, generation, now)
        });
        synced.await
    }

    /// Handles a heartbeat from a member of a classic group.
    pub async fn heartbeat_classic(
        &self,
        name: &GroupName,
        ClassicSession { id, instance, generation }: ClassicSession<'_>,
    ) -> Result<(), ClassicError> {
        let context = self.classic_context(name).await?;
        Ok(context.with_group(|group, now| group.heartbeat(id, instance, generation, now))?)
    }

    /// Removes members from a classic group, and returns the result for each.
    #[boxed]
    pub async fn leave_classic(
        &self,
        name: &GroupName,
        leaving: &[LeaveRequest],
    ) -> Result<Vec<Result<String, ClassicRejection>>, ClassicError> {
        let context = self.classic_context(name).await?;
        let results = context
            .with_group(|group, now| leaving.iter().map(|leave| group.leave(leave, now)).collect());
        context.store().await?;
        Ok(results)
    }

    /// Commits offsets for a member, or without a member if the group is empty. Returns the
    /// partitions that were skipped because another member owns them: a former owner must not
    /// rewind the new owner's offsets.
    pub async fn commit_classic(
        &self,
        name: &GroupName,
        ClassicSession { id, instance, generation }: ClassicSession<'_>,
        mut offsets: Vec<NewOffset>,
        deadline: Instant,
    ) -> Result<Vec<TopicPartition>, ClassicError> {
        let context = self.classic_context(name).await?;
        let native =
            context.coordinator.members(name).ok().filter(|group| group.members().len() > 0);
        let mut skipped = Vec::new();
        let member = if let Some(group) = native {
            let member = group.members().find(|(member, _)| member.as_str() == id);
            let (id, member) = member.ok_or(ClassicRejection::UnknownMember)?;
            let epochs = member.epoch()..=group.generation().max(FIRST_EPOCH);
            if u32::try_from(generation).is_ok_and(|epoch| !epochs.contains(&epoch)) {
                return Err(ClassicError::StaleEpoch);
            }
            let is_foreign = |at: &TopicPartition| group.owner(at).is_some_and(|owner| owner != id);
            skipped.extend(
                offsets.extract_if(.., |offset| is_foreign(&offset.at)).map(|offset| offset.at),
            );
            Some(consumer_member(&group, id, generation))
        } else {
            let mut allowed =
                context.with_group(|group, now| group.check_commit(id, instance, generation, now));
            if planted!(NoGenerationCheck) {
                allowed = Ok(());
            }
            allowed?;
            classic_member(id, instance, generation)
        };
        if offsets.is_empty() {
            return Ok(skipped);
        }
        let is_assigned = matches!(member, Some(KafkaMember::Consumer { .. }));
        let stored = match member {
            Some(member) => match context.commit(member, offsets, deadline).await {
                Err(NotServed::NotLeader { .. }) => return Err(ClassicError::NotCoordinator),
                Err(NotServed::Failed(error) | NotServed::Removed(error)) => Err(error),
                Ok(()) => Ok(()),
            },
            None => self.store_offsets(name, Committer::Nobody, offsets, deadline).await,
        };
        stored.map(|()| skipped).map_err(|error| {
            if is_assigned && error.kind == ErrorKind::StaleGeneration {
                ClassicError::StaleEpoch
            } else {
                ClassicError::Failed(error)
            }
        })
    }

    /// Checks the member that a transactional producer names with its offsets, and returns the
    /// group's coordinator and the committer. A producer may name no member, and may commit during
    /// a rebalance.
    pub(crate) async fn transactional_committer(
        &self,
        name: &GroupName,
        ClassicSession { id, instance, generation }: ClassicSession<'_>,
    ) -> Result<(Target, Option<KafkaMember>), ClassicError> {
        let context = self.classic_context(name).await?;
        let native =
            context.coordinator.members(name).ok().filter(|group| group.members().len() > 0);
        let committer = if id.is_empty() && instance.is_none() && generation < 0 {
            None
        } else if let Some(group) = native {
            let member = group.members().find(|(member, _)| member.as_str() == id);
            let (id, _) = member.ok_or(ClassicRejection::UnknownMember)?;
            Some(consumer_member(&group, id, generation))
        } else {
            match context.with_group(|group, now| group.check_commit(id, instance, generation, now))
            {
                Ok(()) | Err(ClassicRejection::Rebalancing) => {}
                Err(rejection) => return Err(rejection.into()),
            }
            classic_member(id, instance, generation)
        };
        Ok((context.target, committer))
    }

    /// Returns the subscription of a member of a native group, according to the local replica.
    pub fn local_subscription(&self, name: &GroupName, id: &str) -> Option<Subscription> {
        let group_id = self.router.image().coordinator_of(name.as_str())?.1.group;
        let group = self.coordinator(group_id).ok()?.members(name).ok()?;
        let member = group.member(&MemberId::new(id).ok()?).ok()?;
        Some(member.spec().subscription.clone())
    }

    /// Returns the groups that this node coordinates.
    pub fn coordinated_groups(&self) -> Vec<GroupName> {
        let coordinators = self.coordinators.lock();
        let led = coordinators.values().filter(|coordinator| coordinator.term().is_some());
        led.flat_map(|coordinator| coordinator.classics.all_names()).collect()
    }

    /// Returns the current state of a group. This node must be its coordinator.
    #[boxed]
    pub async fn current_group(&self, name: &GroupName) -> Result<CurrentGroup, ClassicError> {
        let context = self.classic_context(name).await?;
        let current = context.coordinator.classics.current_group(context.term, name);
        current.map_err(ClassicError::Failed)
    }
}

/// Returns the member of a classic group that a request names. A negative generation names none.
fn classic_member(id: &str, instance: Option<&str>, generation: i32) -> Option<KafkaMember> {
    let instance = instance.map(str::to_owned);
    (generation >= 0).then(|| KafkaMember::Classic { id: id.to_owned(), instance, generation })
}

/// Returns the KIP-848 member that a request names with `epoch`.
fn consumer_member(group: &Group, id: &MemberId, epoch: i32) -> KafkaMember {
    let generation = match u32::try_from(epoch) {
        Ok(FIRST_EPOCH) => Some(FIRST_EPOCH.min(group.generation())),
        epoch => epoch.ok(),
    };
    KafkaMember::Consumer { id: id.clone(), generation }
}

impl ClassicRequestContext<'_> {
    fn with_group<T>(&self, work: impl FnOnce(&mut Rebalancer, std::time::Instant) -> T) -> T {
        self.coordinator.classics.with_group(self.term, self.name, work)
    }

    async fn store(&self) -> Result<(), NotServed> {
        let deadline = Instant::now() + STORE_TIMEOUT;
        let groups = self.groups;
        let coordinator = &*self.coordinator;
        let target = &self.target;
        let context = CoordinatorContext { groups, coordinator, target, deadline };
        context.store_classic(self.term, self.name).await
    }

    /// Commits the offsets of a member, which is checked again when they are applied.
    async fn commit(
        &self,
        member: KafkaMember,
        offsets: Vec<NewOffset>,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let groups = self.groups;
        groups.check_not_queue(self.name)?;
        let (offsets, metadata_revision) = groups.bind_offsets(offsets)?;
        if let KafkaMember::Consumer { id, .. } = &member {
            let now = Instant::now().into_std();
            self.coordinator.leadership(self.term).renew_session(self.name, id, now);
        }
        let group = self.name.clone();
        let command =
            FencingCommand::Commit { group, member, offsets, metadata_revision, at_ms: now_ms() };
        let context = CoordinatorContext {
            groups,
            coordinator: &self.coordinator,
            target: &self.target,
            deadline,
        };
        Box::pin(context.execute_fencing(&command)).await.map(drop)
    }

    /// Waits until `check` yields a result. Fails if this node stops leading the coordinator.
    async fn wait_until<T>(
        &self,
        check: impl Fn(&mut Rebalancer, std::time::Instant) -> Result<Option<T>, ClassicRejection>,
    ) -> Result<T, ClassicError> {
        let mut updates = self.coordinator.classics.changes();
        let mut roles = self.coordinator.group.watch_role();
        loop {
            updates.borrow_and_update();
            roles.borrow_and_update();
            let (outcome, due) =
                self.with_group(|group, now| (check(group, now), group.next_deadline()));
            if let Some(outcome) = outcome? {
                return Ok(outcome);
            }
            if self.coordinator.term() != Some(self.term) {
                return Err(ClassicError::NotCoordinator);
            }
            let due = due.map(|due| self.coordinator.classics.wake_at(self.term, due));
            let due = due.unwrap_or_else(|| Instant::now() + STORE_TIMEOUT);
            let _stage = stages::begin(Stage::Wait, None);
            tokio::select! {
                changed = updates.changed() => if changed.is_err() {
                    return Err(ClassicError::NotCoordinator);
                },
                changed = roles.changed() => if changed.is_err() {
                    return Err(ClassicError::NotCoordinator);
                },
                () = sleep_until(due) => {}
            }
        }
    }
}
