//! Consumer group members that fetch their own records.
//!
//! ```text
//!   join ──► heartbeat ──► assignment ──► fetch committed offsets ──► poll, poll, commit
//!               ▲  │
//!               └──┴─ a newer generation: commit and release the revoked partitions, acknowledge the generation
//! ```
//!
//! A member acknowledges a generation after releasing the partitions that it revokes. Occasionally a member leaves,
//! crashes without leaving, or sleeps until it must have been evicted and then tries to commit.
//!
//! Members that use the Kafka protocol form a separate group with client-side assignment. There, a heartbeat only
//! signals that the group is rebalancing. The member then commits, releases all its partitions and rejoins.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use rand::seq::IteratorRandom;
use tokio::time::{Instant, sleep};

use super::actor::Actor;
use super::pace::OperationSchedule;
use super::writer::{polled, with};
use super::{GROUP, KAFKA_GROUP};
use crate::client::{Failure, Share, Wanted};
use crate::cluster::name_of;
use crate::history::{
    Commit, Committed, Detail, GroupView, Key, Kind, Membership, Micro, Operation, ReadMode,
};

/// The session timeout, which also limits how long a member may keep revoked partitions. It must outlast an election.
const SESSION: Duration = Duration::from_secs(5);
/// The interval between heartbeats.
const BEAT_EVERY: Duration = Duration::from_millis(700);
/// How long a member sleeps to make its session expire.
const NAP: Duration = Duration::from_millis(6500);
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
    known_as: String,
}

/// The state of one group member.
struct Member {
    group: &'static str,
    name: String,
    /// The latest generation whose revocations the member has completed. Its requests specify this generation.
    generation: u64,
    /// The position in each assigned partition, or `None` until the committed offset has been fetched.
    held: BTreeMap<Key, Option<u64>>,
    /// The offset to commit for each partition with records that were received but not yet committed.
    given: BTreeMap<Key, u64>,
    /// The partitions that were assigned or revoked since the last poll.
    rebalanced: BTreeSet<Key>,
    beat_at: Instant,
    /// Whether the coordinator has asked the member to rejoin.
    is_outdated: bool,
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

    fn share(&self) -> Share {
        Share { generation: self.generation, assigned: self.held.keys().copied().collect() }
    }
}

fn granted(said: Membership, share: &Share) -> Membership {
    Membership { generation: Some(share.generation), assigned: share.assigned.clone(), ..said }
}

impl Consumer {
    pub(super) fn new(actor: Actor, keys: &[Key]) -> Self {
        let group = if actor.client.is_of_kafka() { KAFKA_GROUP } else { GROUP };
        Self { actor, keys: keys.to_vec(), group, member: None, known_as: String::new() }
    }

    pub(super) async fn work(mut self, mut pace: OperationSchedule) {
        while pace.next().await {
            let Some(member) = &self.member else {
                self.join().await;
                continue;
            };
            if member.is_outdated {
                self.join_anew().await;
                continue;
            }
            if Instant::now() >= member.beat_at {
                self.heartbeat().await;
                continue;
            }
            match self.actor.dice.random_range(0..1000) {
                0..700 => self.poll().await,
                700..850 => self.commit().await,
                850..930 => self.ask_where().await,
                930..980 => self.describe().await,
                980..990 => self.leave().await,
                990..996 => self.vanish(),
                _ => self.nap().await,
            }
        }
    }

    /// Chooses the node for a group request. This is the coordinator if the client has discovered it.
    fn node(&mut self) -> u8 {
        self.actor.client.coordinator().unwrap_or_else(|| self.actor.node())
    }

