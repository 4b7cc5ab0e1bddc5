//! A coordinator of consumer groups on this node: its replica, and the timers that its leader runs.
//!
//! Every replicated state change is a command. Only the leader decides when a timed command is due,
//! by its own clock, and proposes it. The proposals of a deposed leader fail.

use super::ConsumerGroups;
use super::classic::ClassicGroups;
use super::expected_growth::ExpectedGrowth;
use crate::routing::METADATA_TIMEOUT;
use crate::routing::{NotServed, Target};
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream;
use jiff::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use protocol::TopicPartition;
use raft::{Group, GroupId, GroupSpec, Ordered, Proposal, Role};
use server_core::coordinator::clock::CONFIRM_INTERVAL;
use server_core::coordinator::fencing::FencingCommand;
use server_core::coordinator::groups::MEMORY_BYTES_MAX as GROUPS_BYTES_MAX;
use server_core::coordinator::limits::SHARE_MEMBERS_BYTES_MAX;
use server_core::coordinator::machine::entry_with_resets;
use server_core::coordinator::{
    Applied, ApplyResult, Catalog, Command, Committer, CoordinatorMachine, Delivery,
    Group as Members, GroupName, Groups, GroupsReader, Leadership, Member, Moment, OffsetCommit,
    Topics, TransactionsReader,
};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::stages::{self, Stage, propose};
use server_core::tasks::boxed;
use server_core::transaction::Gate;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use storage::{MemoryPart, planted};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep_until, timeout_at};

/// The term of a group's first leader.
const FIRST_TERM: u64 = 1;
/// Changes within this interval are processed together, which bounds the cost of many small
/// commits.
pub(super) const COALESCE_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout of a timer-driven command.
const TIMER_COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of timer-driven commands that are proposed concurrently.
const COMMANDS_IN_FLIGHT_MAX: usize = 16;
/// The delay before a failed command is retried.
pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// The replica of one coordinator.
pub struct Coordinator {
    pub group: Group,
    /// The committed state of the coordinator's groups.
    pub groups: GroupsReader,
    /// The committed state of its transactions.
    transactions: TransactionsReader,
    leadership: Mutex<Leadership>,
    /// The in-memory state of the classic groups, used while this node is the leader.
    pub(super) classics: ClassicGroups,
    /// Wakes the session clock when a share group may have gained a member.
    pub(super) share_changed: Notify,
    /// Orders the offsets of transactions and their ends.
    pub gate: Arc<Gate>,
    /// Has one permit, held by the request that evicts empty groups.
    eviction_lock: Semaphore,
    /// Counts the rounds of evictions.
    evictions: AtomicU64,
    pub(super) expected_growth: Mutex<ExpectedGrowth>,
}

impl Coordinator {
    fn new(
        group: Group,
        groups: GroupsReader,
        transactions: TransactionsReader,
        first_delay: Duration,
    ) -> Self {
        let classics = ClassicGroups::new(groups.clone(), first_delay);
        let eviction_lock = Semaphore::new(1);
        let evictions = AtomicU64::new(0);
        let leadership = Mutex::default();
        let gate = Arc::default();
        let share_changed = Notify::new();
        Self {
            group,
            groups,
            transactions,
            leadership,
            classics,
            share_changed,
            gate,
            eviction_lock,
            evictions,
            expected_growth: Mutex::default(),
        }
    }

    /// Returns a group with its current members, or an error if the group is unknown.
    pub fn members(&self, name: &GroupName) -> Result<Arc<Members>, Error> {
        self.groups.group(name)
    }

    /// Returns the current term if this replica is the leader.
    pub fn term(&self) -> Option<u64> {
        match self.group.role() {
            Role::Leading { term } => Some(term.get()),
            Role::Following { .. } | Role::Electing { .. } | Role::Taking { .. } => None,
        }
    }

