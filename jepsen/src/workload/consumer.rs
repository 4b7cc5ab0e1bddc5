//! Consumer group members that fetch their own records.
//!
//! ```text
//!   join ──► heartbeat ──► assignment ──► fetch committed offsets ──► poll, poll, commit
//!               ▲  │
//!               └──┴─ a newer generation: commit and release the revoked partitions, acknowledge the generation
//! ```
//!
//! A member acknowledges a generation after releasing the partitions that it revokes. Occasionally
//! a member leaves, crashes without leaving, or sleeps until it must have been evicted and then
//! tries to commit.
//!
//! Members that use the Kafka protocol form a separate group with client-side assignment. There, a
//! heartbeat only signals that the group is rebalancing. The member then commits, releases all its
//! partitions and rejoins.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use rand::seq::IteratorRandom;
use tokio::time::{Instant, sleep};

use super::actor::Actor;
use super::pace::OperationSchedule;
use super::writer::{poll_operation, with_state};
use super::{GROUP, KAFKA_GROUP};
use crate::client::{Failure, FetchOptions, MemberAssignment};
use crate::cluster::name_of;
use crate::history::{
    Commit, Committed, Detail, GroupView, Key, Kind, Membership, Micro, Operation, ReadMode,
};

/// The session timeout, which also limits how long a member may keep revoked partitions. It must
/// outlast an election.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between heartbeats.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(700);
/// How long a member sleeps to make its session expire.
const STALL_DURATION: Duration = Duration::from_millis(6500);
/// The maximum number of records per poll.
const POLL_MAX: u32 = 200;
/// The maximum time that a poll waits for its first record.
const POLL_WAIT: Duration = Duration::from_millis(50);

/// A client that acts as a succession of group members.
pub(super) struct Consumer {
    actor: Actor,
    keys: Vec<Key>,
    group: &'static str,
    member: Option<Member>,
    /// With the Kafka protocol, the member ID to use when rejoining, or empty if there is none.
    rejoin_id: String,
}

/// The state of one group member.
struct Member {
    group: &'static str,
    name: String,
    /// The latest generation whose revocations the member has completed. Its requests specify this
    /// generation.
    generation: u64,
    /// The position in each assigned partition, or `None` until the committed offset has been
    /// fetched.
    positions: BTreeMap<Key, Option<u64>>,
    /// The offset to commit for each partition with records that were received but not yet
    /// committed.
    uncommitted: BTreeMap<Key, u64>,
    /// The partitions that were assigned or revoked since the last poll.
    rebalanced: BTreeSet<Key>,
    next_heartbeat: Instant,
    /// Whether the coordinator has asked the member to rejoin.
    must_rejoin: bool,
}

impl Member {
    fn membership(&self) -> Membership {
        Membership {
            group: self.group.to_owned(),
            member: self.name.clone(),
            generation: Some(self.generation),
            assigned: Vec::new(),
        }
    }

    fn commit_of(&self, offsets: BTreeMap<Key, u64>) -> Commit {
        Commit {
            group: self.group.to_owned(),
            member: self.name.clone(),
            generation: Some(self.generation),
            offsets,
            reset: false,
        }
    }

    fn assignment(&self) -> MemberAssignment {
        MemberAssignment {
            generation: self.generation,
            assigned: self.positions.keys().copied().collect(),
        }
    }
}

fn with_assignment(request: Membership, assignment: &MemberAssignment) -> Membership {
    Membership {
        generation: Some(assignment.generation),
        assigned: assignment.assigned.clone(),
        ..request
    }
}

impl Consumer {
    pub(super) fn new(actor: Actor, keys: &[Key]) -> Self {
        let group = if actor.client.uses_kafka() { KAFKA_GROUP } else { GROUP };
        Self { actor, keys: keys.to_vec(), group, member: None, rejoin_id: String::new() }
    }

    pub(super) async fn run(mut self, mut pace: OperationSchedule) {
        while pace.next().await {
            let Some(member) = &self.member else {
                self.join().await;
                continue;
            };
            if member.must_rejoin {
                self.rejoin().await;
                continue;
            }
            if Instant::now() >= member.next_heartbeat {
                self.heartbeat().await;
                continue;
            }
            match self.actor.rng.random_range(0..1000) {
                0..700 => self.poll().await,
                700..850 => self.commit().await,
                850..930 => self.fetch_committed().await,
                930..980 => self.describe().await,
                980..990 => self.leave().await,
                990..996 => self.crash(),
                _ => self.stall().await,
            }
        }
    }

    /// Chooses the node for a group request. This is the coordinator if the client has discovered
    /// it.
    fn node(&mut self) -> u8 {
        self.actor.client.coordinator().unwrap_or_else(|| self.actor.node())
    }

