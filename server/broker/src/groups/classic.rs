//! The in-memory state of a coordinator's classic groups on its leader.

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use protocol::TopicPartition;
use protocol::kafka::consumer::subscribed_topics;
use serde::{Deserialize, Serialize};
use server_core::coordinator::classic::CONSUMER;
use server_core::coordinator::{
    ClassicGroup, ClassicMember, ClassicState, Group, GroupName, GroupsReader, Partitions,
    Rebalancer, SessionClock,
};
use server_core::error::Error;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// How much longer than the rebalance delay the first member of a group waits. A new client fetches
/// its topics' metadata up to 100 ms after it has connected. kafka-python assigns nothing if it
/// leads the group before that, and can then miss the rebalance that would correct it.
const METADATA_DELAY: Duration = Duration::from_millis(200);

/// The classic groups of a coordinator that this node leads.
#[derive(Debug)]
pub(super) struct ClassicGroups {
    /// The committed state of the groups.
    committed: GroupsReader,
    /// How long the first member of a group waits for others.
    first_delay: Duration,
    leader_state: Mutex<ClassicLeaderState>,
    changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct ClassicLeaderState {
    term: u64,
    clock: SessionClock,
    groups: BTreeMap<GroupName, ActiveClassicGroup>,
}

#[derive(Debug)]
struct ActiveClassicGroup {
    rebalancer: Rebalancer,
    /// Has one permit, held by the task that replicates the group.
    store_lock: Arc<Semaphore>,
}

/// The current state of a group on its coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CurrentGroup {
    /// A classic group, whose members compute the assignment.
    Classic {
        /// The rebalance state of the group.
        state: ClassicState,
        /// The classic group with its members.
        group: ClassicGroup,
    },
    /// A native group, whose coordinator computes the assignment.
    Native(Arc<Group>),
}

impl CurrentGroup {
    /// Returns the first of `partitions` whose topic a member of this classic group subscribes to.
    pub(super) fn first_subscribed<'a>(
        &self,
        partitions: &'a Partitions,
    ) -> Option<&'a TopicPartition> {
        let Self::Classic { group, .. } = self else { return None };
        let topics: BTreeSet<String> =
            group.members.values().flat_map(|member| member_topics(member, group)).collect();
        partitions.iter().find(|tp| topics.contains(tp.topic.as_str()))
    }
}

/// Returns the topics that a member subscribes to. They are known only if the group's protocol type
/// is `consumer`.
pub(super) fn member_topics(member: &ClassicMember, group: &ClassicGroup) -> Vec<String> {
    if group.protocol_type != CONSUMER {
        return Vec::new();
    }
    let metadata = Bytes::copy_from_slice(member.metadata(&group.protocol));
    subscribed_topics(metadata).unwrap_or_default()
}

impl ClassicGroups {
    pub(super) fn new(committed: GroupsReader, rebalance_delay: Duration) -> Self {
        Self {
            committed,
            first_delay: rebalance_delay + METADATA_DELAY,
            leader_state: Mutex::default(),
            changes: watch::Sender::new(0),
        }
    }

    /// Returns a counter that increases whenever a group changes its rebalance phase, to wake
    /// waiting requests.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    fn leader_state(&self, term: u64) -> MutexGuard<'_, ClassicLeaderState> {
        let mut state = self.leader_state.lock();
        if state.term < term {
            *state = ClassicLeaderState { term, ..ClassicLeaderState::default() };
        }
        state
    }

    /// Runs `work` on a group in a term that this node leads. `work` receives the session time.
    pub(super) fn with_group<T>(
        &self,
        term: u64,
        name: &GroupName,
        work: impl FnOnce(&mut Rebalancer, Instant) -> T,
    ) -> T {
        let mut leader = self.leader_state(term);
        let now = leader.clock.read(tokio::time::Instant::now().into_std());
        let mut group = leader.groups.remove(name).unwrap_or_else(|| {
            let stored = ClassicGroup::clone(&self.committed.classic(name));
            let rebalancer = Rebalancer::restore(stored, self.first_delay, now);
            ActiveClassicGroup { rebalancer, store_lock: Arc::new(Semaphore::new(1)) }
        });
        let previous_phase = group.rebalancer.phase();
        let result = work(&mut group.rebalancer, now);
        let changed = group.rebalancer.phase() != previous_phase;
        if !group.rebalancer.is_idle() {
            leader.groups.insert(name.clone(), group);
        }
        drop(leader);
        if changed {
            self.changes.send_modify(|changes| *changes += 1);
        }
        result
    }

    /// Records that the coordinator could serve its members at `now`.
    pub(super) fn confirm(&self, term: u64, now: Instant) {
        self.leader_state(term).clock.confirm(now);
    }

    /// Returns the real time at which to check whether the session time `due` has come.
    pub(super) fn wake_at(&self, term: u64, due: Instant) -> tokio::time::Instant {
        self.leader_state(term).clock.wake_at(due, tokio::time::Instant::now().into_std()).into()
    }

    /// Returns the semaphore that admits one task at a time to replicate the group, if the group
    /// has unreplicated changes.
    pub(super) fn pending_store(&self, term: u64, name: &GroupName) -> Option<Arc<Semaphore>> {
        let state = self.leader_state(term);
        let group = state.groups.get(name).filter(|group| group.rebalancer.needs_store())?;
        Some(Arc::clone(&group.store_lock))
    }

    /// Returns whether members are joining or leaving the group, which its replicated state does
    /// not show yet.
    pub(super) fn is_rebalancing(&self, term: u64, name: &GroupName) -> bool {
        let state = self.leader_state(term);
        state.groups.get(name).is_some_and(|group| group.rebalancer.state() != ClassicState::Stable)
    }

    /// Returns the current state of a classic or native group, in a term that this node leads.
    pub(super) fn current_group(&self, term: u64, name: &GroupName) -> Result<CurrentGroup, Error> {
        let group = self.committed.group(name);
        if let Ok(group) = &group
            && group.members().len() > 0
        {
            return Ok(CurrentGroup::Native(Arc::clone(group)));
        }
        let (state, classic) = self.with_group(term, name, |group, now| {
            group.tick(now);
            (group.state(), group.group().clone())
        });
        match group {
            // An unknown group is an error, an empty one is not.
            Err(unknown) if classic.members.is_empty() => Err(unknown),
            // The group never had classic members.
            Ok(group) if classic.generation == 0 => Ok(CurrentGroup::Native(group)),
            Ok(_) | Err(_) => Ok(CurrentGroup::Classic { state, group: classic }),
        }
    }

    /// Returns the names of all classic and native groups, including those that are not replicated
    /// yet.
    pub(super) fn all_names(&self) -> BTreeSet<GroupName> {
        let mut names = self.names();
        self.committed
            .with_groups(|groups| names.extend(groups.iter().map(|(name, ..)| name.clone())));
        names
    }

    /// Returns the names of the classic groups that have members, including those that are not
    /// replicated yet.
    pub(super) fn names(&self) -> BTreeSet<GroupName> {
        let state = self.leader_state.lock();
        let mut names: BTreeSet<GroupName> = state.groups.keys().cloned().collect();
        drop(state);
        self.committed.with_groups(|groups| {
            let has_members = |name: &&GroupName| {
                groups.classic(name).is_ok_and(|group| !group.members.is_empty())
            };
            names.extend(groups.iter().map(|(name, ..)| name).filter(has_members).cloned());
        });
        names
    }
}