    /// Returns the unreplicated state that the leader keeps for `term`.
    pub(super) fn leadership(&self, term: u64) -> MutexGuard<'_, Leadership> {
        let mut leadership = self.leadership.lock();
        leadership.enter_term(term);
        if term > FIRST_TERM {
            leadership.share_groups.taken_over_at.get_or_insert_with(|| Instant::now().into_std());
        }
        leadership
    }

    /// Records that this leader can serve its members now, so that their sessions keep running.
    pub(super) fn confirm_clocks(&self, term: u64) {
        let now = Instant::now().into_std();
        self.leadership(term).clock().confirm(now);
        self.classics.confirm(term, now);
    }

    fn has_members(&self) -> bool {
        self.groups
            .with_groups(|groups| groups.iter().any(|(_, group, _)| group.members().len() > 0))
            || !self.classics.names().is_empty()
            || !self.leadership.lock().share_groups.is_empty()
    }

    fn expire_share_members(&self, term: u64) {
        let mut leadership = self.leadership(term);
        let now = leadership.clock().read(Instant::now().into_std());
        leadership.share_groups.expire(now);
    }

    /// Confirms the quorum regularly while this node leads groups with members. Runs as long as the
    /// replica.
    async fn run_session_clock(self: Arc<Self>) {
        let mut roles = self.group.watch_role();
        let mut memberships = self.groups.changes();
        let mut classics = self.classics.changes();
        loop {
            roles.borrow_and_update();
            memberships.borrow_and_update();
            classics.borrow_and_update();
            let term = self.term();
            if let Some(term) = term {
                // The first call in a term records the time at which this node became the leader.
                drop(self.leadership(term));
            }
            let Some(term) = term.filter(|_| self.has_members()) else {
                let changed = tokio::select! {
                    changed = roles.changed() => changed,
                    changed = memberships.changed(), if term.is_some() => changed,
                    changed = classics.changed(), if term.is_some() => changed,
                    () = self.share_changed.notified() => Ok(()),
                };
                if changed.is_err() {
                    return;
                }
                continue;
            };
            self.expire_share_members(term);
            let started_at = Instant::now();
            let confirmed = self.leadership(term).clock().confirmed_at().map(Instant::from_std);
            let next = match confirmed.map(|confirmed| confirmed + CONFIRM_INTERVAL) {
                Some(next) if started_at < next => next,
                // The first confirmation only starts the clocks, and the election has just shown a
                // quorum.
                None => {
                    self.confirm_clocks(term);
                    continue;
                }
                Some(_) => {
                    if self.group.linearize(started_at + TIMER_COMMAND_TIMEOUT).await.is_ok() {
                        self.confirm_clocks(term);
                    }
                    started_at + CONFIRM_INTERVAL
                }
            };
            tokio::select! {
                changed = roles.changed() => if changed.is_err() { return },
                () = sleep_until(next) => {}
            }
        }
    }
}

/// Returns the current time in milliseconds since the Unix epoch.
pub(super) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// The context of one request or one timer tick on a local coordinator.
#[derive(Clone, Copy)]
pub(super) struct CoordinatorContext<'a> {
    pub groups: &'a ConsumerGroups,
    pub coordinator: &'a Coordinator,
    pub target: &'a Target,
    pub deadline: Instant,
}

