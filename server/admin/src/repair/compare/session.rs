//! The leader's calls to the replicas of one log.

use super::calls::{ReplicaId, ShareDifferences};
use super::replica::{BUSY, CATCHING_UP, store_differences};
use crate::repair::Repairs;
use futures::future::{BoxFuture, join};
use raft::{Group, Member, NodeId};
use server_broker::routing::{Call, NotServed, Serve};
use server_core::fan_out::join_all;
use server_core::metadata::METADATA_GROUP;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The first and the longest pause before a call to a busy replica is repeated.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(20);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(320);
/// An upper bound on the time of a call. The router shortens it to that of the call's type.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a follower that is behind may take to catch up.
const LAG_WAIT: Duration = Duration::from_secs(1);
const UNRESPONSIVE: &str = "it does not respond";

/// The resources that a comparison may use.
#[derive(Clone, Copy)]
pub(super) struct Effort {
    /// How long a call to a busy replica is repeated.
    pub(super) patience: Duration,
    pub(super) bytes_per_second: u64,
}

impl Effort {
    pub(super) const FOREGROUND: Self =
        Self { patience: Duration::from_secs(10), bytes_per_second: 128 << 20 };
    /// The effort for a comparison before a command that deletes records. The timeout is long,
    /// because the leader finishes its compaction pass first, and may then wait for a follower's
    /// whole pass.
    pub(super) const AGREEMENT: Self =
        Self { patience: Duration::from_mins(2), ..Self::FOREGROUND };
    pub(super) const BACKGROUND: Self =
        Self { patience: Duration::from_secs(2), bytes_per_second: 8 << 20 };
}

/// The reason why a replica has not replied.
pub(super) enum Absence {
    /// The replica is running, and a later call may succeed.
    Busy(String),
    /// The replica is down or damaged, or its release is too old.
    Unable(String),
}

/// One comparison of a log. A replica that fails a call takes no further part in it.
pub(super) struct Session<'a> {
    pub(super) repairs: &'a Repairs,
    pub(super) group: &'a Group,
    pub(super) effort: Effort,
    pub(super) voters: BTreeSet<Member>,
    /// The replicas that have replied to every call so far.
    pub(super) members: Vec<Member>,
    /// The reason for each replica that was left out.
    pub(super) unchecked: BTreeMap<NodeId, String>,
    /// Whether a replica in `unchecked` was left out only because it was busy.
    pub(super) has_left_out_busy: bool,
    /// Whether offsets were skipped because a replica has released them.
    pub(super) has_skipped: bool,
}

impl<'a> Session<'a> {
    /// Begins a comparison, unless this replica does not lead.
    pub(super) async fn begin(
        repairs: &'a Repairs,
        group: &'a Group,
        effort: Effort,
    ) -> Option<Self> {
        let mut voters = BTreeSet::from([group.member()]);
        let mut members = vec![group.member()];
        for follower in group.replicas()? {
            if follower.voter {
                voters.insert(follower.member);
            }
            // Include learners only in the metadata group. Those of other groups are still being
            // copied.
            if follower.voter || group.id() == METADATA_GROUP {
                members.push(follower.member);
            }
        }
        members.sort_unstable();
        repairs.share_differences(group, &members).await;
        Some(Self {
            repairs,
            group,
            effort,
            voters,
            members,
            unchecked: BTreeMap::new(),
            has_left_out_busy: false,
            has_skipped: false,
        })
    }

    /// Leaves out the running followers that do not keep up with the log, instead of waiting for
    /// them in each call. A follower with a full disk stays behind until the log is trimmed.
    pub(super) async fn leave_out_lagging(&mut self) {
        let wait_until = Instant::now() + LAG_WAIT;
        let lagging = loop {
            let mut followers = self.group.replicas().unwrap_or_default();
            followers.retain(|follower| {
                self.members.contains(&follower.member)
                    && self.repairs.cluster.liveness().is_alive(follower.member.node)
                    && !self.group.is_caught_up(follower)
            });
            if followers.is_empty() || Instant::now() >= wait_until {
                break followers;
            }
            sleep(RETRY_PAUSE).await;
        };
        for follower in lagging {
            self.members.retain(|member| *member != follower.member);
            self.unchecked.insert(follower.member.node, CATCHING_UP.to_owned());
        }
    }

