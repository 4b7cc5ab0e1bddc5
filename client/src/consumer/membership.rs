//! A consumer's group membership: joins, sends heartbeats, reports assigned and revoked partitions, and rejoins after
//! being expelled. It runs as a separate task, so that heartbeats continue while the application processes records.
//!
//! ```text
//!   join ── assignment ──► report revoked, await release (with heartbeats) ──► report assigned
//!               ▲                                                                     │
//!               └──── heartbeat that acknowledges generation g ◄──────────────────────┘
//! ```

use super::commits::Member;
use super::delay::TaskDelay;
use crate::groups::{Heartbeat, Joined, NewMember, Share};
use crate::{Backoff, Client, Error};
use protocol::{ErrorKind, TopicPartition};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The timeout for leaving the group.
const LEAVE_PATIENCE: Duration = Duration::from_secs(5);

/// A notification from the membership task to the consumer.
#[derive(Debug)]
pub(super) enum MembershipEvent {
    /// Partitions that the consumer must start reading.
    Assigned(BTreeSet<TopicPartition>),
    /// Partitions that the consumer must release. It confirms the release through the channel.
    Revoked(BTreeSet<TopicPartition>, oneshot::Sender<()>),
    /// Partitions that the member lost.
    Lost(BTreeSet<TopicPartition>),
    /// Membership failed with a non-retriable error.
    Failed(Error),
}

/// The state of the task that maintains a consumer's group membership.
pub(super) struct Membership {
    pub(super) client: Client,
    pub(super) group: String,
    pub(super) wish: NewMember,
    /// The member whose offsets are committed.
    pub(super) member: Member,
    /// The channel to the consumer. In practice it is bounded, because each revocation waits for its confirmation.
    pub(super) news: mpsc::UnboundedSender<MembershipEvent>,
    /// The handle that records why this task is delayed.
    pub(super) delay: TaskDelay,
    pub(super) stopping: CancellationToken,
}

impl Membership {
    /// Runs until cancelled, then leaves the group. A static member does not leave, so that it can rejoin with its
    /// partitions.
    pub(super) async fn run(self) {
        let mut joined = None;
        let stopping = self.stopping.clone();
        stopping.run_until_cancelled(self.be_member(&mut joined)).await;
        if let (Some(member), None) = (joined, &self.wish.instance_id) {
            let left = timeout(LEAVE_PATIENCE, self.client.leave_group(&self.group, &member)).await;
            if !matches!(left, Ok(Ok(()))) {
                tracing::debug!(
                    group = self.group,
                    member,
                    "failed to leave the group; the session will expire"
                );
            }
        }
    }

    async fn be_member(&self, member: &mut Option<String>) {
        let mut backoff = Backoff::default();
        loop {
            let asked = Instant::now();
            let joined = match self.client.join_group(&self.group, &self.wish).await {
                Ok(joined) => joined,
                Err(error) if error.is_passing() => {
                    self.delay.failed(asked, &error);
                    sleep(backoff.next(error.retry_after())).await;
                    continue;
                }
                Err(error) => return self.tell(MembershipEvent::Failed(error)),
            };
            self.delay.ended();
            *member = Some(joined.member_id.clone());
            self.member.set(member.clone());
            let mut held = BTreeSet::new();
            let error = self.live(joined, &mut held).await;
            self.member.set(None);
            *member = None;
            if !is_expelled(&error) {
                return self.tell(MembershipEvent::Failed(error));
            }
            tracing::warn!(group = self.group, %error, "rejoining the group");
            self.tell(MembershipEvent::Lost(held));
        }
    }

    /// Sends heartbeats and applies assignment changes until a heartbeat fails. `held` tracks the consumer's
    /// partitions.
    async fn live(&self, joined: Joined, held: &mut BTreeSet<TopicPartition>) -> Error {
        let Joined { member_id, heartbeat_interval_ms, mut share } = joined;
        let every = Duration::from_millis(heartbeat_interval_ms);
        // The generation returned by the join is unacknowledged until the first heartbeat succeeds.
        let mut acknowledged = None;
        loop {
            let revoked: BTreeSet<_> = held.difference(&share.assigned).cloned().collect();
            if !revoked.is_empty() {
                held.retain(|at| share.assigned.contains(at));
                if let Err(error) = self.revoke(revoked, &member_id, every).await {
                    return error;
                }
            }
            let assigned: BTreeSet<_> = share.assigned.difference(held).cloned().collect();
            if !assigned.is_empty() {
                held.extend(assigned.iter().cloned());
                self.tell(MembershipEvent::Assigned(assigned));
            }
            // Acknowledge a new generation without waiting, because that may trigger further assignments.
            let wait = if acknowledged == Some(share.generation) { every } else { Duration::ZERO };
            let said = share.generation;
            share = match self.beat(&member_id, Some(said), wait, every).await {
                Ok(share) => share,
                Err(error) => return error,
            };
            acknowledged = Some(said);
        }
    }

    /// Waits until the consumer releases the revoked partitions. Meanwhile, sends heartbeats that acknowledge no
    /// generation.
    async fn revoke(
        &self,
        revoked: BTreeSet<TopicPartition>,
        member: &str,
        every: Duration,
    ) -> Result<(), Error> {
        let (done, mut heard) = oneshot::channel();
        self.tell(MembershipEvent::Revoked(revoked, done));
        loop {
            match timeout(every, &mut heard).await {
                Ok(_done_or_dropped) => return Ok(()),
                Err(_elapsed) => {
                    self.beat(member, None, Duration::ZERO, every).await?;
                }
            }
        }
    }

    /// Sends one heartbeat, retrying until it succeeds or fails with a non-retriable error.
    async fn beat(
        &self,
        member: &str,
        generation: Option<u32>,
        wait: Duration,
        every: Duration,
    ) -> Result<Share, Error> {
        let mut backoff = Backoff::default();
        loop {
            let sign = Heartbeat { group: &self.group, member, generation, wait };
            let asked = Instant::now();
            match self.client.heartbeat(sign, wait + every).await {
                Err(error) if error.is_passing() => {
                    self.delay.failed(asked, &error);
                    sleep(backoff.next(error.retry_after())).await;
                }
                answer => {
                    self.delay.ended();
                    return answer;
                }
            }
        }
    }

    /// Notifies the consumer. A closed channel is ignored: the consumer was dropped, so this task is about to stop.
    fn tell(&self, news: MembershipEvent) {
        self.news.send(news).ok();
    }
}

/// Returns whether the error means that the group no longer has this member, so that the consumer must rejoin.
fn is_expelled(error: &Error) -> bool {
    [ErrorKind::UnknownMember, ErrorKind::UnknownGroup, ErrorKind::StaleGeneration]
        .iter()
        .any(|kind| error.code() == Some(kind.row().code))
}