impl CoordinatorContext<'_> {
    /// Returns the term in which this node leads the coordinator, or an error that names the
    /// leader.
    pub(super) fn leader_term(&self) -> Result<u64, NotServed> {
        let term = self.coordinator.term();
        term.ok_or_else(|| self.groups.router.not_leader(self.coordinator.group.leader()))
    }

    /// Confirms that this node still leads the coordinator and has applied everything that was
    /// committed before the call.
    pub(super) async fn confirm_leadership(&self) -> Result<u64, NotServed> {
        let term = self.leader_term()?;
        let _stage = stages::begin(Stage::Confirm, Some(self.coordinator.group.id()));
        match self.coordinator.group.linearize(self.deadline).await {
            Ok(_) if self.coordinator.term() == Some(term) => {
                self.coordinator.confirm_clocks(term);
                Ok(term)
            }
            Ok(_) => Err(self.groups.router.not_leader(self.coordinator.group.leader())),
            Err(error) => Err(self.groups.router.confirmation_error(self.target, error)),
        }
    }

    /// Proposes a command and returns its result. If the coordinator is full, evicts empty groups
    /// without offsets and retries.
    pub(super) async fn execute(&self, command: &Command) -> Result<Applied, NotServed> {
        self.execute_entry(|| self.propose(command)).await
    }

    /// Executes a command of the extended format.
    pub(super) async fn execute_fencing(
        &self,
        command: &FencingCommand,
    ) -> Result<Applied, NotServed> {
        self.execute_entry(|| self.propose_entry(command.encode(), None)).await
    }

    async fn execute_entry<F: Future<Output = Result<Applied, NotServed>>>(
        &self,
        propose: impl Fn() -> F,
    ) -> Result<Applied, NotServed> {
        loop {
            let evictions = self.coordinator.evictions.load(Ordering::Relaxed);
            let result = propose().await;
            let is_full = matches!(&result, Err(NotServed::Failed(error)) if error.kind == ErrorKind::GroupFull);
            if !is_full || !Box::pin(self.evict_vacant(evictions)).await? {
                return result;
            }
        }
    }

    async fn propose(&self, command: &Command) -> Result<Applied, NotServed> {
        self.propose_ordered(command, None).await
    }

    /// Proposes a command once, in the given order relative to other proposals.
    pub(super) async fn propose_ordered(
        &self,
        command: &Command,
        ordered: Option<Ordered>,
    ) -> Result<Applied, NotServed> {
        self.coordinator.groups.with_groups(|groups| groups.check_proposal(command))?;
        self.propose_entry(storage::codec::encode(command), ordered).await
    }

    /// Proposes an encoded command once.
    pub(super) async fn propose_entry(
        &self,
        command: Vec<u8>,
        ordered: Option<Ordered>,
    ) -> Result<Applied, NotServed> {
        let proposal = Proposal::command(entry_with_resets(command));
        let outcome = propose(&self.coordinator.group, proposal, ordered, self.deadline).await;
        let appended = self.groups.router.check_appended(self.target, outcome)?;
        let response: ApplyResult = storage::codec::decode(&appended.answer).map_err(|error| {
            let message = format!("{}: cannot decode its response: {error}", self.target.name);
            Error::new(ErrorKind::Internal, message)
        })?;
        response.map_err(NotServed::Failed)
    }

    /// Rejects the offsets of a polling member that has not polled since their topic was recreated.
    pub(super) fn check_same_topics(
        &self,
        name: &GroupName,
        by: &Committer,
        offsets: &[OffsetCommit],
    ) -> Result<(), NotServed> {
        let Committer::Member { id, .. } = by else { return Ok(()) };
        let term = self.leader_term()?;
        // The commit itself reports an unknown group or member.
        let Ok(group) = self.coordinator.members(name) else { return Ok(()) };
        let spec = group.member(id).map(Member::spec);
        let Some(spec) = spec.ok().filter(|spec| spec.delivery == Delivery::Server) else {
            return Ok(());
        };
        let mut leadership = self.coordinator.leadership(term);
        let deliveries = &leadership.reader(name, spec).deliveries;
        for OffsetCommit { partition: TopicPartition { topic, .. }, topic_id, .. } in offsets {
            if deliveries.has_read_other_topic(topic, *topic_id) {
                let message =
                    format!("topic {topic} was deleted and recreated since the last poll of {id}");
                return Err(Error::new(ErrorKind::UnknownTopic, message).into());
            }
        }
        Ok(())
    }

    /// Records that a member has the records below the offsets that it has just committed. They are
    /// not delivered again, even if the node that sent them can no longer confirm that.
    pub(super) fn confirm_deliveries(
        &self,
        term: u64,
        name: &GroupName,
        by: &Committer,
        offsets: &[OffsetCommit],
    ) {
        if planted!(RewindPastCommit) {
            return;
        }
        let Committer::Member { id, .. } = by else { return };
        let Ok(group) = self.coordinator.members(name) else { return };
        // The member may have been replaced since the commit was applied.
        if group.check_commit(by, std::iter::empty()).is_err() {
            return;
        }
        let spec = group.member(id).map(Member::spec);
        let Some(spec) = spec.ok().filter(|spec| spec.delivery == Delivery::Server) else { return };
        let mut leadership = self.coordinator.leadership(term);
        let deliveries = &mut leadership.reader(name, spec).deliveries;
        for row in offsets {
            deliveries.confirm(&row.partition, row.offset.get());
        }
    }

    /// Returns the group whose offsets a command removes although they have not expired.
    fn evicted_by(&self, command: &Command, retention: Duration, now_ms: i64) -> Option<GroupName> {
        let Command::Abandon { group, idle_since_ms } = command else { return None };
        let idle_ms = u128::try_from(now_ms.saturating_sub(*idle_since_ms)).unwrap_or(0);
        let has_expired = !retention.is_zero() && idle_ms >= retention.as_millis();
        let has_offsets =
            |groups: &Groups| groups.offsets(group).is_ok_and(|offsets| !offsets.is_empty());
        (!has_expired && self.coordinator.groups.with_groups(has_offsets)).then(|| group.clone())
    }

    /// Removes the oldest groups that have neither members nor offsets, unless another request has
    /// done so since the count of evictions was `evictions`. Returns whether capacity may have been
    /// freed.
    async fn evict_vacant(&self, evictions: u64) -> Result<bool, NotServed> {
        let Ok(_permit) = timeout_at(self.deadline, self.coordinator.eviction_lock.acquire()).await
        else {
            let message = format!("{} is removing empty groups; retry", self.target.name);
            return Err(Error::new(ErrorKind::NotReady, message).into());
        };
        if self.coordinator.evictions.load(Ordering::Relaxed) != evictions {
            return Ok(true);
        }
        let commands: Vec<Command> = self.coordinator.groups.with_groups(|groups| {
            let abandon = |(idle_since_ms, group): (i64, &GroupName)| Command::Abandon {
                group: group.clone(),
                idle_since_ms,
            };
            groups.vacant().into_iter().take(COMMANDS_IN_FLIGHT_MAX).map(abandon).collect()
        });
        let proposals: Vec<_> = commands.iter().map(|command| self.propose(command)).collect();
        if try_join_all(proposals).await?.is_empty() {
            return Ok(false);
        }
        self.coordinator.evictions.fetch_add(1, Ordering::Relaxed);
        Ok(true)
    }
}

