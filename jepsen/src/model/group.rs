//! A model of a correct consumer group. A partition gets a new owner only after the old owner has
//! released it or been removed.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{GroupView, Key};

/// The coordinator's state.
#[derive(Default)]
pub(super) struct Group {
    pub(super) generation: u64,
    /// Members, and the generation that each has acknowledged.
    pub(super) members: BTreeMap<String, u64>,
    pub(super) committed: BTreeMap<Key, u64>,
    keys: Vec<Key>,
    target: BTreeMap<Key, String>,
    owner: BTreeMap<Key, String>,
    positions: BTreeMap<Key, u64>,
}

impl Group {
    pub(super) fn new(keys: Vec<Key>) -> Group {
        Group { keys, ..Group::default() }
    }

    fn rebalance(&mut self) {
        self.generation += 1;
        let members: Vec<&String> = self.members.keys().collect();
        let cycle = members.iter().cycle().copied();
        self.target = self.keys.iter().copied().zip(cycle.cloned()).collect();
        let members = &self.members;
        self.owner.retain(|_, owner| members.contains_key(owner));
    }

    pub(super) fn join(&mut self, member: &str) {
        self.members.insert(member.to_owned(), 0);
        self.rebalance();
    }

    /// Removes a member that has left or been evicted.
    pub(super) fn remove(&mut self, member: &str) {
        if self.members.remove(member).is_some() {
            self.rebalance();
        }
    }

    /// Handles a heartbeat, which acknowledges the current generation if `generation` equals it.
    /// Returns the partitions that the member may now read, or `None` for an unknown member.
    pub(super) fn heartbeat(
        &mut self,
        member: &str,
        generation: u64,
        start: impl Fn(Key) -> u64,
    ) -> Option<Vec<Key>> {
        let acknowledged = self.members.get_mut(member)?;
        if generation == self.generation {
            *acknowledged = generation;
            let target = &self.target;
            self.owner.retain(|key, owner| owner != member || target.get(key) == Some(owner));
            for (key, assignee) in target.iter().filter(|(_, assignee)| *assignee == member) {
                if !self.owner.contains_key(key) {
                    self.owner.insert(*key, assignee.clone());
                    let position = self.committed.get(key).copied().unwrap_or_else(|| start(*key));
                    self.positions.insert(*key, position);
                }
            }
        }
        let held = self.keys.iter().filter(|key| self.owns(member, **key));
        Some(
            held.filter(|key| self.target.get(key).is_some_and(|assignee| assignee == member))
                .copied()
                .collect(),
        )
    }

    pub(super) fn owns(&self, member: &str, key: Key) -> bool {
        self.owner.get(&key).is_some_and(|owner| owner == member)
    }

    /// Returns the positions of the partitions that a member owns.
    pub(super) fn positions(&mut self, member: &str) -> BTreeMap<Key, u64> {
        let owned: BTreeSet<Key> =
            self.keys.iter().copied().filter(|key| self.owns(member, *key)).collect();
        let positions = self.positions.iter().filter(|(key, _)| owned.contains(key));
        positions.map(|(key, position)| (*key, *position)).collect()
    }

    pub(super) fn advance(&mut self, key: Key, position: u64) {
        self.positions.insert(key, position);
    }

    /// Commits offsets if the member owns all their partitions. Returns whether the commit was
    /// accepted.
    pub(super) fn commit(&mut self, member: &str, offsets: &BTreeMap<Key, u64>) -> bool {
        let allowed =
            self.members.contains_key(member) && offsets.keys().all(|key| self.owns(member, *key));
        if allowed {
            self.committed.extend(offsets.iter().map(|(key, offset)| (*key, *offset)));
        }
        allowed
    }

    pub(super) fn view(&self) -> GroupView {
        let mut members: BTreeMap<String, Vec<Key>> =
            self.members.keys().map(|member| (member.clone(), Vec::new())).collect();
        for (key, member) in &self.target {
            members.entry(member.clone()).or_default().push(*key);
        }
        if self.members.is_empty() {
            members.clear();
        }
        GroupView {
            group: "g".to_owned(),
            generation: Some(self.generation),
            stable: self.target == self.owner,
            members,
            subscribed: self.keys.clone(),
        }
    }
}
