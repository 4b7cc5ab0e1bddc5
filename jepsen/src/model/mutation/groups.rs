//! Mutations of consumer group ownership and committed offsets.

use std::collections::BTreeMap;

use super::polled_mut;
use crate::history::{Event, Key, Kind, Operation, Process, ReadRecord};

fn fetched_offsets(events: &mut [Event]) -> impl Iterator<Item = &mut u64> {
    let responses = events.iter_mut().filter(|event| event.kind == Kind::Ok).rev();
    responses.flat_map(|event| match &mut event.operation {
        Operation::Committed(committed) => {
            committed.offsets.values_mut().flatten().collect::<Vec<_>>()
        }
        _ => Vec::new(),
    })
}

pub(super) fn commit_back(events: &mut [Event]) -> bool {
    fetched_offsets(events).find(|offset| **offset > 1).map(|offset| *offset = 1).is_some()
}

pub(super) fn commit_too_far(events: &mut [Event]) -> bool {
    fetched_offsets(events).next().map(|offset| *offset += 100_000).is_some()
}

pub(super) fn forget_delivery(events: &mut [Event]) -> bool {
    let mut mutated = false;
    for event in events.iter_mut().filter(|event| event.detail.group.is_some()).take(200) {
        if let Some(polled) = polled_mut(event) {
            mutated |= !polled.is_empty();
            polled.clear();
        }
    }
    mutated
}

/// Returns the heartbeats with a non-empty assignment, as event position, member, generation and
/// partitions.
fn heartbeat_assignments(events: &[Event]) -> Vec<(usize, String, u64, Vec<Key>)> {
    let completed = events.iter().enumerate().filter(|(_, event)| event.kind == Kind::Ok);
    completed
        .filter_map(|(position, event)| match &event.operation {
            Operation::Heartbeat(held) if !held.assigned.is_empty() => {
                Some((position, held.member.clone(), held.generation?, held.assigned.clone()))
            }
            _ => None,
        })
        .collect()
}

pub(super) fn two_owners(events: &mut [Event]) -> bool {
    let assignments = heartbeat_assignments(events);
    let pair = assignments.iter().find_map(|(_, member, generation, keys)| {
        let other = assignments.iter().find(|(_, other, other_generation, _)| {
            other != member && other_generation == generation
        })?;
        Some((other.0, *keys.first()?))
    });
    let Some((position, key)) = pair else { return false };
    if let Some(Operation::Heartbeat(held)) =
        events.get_mut(position).map(|event| &mut event.operation)
    {
        held.assigned.push(key);
    }
    true
}

pub(super) fn unowned(events: &mut [Event]) -> bool {
    let views = events.iter_mut().filter(|event| event.kind == Kind::Ok);
    let mut views = views.filter_map(|event| match &mut event.operation {
        Operation::DescribeGroup(view) if view.stable => Some(view),
        _ => None,
    });
    views.any(|view| view.members.values_mut().any(|keys| keys.pop().is_some()))
}

pub(super) fn mismatch(events: &mut [Event]) -> bool {
    let assignments = heartbeat_assignments(events);
    for event in events.iter_mut().filter(|event| event.kind == Kind::Ok) {
        if let Operation::DescribeGroup(view) = &mut event.operation
            && let Some((_, member, ..)) =
                assignments.iter().find(|assignment| Some(assignment.2) == view.generation)
            && let Some(keys) = view.members.get_mut(member)
            && !keys.is_empty()
        {
            keys.clear();
            return true;
        }
    }
    false
}

pub(super) fn generation_back(events: &mut [Event]) -> bool {
    let assignments = heartbeat_assignments(events);
    let regression =
        assignments.iter().enumerate().find_map(|(nth, (_, member, generation, _))| {
            let later = assignments.iter().skip(nth + 1).find(|later| later.1 == *member)?;
            (*generation > 1).then_some((later.0, generation - 1))
        });
    let Some((position, lower)) = regression else { return false };
    if let Some(Operation::Heartbeat(held)) =
        events.get_mut(position).map(|event| &mut event.operation)
    {
        held.generation = Some(lower);
    }
    true
}

/// Attributes a commit to a previous owner of the partition, in the generation in which that member
/// held it.
pub(super) fn unfence(events: &mut [Event]) -> bool {
    let assignments = heartbeat_assignments(events);
    let mut invocations: BTreeMap<Process, usize> = BTreeMap::new();
    let mut fenced = None;
    for (position, event) in events.iter().enumerate() {
        let Operation::Commit(commit) = &event.operation else { continue };
        if event.kind == Kind::Invoke {
            invocations.insert(event.process, position);
        }
        let start = invocations.get(&event.process).copied().unwrap_or_default();
        let overlaps =
            |assigned: &[Key]| assigned.iter().any(|key| commit.offsets.contains_key(key));
        let newest = assignments.iter().rev().find(|(event_index, member, _, held)| {
            *event_index < start && *member == commit.member && overlaps(held)
        });
        let older = newest.and_then(|(_, member, newest, held)| {
            let is_reassigned = |key: &Key| commit.offsets.contains_key(key) && held.contains(key);
            assignments.iter().find(|(event_index, other, generation, previous)| {
                event_index < &start
                    && other != member
                    && generation < newest
                    && previous.iter().any(is_reassigned)
            })
        });
        if let (Kind::Ok, Some((_, member, generation, _))) = (event.kind, older) {
            fenced = Some((position, member.clone(), *generation));
        }
    }
    let Some((position, member, generation)) = fenced else { return false };
    if let Some(Operation::Commit(commit)) =
        events.get_mut(position).map(|event| &mut event.operation)
    {
        commit.member = member;
        commit.generation = Some(generation);
    }
    true
}

pub(super) fn redeliver(events: &mut [Event]) -> bool {
    let mut last: BTreeMap<(Process, Key), Vec<ReadRecord>> = BTreeMap::new();
    for event in events.iter_mut().filter(|event| event.detail.group.is_some()) {
        let process = event.process;
        if event.kind == Kind::Fail || event.kind == Kind::Info {
            last.clear();
        }
        let moved = event.detail.rebalanced.clone();
        for (key, records) in
            polled_mut(event).into_iter().flatten().filter(|entry| !moved.contains(entry.0))
        {
            if let Some(before) = last.insert((process, *key), records.clone()) {
                *records = before;
                return true;
            }
        }
        last.retain(|(_, key), _| !moved.contains(key));
    }
    false
}
