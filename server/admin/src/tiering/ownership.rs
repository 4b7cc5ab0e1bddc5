//! Proves that this cluster, and no copy of its disks, owns the location.
//!
//! One broker, the *keeper*, commits a new [generation](server_core::metadata::tier_location) in
//! each period and writes it to the location. Every broker reads it at each check:
//!
//! | the location has | the broker |
//! |---|---|
//! | a generation of this cluster that was committed after the broker started | uses the location |
//! | an earlier one of this cluster | waits |
//! | one that this cluster has never had | stops: another cluster is ahead |
//! | one that this cluster has replaced | stops: the location is an old copy |
//!
//! A cluster that has just started cannot know whether it is a copy. So it lets several periods
//! pass before its first generation, and the original, if it runs, moves ahead meanwhile. If
//! the original is stopped, only the [fingerprints](super::fingerprint) tell them apart.

use super::error::TieringError;
use super::leader::deadline;
use super::{Tiering, check_interval};
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::tier_location::{Generation, LocationChange, TAKEOVER_STEP};
use server_core::tasks::boxed;
use server_core::tier::{
    LocationProblem, ObjectError, STALE_GENERATION, decode_checked, encode_checked,
};
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::planted;
use tokio::time::Instant;
use uuid::Uuid;

/// The period between two generations, in checks of the location.
const CHECKS_PER_PERIOD: u32 = 2;
const PERIOD_MIN: Duration = Duration::from_millis(200);
/// The number of periods without a generation after which another broker replaces the keeper.
const FAILOVER_PERIODS: u32 = 2;
/// The number of periods without a generation after which a cluster that has started takes itself
/// for the owner. It is longer than a failover of the original's keeper.
const STARTUP_PERIODS: u32 = 4;
/// The same for a broker whose last write has failed, so that one that can write goes first.
const RETRY_PERIODS: u32 = 6;

/// The object that has the newest generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct StoredGeneration {
    generation: Generation,
    /// The period of its writer, whose settings a copy need not have.
    period: Duration,
}

/// What this node has seen of the generations since it started.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// The number of the newest generation that may predate the start.
    baseline: Option<u64>,
    /// What the location had at the last check, and since when.
    stored: Option<(Option<StoredGeneration>, Instant)>,
    /// Whether that has changed since the start.
    has_changed: bool,
    /// The number of the newest committed generation, and since when.
    committed: Option<(u64, Instant)>,
    /// The number of the last generation that this node has written.
    written: Option<u64>,
    /// Why it could not write its last one.
    write_error: Option<ObjectError>,
    /// The number of that generation.
    attempted: u64,
}

impl Ownership {
    fn observe(&mut self, stored: Option<StoredGeneration>, committed: u64) {
        if self.stored.is_none_or(|(last, _)| last != stored) {
            self.has_changed = self.stored.is_some();
            self.stored = Some((stored, Instant::now()));
        }
        if self.committed.is_none_or(|(last, _)| last != committed) {
            self.committed = Some((committed, Instant::now()));
        }
    }

    fn stored_number(&self) -> u64 {
        self.stored.and_then(|(stored, _)| stored).map_or(0, |stored| stored.generation.number)
    }

    /// Describes this node's failure to write a generation, until any broker succeeds.
    pub(super) fn write_failure(&self) -> Option<LocationProblem> {
        let error = self.write_error.as_ref().filter(|_| self.stored_number() < self.attempted)?;
        Some(LocationProblem::StaleGeneration(error.to_string()))
    }

    /// Returns whether the stored generation, which must be the cluster's, is recent enough.
    fn is_proved(&self) -> bool {
        self.baseline.is_some_and(|baseline| self.stored_number() > baseline)
    }

    /// Returns whether the cluster has added a generation since the start, or had none before it.
    pub(super) fn excludes_clone(&self) -> bool {
        self.is_proved() || self.baseline == Some(0)
    }

    /// Returns how much longer the location must stay unchanged to show that nobody uses it.
    fn startup_wait(&self, period: Duration) -> Duration {
        let Some((stored, since)) = self.stored else { return period * STARTUP_PERIODS };
        let period = stored.map_or(period, |it| it.period.max(period));
        period.saturating_mul(STARTUP_PERIODS).saturating_sub(since.elapsed())
    }

    /// Returns whether this node should add a generation.
    fn is_due(&self, period: Duration) -> bool {
        let Some((number, since)) = self.committed.filter(|_| self.baseline.is_some()) else {
            return false;
        };
        let periods = match self.write_error {
            _ if number == 0 => return true,
            Some(_) => RETRY_PERIODS,
            None if self.written == Some(number) => 1,
            None if self.is_proved() => FAILOVER_PERIODS,
            None => STARTUP_PERIODS,
        };
        let may_be_copy = !self.is_proved() && self.written.is_none();
        since.elapsed() >= period * periods && (!may_be_copy || self.startup_wait(period).is_zero())
    }
}

/// Asks the controller to commit a change.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ChangeLocation(LocationChange);

/// The revision that has the change, or `None` if another one came first.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LocationChanged(Option<u64>);

