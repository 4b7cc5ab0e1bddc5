//! The supervisor task of each group. It watches openraft's state, publishes the role, purges the log, bootstraps a new
//! group, and detects when the core stops.

use super::purge::purge_point;
use super::state::Inner;
use crate::adapter::config::Types;
use crate::role::Event;
use crate::{Member, NodeId, Role};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::Term;
use tokio::time::{Instant, sleep_until};

/// How long the other voters of a new group wait for the preferred leader before they campaign.
pub(crate) const START_AFTER: Duration = Duration::from_secs(2);
/// The initial delay before the preferred leader of a new group retries its election, since other voters may open the
/// group slightly later. It doubles with each retry.
const STAND_AGAIN_AFTER: Duration = Duration::from_millis(25);
/// The delay between purge attempts. A leader postpones a purge while it is still replicating the affected entries.
const PURGE_RETRY: Duration = Duration::from_millis(500);
/// A placeholder delay for timers that are disabled.
const FAR: Duration = Duration::from_hours(24);

/// Runs until the group closes or its core stops. If `voters_are_common` was set, a new group already has its initial
/// membership.
pub(crate) async fn supervise(group: Arc<Inner>, voters: Vec<NodeId>, is_new: bool) {
    let mut metrics = group.raft.server_metrics();
    let mut watermarks = group.replica.watermark.subscribe();
    let mut start_at = start(&group, &voters, is_new).await;
    let mut purge_at = None;
    let mut first_election =
        (is_new && voters.first() == Some(&group.node)).then(FirstElection::new);
    loop {
        let event = observed(&metrics.borrow_watched());
        step(&group, event);
        let watermark = *watermarks.borrow_and_update();
        step(&group, Event::Applied { term: watermark.term });
        group.loss.look(&group.log, &group.name, watermark.applied);
        let role = *group.role.borrow();
        let taking = matches!(role, Role::Taking { .. });
        first_election.take_if(|election| election.is_over(role));
        let far = Instant::now() + FAR;
        tokio::select! {
            () = group.closing.cancelled() => break,
            changed = metrics.changed() => if changed.is_err() { break },
            changed = watermarks.changed(), if taking || group.loss.is_open() => if changed.is_err() { break },
            () = group.replica.purgeable.notified() => purge_at = purge(&group).await,
            () = sleep_until(purge_at.unwrap_or(far)), if purge_at.is_some() => {
                purge_at = purge(&group).await;
            }
            () = sleep_until(first_election.as_ref().map_or(far, |it| it.next)), if first_election.is_some() => {
                // An error means that the core has stopped, which is reported after the loop.
                drop(group.raft.elect(true).await);
                first_election = first_election.map(FirstElection::again);
            }
            () = sleep_until(start_at.unwrap_or(far)), if start_at.is_some() => {
                initialize(&group, &voters).await;
                start_at = None;
            }
        }
    }
    let term = group.role.borrow().term();
    group.role.send_replace(Role::Following { term, leader: None });
    if !group.closing.is_cancelled() {
        mark_broken(&group);
    }
}

/// The first election of a new group, at its preferred leader.
#[derive(Debug)]
struct FirstElection {
    began: Instant,
    /// The time of the next election attempt.
    next: Instant,
}

impl FirstElection {
    fn new() -> Self {
        let began = Instant::now();
        Self { began, next: began + STAND_AGAIN_AFTER }
    }

    fn again(self) -> Self {
        let next = Instant::now() + self.began.elapsed();
        Self { next, ..self }
    }

    /// Returns whether a leader was elected or the regular election timer has taken over.
    fn is_over(&self, role: Role) -> bool {
        let has_leader = match role {
            Role::Following { leader, .. } => leader.is_some(),
            Role::Electing { .. } => false,
            Role::Taking { .. } | Role::Leading { .. } => true,
        };
        has_leader || self.began.elapsed() > START_AFTER
    }
}

