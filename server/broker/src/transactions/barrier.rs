//! Takes a [`Moment`] of the cluster, with a barrier through all coordinators.
//!
//! 1. Each coordinator pauses new commit decisions, and waits for the markers of the decided ones.
//! 2. The group offsets are read, and then the ends of all partitions.
//! 3. Each coordinator resumes, and confirms that it has decided no commit in between.
//!
//! Only step 3 makes the moment valid. The pause is the memory of one leader and ends by itself, so
//! no failure can block commits for longer than a second. Other writes never wait.

use super::Transactions;
use super::coordinator::{Coordinator, Leader};
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use protocol::api::{CopyState, Moment, MomentEnds, MomentTopic, RoundState};
use protocol::batch::Decision;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::coordinator::transactions::Action;
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::join_all;
use server_core::maps::CollectMap;
use server_core::metadata::{Image, METADATA_GROUP};
use server_core::tasks::boxed;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The time for one attempt. It outlasts the pause, which an idle coordinator does not need.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that the brokers have to report their partitions.
const ENDS_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which a pause checks whether the decided commits have finished.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Pauses the commits of a coordinator for the barrier with this random id.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct PauseCommits(u64);

/// Ends the pause of a barrier.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ResumeCommits(u64);

/// The term of a coordinator's leader, and the number of commits that its node has proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitCount(u64, u64);

/// Requests the ends of the partitions that a broker leads under a lease.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct GetMomentEnds;

#[derive(Debug, Serialize, Deserialize)]
pub struct LedEnds(Vec<(GroupId, MomentEnds)>);

declare_call!(PauseCommits => CommitCount, 111, Safe);
declare_call!(ResumeCommits => CommitCount, 112, Safe);
declare_call!(GetMomentEnds => LedEnds, 113, Safe);
plain_messages!(PauseCommits, ResumeCommits, CommitCount, GetMomentEnds, LedEnds);

impl Coordinator {
    /// Returns whether every decided commit has all its markers.
    fn has_finished_commits(&self, term: u64) -> bool {
        self.state.with(|state| {
            let leadership = self.leadership(term);
            state.decided().all(|(id, transaction)| {
                transaction.ending.is_some_and(|it| it.decision() == Decision::Abort)
                    || leadership.finished.get(id) == Some(&transaction.key.serial)
            })
        })
    }
}

impl Leader<'_> {
    /// Waits until `is_done`, unless the pause is over first.
    async fn drain(&self, is_done: impl Fn() -> bool) -> Result<(), NotServed> {
        while !is_done() {
            if self.coordinator.gate.state.lock().paused_until(Instant::now()).is_none() {
                let message = format!("{} has commits that do not finish", self.target.name);
                return Err(Error::new(ErrorKind::NotReady, message).into());
            }
            sleep(DRAIN_POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn commit_count(&self) -> CommitCount {
        CommitCount(self.term, self.coordinator.gate.state.lock().proposed)
    }
}

impl Serve<PauseCommits> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        PauseCommits(barrier): PauseCommits,
        deadline: Instant,
    ) -> Result<CommitCount, NotServed> {
        let leader = self.leader(target, deadline)?;
        let gate = &leader.coordinator.gate;
        let count = loop {
            let paused = gate.state.lock().pause(barrier, Instant::now());
            match paused {
                Ok(()) => break leader.commit_count(),
                Err(next) => sleep_until(next).await,
            }
        };
        leader.drain(|| gate.state.lock().in_flight == 0).await?;
        if gate.state.lock().is_in_doubt {
            // Commit one more command to resolve a proposal in doubt, which precedes this one in
            // the log if it is there at all.
            Box::pin(leader.execute(Action::Complete)).await?;
            let mut state = gate.state.lock();
            state.is_in_doubt = state.proposed != count.1;
        }
        leader.drain(|| leader.coordinator.has_finished_commits(leader.term)).await?;
        Ok(count)
    }
}

impl Serve<ResumeCommits> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        ResumeCommits(barrier): ResumeCommits,
        deadline: Instant,
    ) -> Result<CommitCount, NotServed> {
        let leader = self.leader(target, deadline)?;
        let count = leader.commit_count();
        leader.coordinator.gate.state.lock().resume(barrier, Instant::now());
        leader.coordinator.gate.resumed.notify_waiters();
        // Confirm the leadership, which proves that no other leader has decided a commit.
        leader.confirm().await?;
        Ok(count)
    }
}

impl Serve<GetMomentEnds> for Transactions {
    async fn serve(&self, _: &Target, _: GetMomentEnds, _: Instant) -> Result<LedEnds, NotServed> {
        Ok(self.led_ends())
    }
}