    /// Calls all remaining replicas, and returns the replies.
    pub(super) async fn call_all<C: Call>(
        &mut self,
        call: impl Fn(ReplicaId) -> C,
    ) -> Vec<(Member, C::Reply)>
    where
        Repairs: Serve<C>,
    {
        let results =
            self.repairs.call_each(self.group, &self.members, self.effort.patience, call).await;
        let mut replies = Vec::new();
        for (member, result) in std::mem::take(&mut self.members).into_iter().zip(results) {
            match result {
                Ok(reply) => {
                    self.members.push(member);
                    replies.push((member, reply));
                }
                Err(absence) => {
                    self.has_left_out_busy |= matches!(absence, Absence::Busy(_));
                    let (Absence::Busy(reason) | Absence::Unable(reason)) = absence;
                    self.unchecked.insert(member.node, reason);
                }
            }
        }
        replies
    }
}

/// Returns the voters and learners of a group that this replica leads.
pub(super) fn all_members(group: &Group) -> Option<Vec<Member>> {
    Some(group.replicas()?.iter().map(|follower| follower.member).chain([group.member()]).collect())
}

impl Repairs {
    /// Stores the edited differences of a group, and sends them to `members`. The members must be
    /// listed before the edit, which can end this replica's leadership.
    pub(super) async fn publish_differences(&self, group: &Group, members: &[Member]) {
        join(store_differences(group), self.share_differences(group, members)).await;
    }

    /// Exchanges the known differences with those of `members` that respond.
    pub(super) async fn share_differences(&self, group: &Group, members: &[Member]) {
        let call = |replica| ShareDifferences { replica, differences: group.shared_differences() };
        for reply in self.call_each(group, members, Duration::ZERO, call).await {
            if reply.is_ok_and(|differences| group.adopt_differences(differences)) {
                store_differences(group).await;
            }
        }
    }

    /// Calls replicas concurrently. Returns, in their order, each reply or the reason for its
    /// absence.
    pub(super) fn call_each<C: Call>(
        &self,
        group: &Group,
        members: &[Member],
        patience: Duration,
        call: impl Fn(ReplicaId) -> C,
    ) -> BoxFuture<'_, Vec<Result<C::Reply, Absence>>>
    where
        Self: Serve<C>,
    {
        let retry_until = Instant::now() + patience;
        let calls = members.iter().map(|member| {
            let replica = ReplicaId { group: group.id(), incarnation: member.incarnation };
            self.call_replica(member.node, call(replica), retry_until)
        });
        join_all(calls)
    }

    async fn call_replica<C: Call>(
        &self,
        node: NodeId,
        call: C,
        retry_until: Instant,
    ) -> Result<C::Reply, Absence>
    where
        Self: Serve<C>,
    {
        let mut pause = RETRY_PAUSE;
        loop {
            let is_other = node != self.router.id();
            if is_other
                && self.router.node().is_silent(node)
                && !self.cluster.liveness().is_alive(node)
            {
                return Err(Absence::Unable(UNRESPONSIVE.to_owned()));
            }
            let deadline = Instant::now() + CALL_TIMEOUT;
            let response = self.call_node(node, METADATA_GROUP, call.clone(), deadline).await;
            let reason = match response {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(NotServed::Failed(error))) if error.kind == BUSY => error.message,
                Ok(Err(NotServed::Failed(error) | NotServed::Removed(error))) => {
                    return Err(Absence::Unable(error.message));
                }
                Ok(Err(NotServed::NotLeader { .. })) => "it is starting".to_owned(),
                Err(_) if self.cluster.liveness().is_alive(node) => UNRESPONSIVE.to_owned(),
                Err(_) => return Err(Absence::Unable(UNRESPONSIVE.to_owned())),
            };
            if Instant::now() >= retry_until {
                return Err(Absence::Busy(reason));
            }
            sleep(pause).await;
            pause = RETRY_PAUSE_MAX.min(2 * pause);
        }
    }
}