declare_call!(ChangeLocation => LocationChanged, 155, Idempotent);

plain_messages!(ChangeLocation, LocationChanged);

impl Serve<ChangeLocation> for Tiering {
    async fn serve(
        &self,
        _: &Target,
        ChangeLocation(change): ChangeLocation,
        deadline: Instant,
    ) -> Result<LocationChanged, NotServed> {
        Ok(LocationChanged(self.controller.propose_entry(change.encode(), deadline).await?.ok()))
    }
}

impl Tiering {
    fn period(&self) -> Duration {
        (check_interval(&self.live.current()) * CHECKS_PER_PERIOD).max(PERIOD_MIN)
    }

    fn generation_path(&self) -> String {
        format!("{}/generation", self.router.image().cluster())
    }

    /// Returns whether this node has written the newest generation.
    pub(super) fn is_keeper(&self) -> bool {
        let state = self.location.lock();
        let newest = self.router.image().tier_location().number();
        state.is_usable && state.ownership.written == Some(newest)
    }

    /// Records the newest generation, unless that was done since the start.
    pub(super) async fn note_baseline(&self) {
        let is_needed = self.location.lock().ownership.baseline.is_none();
        if is_needed && self.has_store() && self.router.confirm_image(deadline()).await.is_ok() {
            let newest = self.router.image().tier_location().number();
            self.location.lock().ownership.baseline = Some(newest);
        }
    }

    /// Returns whether this node may use the location, and adds a generation if one is due.
    pub(super) async fn check_ownership(&self) -> Result<bool, TieringError> {
        self.check_location().await?;
        if planted!(CloneUsesLocation) {
            self.advance_generation(self.read_generation().await?, 1).await.ok();
            return Ok(true);
        }
        let before = self.router.image();
        let stored = self.read_generation().await?;
        let generation = stored.map(|it| it.generation);
        let number = generation.map_or(0, |it| it.number);
        let mut verdict = Ok(before.tier_location().owns(generation));
        if !before.tier_location().owns(generation) {
            if number < before.tier_location().number() {
                verdict = Err(TieringError::Outdated);
            } else if self.router.confirm_image(deadline()).await.is_ok() {
                let after = self.router.image();
                // A lower generation is no sign of another cluster, because this cluster may have
                // advanced during a slow read.
                verdict = match after.tier_location().owns(generation) {
                    false if number >= after.tier_location().number() => {
                        Err(TieringError::Superseded)
                    }
                    is_owned => Ok(is_owned),
                };
            }
        }
        let newest = self.router.image().tier_location().number();
        self.location.lock().ownership.observe(stored, newest);
        if matches!(verdict, Err(TieringError::Superseded)) {
            self.remote().takeovers_due.store(number / TAKEOVER_STEP + 1, Ordering::Relaxed);
        }
        if verdict.is_err() {
            // The other cluster may have written manifests that this node has not seen.
            self.manifests.lock().clear();
        }
        if !verdict? {
            return Ok(false);
        }
        let period = self.period();
        if self.location.lock().ownership.is_due(period) {
            if self.may_be_clone() {
                return Err(TieringError::Moved);
            }
            // Another broker may have been faster, and the next check tries again in any case.
            self.advance_generation(stored, 1).await.ok();
        }
        let ownership = &self.location.lock().ownership;
        match ownership.write_error.clone() {
            Some(error) if !ownership.is_proved() => Err(TieringError::Upload(error)),
            Some(_) | None => Ok(ownership.is_proved()),
        }
    }

    async fn read_generation(&self) -> Result<Option<StoredGeneration>, TieringError> {
        let path = self.generation_path();
        let read = self.remote().read_small(&path, decode_checked).await;
        read.map_err(|cause| TieringError::Unreadable { path, cause })
    }

    /// Commits the generation that follows `stored`, and then writes it. No other broker may write
    /// it, or two copies of the location would both appear to be current. Its number is the next
    /// multiple of `step`.
    async fn advance_generation(
        &self,
        stored: Option<StoredGeneration>,
        step: u64,
    ) -> Result<(), Error> {
        let base = stored.map(|it| it.generation);
        let after = self.location.lock().ownership.committed.map(|(number, _)| number);
        let after = after.unwrap_or_else(|| self.router.image().tier_location().number());
        let newest = after.max(base.map_or(0, |it| it.number));
        let number = (newest - newest % step).saturating_add(step);
        let next = Generation { number, token: Uuid::new_v4() };
        self.change_location(LocationChange::Advance { after, base, next }).await?;
        let stored = StoredGeneration { generation: next, period: self.period() };
        let written =
            self.remote().put(&self.generation_path(), vec![encode_checked(&stored)]).await;
        let ownership = &mut self.location.lock().ownership;
        if let (Err(error), None) = (&written, ownership.write_failure()) {
            tracing::warn!(%error, "this node {STALE_GENERATION}");
        }
        ownership.write_error = written.clone().err();
        ownership.attempted = number;
        written.map_err(|error| Error::new(ErrorKind::NotReady, error.to_string()))?;
        ownership.written = Some(number);
        ownership.observe(Some(stored), number);
        Ok(())
    }