    async fn join(&mut self) {
        let node = self.node();
        let name = if self.group == KAFKA_GROUP {
            std::mem::take(&mut self.rejoin_id)
        } else {
            // Each process joins only once, so its number makes the member ID unique.
            format!("m{}", self.actor.process())
        };
        let request = Membership {
            group: self.group.to_owned(),
            member: name.clone(),
            ..Membership::default()
        };
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Join(request.clone()), detail.clone());
        match self.actor.client.join(node, self.group, &name, SESSION_TIMEOUT).await {
            Ok((name, assignment)) => {
                self.actor.last_responder = Some(node);
                let request = Membership { member: name.clone(), ..request };
                self.actor.record(
                    Kind::Ok,
                    Operation::Join(with_assignment(request, &assignment)),
                    detail,
                );
                self.member = Some(Member {
                    group: self.group,
                    name,
                    generation: assignment.generation,
                    positions: assignment.assigned.into_iter().map(|key| (key, None)).collect(),
                    uncommitted: BTreeMap::new(),
                    rebalanced: BTreeSet::new(),
                    next_heartbeat: Instant::now(),
                    must_rejoin: false,
                });
            }
            Err(failure) => {
                let is_fenced = matches!(failure, Failure::Gone(_));
                let kind = self.actor.record_failure(Operation::Join(request), detail, failure);
                self.abandon_member(kind);
                if !is_fenced {
                    self.rejoin_id = name;
                }
            }
        }
    }

    /// Commits the received records in the old generation, releases all partitions and rejoins the
    /// group.
    async fn rejoin(&mut self) {
        self.commit().await;
        if let Some(member) = self.member.take() {
            self.rejoin_id = member.name;
            self.join().await;
        }
    }

    /// Sends a heartbeat. Heartbeats are idempotent, so the member can repeat one after an unknown
    /// outcome.
    async fn heartbeat(&mut self) {
        let node = self.node();
        let Some(member) = &mut self.member else { return };
        member.next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
        let request = member.membership();
        let name = member.name.clone();
        let previous = member.assignment();
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Heartbeat(request.clone()), detail.clone());
        let generation = previous.generation;
        match self.actor.client.heartbeat(node, self.group, &name, generation).await {
            Ok(response) => {
                self.actor.last_responder = Some(node);
                let assignment = response.unwrap_or(previous);
                let response = Operation::Heartbeat(with_assignment(request, &assignment));
                self.actor.record(Kind::Ok, response, detail);
                self.apply_assignment(assignment).await;
            }
            Err(failure) => {
                self.member_failed(Operation::Heartbeat(request), detail, failure, true);
            }
        }
    }

    /// Applies the assignment from a heartbeat. Revoked partitions are committed and released
    /// before the member adopts the new generation.
    async fn apply_assignment(&mut self, assignment: MemberAssignment) {
        let Some(member) = &mut self.member else { return };
        let assigned: BTreeSet<Key> = assignment.assigned.into_iter().collect();
        let revoked: Vec<Key> =
            member.positions.keys().copied().filter(|key| !assigned.contains(key)).collect();
        let mut final_offsets: BTreeMap<Key, u64> = BTreeMap::new();
        for key in revoked {
            member.positions.remove(&key);
            member.rebalanced.insert(key);
            final_offsets.extend(member.uncommitted.remove(&key).map(|next| (key, next)));
        }
        for key in assigned {
            member.positions.entry(key).or_insert_with(|| {
                member.rebalanced.insert(key);
                None
            });
        }
        if assignment.generation != member.generation {
            member.next_heartbeat = Instant::now();
        }
        if !final_offsets.is_empty() {
            let commit = member.commit_of(final_offsets);
            self.send_commit(commit).await;
        }
        if let Some(member) = &mut self.member {
            member.generation = assignment.generation;
        }
    }

    async fn commit(&mut self) {
        let Some(member) = &mut self.member else { return };
        if member.uncommitted.is_empty() {
            return;
        }
        let offsets = std::mem::take(&mut member.uncommitted);
        let commit = member.commit_of(offsets);
        self.send_commit(commit).await;
    }

    /// Sends a commit. If its outcome is unknown, the member is abandoned so that a delayed commit
    /// cannot overwrite a later one.
    async fn send_commit(&mut self, commit: Commit) {
        let node = self.node();
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Commit(commit.clone()), detail.clone());
        let committer = (commit.member.as_str(), commit.generation.unwrap_or(0));
        match self.actor.client.commit(node, self.group, committer, &commit.offsets).await {
            Ok(()) => {
                self.actor.last_responder = Some(node);
                self.actor.record(Kind::Ok, Operation::Commit(commit), detail);
            }
            Err(failure) => {
                let operation = Operation::Commit(commit);
                self.member_failed(operation, detail, failure, false);
            }
        }
    }

    /// Handles a failed request. The member is abandoned if the group no longer accepts it, or if
    /// the outcome is unknown and the request cannot be repeated. Otherwise it continues, rejoining
    /// if necessary.
    fn member_failed(
        &mut self,
        operation: Operation,
        detail: Detail,
        failure: Failure,
        is_retriable: bool,
    ) {
        let is_fenced = matches!(failure, Failure::Gone(_));
        let must_rejoin = matches!(failure, Failure::JoinAnew(_));
        if let Some(member) = &mut self.member {
            member.must_rejoin |= must_rejoin;
        }
        let kind = self.actor.record_failure(operation, detail, failure);
        if is_fenced || (kind == Kind::Info && !is_retriable) {
            self.abandon_member(kind);
        }
    }

    /// Abandons the member. The next member uses a new process number.
    fn abandon_member(&mut self, after: Kind) {
        self.member = None;
        if after != Kind::Info {
            self.actor.replace_process();
        }
    }

    async fn poll(&mut self) {
        let node = self.actor.node();
        let Some(member) = &mut self.member else { return };
        let positions = member.positions.iter().map(|(key, from)| (*key, *from));
        let Some((key, from)) = positions.choose(&mut self.actor.rng) else { return };
        let Some(from) = from else { return self.fetch_committed().await };
        let mode = self.actor.client.mode(ReadMode::Linearizable);
        let detail = Detail {
            mode,
            node: Some(name_of(node)),
            group: Some(self.group.to_owned()),
            member: Some(member.name.clone()),
            rebalanced: std::mem::take(&mut member.rebalanced).into_iter().collect(),
            ..Detail::default()
        };
        let request = Operation::Poll(vec![Micro::Poll(None)]);
        self.actor.record(Kind::Invoke, request.clone(), detail.clone());
        let options = FetchOptions { from, records_max: POLL_MAX, wait: POLL_WAIT, mode };
        match self.actor.client.fetch(node, key, options).await {
            Ok(page) => {
                self.actor.last_responder = Some(node);
                let mut detail = with_state(detail, key, &page.told);
                let operation = poll_operation(key, &page, &mut detail);
                self.actor.record(Kind::Ok, operation, detail);
                if let Some(member) = &mut self.member {
                    member.positions.insert(key, Some(page.next));
                    if page.next > from {
                        member.uncommitted.insert(key, page.next);
                    }
                }
            }
            Err(failure) => {
                self.actor.record_failure(request, detail, failure);
            }
        }
    }

    /// Fetches the group's committed offsets for all partitions, and uses them as the positions of
    /// newly assigned ones.
    async fn fetch_committed(&mut self) {
        let node = self.node();
        let request = Committed { group: self.group.to_owned(), offsets: BTreeMap::new() };
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Committed(request.clone()), detail.clone());
        match self.actor.client.committed(node, self.group, &self.keys).await {
            Ok(offsets) => {
                self.actor.last_responder = Some(node);
                if let Some(member) = &mut self.member {
                    for (key, from) in
                        member.positions.iter_mut().filter(|(_, from)| from.is_none())
                    {
                        *from = Some(offsets.get(key).copied().flatten().unwrap_or(0));
                    }
                }
                let response = Operation::Committed(Committed { offsets, ..request });
                self.actor.record(Kind::Ok, response, detail);
            }
            Err(failure) => {
                self.actor.record_failure(Operation::Committed(request), detail, failure);
            }
        }
    }

    async fn describe(&mut self) {
        let node = self.actor.node();
        let request = GroupView { group: self.group.to_owned(), ..GroupView::default() };
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::DescribeGroup(request.clone()), detail.clone());
        match self.actor.client.describe_group(node, self.group, &self.keys).await {
            Ok(view) => {
                self.actor.last_responder = Some(node);
                self.actor.record(Kind::Ok, Operation::DescribeGroup(view), detail);
            }
            Err(failure) => {
                self.actor.record_failure(Operation::DescribeGroup(request), detail, failure);
            }
        }
    }

    async fn leave(&mut self) {
        let node = self.node();
        let Some(member) = &self.member else { return };
        let request = member.membership();
        let name = member.name.clone();
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Leave(request.clone()), detail.clone());
        let kind = match self.actor.client.leave(node, self.group, &name).await {
            Ok(()) => {
                self.actor.record(Kind::Ok, Operation::Leave(request), detail);
                Kind::Ok
            }
            Err(failure) => self.actor.record_failure(Operation::Leave(request), detail, failure),
        };
        self.abandon_member(kind);
    }

    /// Crashes the member without leaving the group, so that the coordinator must detect the
    /// failure.
    fn crash(&mut self) {
        self.actor.record(Kind::Invoke, Operation::Crash, Detail::default());
        self.actor.record(Kind::Info, Operation::Crash, Detail::default());
        self.abandon_member(Kind::Ok);
    }

    /// Sleeps until the member's partitions must have been reassigned, and then tries to commit the
    /// records received earlier.
    async fn stall(&mut self) {
        sleep(STALL_DURATION).await;
        self.commit().await;
    }
}
