//! The supervisor of each group. It watches openraft's state, publishes the role, purges the
//! log, bootstraps a new group, and detects when the core stops.

use super::incomplete::hand_over_continually;
use super::purger::purge_continually;
use super::state::Inner;
use crate::adapter::config::Types;
use crate::role::RoleEvent;
use crate::{Member, NodeId, NotAppended, Role};
use futures::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::Term;
use tokio::time::{Instant, sleep_until};

/// How long the other voters of a new group wait for the preferred leader before they campaign.
pub(crate) const PREFERRED_LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// The initial delay before the preferred leader of a new group retries its election, since other
/// voters may open the group slightly later. It doubles with each retry.
const ELECTION_RETRY_DELAY: Duration = Duration::from_millis(25);
/// A placeholder delay for timers that are disabled.
const FAR_FUTURE: Duration = Duration::from_hours(24);

/// Runs until the group closes or its core stops. If `voters_are_common` was set, a new group
/// already has its initial membership. `resolving` settles doubts about the end of the log.
pub(crate) async fn supervise(
    group: Arc<Inner>,
    voters: Vec<NodeId>,
    is_new: bool,
    mut resolving: BoxFuture<'static, ()>,
) {
    let mut metrics = group.raft.server_metrics();
    let mut watermarks = group.replica.watermark.subscribe();
    let mut bootstrap_at = bootstrap_or_defer(&group, &voters, is_new).await;
    let mut purging = Box::pin(purge_continually(&group));
    let mut handing_over = Box::pin(hand_over_continually(&group));
    let mut first_election =
        (is_new && voters.first() == Some(&group.node)).then(FirstElection::new);
    loop {
        let seen = metrics.borrow_and_update().clone();
        group.replica.promotions.set_voters(seen.membership_config.voter_ids());
        apply_event(&group, role_event(&seen));
        let watermark = *watermarks.borrow_and_update();
        apply_event(&group, RoleEvent::Applied { term: watermark.term });
        group.loss.check(&group.log, &group.name, watermark.applied);
        let role = *group.role.borrow();
        let is_taking_over = matches!(role, Role::Taking { .. });
        first_election.take_if(|election| election.is_over(role));
        let far_future = Instant::now() + FAR_FUTURE;
        tokio::select! {
            () = group.closing.cancelled() => break,
            changed = metrics.changed_to(move |now| has_changed(&seen, now)) => if changed.is_err() { break },
            changed = watermarks.changed(), if is_taking_over || group.loss.is_missing() => if changed.is_err() { break },
            () = &mut purging => break,
            () = &mut handing_over => break,
            () = &mut resolving => break,
            () = sleep_until(first_election.as_ref().map_or(far_future, |it| it.next_attempt)), if first_election.is_some() => {
                // An error means that the core has stopped, which is reported after the loop.
                drop(group.raft.elect(true).await);
                first_election = first_election.map(FirstElection::backoff);
            }
            () = sleep_until(bootstrap_at.unwrap_or(far_future)), if bootstrap_at.is_some() => {
                initialize(&group, &voters).await;
                bootstrap_at = None;
            }
        }
    }
    let term = group.role.borrow().term();
    group.role.send_replace(Role::Following { term, leader: None });
    if !group.closing.is_cancelled() {
        mark_broken(&group);
    }
    group.close_inbox(group.stop_reason());
}

/// The first election of a new group, at its preferred leader.
#[derive(Debug)]
struct FirstElection {
    started: Instant,
    /// The time of the next election attempt.
    next_attempt: Instant,
}

impl FirstElection {
    fn new() -> Self {
        let started = Instant::now();
        Self { started, next_attempt: started + ELECTION_RETRY_DELAY }
    }

    fn backoff(self) -> Self {
        let next_attempt = Instant::now() + self.started.elapsed();
        Self { next_attempt, ..self }
    }

    /// Returns whether a leader was elected or the regular election timer has taken over.
    fn is_over(&self, role: Role) -> bool {
        let has_leader = match role {
            Role::Following { leader, .. } => leader.is_some(),
            Role::Electing { .. } => false,
            Role::Taking { .. } | Role::Leading { .. } => true,
        };
        has_leader || self.started.elapsed() > PREFERRED_LEADER_TIMEOUT
    }
}