    /// Commits a change, and waits until this node has applied it.
    pub(super) async fn change_location(&self, change: LocationChange) -> Result<(), Error> {
        let controller = Target::metadata(self.router.image().brokers().map(|it| it.id).collect());
        let changed = self.router.route(self, &controller, ChangeLocation(change), deadline());
        let LocationChanged(Some(revision)) = Box::pin(changed).await? else {
            return Err(Error::new(ErrorKind::NotReady, "another broker has changed the location"));
        };
        self.replicas.hosted().await_reconciled(revision, &[], deadline()).await
    }

    /// Makes this cluster the owner of a location that it does not recognize, and returns whether
    /// that was necessary. Fails while another cluster uses the location.
    #[boxed]
    pub async fn take_over(&self) -> Result<bool, Error> {
        let refusal = |kind, reason: &dyn std::fmt::Display| {
            Error::new(kind, format!("broker {}: {reason}", self.router.id()))
        };
        self.check_location().await.map_err(|error| refusal(ErrorKind::IllegalState, &error))?;
        let before = self.router.image();
        let (stored, is_damaged) = match self.read_generation().await {
            Err(TieringError::Unreadable { cause: ObjectError::Damaged(_), .. }) => (None, true),
            read => (read.map_err(|error| refusal(ErrorKind::NotReady, &error))?, false),
        };
        self.router.confirm_image(deadline()).await?;
        let after = self.router.image();
        let generation = stored.map(|it| it.generation);
        let is_owned = [&before, &after].iter().any(|image| image.tier_location().owns(generation));
        if is_owned && !is_damaged && !self.may_be_clone() {
            return Ok(false);
        }
        let period = self.period();
        let (wait, has_changed, is_advancing) = {
            let ownership = &mut self.location.lock().ownership;
            ownership.observe(stored, after.tier_location().number());
            // A damaged generation file does not show that another cluster uses the location.
            ownership.has_changed &= !is_damaged;
            let is_advancing = ownership.committed.is_some_and(|(number, since)| {
                Some(number) > ownership.baseline && since.elapsed() < period * STARTUP_PERIODS
            });
            (ownership.startup_wait(period), ownership.has_changed, is_advancing)
        };
        if is_advancing {
            let reason =
                "other brokers of this cluster use another location; give all the same one";
            return Err(refusal(ErrorKind::IllegalState, &reason));
        }
        let seconds = wait.as_secs() + 1;
        if !wait.is_zero() && has_changed {
            let reason = format!(
                "another cluster is using the location; stop it and wait {seconds} s, or give this \
                 cluster its own copy of the location"
            );
            return Err(refusal(ErrorKind::IllegalState, &reason));
        } else if !wait.is_zero() {
            let reason =
                format!("it takes {seconds} s more to see that no cluster uses the location");
            return Err(refusal(ErrorKind::NotReady, &reason));
        }
        // Delete the stored moments, because they may belong to a history whose offsets this
        // cluster is going to reuse.
        let deleted = Box::pin(self.delete_moments(<[i64]>::to_vec)).await;
        deleted.map_err(|error| refusal(ErrorKind::NotReady, &error))?;
        Box::pin(self.advance_generation(stored, TAKEOVER_STEP)).await?;
        self.confirm_fingerprint();
        Box::pin(self.save_fingerprint()).await;
        tracing::warn!(replaced = ?generation, "took over the tier's location, as requested");
        self.remote()
            .add_event("tier-taken-over", "the cluster took over its tier location".into());
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    const PERIOD: Duration = Duration::from_secs(1);

    fn stored(number: u64, period: Duration) -> StoredGeneration {
        StoredGeneration { generation: Generation { number, token: Uuid::nil() }, period }
    }

    #[test]
    fn a_failed_write_is_reported_until_any_broker_succeeds() {
        let write_error = Some(ObjectError::Missing);
        let mut ownership = Ownership { write_error, attempted: 9, ..Ownership::default() };
        for (number, is_reported) in [(8, true), (9, false), (10, false)] {
            ownership.observe(Some(stored(number, PERIOD)), 10);
            assert_eq!(ownership.write_failure().is_some(), is_reported, "{number}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cluster_that_has_started_waits_for_four_periods_of_the_last_writer() {
        let mut ownership = Ownership { baseline: Some(7), ..Ownership::default() };
        ownership.observe(Some(stored(7, 20 * PERIOD)), 7);
        advance(79 * PERIOD).await;
        assert!(!ownership.is_due(PERIOD) && !ownership.is_proved());
        advance(PERIOD).await;
        assert!(ownership.is_due(PERIOD));
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_that_has_seen_a_new_generation_replaces_a_silent_keeper() {
        let mut ownership = Ownership { baseline: Some(7), ..Ownership::default() };
        ownership.observe(Some(stored(8, PERIOD)), 8);
        advance(PERIOD).await;
        assert!(ownership.is_proved() && !ownership.is_due(PERIOD));
        advance(PERIOD).await;
        assert!(ownership.is_due(PERIOD));
    }
}
