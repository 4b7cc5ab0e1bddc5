//! The in-memory state of a coordinator's classic groups on its leader.

use crate::coordinator::classic::CONSUMER;
use crate::coordinator::{
    ClassicGroup, ClassicMember, ClassicState, Group, GroupName, GroupsReader, Partitions,
    Rebalancer, SessionClock,
};
use crate::error::Error;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use protocol::TopicPartition;
use protocol::kafka::consumer::subscribed_topics;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, watch};

/// The classic groups of a coordinator that this node leads.
#[derive(Debug)]
pub(super) struct ClassicGroups {
    /// The committed state of the groups.
    committed: GroupsReader,
    /// How long the first member of a group waits for others.
    first_delay: Duration,
    led: Mutex<ClassicLeaderState>,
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
    storing: Arc<Semaphore>,
}

/// The current state of a group on its coordinator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupNow {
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

impl GroupNow {
    /// Returns the first of `partitions` whose topic a member of this classic group subscribes to.
    pub(super) fn read_by_classic<'a>(
        &self,
        partitions: &'a Partitions,
    ) -> Option<&'a TopicPartition> {
        let Self::Classic { group, .. } = self else { return None };
        let topics: BTreeSet<String> =
            group.members.values().flat_map(|member| topics_of(member, group)).collect();
        partitions.iter().find(|at| topics.contains(at.topic.as_str()))
    }
}

/// Returns the topics that a member subscribes to. They are known only if the group's protocol type is `consumer`.
pub(super) fn topics_of(member: &ClassicMember, group: &ClassicGroup) -> Vec<String> {
    if group.protocol_type != CONSUMER {
        return Vec::new();
    }
    let metadata = Bytes::copy_from_slice(member.metadata(&group.protocol));
    subscribed_topics(metadata).unwrap_or_default()
}

impl ClassicGroups {
    pub(super) fn new(committed: GroupsReader, first_delay: Duration) -> Self {
        Self { committed, first_delay, led: Mutex::default(), changes: watch::Sender::new(0) }
    }

    /// Returns a counter that increases whenever a group changes its rebalance phase, to wake waiting requests.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    fn led(&self, term: u64) -> MutexGuard<'_, ClassicLeaderState> {
        let mut led = self.led.lock();
        if led.term < term {
            *led = ClassicLeaderState { term, ..ClassicLeaderState::default() };
        }
        led
    }

    /// Runs `work` on a group in a term that this node leads. `work` receives the session time.
    pub(super) fn with<T>(
        &self,
        term: u64,
        name: &GroupName,
        work: impl FnOnce(&mut Rebalancer, Instant) -> T,
    ) -> T {
        let mut led = self.led(term);
        let now = led.clock.read(tokio::time::Instant::now().into_std());
        let mut group = led.groups.remove(name).unwrap_or_else(|| {
            let stored = ClassicGroup::clone(&self.committed.classic(name));
            let rebalancer = Rebalancer::restore(stored, self.first_delay, now);
            ActiveClassicGroup { rebalancer, storing: Arc::new(Semaphore::new(1)) }
        });
        let before = group.rebalancer.phase();
        let done = work(&mut group.rebalancer, now);
        let changed = group.rebalancer.phase() != before;
        if !group.rebalancer.is_at_rest() {
            led.groups.insert(name.clone(), group);
        }
        drop(led);
        if changed {
            self.changes.send_modify(|changes| *changes += 1);
        }
        done
    }

    /// Records that the coordinator could serve its members at `now`.
    pub(super) fn confirm(&self, term: u64, now: Instant) {
        self.led(term).clock.confirm(now);
    }

    /// Returns the real time at which to check whether the session time `due` has come.
    pub(super) fn wake_at(&self, term: u64, due: Instant) -> tokio::time::Instant {
        self.led(term).clock.wake_at(due, tokio::time::Instant::now().into_std()).into()
    }

    /// Returns the semaphore that admits one task at a time to replicate the group, if the group has unreplicated changes.
    pub(super) fn pending_store(&self, term: u64, name: &GroupName) -> Option<Arc<Semaphore>> {
        let led = self.led(term);
        let group = led.groups.get(name).filter(|group| group.rebalancer.needs_store())?;
        Some(Arc::clone(&group.storing))
    }

    /// Returns whether members are joining or leaving the group, which its replicated state does not show yet.
    pub(super) fn is_rebalancing(&self, term: u64, name: &GroupName) -> bool {
        let led = self.led(term);
        led.groups.get(name).is_some_and(|group| group.rebalancer.state() != ClassicState::Stable)
    }

    /// Returns the current state of a classic or native group, in a term that this node leads.
    pub(super) fn group_now(&self, term: u64, name: &GroupName) -> Result<GroupNow, Error> {
        let group = self.committed.group(name);
        if let Ok(group) = &group
            && group.members().len() > 0
        {
            return Ok(GroupNow::Native(Arc::clone(group)));
        }
        let (state, classic) = self.with(term, name, |group, now| {
            group.tick(now);
            (group.state(), group.group().clone())
        });
        match group {
            // An unknown group is an error, an empty one is not.
            Err(unknown) if classic.members.is_empty() => Err(unknown),
            // The group never had classic members.
            Ok(group) if classic.generation == 0 => Ok(GroupNow::Native(group)),
            Ok(_) | Err(_) => Ok(GroupNow::Classic { state, group: classic }),
        }
    }

    /// Returns the names of all classic and native groups, including those that are not replicated yet.
    pub(super) fn all_names(&self) -> BTreeSet<GroupName> {
        let mut names = self.names();
        self.committed.look(|groups| names.extend(groups.iter().map(|it| it.0.clone())));
        names
    }

    /// Returns the names of the classic groups that have members, including those that are not replicated yet.
    pub(super) fn names(&self) -> BTreeSet<GroupName> {
        let led = self.led.lock();
        let mut names: BTreeSet<GroupName> = led.groups.keys().cloned().collect();
        drop(led);
        self.committed.look(|groups| {
            let has_members = |name: &&GroupName| {
                groups.classic(name).is_ok_and(|group| !group.members.is_empty())
            };
            names.extend(groups.iter().map(|(name, ..)| name).filter(has_members).cloned());
        });
        names
    }
}