impl ConsumerGroups {
    /// Opens a coordinator's replica and starts its timer tasks, which run until it is closed.
    /// Returns the replica and its transactions.
    #[boxed]
    pub async fn open(self: Arc<Self>, spec: GroupSpec) -> io::Result<(Group, TransactionsReader)> {
        let id = spec.id;
        let (machine, groups) = CoordinatorMachine::new();
        let transactions = machine.transactions();
        let group = self.router.node().open(spec, Box::new(machine)).await?;
        let coordinator = Arc::new(Coordinator::new(
            group.clone(),
            groups,
            transactions.clone(),
            self.rebalance_delay,
        ));
        let mut coordinators = self.coordinators.lock();
        coordinators.insert(id, Arc::clone(&coordinator));
        drop(coordinators);
        self.tasks.spawn("coordinator sessions", Arc::clone(&coordinator).run_session_clock());
        self.tasks.spawn("coordinator", Arc::clone(&self).run_timers(coordinator));
        Ok((group, transactions))
    }

    /// Drops a coordinator whose replica was removed from this node.
    pub fn remove_coordinator(&self, group: GroupId) {
        self.coordinators.lock().remove(&group);
    }

    /// Returns a coordinator whose replica is open on this node.
    pub fn coordinator(&self, group: GroupId) -> Result<Arc<Coordinator>, NotServed> {
        let coordinators = self.coordinators.lock();
        coordinators.get(&group).cloned().ok_or_else(NotServed::no_leader)
    }

    /// Returns the state of the coordinators that have a replica on this node.
    pub fn local_states(&self) -> Vec<(GroupId, GroupsReader, TransactionsReader)> {
        let coordinators = self.coordinators.lock();
        let states = coordinators.iter();
        states.map(|(id, it)| (*id, it.groups.clone(), it.transactions.clone())).collect()
    }

    /// Returns the memory used by the groups of the local coordinators and by the poll receipts.
    pub fn memory(&self) -> [MemoryPart; 2] {
        let coordinators = self.coordinators.lock();
        let bytes = coordinators
            .values()
            .map(|open| {
                let share_bytes = open.leadership.lock().share_groups.bytes();
                share_bytes + open.groups.with_groups(Groups::memory_bytes)
            })
            .sum();
        let limit = coordinators.len() * (GROUPS_BYTES_MAX + SHARE_MEMBERS_BYTES_MAX);
        [MemoryPart::new("consumer_groups", bytes, limit), self.receipts.memory()]
    }

