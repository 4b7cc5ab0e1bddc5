//! Schedules the comparisons of the logs that this node leads.
//!
//! | part of a log | is compared |
//! |---|---|
//! | the state | every `retention-check-ms`, unless the log is idle |
//! | the state of a voter that refuses the leader | at the same interval, even if the log is idle |
//! | a known difference | at the same interval, so that one that a trim has removed ends |
//! | compacted and repacked records | after each rewrite, and when a replica has joined or returned |
//! | all records | once per `scrub-every-ms`, one segment at a time |
//! | records that were compared without a voter | once that voter is caught up at a check |
//!
//! The logs take turns page by page, so a large one delays no other.

use super::is_leading;
use super::schedule::Schedule;
use super::session::{Effort, Session, all_members};
use crate::periodic::is_due;
use crate::repair::Repairs;
use raft::{Group, GroupId, Offset, Subject};
use server_core::config::{Config, LiveConfig};
use server_core::fan_out::join_all;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum interval between two checks.
const CHECK_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The number of logs whose states are compared at a time.
const CHECKS_MAX: usize = 8;

fn add_due_segments(
    schedule: &mut Schedule,
    group: &Group,
    period: Duration,
    window_ms: &Range<u64>,
) {
    let period_ms = u64::try_from(period.as_millis()).unwrap_or(u64::MAX);
    let (sealed, active) = group.log().segment_ends();
    schedule.trim(group.log().first_offset().get());
    // Start at 0, so that the first range includes offsets that only other replicas may have.
    let mut start = 0;
    for end in sealed.iter().chain(&active).map(|segment| segment.marker.next_offset.get()) {
        if start < end && is_due((group.id(), start), period_ms, window_ms) {
            schedule.add_segment(start..end);
        }
        start = end;
    }
}

fn check_interval(config: &Config) -> Duration {
    config.retention_check.max(CHECK_INTERVAL_MIN)
}

impl Repairs {
    pub(in crate::repair) async fn keep_comparing(self: Arc<Self>, live: LiveConfig) {
        let now_ms = || u64::try_from(self.replicas.now_ms()).unwrap_or(0);
        let mut schedules: BTreeMap<GroupId, Schedule> = BTreeMap::new();
        let mut window_ms = 0..now_ms();
        let mut last_turn = None;
        loop {
            let started_at = Instant::now();
            while started_at.elapsed() < check_interval(&live.current()) {
                let due = schedules.iter_mut().filter(|(_, it)| it.has_records_due());
                let Some((id, schedule)) = due.min_by_key(|(id, _)| Some(**id) <= last_turn) else {
                    break;
                };
                last_turn = Some(*id);
                if Box::pin(self.compare_due_page(*id, schedule)).await.is_none() {
                    *schedule = Schedule::default();
                }
            }
            let busy = started_at.elapsed();
            live.pause(|config| check_interval(config).saturating_sub(busy)).await;
            window_ms = window_ms.end..now_ms();
            let period = live.current().scrub_every;
            let groups = self.router.node().groups().into_iter();
            let led: Vec<GroupId> = groups.filter(is_leading).map(|it| it.id()).collect();
            let mut previous = std::mem::take(&mut schedules);
            for ids in led.chunks(CHECKS_MAX) {
                let checks = ids.iter().map(|id| {
                    self.check(*id, previous.remove(id).unwrap_or_default(), period, &window_ms)
                });
                schedules.extend(join_all(checks).await.into_iter().flatten());
            }
        }
    }

    /// Compares the state of a log, and schedules its records.
    async fn check(
        &self,
        id: GroupId,
        mut schedule: Schedule,
        period: Duration,
        window_ms: &Range<u64>,
    ) -> Option<(GroupId, Schedule)> {
        let group = self.router.node().group(id)?;
        self.recheck_differences(&group).await?;
        if !period.is_zero() {
            self.look_for_divergence(&group).await?;
        }
        let caught_up =
            group.replicas()?.into_iter().filter(|follower| group.is_caught_up(follower));
        let state = self.replicas.replicated(id);
        let followers = caught_up.filter(|it| it.voter || state.is_none()).map(|it| it.member);
        let present = followers.chain([group.member()]);
        let present = present.map(|it| (it, self.router.node().process_id(it.node))).collect();
        let members = all_members(&group)?;
        if period.is_zero() || members.len() == 1 {
            return None;
        }
        schedule.observe(present, &members);
        let applied = group.watermark().applied;
        if schedule.state_at != applied {
            let mut session = self.background_session(&group, &schedule).await?;
            session.compare_state().await;
            let was_missed = schedule.present().any(|it| session.unchecked.contains_key(&it.node));
            schedule.state_at = applied.filter(|_| !was_missed);
        }
        if let Some(state) = state {
            let goal = state.compactions.snapshot().goal();
            let packs = group.log().packs();
            let rewrite = (goal, packs.as_ref().map(|packs| packs.first_index()));
            // Include the offsets below the local log too, because the log of a leader that has
            // lost its packs begins at their end.
            let packed_end = packs.map_or(Offset::ZERO, |packs| packs.end());
            let end = goal.upto.max(packed_end).max(group.log().first_offset());
            schedule.add_rewritten(rewrite, end.get());
            add_due_segments(&mut schedule, &group, period, window_ms);
        }
        Some((id, schedule))
    }

    /// Compares the state once if a voter refuses the leader although its broker responds. That
    /// voter may have committed entries that the leader lacks, and recording the difference keeps a
    /// move from deleting its replica.
    async fn look_for_divergence(&self, group: &Group) -> Option<()> {
        let mut followers = group.replicas()?.into_iter();
        let is_refused = followers.any(|follower| {
            follower.voter
                && !follower.alive
                && self.cluster.liveness().is_alive(follower.member.node)
        });
        if is_refused && group.differences().is_empty() {
            let effort = Effort { patience: Duration::ZERO, ..Effort::BACKGROUND };
            Session::begin(self, group, effort).await?.compare_state().await;
        }
        Some(())
    }

    /// Compares the known differences again, up to the first that persists.
    async fn recheck_differences(&self, group: &Group) -> Option<()> {
        for known in group.differences().found {
            let mut session = Session::begin(self, group, Effort::BACKGROUND).await?;
            let persists = match known.subject {
                Subject::State => session.compare_state().await.is_some(),
                Subject::Records(offsets) => Box::pin(session.verify(offsets)).await.is_none(),
            };
            if persists || !session.unchecked.is_empty() {
                break;
            }
        }
        Some(())
    }

    /// Compares the next page of a log. Returns `None` if this node no longer leads it.
    async fn compare_due_page(&self, id: GroupId, schedule: &mut Schedule) -> Option<()> {
        let group = self.router.node().group(id)?;
        let mut session = self.background_session(&group, schedule).await?;
        let (reason, mut offsets) = schedule.take_next()?;
        offsets.end = offsets.end.min(session.stable_end());
        let end = session.scan(offsets.clone()).await.end;
        schedule.advance((reason, offsets), end, &session.voters, &session.members);
        Some(())
    }

    /// Begins a session that does not wait for the followers that are known to be behind.
    async fn background_session<'a>(
        &'a self,
        group: &'a Group,
        schedule: &Schedule,
    ) -> Option<Session<'a>> {
        let mut session = Session::begin(self, group, Effort::BACKGROUND).await?;
        session.members.retain(|it| schedule.is_present(*it));
        Some(session)
    }
}
