//! A consumer's group membership: joins, sends heartbeats, reports assigned and revoked partitions,
//! and rejoins after being expelled. It runs as a separate task, so that heartbeats continue while
//! the application processes records.
//!
//! ```text
//!   join ── assignment ──► report revoked, await release (with heartbeats) ──► report assigned
//!               ▲                                                                     │
//!               └──── heartbeat that acknowledges generation g ◄──────────────────────┘
//! ```

use super::commits::SharedCommitter;
use super::delay::TaskDelay;
use crate::groups::{Heartbeat, Joined, MemberAssignment, NewMember};
use crate::{Backoff, Client, Error};
use protocol::{ErrorKind, TopicPartition};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The timeout for leaving the group.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A notification from the membership task to the consumer.
#[derive(Debug)]
pub(super) enum MembershipEvent {
    /// Partitions that the consumer must start reading, and the ID of the member that they are
    /// assigned to.
    Assigned(BTreeSet<TopicPartition>, String),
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
    pub(super) join_request: NewMember,
    /// The member whose offsets are committed.
    pub(super) member: SharedCommitter,
    /// The channel to the consumer. In practice it is bounded, because each revocation waits for
    /// its confirmation.
    pub(super) events: mpsc::UnboundedSender<MembershipEvent>,
    /// The handle that records why this task is delayed.
    pub(super) delay: TaskDelay,
    pub(super) shutdown: CancellationToken,
}

impl Membership {
    /// Runs until cancelled, then leaves the group. A static member does not leave, so that it can
    /// rejoin with its partitions.
    pub(super) async fn run(self) {
        let mut joined = None;
        let shutdown = self.shutdown.clone();
        shutdown.run_until_cancelled(self.join_loop(&mut joined)).await;
        if let (Some(member), None) = (joined, &self.join_request.instance_id) {
            let result =
                timeout(LEAVE_TIMEOUT, self.client.leave_group(&self.group, &member)).await;
            if !matches!(result, Ok(Ok(()))) {
                tracing::debug!(
                    group = self.group,
                    member,
                    "failed to leave the group; the session will expire"
                );
            }
        }
    }

    async fn join_loop(&self, member: &mut Option<String>) {
        let mut backoff = Backoff::default();
        loop {
            let started_at = Instant::now();
            let joined = match self.client.join_group(&self.group, &self.join_request).await {
                Ok(joined) => joined,
                Err(error) if error.is_transient() => {
                    self.delay.record_failure(started_at, &error);
                    sleep(backoff.next(error.retry_after())).await;
                    continue;
                }
                Err(error) => return self.send_event(MembershipEvent::Failed(error)),
            };
            self.delay.clear();
            *member = Some(joined.member_id.clone());
            self.member.set(member.clone());
            let mut owned = BTreeSet::new();
            let error = self.heartbeat_loop(joined, &mut owned).await;
            self.member.set(None);
            *member = None;
            if !is_expelled(&error) {
                return self.send_event(MembershipEvent::Failed(error));
            }
            tracing::warn!(group = self.group, %error, "rejoining the group");
            self.send_event(MembershipEvent::Lost(owned));
        }
    }

    /// Sends heartbeats and applies assignment changes until a heartbeat fails. `owned` tracks the
    /// consumer's partitions.
    async fn heartbeat_loop(&self, joined: Joined, owned: &mut BTreeSet<TopicPartition>) -> Error {
        let Joined { member_id, heartbeat_interval_ms, mut share } = joined;
        let interval = Duration::from_millis(heartbeat_interval_ms);
        // The generation returned by the join is unacknowledged until the first heartbeat succeeds.
        let mut acknowledged = None;
        loop {
            let revoked: BTreeSet<_> = owned.difference(&share.assigned).cloned().collect();
            if !revoked.is_empty() {
                owned.retain(|partition| share.assigned.contains(partition));
                if let Err(error) = self.revoke(revoked, &member_id, interval).await {
                    return error;
                }
            }
            let assigned: BTreeSet<_> = share.assigned.difference(owned).cloned().collect();
            if !assigned.is_empty() {
                owned.extend(assigned.iter().cloned());
                self.send_event(MembershipEvent::Assigned(assigned, member_id.clone()));
            }
            // Acknowledge a new generation without waiting, because that may trigger further
            // assignments.
            let wait =
                if acknowledged == Some(share.generation) { interval } else { Duration::ZERO };
            let generation = share.generation;
            share = match self.send_heartbeat(&member_id, Some(generation), wait, interval).await {
                Ok(share) => share,
                Err(error) => return error,
            };
            acknowledged = Some(generation);
        }
    }

    /// Waits until the consumer releases the revoked partitions. Meanwhile, sends heartbeats that
    /// acknowledge no generation.
    async fn revoke(
        &self,
        revoked: BTreeSet<TopicPartition>,
        member: &str,
        interval: Duration,
    ) -> Result<(), Error> {
        let (reply, mut released) = oneshot::channel();
        self.send_event(MembershipEvent::Revoked(revoked, reply));
        loop {
            match timeout(interval, &mut released).await {
                Ok(_done_or_dropped) => return Ok(()),
                Err(_elapsed) => {
                    self.send_heartbeat(member, None, Duration::ZERO, interval).await?;
                }
            }
        }
    }

    /// Sends one heartbeat, retrying until it succeeds or fails with a non-retriable error.
    async fn send_heartbeat(
        &self,
        member: &str,
        generation: Option<u32>,
        wait: Duration,
        interval: Duration,
    ) -> Result<MemberAssignment, Error> {
        let mut backoff = Backoff::default();
        loop {
            let request = Heartbeat { group: &self.group, member, generation, wait };
            let started_at = Instant::now();
            match self.client.heartbeat(request, wait + interval).await {
                Err(error) if error.is_transient() => {
                    self.delay.record_failure(started_at, &error);
                    sleep(backoff.next(error.retry_after())).await;
                }
                result => {
                    self.delay.clear();
                    return result;
                }
            }
        }
    }

    /// Notifies the consumer. A closed channel is ignored: the consumer was dropped, so this task
    /// is about to stop.
    fn send_event(&self, event: MembershipEvent) {
        self.events.send(event).ok();
    }
}

/// Returns whether the error means that the group no longer has this member, so that the consumer
/// must rejoin.
fn is_expelled(error: &Error) -> bool {
    [ErrorKind::UnknownMember, ErrorKind::UnknownGroup, ErrorKind::StaleGeneration]
        .iter()
        .any(|kind| error.code() == Some(kind.row().code))
}