impl Transactions {
    /// Takes a moment. The error is retriable unless a mirror or a restore that knows no moments is
    /// writing transactions.
    #[boxed]
    pub async fn take_moment(&self) -> Result<Moment, Error> {
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        self.router.confirm_image(deadline).await?;
        let before = self.router.image();
        let rounds = self.mirror_rounds(&before, deadline).await?;
        let targets: Vec<Target> =
            before.coordinators().map(|(name, it)| Target::from_placement(name, it)).collect();
        let barrier = rand::random();
        let pause =
            |target| Box::pin(self.router.route(self, target, PauseCommits(barrier), deadline));
        let paused: Result<Vec<_>, _> =
            join_all(targets.iter().map(pause).collect::<Vec<_>>()).await.into_iter().collect();
        let read = match &paused {
            Ok(_) => Box::pin(self.read_moment(deadline)).await,
            Err(error) => Err(error.clone()),
        };
        let deadline = Instant::now() + ATTEMPT_TIMEOUT;
        let resume =
            |target| Box::pin(self.router.route(self, target, ResumeCommits(barrier), deadline));
        let resumed = join_all(targets.iter().map(resume).collect::<Vec<_>>()).await;
        let moment = read?;
        let resumed: Result<Vec<_>, _> = resumed.into_iter().collect();
        self.router.confirm_image(deadline).await?;
        let after = self.router.image();
        if paused? != resumed? || after.coordinators().count() != targets.len() {
            let message = "transactions committed while the moment was taken";
            return Err(Error::new(ErrorKind::NotReady, message));
        }
        let later = self.mirror_rounds(&after, deadline).await?;
        check_copies(&after, &moment, [&rounds, &later]).map(|()| moment)
    }

    async fn read_moment(&self, deadline: Instant) -> Result<Moment, Error> {
        let taken_at_ms = self.cluster.liveness().now_ms();
        // A transaction may have written to a topic that this node does not know yet.
        self.router.confirm_image(deadline).await?;
        let image = self.router.image();
        // Read the group offsets before the partition ends, so that no offset is beyond the end of
        // its partition.
        let pages =
            (0..).zip(image.coordinators()).map(|(page, _)| self.groups.export_offsets(page));
        let mut offsets = Vec::new();
        for page in join_all(pages.collect::<Vec<_>>()).await {
            offsets.extend(page?.offsets);
        }
        let ends = self.gather_ends(&image).await;
        let topics = image.topics().map(|(name, topic)| MomentTopic {
            name: name.to_string(),
            id: topic.id,
            partitions: topic.partitions.iter().map(|it| ends.get(&it.group).copied()).collect(),
        });
        Ok(Moment { taken_at_ms, topics: topics.collect(), offsets, hidden_groups: None })
    }

    /// Returns as soon as every partition is reported, so a broker that is down costs no time.
    pub async fn gather_ends(&self, image: &Image) -> BTreeMap<GroupId, MomentEnds> {
        let deadline = Instant::now() + ENDS_TIMEOUT;
        let peers = image.brokers().map(|it| it.id).filter(|id| *id != self.router.id());
        let mut replies: FuturesUnordered<_> = peers
            .map(|id| self.router.call_broker(id, METADATA_GROUP, GetMomentEnds, deadline))
            .collect();
        let mut ends: BTreeMap<_, _> = self.led_ends().0.into_iter().collect();
        let groups: Vec<GroupId> = image
            .topics()
            .flat_map(|(_, it)| &it.partitions)
            .map(|placement| placement.group)
            .collect();
        while !groups.iter().all(|group| ends.contains_key(group))
            && let Some(reply) = replies.next().await
        {
            if let Ok(Ok(LedEnds(led))) = reply {
                ends.extend(led);
            }
        }
        ends
    }

    fn led_ends(&self) -> LedEnds {
        let partitions = self.replicas.open_partitions().into_iter();
        let led = partitions.filter(|it| it.is_leader() && it.raft_group().is_unchallenged());
        let ends = led.filter_map(|partition| {
            let (group, stable) = (partition.raft_group().id(), partition.local_ends());
            let high_watermark = stable.ends.high_watermark;
            let history = self.replicas.replicated(group)?.transaction_history(high_watermark);
            let ends = MomentEnds {
                high_watermark,
                last_stable_offset: stable.last_stable_offset,
                commits_end: history.commits_end,
                leader_epoch: stable.ends.leader_epoch,
            };
            Some((group, ends))
        });
        LedEnds(ends.collect())
    }

    /// Returns the state of each session that writes to this cluster, with its number of rounds.
    async fn mirror_rounds(&self, image: &Image, deadline: Instant) -> Result<Rounds, Error> {
        let claimed = image.origins().iter().filter(|(_, it)| it.state == CopyState::Claimed);
        let sessions: BTreeSet<_> = claimed.map(|(_, origin)| origin.session).collect();
        if sessions.is_empty() {
            return Ok(Rounds::new());
        }
        let rounds = self.replicas.copies().rounds(sessions, false, deadline).await?;
        Ok(rounds
            .into_iter()
            .map(|(session, (round, count))| (session, (round.state, count)))
            .collect_map())
    }
}

type Rounds = BTreeMap<uuid::Uuid, (RoundState, u64)>;

/// Checks that no mirror or restore has written transactions during a moment. Those do not pass
/// this cluster's coordinators.
fn check_copies(image: &Image, moment: &Moment, rounds: [&Rounds; 2]) -> Result<(), Error> {
    for topic in &moment.topics {
        let origin = image.origins().get(topic.id).filter(|it| it.state == CopyState::Claimed);
        let has_commits = topic.partitions.iter().flatten().any(|ends| ends.commits_end > 0);
        let Some(origin) = origin.filter(|_| has_commits) else { continue };
        let [before, after] = rounds.map(|it| it.get(&origin.session).copied().unwrap_or_default());
        let kind = match (before, after) {
            ((RoundState::Whole, _), _) if before == after => continue,
            (_, (RoundState::Unknown, _)) => ErrorKind::PolicyViolation,
            _ => ErrorKind::NotReady,
        };
        return Err(Error::new(kind, "a mirror or a restore is writing transactions"));
    }
    Ok(())
}
