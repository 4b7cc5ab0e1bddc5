//! Mutations, each of which adds one defect to a clean history and names the anomaly that the
//! checks must report.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each mutation matches only the operation that it corrupts"
)]

mod groups;

use std::collections::BTreeMap;

use groups::{
    commit_back, commit_too_far, forget_delivery, generation_back, mismatch, redeliver, two_owners,
    unfence, unowned,
};

use crate::check::Name;
use crate::history::{Event, Key, Kind, Micro, Operation, Polled, ReadRecord};

/// A defect to add to a history, and the anomaly that it must cause.
pub struct Mutation {
    /// A description of the defect.
    pub what: &'static str,
    /// The anomaly that the checks must report.
    pub name: Name,
    spoil: fn(&mut [Event]) -> bool,
}

impl Mutation {
    /// Applies the mutation. Returns `false` if the history has no suitable event.
    pub fn apply(&self, events: &mut [Event]) -> bool {
        (self.spoil)(events)
    }
}

macro_rules! mutations {
    ($($spoil:ident $name:ident $what:literal,)*) => {
        /// All available mutations.
        pub const MUTATIONS: &[Mutation] =
            &[$(Mutation { what: $what, name: Name::$name, spoil: $spoil },)*];
    };
}

mutations! {
    drop_everywhere MissingAcked "an acknowledged record is dropped from every replica",
    drop_everywhere UnstableRead "a record that was read is dropped from every replica",
    drop_tail MissingAcked "the last records are dropped from every replica",
    ack_early Unseen "a record is acknowledged and never written",
    ack_early LostWrite "a record is acknowledged and never written, and later ones are",
    drop_in_poll IntPollSkip "a record is dropped from a poll",
    swap_in_poll IntNonmonotonicPoll "two records of a poll are swapped",
    empty_poll PollSkip "all records of a poll are dropped",
    repeat_poll NonmonotonicPoll "a poll returns the same records as the previous one",
    replace_in_poll InconsistentOffsets "a poll returns a different record",
    invent InventedRecord "a record is replaced by one that was never sent",
    dirty_read UnstableRead "a poll returns a record that is never committed",
    aborted_read G1a "a poll returns a record whose send failed",
    read_before_send G1cProcess "a poll returns a record before it is sent",
    swap_in_replica ReplicaDivergence "two records of one replica are swapped",
    shift_offset Duplicate "an acknowledgement reports the next offset",
    reuse_offset NonlinearAppend "an acknowledgement reports offset 0",
    stale_watermark StaleFetch "a read returns a stale high watermark",
    stale_watermark HighWatermarkBack "a read returns a lower high watermark than an earlier read",
    tear_batch TornBatch "half a batch is dropped everywhere",
    retry_elsewhere IdempotenceBroken "a retry returns a different offset",
    zombie_epoch ZombieWrite "one batch has a newer epoch, and the old epoch continues to write",
    log_start_back LogStartBack "a log start offset moves backwards",
    reject_valid_offset RefusedInside "an offset within the log is rejected",
    commit_back CommitBack "a committed offset moves backwards",
    commit_back NonlinearCommit "a committed offset moves backwards, which no order of commits explains",
    commit_too_far CommitTooFar "more is committed than was polled",
    forget_delivery Undelivered "committed records were never delivered to a member",
    two_owners TwoOwners "a partition has two owners",
    unowned UnownedPartition "a stable group leaves a partition unassigned",
    mismatch AssignmentMismatch "a member holds a partition outside its target assignment",
    generation_back GenerationBack "a generation decreases",
    unfence Unfenced "a commit from a previous owner is accepted",
    redeliver Redelivered "a member receives a record again",
    corrupt_setting NonlinearRegister "a setting returns a value that was never written",
}

fn polled(event: &Event) -> Option<&Polled> {
    match (&event.operation, event.kind) {
        (Operation::Poll(micros), Kind::Ok) => micros.iter().find_map(|micro| match micro {
            Micro::Poll(polled) => polled.as_ref(),
            Micro::Send(..) => None,
        }),
        _ => None,
    }
}

fn polled_mut(event: &mut Event) -> Option<&mut Polled> {
    match (&mut event.operation, event.kind) {
        (Operation::Poll(micros), Kind::Ok) => micros.iter_mut().find_map(|micro| match micro {
            Micro::Poll(polled) => polled.as_mut(),
            Micro::Send(..) => None,
        }),
        _ => None,
    }
}

