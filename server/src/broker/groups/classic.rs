//! The classic groups of a coordinator, as the broker that leads it keeps them.

use crate::coordinator::{
    ClassicGroup, ClassicMember, ClassicState, Group, GroupName, GroupsReader, Partitions,
    Rebalancer,
};
use crate::error::Error;
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::TopicPartition;
use protocol::kafka::consumer::subscribed_topics;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// What the members of most groups do.
pub(super) const CONSUMER: &str = "consumer";

/// The classic groups of a coordinator, while it is led from here.
#[derive(Debug)]
pub(super) struct ClassicGroups {
    /// The groups as they are committed.
    committed: GroupsReader,
    /// How long the first member of a group waits for others.
    first_delay: Duration,
    led: Mutex<Led>,
    changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct Led {
    term: u64,
    groups: BTreeMap<GroupName, Rebalancer>,
}

/// A group as its coordinator has it now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupNow {
    /// Its members assign by themselves.
    Classic {
        /// How far it is.
        state: ClassicState,
        /// The classic group with its members.
        group: ClassicGroup,
    },
    /// The coordinator assigns.
    Native(Arc<Group>),
}

impl GroupNow {
    /// The first of these partitions whose topic members of a classic group read.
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

/// The topics that a member reads. They are known if it is one of a group of consumers.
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

    /// Counts what those who wait look at.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Works on a group in a term that this node leads.
    pub(super) fn with<T>(
        &self,
        term: u64,
        name: &GroupName,
        work: impl FnOnce(&mut Rebalancer, Instant) -> T,
    ) -> T {
        let now = tokio::time::Instant::now().into_std();
        let mut led = self.led.lock();
        if led.term < term {
            *led = Led { term, groups: BTreeMap::new() };
        }
        let mut group = led.groups.remove(name).unwrap_or_else(|| {
            let stored = self.committed.classic(name);
            Rebalancer::restore(ClassicGroup::clone(&stored), self.first_delay, now)
        });
        let before = group.phase();
        let done = work(&mut group, now);
        let changed = group.phase() != before;
        if !group.is_at_rest() {
            led.groups.insert(name.clone(), group);
        }
        drop(led);
        if changed {
            self.changes.send_modify(|changes| *changes += 1);
        }
        done
    }

    /// A group of either kind as it is now, in a term that this node leads.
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
            // It never had other members.
            Ok(group) if classic.generation == 0 => Ok(GroupNow::Native(group)),
            Ok(_) | Err(_) => Ok(GroupNow::Classic { state, group: classic }),
        }
    }

    /// The groups of both kinds: known to all replicas, or coming to be here.
    pub(super) fn all_names(&self) -> BTreeSet<GroupName> {
        let mut names = self.names();
        self.committed.look(|groups| names.extend(groups.iter().map(|it| it.0.clone())));
        names
    }

    /// The classic groups with members, as they are replicated or come to be.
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
