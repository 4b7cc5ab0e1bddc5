//! Requests from members of classic groups. Kafka clients locate a group's coordinator themselves, so these requests
//! are never forwarded: any other broker responds that it is not the coordinator.

use super::ConsumerGroups;
use super::classic::GroupNow;
use super::coordinator::{Coordinator, CoordinatorContext};
use crate::broker::NewOffset;
use crate::broker::routing::{NotServed, Target, WantedLeader};
use crate::coordinator::classic::{
    JoinRequest, Joining, LeaveRequest, Refused, SyncAnswer, SyncRequest, Syncing,
};
use crate::coordinator::{Committer, GroupName, MemberId, Rebalancer, Subscription};
use crate::error::{Error, ErrorKind};
use crate::metadata::Placement;
use crate::stages::{self, Stage};
use protocol::TopicPartition;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep, sleep_until};

/// The lowest epoch of a KIP-848 member. Epoch 0 means joining, so a member reports this one while its group has had
/// nothing to assign and is still in generation 0.
pub(crate) const FIRST_EPOCH: u32 = 1;
/// The timeout for replicating a change of a group.
const STORE_PATIENCE: Duration = Duration::from_secs(5);
/// The timeout for a coordinator to confirm its leadership.
const LEASE_PATIENCE: Duration = Duration::from_secs(2);
/// The delay between lease renewal attempts. It prevents a busy loop, because a stopped Raft group fails immediately.
const LEASE_AGAIN: Duration = Duration::from_millis(10);

/// The reason why a request from a classic member failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClassicError {
    /// Another broker coordinates the group, or none does.
    NotCoordinator,
    /// The group's state does not allow the request.
    Refused(Refused),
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

impl From<Refused> for ClassicError {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

impl From<NotServed> for ClassicError {
    fn from(why: NotServed) -> Self {
        match why {
            NotServed::NotLeader { .. } => Self::NotCoordinator,
            NotServed::Failed(error) | NotServed::Removed(error) => Self::Failed(error),
        }
    }
}

/// The context of one request for one group, on a coordinator that this node leads.
struct ClassicRequestContext<'a> {
    groups: &'a ConsumerGroups,
    coordinator: Arc<Coordinator>,
    target: Target,
    name: &'a GroupName,
    term: u64,
}

