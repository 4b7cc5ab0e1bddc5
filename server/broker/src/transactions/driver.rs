//! The background work of a coordinator's leader: writes markers, aborts transactions that have
//! timed out, and expires unused ids. An idle coordinator proposes nothing, so that its group can
//! become quiescent.
//!
//! A transaction ends in three steps: its decision is replicated, every participant commits a
//! marker, and `Complete` is replicated. Only the leader's memory records the second step, so a new
//! leader sends the markers again. A participant ignores the marker of a transaction that it has
//! already ended.

use super::Transactions;
use super::calls::EndParticipant;
use super::coordinator::{Coordinator, Leadership};
use crate::routing::METADATA_TIMEOUT;
use crate::routing::{NotServed, Serve, Target};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::{self, FuturesUnordered};
use raft::GroupId;
use server_core::coordinator::transactions::{
    AbortCause, Action, Producer, Transactions as CoordinatorState,
};
use server_core::error::{Error, ErrorKind};
use server_core::transaction::TransactionalId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

/// The interval between checks of timeouts while a coordinator has active transactions.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum interval between checks for expired ids.
const EXPIRY_INTERVAL_MAX: Duration = Duration::from_mins(10);
/// The timeout of a timer's command, and of one attempt to write a marker.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before the markers that failed are sent again.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The minimum time that a transaction gets from a new leader, in which its producer can reconnect
/// and commit.
const TAKEOVER_GRACE: Duration = Duration::from_secs(10);
/// The maximum number of first attempts to write a marker that a node has in flight.
const FIRST_MARKERS_MAX: usize = 256;
/// The maximum number of repeated attempts. They have their own limit, so that an unavailable
/// partition does not delay the transactions of others.
const RETRIED_MARKERS_MAX: usize = 32;
/// The maximum number of markers in flight for one transaction.
const MARKERS_PER_TRANSACTION_MAX: usize = 64;
/// The maximum number of timeouts that are proposed in one tick.
const TIMEOUTS_MAX: usize = 256;

/// The limits on the markers that a node sends concurrently.
pub(super) struct MarkerPermits {
    first: Semaphore,
    retried: Semaphore,
}

impl Default for MarkerPermits {
    fn default() -> Self {
        Self {
            first: Semaphore::new(FIRST_MARKERS_MAX),
            retried: Semaphore::new(RETRIED_MARKERS_MAX),
        }
    }
}

/// A transaction whose decision is replicated, and whose markers are due.
struct Decided {
    id: TransactionalId,
    marker: EndParticipant,
    participants: Vec<GroupId>,
}

impl Transactions {
    /// Drives a coordinator's transactions whenever this node leads it. Runs for the lifetime of
    /// the replica.
    pub(super) async fn drive(self: Arc<Self>, coordinator: Arc<Coordinator>) {
        let mut roles = coordinator.group.watch_role();
        loop {
            roles.borrow_and_update();
            // A change of role cancels the work of the current term.
            tokio::select! {
                event = roles.changed() => if event.is_err() { return },
                () = Box::pin(self.run_role(&coordinator)) => return,
            }
        }
    }

    /// Does the work of the replica's current role, which is none for a follower. Returns when the
    /// replica is closed.
    async fn run_role(&self, coordinator: &Coordinator) {
        if let Some(term) = coordinator.term() {
            tokio::join!(
                self.finish_decided(coordinator, term),
                self.run_timers(coordinator, term)
            );
        }
        let mut changes = coordinator.state.changes();
        while changes.changed().await.is_ok() {}
    }

    /// Writes the markers of every decided transaction. Returns when the replica is closed.
    async fn finish_decided(&self, coordinator: &Coordinator, term: u64) {
        let mut changes = coordinator.state.changes();
        let mut started = BTreeSet::new();
        // Transactions end concurrently, so that one with an unavailable participant delays no
        // other.
        let mut writing = FuturesUnordered::new();
        loop {
            changes.borrow_and_update();
            for decided in coordinator.state.with(|state| self.newly_decided(state, &mut started)) {
                writing.push(self.finish(coordinator, term, decided));
            }
            // A transaction that is no longer decided has been completed in the replicated state.
            coordinator.leadership(term).finished.retain(|_, serial| started.contains(serial));
            tokio::select! {
                event = changes.changed() => if event.is_err() { return },
                Some(()) = writing.next() => {}
            }
        }
    }