/// Returns the records that an event contains, by key.
fn records_mut(event: &mut Event) -> Vec<(Key, &mut Vec<ReadRecord>)> {
    match &mut event.operation {
        Operation::FinalRead(replica) | Operation::ReplicaDump(replica) => {
            vec![(replica.key, &mut replica.records)]
        }
        Operation::Poll(micros) => micros
            .iter_mut()
            .filter_map(|micro| match micro {
                Micro::Poll(polled) => polled.as_mut(),
                Micro::Send(..) => None,
            })
            .flat_map(|polled| polled.iter_mut().map(|(key, records)| (*key, records)))
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns the records in send events of type `kind`, as event position, key, offset and value.
fn sends(events: &[Event], kind: Kind) -> Vec<(usize, Key, Option<u64>, u64)> {
    let mut sends = Vec::new();
    for (position, event) in events.iter().enumerate().filter(|(_, event)| event.kind == kind) {
        if let Operation::Send(micros) = &event.operation {
            for micro in micros {
                if let Micro::Send(key, sent) = micro {
                    sends.push((position, *key, sent.offset, sent.value));
                }
            }
        }
    }
    sends
}

/// Returns the middle element, so that a defect has many events before and after it.
fn middle<T: Copy>(items: &[T]) -> Option<T> {
    items.get(items.len() / 2).copied()
}

/// Returns an acknowledged send from the middle of the history whose value was polled.
fn acked_send(events: &[Event]) -> Option<(usize, Key, u64)> {
    let mut seen = std::collections::BTreeSet::new();
    for (key, records) in events.iter().filter_map(polled).flatten() {
        seen.extend(records.iter().map(|record| (*key, record.value)));
    }
    let trimmed = log_starts(events);
    let acked: Vec<_> = sends(events, Kind::Ok)
        .into_iter()
        .filter(|(_, key, offset, value)| {
            let retained = *offset >= trimmed.get(key).copied();
            retained && seen.contains(&(*key, *value))
        })
        .map(|(position, key, _, value)| (position, key, value))
        .collect();
    middle(&acked)
}

/// Returns the log start offset of each final log.
fn log_starts(events: &[Event]) -> BTreeMap<Key, u64> {
    let mut starts = BTreeMap::new();
    for event in events {
        if let Operation::FinalRead(replica) = &event.operation {
            starts.insert(replica.key, replica.log_start);
        }
    }
    starts
}

fn remove_record(events: &mut [Event], key: Key, value: u64, from_polls: bool) {
    for event in events.iter_mut() {
        let is_poll = matches!(event.operation, Operation::Poll(_));
        if is_poll && !from_polls {
            continue;
        }
        for (partition, records) in records_mut(event) {
            if partition == key {
                records.retain(|record| record.value != value);
            }
        }
    }
}

fn drop_everywhere(events: &mut [Event]) -> bool {
    let Some((_, key, value)) = acked_send(events) else { return false };
    remove_record(events, key, value, false);
    true
}

fn drop_tail(events: &mut [Event]) -> bool {
    let Some((_, key, Some(last), _)) =
        sends(events, Kind::Ok).into_iter().max_by_key(|send| send.2)
    else {
        return false;
    };
    for event in events.iter_mut() {
        if let Operation::FinalRead(replica) | Operation::ReplicaDump(replica) =
            &mut event.operation
            && replica.key == key
        {
            replica.records.retain(|record| record.offset < last);
            replica.high_watermark = last;
        }
    }
    true
}

fn ack_early(events: &mut [Event]) -> bool {
    let Some((_, key, value)) = acked_send(events) else { return false };
    remove_record(events, key, value, true);
    true
}

/// Returns a poll from the middle of the history with at least `count` records of one key.
fn find_poll(events: &[Event], count: usize) -> Option<(usize, Key)> {
    let trimmed = log_starts(events);
    let polls: Vec<(usize, Key)> = events
        .iter()
        .enumerate()
        .filter_map(|(position, event)| {
            let retained = |key: &Key, records: &[ReadRecord]| {
                records
                    .first()
                    .is_some_and(|record| Some(record.offset) >= trimmed.get(key).copied())
            };
            let found =
                polled(event)?.iter().find(|(key, all)| all.len() >= count && retained(key, all));
            Some((position, *found?.0))
        })
        .collect();
    middle(&polls)
}

fn mutate_poll(
    events: &mut [Event],
    count: usize,
    mutate: impl FnOnce(&mut Vec<ReadRecord>),
) -> bool {
    let Some((position, key)) = find_poll(events, count) else { return false };
    let polled = events.get_mut(position).and_then(polled_mut);
    polled.and_then(|polled| polled.get_mut(&key)).map(mutate).is_some()
}

fn drop_in_poll(events: &mut [Event]) -> bool {
    mutate_poll(events, 3, |records| {
        records.remove(1);
    })
}

fn swap_in_poll(events: &mut [Event]) -> bool {
    mutate_poll(events, 2, |records| records.swap(0, 1))
}

/// Returns two consecutive polls of the same key by one process, with no assignment between them.
fn two_polls(events: &[Event]) -> Option<(usize, usize, Key)> {
    let trimmed = log_starts(events);
    let mut last: BTreeMap<(crate::history::Process, Key), usize> = BTreeMap::new();
    let mut pairs = Vec::new();
    for (position, event) in
        events.iter().enumerate().filter(|(_, event)| event.kind != Kind::Invoke)
    {
        if matches!(event.operation, Operation::Assign(_)) {
            last.retain(|(process, _), _| *process != event.process);
        }
        for (key, records) in polled(event).into_iter().flatten() {
            let retained = records.first().map(|record| record.offset) >= trimmed.get(key).copied();
            if let Some(before) = last.insert((event.process, *key), position)
                && retained
            {
                pairs.push((before, position, *key));
            }
        }
    }
    middle(&pairs)
}

fn empty_poll(events: &mut [Event]) -> bool {
    let Some((_, middle, key)) = two_polls(events) else { return false };
    // Keep the poll's last record, so that the skip is visible even if no later poll follows.
    let polled = events.get_mut(middle).and_then(polled_mut);
    let Some(records) = polled.and_then(|polled| polled.get_mut(&key)) else { return false };
    let last = records.last().copied();
    let several = records.len() > 1;
    records.clear();
    records.extend(last);
    several
}

fn repeat_poll(events: &mut [Event]) -> bool {
    let Some((before, after, key)) = two_polls(events) else { return false };
    let same = events.get(before).and_then(polled).and_then(|polled| polled.get(&key)).cloned();
    let polled = events.get_mut(after).and_then(polled_mut);
    match (polled, same) {
        (Some(polled), Some(same)) => polled.insert(key, same).is_some(),
        _ => false,
    }
}

fn replace_in_poll(events: &mut [Event]) -> bool {
    mutate_poll(events, 2, |records| {
        if let [first, second, ..] = records.as_mut_slice() {
            first.value = second.value;
            first.crc = None;
        }
    })
}

fn invent(events: &mut [Event]) -> bool {
    let Some((_, key, value)) = acked_send(events) else { return false };
    for event in events.iter_mut() {
        for (partition, records) in records_mut(event) {
            for record in
                records.iter_mut().filter(|record| partition == key && record.value == value)
            {
                record.value = u64::MAX - 1;
                record.crc = None;
            }
        }
    }
    true
}

/// Appends a value to the first poll that reached the highest polled offset of a partition.
fn append_to_poll(events: &mut [Event], key: Key, value: u64) -> bool {
    let last = |event: &Event| Some(polled(event)?.get(&key)?.last()?.offset);
    let Some(end) = events.iter().filter_map(last).max() else { return false };
    let position = events.iter().position(|event| last(event) == Some(end));
    let polled = position.and_then(|position| events.get_mut(position)).and_then(polled_mut);
    let Some(records) = polled.and_then(|polled| polled.get_mut(&key)) else { return false };
    records.push(ReadRecord { offset: end + 1_000, value, crc: None });
    true
}

fn never_written(events: &[Event], kind: Kind) -> Option<(Key, u64)> {
    let mut observed = std::collections::BTreeSet::new();
    let mut copy = events.to_vec();
    for (key, records) in copy.iter_mut().flat_map(records_mut) {
        observed.extend(records.iter().map(|record| (key, record.value)));
    }
    let sends = sends(events, kind).into_iter().map(|(_, key, _, value)| (key, value));
    sends.rev().find(|send| !observed.contains(send))
}

fn dirty_read(events: &mut [Event]) -> bool {
    never_written(events, Kind::Info).is_some_and(|(key, value)| append_to_poll(events, key, value))
}

fn aborted_read(events: &mut [Event]) -> bool {
    never_written(events, Kind::Fail).is_some_and(|(key, value)| append_to_poll(events, key, value))
}

fn read_before_send(events: &mut [Event]) -> bool {
    let Some((position, key)) = find_poll(events, 1) else { return false };
    let later =
        sends(events, Kind::Ok).into_iter().filter(|send| send.1 == key && send.2.is_some());
    let Some((.., Some(offset), value)) = later.max_by_key(|send| send.2) else { return false };
    let polled = events.get_mut(position).and_then(polled_mut);
    let Some(records) = polled.and_then(|polled| polled.get_mut(&key)) else { return false };
    records.push(ReadRecord { offset, value, crc: None });
    true
}

fn swap_in_replica(events: &mut [Event]) -> bool {
    events.iter_mut().any(|event| match &mut event.operation {
        Operation::FinalRead(replica) if replica.node == "n2" && replica.round == 1 => {
            let [first, second, ..] = replica.records.as_mut_slice() else { return false };
            std::mem::swap(&mut first.value, &mut second.value);
            std::mem::swap(&mut first.crc, &mut second.crc);
            true
        }
        _ => false,
    })
}

fn rewrite_acked_offset(events: &mut [Event], rewrite: impl Fn(u64) -> u64) -> bool {
    let Some((position, key, value)) = acked_send(events) else { return false };
    let Some(Operation::Send(micros)) = events.get_mut(position).map(|event| &mut event.operation)
    else {
        return false;
    };
    micros.iter_mut().any(|micro| match micro {
        Micro::Send(partition, sent) if *partition == key && sent.value == value => {
            sent.offset = sent.offset.map(&rewrite);
            true
        }
        Micro::Send(..) | Micro::Poll(_) => false,
    })
}

fn shift_offset(events: &mut [Event]) -> bool {
    rewrite_acked_offset(events, |offset| offset + 1)
}

fn reuse_offset(events: &mut [Event]) -> bool {
    rewrite_acked_offset(events, |_| 0)
}

fn stale_watermark(events: &mut [Event]) -> bool {
    let late = events.len() * 3 / 4;
    let mut late = events.iter_mut().skip(late).filter(|event| {
        event.kind == Kind::Ok && event.detail.mode == crate::history::ReadMode::Linearizable
    });
    late.find_map(|event| event.detail.high_watermarks.values_mut().next())
        .map(|watermark| *watermark = 1)
        .is_some()
}

fn tear_batch(events: &mut [Event]) -> bool {
    let trimmed = log_starts(events);
    let batch = events.iter().rev().find_map(|event| match &event.operation {
        Operation::Send(micros)
            if event.kind == Kind::Ok && event.detail.batch && micros.len() > 1 =>
        {
            match micros.last() {
                Some(Micro::Send(key, sent))
                    if sent.offset > trimmed.get(key).map(|start| start + 5) =>
                {
                    Some((*key, sent.value))
                }
                _ => None,
            }
        }
        _ => None,
    });
    let Some((key, value)) = batch else { return false };
    remove_record(events, key, value, true);
    true
}

fn retry_elsewhere(events: &mut [Event]) -> bool {
    let bases = events.iter_mut().filter_map(|event| event.detail.attempts.last_mut());
    bases.flat_map(|attempt| attempt.bases.values_mut()).next().map(|base| *base += 1).is_some()
}

fn zombie_epoch(events: &mut [Event]) -> bool {
    let mut last: BTreeMap<(u64, Key), usize> = BTreeMap::new();
    let mut pairs = Vec::new();
    for (position, key, ..) in sends(events, Kind::Ok) {
        let stamp = events.get(position).and_then(|event| event.detail.producer);
        let Some(stamp) = stamp else { continue };
        if let Some(before) =
            last.insert((stamp.id, key), position).filter(|previous| *previous != position)
        {
            pairs.push(before);
        }
    }
    let stamp =
        middle(&pairs).and_then(|position| events.get_mut(position)?.detail.producer.as_mut());
    stamp.map(|stamp| stamp.epoch += 1_000).is_some()
}

fn log_start_back(events: &mut [Event]) -> bool {
    let late = events.iter_mut().filter(|event| event.kind == Kind::Ok).rev();
    let mut starts = late.flat_map(|event| event.detail.log_starts.values_mut());
    starts.find(|start| **start > 0).map(|start| *start = 0).is_some()
}

fn reject_valid_offset(events: &mut [Event]) -> bool {
    let trimmed = log_starts(events);
    let Some((_, key, Some(offset), _)) =
        middle(&sends(events, Kind::Ok)).filter(|send| send.2 >= trimmed.get(&send.1).copied())
    else {
        return false;
    };
    let last = events
        .iter_mut()
        .rev()
        .find(|event| event.kind == Kind::Fail && matches!(event.operation, Operation::Poll(_)));
    last.map(|event| {
        event.detail.mode = crate::history::ReadMode::Linearizable;
        event.detail.out_of_range.insert(key, offset);
    })
    .is_some()
}

fn corrupt_setting(events: &mut [Event]) -> bool {
    let mut responses = events.iter_mut().filter(|event| event.kind == Kind::Ok).rev();
    responses
        .find_map(|event| match &mut event.operation {
            Operation::GetConfig(setting) => setting.value.as_mut(),
            _ => None,
        })
        .map(|value| *value += 2_000_000)
        .is_some()
}