    /// Runs a coordinator's timers while this node leads it. Runs for the lifetime of the replica.
    async fn run_timers(self: Arc<Self>, coordinator: Arc<Coordinator>) {
        let mut roles = coordinator.group.watch_role();
        let mut memberships = coordinator.groups.changes();
        let mut classics = coordinator.classics.changes();
        let mut images = self.router.images();
        let mut settings = self.live.subscribe();
        let mut topics = Topics::default();
        loop {
            roles.borrow_and_update();
            memberships.borrow_and_update();
            classics.borrow_and_update();
            settings.borrow_and_update();
            let image = Arc::clone(&images.borrow_and_update());
            let mut wake_at = None;
            if let Some(term) = coordinator.term() {
                if topics.revision != image.revision() {
                    topics = Topics::of(&image);
                }
                wake_at = self.tick(&coordinator, term, &topics).await;
            }
            let checked_at = Instant::now();
            tokio::select! {
                changed = roles.changed() => if changed.is_err() { return },
                changed = memberships.changed() => if changed.is_err() { return },
                changed = classics.changed() => if changed.is_err() { return },
                changed = images.changed() => if changed.is_err() { return },
                changed = settings.changed() => if changed.is_err() { return },
                () = sleep_until(wake_at.unwrap_or(checked_at)), if wake_at.is_some() => {}
            }
            sleep_until(checked_at + COALESCE_INTERVAL).await;
        }
    }

    /// Proposes the commands that are due, and returns when to check again.
    async fn tick(&self, coordinator: &Coordinator, term: u64, topics: &Topics) -> Option<Instant> {
        let now = Instant::now();
        let moment = Moment { now: now.into_std(), ms: self.cluster.liveness().now_ms() };
        let retention = self.live.current().offset_retention;
        let catalog = Catalog { topics, visibility: &self.acls };
        let mut due = coordinator.groups.with_groups(|groups| {
            let mut leadership = coordinator.leadership(term);
            leadership.set_retention(retention);
            leadership.running_time.clone_from(self.router.image().running_time());
            leadership.due_within(groups, catalog, moment, self.rebalance_delay)
        });
        // An old retention may have been raised since, and a wrong clock makes every offset old.
        let may_expire = self.cluster.liveness().has_compared_clocks()
            && (due.commands.iter().all(|command| expiring_group(command).is_none())
                || self.is_retention_current(retention).await);
        // The members that join a classic group would lose the offsets that they are about to
        // fetch.
        due.commands.retain(|command| {
            expiring_group(command)
                .is_none_or(|group| may_expire && !coordinator.classics.is_rebalancing(term, group))
        });
        let group = coordinator.group.id();
        let target = Target { group, name: self.router.name_of(group), candidates: Vec::new() };
        let deadline = Instant::now() + TIMER_COMMAND_TIMEOUT;
        let context = CoordinatorContext { groups: self, coordinator, target: &target, deadline };
        let mut outcome = stream::iter(due.commands)
            .map(|command| async move {
                if let Command::Assign { group, .. } = &command {
                    // Store the start offsets first, because an assigned partition no longer counts
                    // as new.
                    match context.store_starts(group, None, topics).await {
                        Err(NotServed::Failed(error)) if error.kind == ErrorKind::GroupFull => {
                            // The member then starts at the end that the log has when it first
                            // reads.
                            tracing::warn!(%group, %error, "cannot store the group's start offsets");
                        }
                        outcome => outcome?,
                    }
                }
                let evicted = context.evicted_by(&command, retention, moment.ms);
                let applied = context.execute(&command).await?;
                if let Some(group) = evicted.filter(|_| applied == Applied::Done) {
                    let text = format!(
                        "group {group} and its offsets were deleted, because it had been idle the \
                         longest in the nearly full {}",
                        context.target.name
                    );
                    tracing::warn!("{text}");
                    self.replicas.remote_tier().add_event("group-evicted", text);
                }
                Ok::<_, NotServed>(())
            })
            .in_any_order(COMMANDS_IN_FLIGHT_MAX);
        let mut all_succeeded = true;
        while let Some(outcome) = outcome.next().await {
            if let Err(error) = outcome {
                tracing::debug!(%group, why = ?error, "a timer-driven command failed");
                all_succeeded = false;
            }
        }
        let retry = (!all_succeeded || !may_expire).then(|| Instant::now() + RETRY_BACKOFF);
        let classics = context.tick_classics(term).await;
        due.next.map(Instant::from_std).into_iter().chain(retry).chain(classics).min()
    }

    async fn is_retention_current(&self, retention: Duration) -> bool {
        let image = self.router.confirm_image(Instant::now() + METADATA_TIMEOUT).await;
        image.is_ok_and(|image| self.cluster.config_of(&image).offset_retention == retention)
    }
}

/// Returns the group whose offsets a command deletes because of their age.
fn expiring_group(command: &Command) -> Option<&GroupName> {
    if let Command::Abandon { group, .. } | Command::ExpireOffsets { group, .. } = command {
        Some(group)
    } else {
        None
    }
}