    /// Returns the decided transactions whose serials are not in `started`, and counts them in the
    /// metrics. Afterwards `started` holds exactly the serials of the decided transactions.
    fn newly_decided(&self, state: &CoordinatorState, started: &mut BTreeSet<u64>) -> Vec<Decided> {
        let started_before = std::mem::take(started);
        let mut decided = Vec::new();
        for (id, transaction) in state.decided() {
            let Some(ending) = transaction.ending else { continue };
            let key = transaction.key;
            started.insert(key.serial);
            if started_before.contains(&key.serial) {
                continue;
            }
            self.counters.record(ending);
            decided.push(Decided {
                id: id.clone(),
                marker: EndParticipant { key, decision: ending.decision() },
                participants: transaction.participants.iter().copied().collect(),
            });
        }
        decided
    }

    /// Writes the markers of one transaction, and then wakes the requests that wait for its end.
    async fn finish(&self, coordinator: &Coordinator, term: u64, decided: Decided) {
        let Decided { id, marker, participants } = decided;
        self.end_everywhere(marker, participants).await;
        coordinator.leadership(term).finished.insert(id, marker.key.serial);
        coordinator.finished.send_replace(());
    }

    /// Ends a transaction in all its participants. A decision cannot be taken back, so this never
    /// gives up.
    pub(super) async fn end_everywhere(&self, call: EndParticipant, participants: Vec<GroupId>) {
        let mut failed = self.send_markers(call, participants, &self.marker_permits.first).await;
        if planted!(CompleteBeforeMarkers) {
            return;
        }
        while !failed.is_empty() {
            sleep(RETRY_BACKOFF).await;
            failed = self.send_markers(call, failed, &self.marker_permits.retried).await;
        }
    }

    /// Makes one attempt in each participant, and returns those that may still lack the marker.
    async fn send_markers(
        &self,
        call: EndParticipant,
        participants: Vec<GroupId>,
        permits: &Semaphore,
    ) -> Vec<GroupId> {
        let attempts = stream::iter(participants).map(|group| async move {
            let _permit = permits.acquire().await;
            let error = self.end_participant(group, call).await.err()?;
            tracing::debug!(%group, ?call, %error, "a transaction marker is not written yet");
            Some(group)
        });
        let failed: Vec<_> = attempts.buffer_unordered(MARKERS_PER_TRANSACTION_MAX).collect().await;
        failed.into_iter().flatten().collect()
    }

    /// Makes one attempt to end a transaction in a participant. A deleted partition needs no
    /// marker.
    pub(super) async fn end_participant(
        &self,
        group: GroupId,
        call: EndParticipant,
    ) -> Result<(), Error> {
        if self.router.image().is_deleted(group) {
            return Ok(());
        }
        let target = self.target(group);
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        match Box::pin(self.router.route(self, &target, call, deadline)).await {
            // The topic was deleted, and the participant's node has learned that before this node.
            Err(error) if error.kind == ErrorKind::UnknownTopic => Ok(()),
            result => result,
        }
    }

    /// Proposes the commands that are due. Returns when the replica is closed.
    async fn run_timers(&self, coordinator: &Coordinator, term: u64) {
        let mut changes = coordinator.state.changes();
        let mut settings = self.live.subscribe();
        let target = self.target(coordinator.group.id());
        loop {
            changes.borrow_and_update();
            let expiration = settings.borrow_and_update().transactional_id_expiration;
            let mut actions = self.due_actions(coordinator, term, expiration);
            let is_expiry = |action: &Action| matches!(action, Action::Expire { .. });
            if actions.iter().any(is_expiry) && !self.is_expiration_current(expiration).await {
                actions.retain(|action| !is_expiry(action));
            }
            self.propose_all(&target, actions).await;

            let (_, active) = coordinator.state.with(CoordinatorState::counts);
            let next_tick = Instant::now() + TICK_INTERVAL;
            if active == 0 {
                // Nothing can time out, so the timers sleep until a transaction begins or an id may
                // have expired.
                tokio::select! {
                    event = changes.changed() => if event.is_err() { return },
                    event = settings.changed() => if event.is_err() { return },
                    () = sleep(expiration.min(EXPIRY_INTERVAL_MAX)) => {}
                }
            } else if changes.has_changed().is_err() {
                return;
            }
            sleep_until(next_tick).await;
        }
    }