/// Records and logs why the core stopped. The log's error is preferred, because it is more specific
/// than the core's.
fn mark_broken(group: &Inner) {
    let core_error = || match &group.raft.metrics().borrow_watched().running_state {
        Err(fatal) => fatal.to_string(),
        Ok(()) => "its Raft core panicked".to_owned(),
    };
    let reason = group.log.failure().or_else(|| group.log.corruption()).unwrap_or_else(core_error);
    let is_damaged = group.log.fault() == Some(storage::Fault::Damaged);
    group.replica.is_stopped_by_damage.store(is_damaged, Ordering::Relaxed);
    group.stop(&reason);
    let id = group.id;
    let node = group.node;
    let name = &group.name;
    match group.log.fault() {
        // The node is about to exit and logs the reason once for all groups.
        _ if group.log.store_failed() => {
            tracing::debug!(group = %id, %node, "{name} stopped: {reason}");
        }
        Some(fault) if fault.is_transient() => {
            tracing::warn!(group = %id, %node, "{name} stopped and will be reopened automatically: {reason}");
        }
        Some(_) | None => tracing::error!(group = %id, %node, "{name} stopped: {reason}"),
    }
}

/// Returns whether the role or the membership has changed. The metrics also change with every
/// append, and waking the supervisor for that would cost each follower a wakeup per round.
fn has_changed(seen: &RaftServerMetrics<Types>, now: &RaftServerMetrics<Types>) -> bool {
    seen.vote != now.vote
        || seen.state != now.state
        || seen.current_leader != now.current_leader
        || !Arc::ptr_eq(&seen.membership_config, &now.membership_config)
}

/// Converts openraft's server state to a role event.
fn role_event(metrics: &RaftServerMetrics<Types>) -> RoleEvent {
    let term = Term::new(metrics.vote.leader_id().term);
    match metrics.state {
        ServerState::Leader => RoleEvent::WonElection { term },
        ServerState::Candidate => RoleEvent::StartedElection { term },
        ServerState::Follower | ServerState::Learner | ServerState::Shutdown => {
            RoleEvent::BecameFollower {
                term,
                leader: metrics.current_leader.map(|id| Member::from_raft_id(id).node),
            }
        }
    }
}

pub(super) fn apply_event(group: &Inner, event: RoleEvent) {
    let mut previous = *group.role.borrow();
    let changed = group.role.send_if_modified(|role| {
        previous = *role;
        *role = role.transition(event);
        if *role != previous && matches!(role, Role::Leading { .. }) {
            *group.elected_at.lock() = Instant::now();
        }
        *role != previous
    });
    if !changed {
        return;
    }
    let current = *group.role.borrow();
    if !matches!(current, Role::Leading { .. }) {
        let leader = group.liveness.leader().filter(|leader| *leader != group.node);
        group.close_inbox(NotAppended::NotLeader { leader });
    }
    // Discard the quiescence claims, because they referred to the previous leader.
    group.liveness.quiescence.interrupt();
    group.liveness.heartbeat.retract();
    if current.is_campaigning() && !(previous.is_campaigning() && previous.term() == current.term())
    {
        let is_transfer = group.liveness.heartbeat.is_transfer_election(current.term());
        let counter =
            if is_transfer { &group.counters.transfers } else { &group.counters.elections };
        counter.increment();
    }
    if let Role::Leading { term } = current {
        group.divergence.record_leadership();
        group.leadership_logger.record_elected(&group.name, term);
    }
}

/// Bootstraps a new group immediately if this node is its preferred leader. On other voters,
/// returns the time at which to do so.
async fn bootstrap_or_defer(
    group: &Arc<Inner>,
    voters: &[NodeId],
    is_new: bool,
) -> Option<Instant> {
    match voters.first() {
        Some(preferred) if *preferred == group.node => {
            if is_new {
                // An error means that the core has stopped, which `supervise` reports.
                drop(group.raft.elect(false).await);
            } else {
                initialize(group, voters).await;
            }
            None
        }
        Some(_) if voters.contains(&group.node) => Some(Instant::now() + PREFERRED_LEADER_TIMEOUT),
        Some(_) | None => None,
    }
}

/// Writes the initial membership, unless the group already has one.
async fn initialize(group: &Inner, voters: &[NodeId]) {
    let has_membership = {
        let metrics = group.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().next().is_some()
    };
    if has_membership || group.log.state().last.is_some() {
        return;
    }
    let voters: BTreeSet<u64> =
        voters.iter().map(|node| Member::initial(*node).raft_id()).collect();
    if let Err(error) = group.raft.call(|raft| async move { raft.initialize(voters).await }).await {
        // Another voter initialized the group first, with the same membership.
        tracing::debug!(group = %group.id, %error, "not initialized");
    }
}