    async fn join(&mut self) {
        let node = self.node();
        let name = if self.group == KAFKA_GROUP {
            std::mem::take(&mut self.known_as)
        } else {
            // Each process joins only once, so its number makes the member ID unique.
            format!("m{}", self.actor.process())
        };
        let said = Membership {
            group: self.group.to_owned(),
            member: name.clone(),
            ..Membership::default()
        };
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Join(said.clone()), detail.clone());
        match self.actor.client.join(node, self.group, &name, SESSION).await {
            Ok((name, share)) => {
                self.actor.answered = Some(node);
                let said = Membership { member: name.clone(), ..said };
                self.actor.record(Kind::Ok, Operation::Join(granted(said, &share)), detail);
                self.member = Some(Member {
                    group: self.group,
                    name,
                    generation: share.generation,
                    held: share.assigned.into_iter().map(|key| (key, None)).collect(),
                    given: BTreeMap::new(),
                    rebalanced: BTreeSet::new(),
                    beat_at: Instant::now(),
                    is_outdated: false,
                });
            }
            Err(failure) => {
                let is_gone = matches!(failure, Failure::Gone(_));
                let kind = self.actor.ended_badly(Operation::Join(said), detail, failure);
                self.give_up(kind);
                if !is_gone {
                    self.known_as = name;
                }
            }
        }
    }

    /// Commits the received records in the old generation, releases all partitions and rejoins the group.
    async fn join_anew(&mut self) {
        self.commit().await;
        if let Some(member) = self.member.take() {
            self.known_as = member.name;
            self.join().await;
        }
    }

    /// Sends a heartbeat. Heartbeats are idempotent, so the member can repeat one after an unknown outcome.
    async fn heartbeat(&mut self) {
        let node = self.node();
        let Some(member) = &mut self.member else { return };
        member.beat_at = Instant::now() + BEAT_EVERY;
        let (said, name, as_before) = (member.membership(), member.name.clone(), member.share());
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Heartbeat(said.clone()), detail.clone());
        let generation = as_before.generation;
        match self.actor.client.heartbeat(node, self.group, &name, generation).await {
            Ok(told) => {
                self.actor.answered = Some(node);
                let share = told.unwrap_or(as_before);
                let told = Operation::Heartbeat(granted(said, &share));
                self.actor.record(Kind::Ok, told, detail);
                self.take(share).await;
            }
            Err(failure) => self.member_failed(Operation::Heartbeat(said), detail, failure, true),
        }
    }

    /// Applies the assignment from a heartbeat. Revoked partitions are committed and released before the member adopts
    /// the new generation.
    async fn take(&mut self, share: Share) {
        let Some(member) = &mut self.member else { return };
        let assigned: BTreeSet<Key> = share.assigned.into_iter().collect();
        let revoked: Vec<Key> =
            member.held.keys().copied().filter(|key| !assigned.contains(key)).collect();
        let mut last: BTreeMap<Key, u64> = BTreeMap::new();
        for key in revoked {
            member.held.remove(&key);
            member.rebalanced.insert(key);
            last.extend(member.given.remove(&key).map(|next| (key, next)));
        }
        for key in assigned {
            member.held.entry(key).or_insert_with(|| {
                member.rebalanced.insert(key);
                None
            });
        }
        if share.generation != member.generation {
            member.beat_at = Instant::now();
        }
        if !last.is_empty() {
            let commit = member.commit_of(last);
            self.commit_these(commit).await;
        }
        if let Some(member) = &mut self.member {
            member.generation = share.generation;
        }
    }

    async fn commit(&mut self) {
        let Some(member) = &mut self.member else { return };
        if member.given.is_empty() {
            return;
        }
        let offsets = std::mem::take(&mut member.given);
        let commit = member.commit_of(offsets);
        self.commit_these(commit).await;
    }

    /// Sends a commit. If its outcome is unknown, the member is abandoned so that a delayed commit cannot overwrite a
    /// later one.
    async fn commit_these(&mut self, commit: Commit) {
        let node = self.node();
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Commit(commit.clone()), detail.clone());
        let by = (commit.member.as_str(), commit.generation.unwrap_or(0));
        match self.actor.client.commit(node, self.group, by, &commit.offsets).await {
            Ok(()) => {
                self.actor.answered = Some(node);
                self.actor.record(Kind::Ok, Operation::Commit(commit), detail);
            }
            Err(failure) => {
                let operation = Operation::Commit(commit);
                self.member_failed(operation, detail, failure, false);
            }
        }
    }

    /// Handles a failed request. The member is abandoned if the group no longer accepts it, or if the outcome is
    /// unknown and the request cannot be repeated. Otherwise it continues, rejoining if necessary.
    fn member_failed(
        &mut self,
        operation: Operation,
        detail: Detail,
        failure: Failure,
        may_be_said_again: bool,
    ) {
        let is_gone = matches!(failure, Failure::Gone(_));
        let is_outdated = matches!(failure, Failure::JoinAnew(_));
        if let Some(member) = &mut self.member {
            member.is_outdated |= is_outdated;
        }
        let kind = self.actor.ended_badly(operation, detail, failure);
        if is_gone || (kind == Kind::Info && !may_be_said_again) {
            self.give_up(kind);
        }
    }

    /// Abandons the member. The next member uses a new process number.
    fn give_up(&mut self, after: Kind) {
        self.member = None;
        if after != Kind::Info {
            self.actor.be_somebody_else();
        }
    }

    async fn poll(&mut self) {
        let node = self.actor.node();
        let Some(member) = &mut self.member else { return };
        let held = member.held.iter().map(|(key, from)| (*key, *from));
        let Some((key, from)) = held.choose(&mut self.actor.dice) else { return };
        let Some(from) = from else { return self.ask_where().await };
        let mode = self.actor.client.mode(ReadMode::Linearizable);
        let detail = Detail {
            mode,
            node: Some(name_of(node)),
            group: Some(self.group.to_owned()),
            member: Some(member.name.clone()),
            rebalanced: std::mem::take(&mut member.rebalanced).into_iter().collect(),
            ..Detail::default()
        };
        let asked = Operation::Poll(vec![Micro::Poll(None)]);
        self.actor.record(Kind::Invoke, asked.clone(), detail.clone());
        let wanted = Wanted { from, records_max: POLL_MAX, wait: POLL_WAIT, mode };
        match self.actor.client.fetch(node, key, wanted).await {
            Ok(page) => {
                self.actor.answered = Some(node);
                let mut detail = with(detail, key, &page.told);
                let operation = polled(key, &page, &mut detail);
                self.actor.record(Kind::Ok, operation, detail);
                if let Some(member) = &mut self.member {
                    member.held.insert(key, Some(page.next));
                    if page.next > from {
                        member.given.insert(key, page.next);
                    }
                }
            }
            Err(failure) => {
                self.actor.ended_badly(asked, detail, failure);
            }
        }
    }

    /// Fetches the group's committed offsets for all partitions, and uses them as the positions of newly assigned ones.
    async fn ask_where(&mut self) {
        let node = self.node();
        let asked = Committed { group: self.group.to_owned(), offsets: BTreeMap::new() };
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Committed(asked.clone()), detail.clone());
        match self.actor.client.committed(node, self.group, &self.keys).await {
            Ok(offsets) => {
                self.actor.answered = Some(node);
                if let Some(member) = &mut self.member {
                    for (key, from) in member.held.iter_mut().filter(|(_, from)| from.is_none()) {
                        *from = Some(offsets.get(key).copied().flatten().unwrap_or(0));
                    }
                }
                let told = Operation::Committed(Committed { offsets, ..asked });
                self.actor.record(Kind::Ok, told, detail);
            }
            Err(failure) => {
                self.actor.ended_badly(Operation::Committed(asked), detail, failure);
            }
        }
    }

    async fn describe(&mut self) {
        let node = self.actor.node();
        let asked = GroupView { group: self.group.to_owned(), ..GroupView::default() };
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::DescribeGroup(asked.clone()), detail.clone());
        match self.actor.client.describe_group(node, self.group, &self.keys).await {
            Ok(view) => {
                self.actor.answered = Some(node);
                self.actor.record(Kind::Ok, Operation::DescribeGroup(view), detail);
            }
            Err(failure) => {
                self.actor.ended_badly(Operation::DescribeGroup(asked), detail, failure);
            }
        }
    }

    async fn leave(&mut self) {
        let node = self.node();
        let Some(member) = &self.member else { return };
        let (said, name) = (member.membership(), member.name.clone());
        let detail = Detail { node: Some(name_of(node)), ..Detail::default() };
        self.actor.record(Kind::Invoke, Operation::Leave(said.clone()), detail.clone());
        let kind = match self.actor.client.leave(node, self.group, &name).await {
            Ok(()) => {
                self.actor.record(Kind::Ok, Operation::Leave(said), detail);
                Kind::Ok
            }
            Err(failure) => self.actor.ended_badly(Operation::Leave(said), detail, failure),
        };
        self.give_up(kind);
    }

    /// Crashes the member without leaving the group, so that the coordinator must detect the failure.
    fn vanish(&mut self) {
        self.actor.record(Kind::Invoke, Operation::Crash, Detail::default());
        self.actor.record(Kind::Info, Operation::Crash, Detail::default());
        self.give_up(Kind::Ok);
    }

    /// Sleeps until the member's partitions must have been reassigned, and then tries to commit the records received
    /// earlier.
    async fn nap(&mut self) {
        sleep(NAP).await;
        self.commit().await;
    }
}