    async fn is_expiration_current(&self, expiration: Duration) -> bool {
        let image = self.router.confirm_image(Instant::now() + METADATA_TIMEOUT).await;
        image.is_ok_and(|it| self.cluster.config_of(&it).transactional_id_expiration == expiration)
    }

    /// Proposes the commands concurrently. One that fails is due again in a later tick.
    async fn propose_all(&self, target: &Target, actions: Vec<Action>) {
        let Ok(leader) = self.leader(target, Instant::now() + ATTEMPT_TIMEOUT) else { return };
        let results = join_all(actions.into_iter().map(|action| leader.execute(action))).await;
        for error in results.into_iter().filter_map(Result::err) {
            tracing::debug!(coordinator = target.name, why = ?error, "a timer-driven command failed");
        }
    }

    /// Returns the commands that abort, complete and expire whatever is due. Ids expire after
    /// `expiration` without use.
    fn due_actions(
        &self,
        coordinator: &Coordinator,
        term: u64,
        expiration: Duration,
    ) -> Vec<Action> {
        let may_expire = self.cluster.liveness().has_compared_clocks();
        let now_ms = self.cluster.liveness().now_ms();
        let idle_before_ms =
            now_ms.saturating_sub(i64::try_from(expiration.as_millis()).unwrap_or(i64::MAX));
        coordinator.state.with(|state| {
            let mut leadership = coordinator.leadership(term);
            let mut actions = abort_timed_out(state, &mut leadership, now_ms);
            if !leadership.finished.is_empty() {
                actions.push(Action::Complete);
            }
            if may_expire && state.oldest_idle_ms().is_some_and(|oldest| oldest < idle_before_ms) {
                actions.push(Action::Expire { idle_before_ms });
            }
            actions
        })
    }
}

/// Returns an abort for each open transaction that is past its deadline. A transaction gets its
/// deadline when this function first sees it, and loses it when it is no longer open.
fn abort_timed_out(
    state: &CoordinatorState,
    leadership: &mut Leadership,
    now_ms: i64,
) -> Vec<Action> {
    let now = Instant::now();
    let mut aborts = Vec::new();
    let mut open = BTreeSet::new();
    for (id, producer) in state.open() {
        let Some(transaction) = producer.open() else { continue };
        let serial = transaction.key.serial;
        open.insert(serial);
        let observed = leadership.observe(serial);
        let deadline = *observed.deadline.get_or_insert_with(|| now + time_left(producer, now_ms));
        if now >= deadline && aborts.len() < TIMEOUTS_MAX {
            let timeout_ms = producer.timeout_ms;
            tracing::info!(transactional_id = %id, timeout_ms, "aborting a transaction that timed out");
            // The serial keeps a delayed abort from ending the producer's next transaction.
            aborts.push(Action::Abort { id: id.clone(), serial, cause: AbortCause::Timeout });
        }
    }
    leadership.open.retain(|serial, _| open.contains(serial));
    aborts
}

/// Returns how long a transaction that this leader sees for the first time may stay open.
///
/// The wall clock only shortens the wait, so that frequent elections cannot keep a transaction open
/// forever. The monotonic clock measures the rest.
fn time_left(producer: &Producer, now_ms: i64) -> Duration {
    let timeout = Duration::from_millis(producer.timeout_ms.into());
    let age_ms = producer.open().map_or(0, |open| now_ms.saturating_sub(open.started_at_ms));
    let age = Duration::from_millis(u64::try_from(age_ms).unwrap_or(0));
    timeout.saturating_sub(age).max(timeout.min(TAKEOVER_GRACE))
}

impl Serve<EndParticipant> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: EndParticipant,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let EndParticipant { key, decision } = call;
        if self.router.image().is_coordinator(target.group) {
            self.groups.end_transaction(target, key, decision, deadline).await
        } else {
            self.replicas.end_transaction(target, key, decision, deadline).await
        }
    }
}