impl ConsumerGroups {
    /// Returns the group's coordinator after confirming that this node leads it.
    async fn led_here<'a>(
        &'a self,
        name: &'a GroupName,
    ) -> Result<ClassicRequestContext<'a>, ClassicError> {
        let deadline = Instant::now() + STORE_PATIENCE;
        let target = self.coordinator_of(name, deadline).await.map_err(ClassicError::Failed)?;
        let coordinator = self.coordinator(target.group)?;
        let session = CoordinatorContext {
            groups: self,
            coordinator: &coordinator,
            target: &target,
            deadline,
        };
        let confirmed_by = Instant::now() + LEASE_PATIENCE;
        let mut term = session.leads()?;
        // Retry on a busy machine: a redirected client would only be sent back to this node.
        while coordinator.group.renew_lease(deadline).await.is_err() {
            if Instant::now() >= confirmed_by {
                let message = format!("the coordinator of group {name} cannot reach a quorum");
                return Err(ClassicError::Failed(Error::new(ErrorKind::NotReady, message)));
            }
            term = session.leads()?;
            sleep(LEASE_AGAIN).await;
        }
        coordinator.confirm_clocks(term);
        Ok(ClassicRequestContext { groups: self, coordinator, target, name, term })
    }

    /// Returns the broker that currently coordinates a group, if known. Creates the coordinators if there are none, and
    /// waits briefly for an election in progress.
    pub async fn coordinator_now(&self, name: &GroupName) -> Result<Option<raft::NodeId>, Error> {
        let target = self.coordinator_of(name, Instant::now() + STORE_PATIENCE).await?;
        let placed = Placement::new(target.group, target.candidates);
        let leaders = self.router.leaders(&[&placed], WantedLeader::Any).await;
        Ok(leaders.get(&placed.group).map(|(leader, _)| *leader))
    }

    /// Joins a classic group, and waits until all members have joined.
    pub async fn join_classic(
        &self,
        name: &GroupName,
        join: JoinRequest,
    ) -> Result<Joining, ClassicError> {
        let here = self.led_here(name).await?;
        if here.coordinator.members(name).is_ok_and(|group| group.members().len() > 0) {
            return Err(Refused::Protocol.into());
        }
        let instance = join.member.instance.clone();
        match here.with(|group, now| group.join(join, now))? {
            Joining::Waits(id) => {
                let joined = here.until(|group, now| {
                    group.check_instance(&id, instance.as_deref())?;
                    group.join_result(&id, now)
                });
                joined.await.map(Joining::Answer)
            }
            answer @ Joining::Answer(_) => {
                // The next coordinator must know the new id of a static member that was restarted.
                here.store().await?;
                Ok(answer)
            }
            id @ Joining::IdRequired(_) => Ok(id),
        }
    }

    /// Returns the assignment that the leader of a classic group computed for the member, once it is replicated.
    pub async fn sync_classic(
        &self,
        name: &GroupName,
        sync: SyncRequest,
    ) -> Result<SyncAnswer, ClassicError> {
        let here = self.led_here(name).await?;
        let (id, instance) = (sync.member_id.clone(), sync.instance.clone());
        let generation = sync.generation;
        let (syncing, leads) =
            here.with(|group, now| (group.sync(sync, now), group.group().leader == id));
        if let Syncing::Answer(answer) = syncing? {
            return Ok(answer);
        }
        if leads {
            here.store().await?;
        }
        let synced = here.until(|group, now| {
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
        let here = self.led_here(name).await?;
        Ok(here.with(|group, now| group.heartbeat(id, instance, generation, now))?)
    }

    /// Removes members from a classic group, and returns the result for each.
    pub async fn leave_classic(
        &self,
        name: &GroupName,
        leaving: &[LeaveRequest],
    ) -> Result<Vec<Result<String, Refused>>, ClassicError> {
        let here = self.led_here(name).await?;
        let left =
            here.with(|group, now| leaving.iter().map(|leave| group.leave(leave, now)).collect());
        here.store().await?;
        Ok(left)
    }

    /// Commits offsets for a member, or without a member if the group is empty. Returns the partitions that were
    /// skipped because the member does not own them: a former owner must not rewind the new owner's offsets.
    pub async fn commit_classic(
        &self,
        name: &GroupName,
        ClassicSession { id, instance, generation }: ClassicSession<'_>,
        mut offsets: Vec<NewOffset>,
        deadline: Instant,
    ) -> Result<Vec<TopicPartition>, ClassicError> {
        let here = self.led_here(name).await?;
        let native = here.coordinator.members(name).ok().filter(|group| group.members().len() > 0);
        let mut refused = Vec::new();
        let by = if let Some(group) = native {
            let member = group.members().find(|(member, _)| member.as_str() == id);
            let (id, member) = member.ok_or(Refused::UnknownMember)?;
            let generation = u32::try_from(generation).ok();
            let epochs = member.epoch()..=group.generation().max(FIRST_EPOCH);
            if generation.is_some_and(|said| !epochs.contains(&said)) {
                return Err(ClassicError::StaleEpoch);
            }
            let lost = offsets.extract_if(.., |offset| !member.owned().contains(&offset.at));
            refused.extend(lost.map(|offset| offset.at));
            Committer::Member { id: id.clone(), generation }
        } else {
            let allowed = here.with(|group, now| group.check_commit(id, instance, generation, now));
            if !planted!(NoGenerationCheck) {
                allowed?;
            }
            match generation {
                generation if generation < 0 => Committer::Nobody,
                generation => Committer::Classic { generation },
            }
        };
        if offsets.is_empty() {
            return Ok(refused);
        }
        let is_assigned = matches!(by, Committer::Member { .. });
        let stored = self.store_offsets(name, by, offsets, deadline).await;
        stored.map(|()| refused).map_err(|error| {
            if is_assigned && error.kind == ErrorKind::StaleGeneration {
                ClassicError::StaleEpoch
            } else {
                ClassicError::Failed(error)
            }
        })
    }

    /// Returns the subscription of a member of a native group, according to the local replica.
    pub(crate) fn subscription_here(&self, name: &GroupName, id: &str) -> Option<Subscription> {
        let placed = self.router.image().coordinator_of(name.as_str())?.1.group;
        let group = self.coordinator(placed).ok()?.members(name).ok()?;
        let member = group.member(&MemberId::new(id).ok()?).ok()?;
        Some(member.spec().subscription.clone())
    }

    /// Returns the groups that this node coordinates.
    pub fn coordinated_here(&self) -> Vec<GroupName> {
        let coordinators = self.coordinators.lock();
        let led = coordinators.values().filter(|coordinator| coordinator.term().is_some());
        led.flat_map(|coordinator| coordinator.classics.all_names()).collect()
    }

    /// Returns the current state of a group. This node must be its coordinator.
    pub async fn group_now(&self, name: &GroupName) -> Result<GroupNow, ClassicError> {
        let here = self.led_here(name).await?;
        let now = here.coordinator.classics.group_now(here.term, name);
        now.map_err(ClassicError::Failed)
    }
}

impl ClassicRequestContext<'_> {
    fn with<T>(&self, work: impl FnOnce(&mut Rebalancer, std::time::Instant) -> T) -> T {
        self.coordinator.classics.with(self.term, self.name, work)
    }

    async fn store(&self) -> Result<(), NotServed> {
        let deadline = Instant::now() + STORE_PATIENCE;
        let (groups, coordinator, target) = (self.groups, &*self.coordinator, &self.target);
        let session = CoordinatorContext { groups, coordinator, target, deadline };
        session.store_classic(self.term, self.name).await
    }

    /// Waits until `look` yields a result. Fails if this node stops leading the coordinator.
    async fn until<T>(
        &self,
        look: impl Fn(&mut Rebalancer, std::time::Instant) -> Result<Option<T>, Refused>,
    ) -> Result<T, ClassicError> {
        let mut changes = self.coordinator.classics.changes();
        let mut roles = self.coordinator.group.watch_role();
        loop {
            changes.borrow_and_update();
            roles.borrow_and_update();
            let (found, due) = self.with(|group, now| (look(group, now), group.next()));
            if let Some(found) = found? {
                return Ok(found);
            }
            if self.coordinator.term() != Some(self.term) {
                return Err(ClassicError::NotCoordinator);
            }
            let due = due.map(|due| self.coordinator.classics.wake_at(self.term, due));
            let due = due.unwrap_or_else(|| Instant::now() + STORE_PATIENCE);
            let _waits = stages::begin(Stage::Wait, None);
            tokio::select! {
                told = changes.changed() => if told.is_err() {
                    return Err(ClassicError::NotCoordinator);
                },
                told = roles.changed() => if told.is_err() {
                    return Err(ClassicError::NotCoordinator);
                },
                () = sleep_until(due) => {}
            }
        }
    }
}