/// Records and logs why the core stopped. The log's error is preferred, because it is more specific than the core's.
fn mark_broken(group: &Inner) {
    let core = || match &group.raft.metrics().borrow_watched().running_state {
        Err(fatal) => fatal.to_string(),
        Ok(()) => "its Raft core panicked".to_owned(),
    };
    let why = group.log.failure().or_else(|| group.log.damage()).unwrap_or_else(core);
    group.stop(&why);
    let (id, node, name) = (group.id, group.node, &group.name);
    match group.log.fault() {
        // The node is about to exit and logs the reason once for all groups.
        _ if group.log.store_failed() => {
            tracing::debug!(group = %id, %node, "{name} stopped: {why}");
        }
        Some(fault) if fault.passes() => {
            tracing::warn!(group = %id, %node, "{name} stopped and will be reopened automatically: {why}");
        }
        Some(_) | None => tracing::error!(group = %id, %node, "{name} stopped: {why}"),
    }
}

/// Converts openraft's server state to a role event.
fn observed(metrics: &RaftServerMetrics<Types>) -> Event {
    let term = Term::new(metrics.vote.leader_id().term);
    match metrics.state {
        ServerState::Leader => Event::Wins { term },
        ServerState::Candidate => Event::Stands { term },
        ServerState::Follower | ServerState::Learner | ServerState::Shutdown => {
            Event::Follows { term, leader: metrics.current_leader.map(|id| Member::of(id).node) }
        }
    }
}

fn step(group: &Inner, event: Event) {
    let mut before = *group.role.borrow();
    let changed = group.role.send_if_modified(|role| {
        before = *role;
        *role = role.on(event);
        *role != before
    });
    if !changed {
        return;
    }
    let now = *group.role.borrow();
    // Any claims referred to the previous leader.
    group.liveness.quiescence.end();
    group.liveness.heartbeat.retract();
    if now.is_campaign() && !(before.is_campaign() && before.term() == now.term()) {
        let asked = group.liveness.heartbeat.was_asked_to_lead(now.term());
        let count = if asked { &group.tally.transfers } else { &group.tally.elections };
        count.add_one();
    }
    if let Role::Leading { term } = now {
        group.announcer.leads(&group.name, term);
    }
}

/// Bootstraps a new group immediately if this node is its preferred leader. On other voters, returns the time at which
/// to do so.
async fn start(group: &Arc<Inner>, voters: &[NodeId], is_new: bool) -> Option<Instant> {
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
        Some(_) if voters.contains(&group.node) => Some(Instant::now() + START_AFTER),
        Some(_) | None => None,
    }
}

/// Writes the initial membership, unless the group already has one.
async fn initialize(group: &Inner, voters: &[NodeId]) {
    let has_one = {
        let metrics = group.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().next().is_some()
    };
    if has_one || group.log.state().last.is_some() {
        return;
    }
    let voters: BTreeSet<u64> =
        voters.iter().map(|node| Member::founder(*node).raft_id()).collect();
    if let Err(error) = group.raft.call(|raft| async move { raft.initialize(voters).await }).await {
        // Another voter initialized the group first, with the same membership.
        tracing::debug!(group = %group.id, %error, "not initialized");
    }
}

/// Takes one step towards the purge point. Returns the time of the next check if it has not been reached.
async fn purge(group: &Arc<Inner>) -> Option<Instant> {
    let watermark = *group.replica.watermark.borrow();
    let ends = group.log.sealed_ends();
    let target = purge_point(&ends, &group.replica.checkpoints(), watermark)?.position.index;
    let purged = group.log.state().purged.map(|marker| marker.position.index);
    if purged >= Some(target) {
        return None;
    }
    group.replica.want_purge(target);
    let snapshot = group.raft.metrics().borrow_watched().snapshot.map(|last| last.index);
    let asked = if snapshot >= Some(target.get()) {
        group.raft.call(|raft| async move { raft.trigger().purge_log(target.get()).await }).await
    } else {
        group.raft.call(|raft| async move { raft.trigger().snapshot().await }).await
    };
    asked.ok().map(|()| Instant::now() + PURGE_RETRY)
}
