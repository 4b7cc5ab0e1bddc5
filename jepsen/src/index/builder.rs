//! Builds an index, one event at a time.

use std::collections::{BTreeMap, HashMap};

use super::log::Evidence;
use super::reading::push;
use super::{
    Act, Copy, GroupAct, GroupBody, Index, Mark, MarkKind, MetadataAct, MetadataBody, Op, OpId,
    Reading, SendNote, SentAt, Source,
};
use crate::history::{
    Detail, Event, Header, Key, Membership, Micro, Operation, Outcome, Process, ReadMode, Replica,
    Tail,
};

/// The first process number for final reads, which the index treats as polls.
pub const FINAL_PROCESS_FIRST: u32 = 1_000_000_000;

/// An operation that has been invoked but has not completed.
struct PendingOperation {
    event: u32,
    time: u64,
    operation: Operation,
    detail: Detail,
}

/// The invocation and completion of an operation that is not in the index yet.
struct OperationEvents<'a> {
    begin: Option<&'a PendingOperation>,
    outcome: Outcome,
    completed: Option<u32>,
    time: u64,
    operation: &'a Operation,
    detail: &'a Detail,
    process: u32,
}

/// Builds an index.
#[derive(Default)]
pub struct Builder {
    index: Index,
    open: HashMap<u32, PendingOperation>,
    /// The position in `Index::copies` of each copy, by node, key, round and source.
    copies: BTreeMap<(u32, Key, u32, Source), usize>,
}

fn position(index: u64) -> u32 {
    u32::try_from(index).expect("a history has fewer than 4,294,967,296 events")
}

impl Builder {
    /// Creates a builder for a history with this header.
    pub fn new(header: Header) -> Builder {
        Builder { index: Index { header, ..Index::default() }, ..Builder::default() }
    }

    /// Adds the next event.
    pub fn event(&mut self, event: &Event) {
        self.index.events += 1;
        self.index.ended = event.time;
        match (event.process, &event.operation) {
            (_, Operation::Fault(fault)) => {
                self.index.faults.push((position(event.index), event.time, fault.clone()));
            }
            (_, Operation::State(state)) => self.index.states.push((event.time, state.clone())),
            (Process::Client(process), _) => self.client(process, event),
            (Process::Nemesis | Process::Observer, _) => {}
        }
    }

    fn client(&mut self, process: u32, event: &Event) {
        let Some(outcome) = event.kind.outcome() else {
            let open = PendingOperation {
                event: position(event.index),
                time: event.time,
                operation: event.operation.clone(),
                detail: event.detail.clone(),
            };
            if let Some(earlier) = self.open.insert(process, open) {
                // A process that invokes a new operation has abandoned its previous one.
                self.abandon(process, &earlier);
            }
            return;
        };
        let begin = self.open.remove(&process);
        self.close(&OperationEvents {
            begin: begin.as_ref(),
            outcome,
            completed: Some(position(event.index)),
            time: event.time,
            operation: &event.operation,
            detail: &event.detail,
            process,
        });
    }

    /// Records an operation that never completed as `info`, because it may have taken effect.
    fn abandon(&mut self, process: u32, open: &PendingOperation) {
        self.close(&OperationEvents {
            begin: Some(open),
            outcome: Outcome::Info,
            completed: None,
            time: open.time,
            operation: &open.operation,
            detail: &open.detail,
            process,
        });
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "`said` handles the remaining operations")]
    fn close(&mut self, ends: &OperationEvents<'_>) {
        let id = OpId::at(self.index.ops.len());
        let end = ends.completed.unwrap_or_default();
        let mut op = Op {
            process: ends.process,
            act: Act::of(ends.operation),
            outcome: ends.outcome,
            invoked: ends.begin.map_or(end, |open| open.event),
            completed: ends.completed,
            began: ends.begin.map_or(ends.time, |open| open.time),
            ended: ends.time,
            local: ends.detail.mode == ReadMode::Local,
            sends: self.index.sends.len()..self.index.sends.len(),
            readings: self.index.readings.len()..self.index.readings.len(),
        };
        match ends.operation {
            Operation::Send(micros) | Operation::Poll(micros) | Operation::Txn(micros) => {
                self.micros(&op, ends, micros);
                self.notes(id, ends);
            }
            Operation::Assign(keys) | Operation::Subscribe(keys) => {
                self.index.keys_of.push((id, keys.clone()));
            }
            Operation::FinalRead(replica) if ends.outcome == Outcome::Ok => {
                op.act = Act::Poll;
                op.process = self.copy(replica, Source::Served, end);
            }
            Operation::ReplicaDump(replica) if ends.outcome == Outcome::Ok => {
                self.copy(replica, Source::OnDisk, end);
            }
            Operation::Latest(ends_of_logs) if ends.outcome == Outcome::Ok => {
                self.marks(id, ends_of_logs, MarkKind::HighWatermark, ends.detail);
            }
            other => self.said(id, ends, other),
        }
        self.marks(id, &ends.detail.high_watermarks, MarkKind::HighWatermark, ends.detail);
        self.marks(id, &ends.detail.log_starts, MarkKind::LogStart, ends.detail);
        let aliens = ends.detail.aliens.iter().map(|alien| (id, alien.clone()));
        self.index.aliens.extend(aliens);
        let refused = ends.detail.out_of_range.iter().map(|(key, offset)| (id, *key, *offset));
        self.index.out_of_range.extend(refused);
        op.sends.end = self.index.sends.len();
        op.readings.end = self.index.readings.len();
        self.index.ops.push(op);
    }

    fn micros(&mut self, op: &Op, ends: &OperationEvents<'_>, micros: &[Micro]) {
        let floor = op.readings.start;
        for micro in micros {
            match micro {
                Micro::Send(key, sent) => {
                    if let (Outcome::Ok, Some(offset)) = (ends.outcome, sent.offset) {
                        let log = self.index.logs.entry(*key).or_default();
                        log.sight(offset, sent.value, None, Evidence::Acked);
                    }
                    self.index.sends.push(SentAt {
                        key: *key,
                        crc: sent.crc,
                        value: sent.value,
                        offset: sent.offset,
                    });
                }
                Micro::Poll(polled) => {
                    let evidence = match (ends.outcome, ends.completed) {
                        (Outcome::Ok, Some(event)) => Evidence::Read(event),
                        _ => Evidence::Polled,
                    };
                    for (key, records) in polled.iter().flatten() {
                        let log = self.index.logs.entry(*key).or_default();
                        for seen in records {
                            let sighting = log.sight(seen.offset, seen.value, seen.crc, evidence);
                            if sighting.is_other_bytes() {
                                let op = OpId::at(self.index.ops.len());
                                self.index.clashes.push((op, *key, seen.offset));
                            }
                            let readings = &mut self.index.readings;
                            push(
                                readings,
                                floor,
                                *key,
                                seen.offset,
                                seen.value,
                                sighting.is_as_the_log(),
                            );
                        }
                    }
                }
            }
        }
    }

    /// Records the details of a send or poll. For an `info` send, the producer stamp and batch flag may be only in the
    /// invocation.
    fn notes(&mut self, id: OpId, ends: &OperationEvents<'_>) {
        let detail = ends.detail;
        let begun = ends.begin.map(|open| &open.detail);
        let stamp = detail.producer.or_else(|| begun.and_then(|begun| begun.producer));
        let batch = detail.batch || begun.is_some_and(|begun| begun.batch);
        if stamp.is_some() || batch || !detail.attempts.is_empty() {
            let attempts = detail.attempts.clone();
            self.index.send_notes.push((id, SendNote { stamp, batch, attempts }));
        }
        if !detail.rebalanced.is_empty() {
            self.index.keys_of.push((id, detail.rebalanced.clone()));
        }
        if let Some(group) = &detail.group {
            let group = self.index.names.number(group);
            let member = detail.member.as_deref().unwrap_or_default();
            let member = self.index.names.number(member);
            self.index.members_of.push((id, group, member));
        }
    }

    fn marks(&mut self, op: OpId, marks: &BTreeMap<Key, u64>, kind: MarkKind, detail: &Detail) {
        if marks.is_empty() {
            return;
        }
        let node = detail.node.as_deref().map(|node| self.index.names.number(node));
        let marks =
            marks.iter().map(|(key, offset)| Mark { op, key: *key, kind, offset: *offset, node });
        self.index.marks.extend(marks);
    }

    /// Adds one part of a copy. Returns the synthetic process number under which the copy counts as read.
    fn copy(&mut self, replica: &Replica, source: Source, event: u32) -> u32 {
        let node = self.index.names.number(&replica.node);
        let which = (node, replica.key, replica.round, source);
        let place = *self.copies.entry(which).or_insert_with(|| {
            self.index.copies.push(Copy {
                node,
                key: replica.key,
                round: replica.round,
                source,
                log_start: replica.log_start,
                high_watermark: replica.high_watermark,
                readings: Vec::new(),
                terms: Vec::new(),
                complete: false,
                event,
                broken: Vec::new(),
            });
            self.index.copies.len() - 1
        });
        let copy = self.index.copies.get_mut(place).expect("the copy was inserted above");
        copy.high_watermark = copy.high_watermark.max(replica.high_watermark);
        copy.complete |= replica.complete;
        copy.event = event;
        copy.terms.extend(&replica.terms);
        let log = self.index.logs.entry(replica.key).or_default();
        let evidence = match source {
            Source::Served => Evidence::Read(event),
            Source::OnDisk => Evidence::OnDisk,
        };
        let floor = self.index.readings.len();
        for seen in &replica.records {
            let sighting = log.sight(seen.offset, seen.value, seen.crc, evidence);
            if sighting.is_other_bytes() {
                copy.broken.push(seen.offset);
            }
            push(
                &mut copy.readings,
                0,
                replica.key,
                seen.offset,
                seen.value,
                sighting.is_as_the_log(),
            );
            if source == Source::Served {
                push(
                    &mut self.index.readings,
                    floor,
                    replica.key,
                    seen.offset,
                    seen.value,
                    sighting.is_as_the_log(),
                );
            }
        }
        FINAL_PROCESS_FIRST.saturating_add(u32::try_from(place).unwrap_or(u32::MAX))
    }

    /// Records an operation on a group, a topic or a setting.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "`metadata` handles the remaining operations"
    )]
    fn said(&mut self, op: OpId, ends: &OperationEvents<'_>, operation: &Operation) {
        let begun = ends.begin.map(|open| &open.operation);
        match operation {
            Operation::Join(granted) | Operation::Heartbeat(granted) => {
                let body = GroupBody::Hold {
                    generation: granted.generation.filter(|_| ends.outcome == Outcome::Ok),
                    assigned: granted.assigned.clone(),
                };
                self.member_said(op, granted, begun, body);
            }
            Operation::Leave(left) => self.member_said(op, left, begun, GroupBody::Leave),
            Operation::DescribeGroup(view) => {
                let group = self.index.names.number(&view.group);
                let members = view.members.iter();
                let members = members
                    .map(|(member, keys)| (self.index.names.number(member), keys.clone()))
                    .collect();
                let body = GroupBody::View {
                    generation: view.generation,
                    stable: view.stable,
                    members,
                    subscribed: view.subscribed.clone(),
                };
                self.index.groups.push(GroupAct { op, group, member: None, said: None, body });
            }
            Operation::Commit(commit) => {
                let group = self.index.names.number(&commit.group);
                let member = Some(&commit.member).filter(|member| !member.is_empty());
                let member = member.map(|member| self.index.names.number(member));
                let offsets = commit.offsets.iter().map(|(key, offset)| (*key, *offset)).collect();
                let body = GroupBody::Commit { offsets, reset: commit.reset };
                let said = commit.generation;
                self.index.groups.push(GroupAct { op, group, member, said, body });
            }
            Operation::Committed(committed) => {
                let group = self.index.names.number(&committed.group);
                let offsets =
                    committed.offsets.iter().map(|(key, offset)| (*key, *offset)).collect();
                let body = GroupBody::Committed { offsets };
                self.index.groups.push(GroupAct { op, group, member: None, said: None, body });
            }
            other => self.metadata(op, other),
        }
    }

    fn member_said(
        &mut self,
        op: OpId,
        told: &Membership,
        begun: Option<&Operation>,
        body: GroupBody,
    ) {
        let said = match begun {
            Some(Operation::Join(said) | Operation::Heartbeat(said) | Operation::Leave(said)) => {
                said.generation
            }
            _ => None,
        };
        let group = self.index.names.number(&told.group);
        let member = Some(self.index.names.number(&told.member));
        self.index.groups.push(GroupAct { op, group, member, said, body });
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "other operations do not involve metadata")]
    fn metadata(&mut self, op: OpId, operation: &Operation) {
        let mut number = |name: &str| self.index.names.number(name);
        let bodies: Vec<MetadataBody> = match operation {
            Operation::CreateTopic(topic) => {
                vec![MetadataBody::Exists { topic: number(&topic.topic), exists: true }]
            }
            Operation::DeleteTopic(topic) => {
                vec![MetadataBody::Exists { topic: number(&topic.topic), exists: false }]
            }
            Operation::DescribeTopic(topic) => {
                vec![MetadataBody::Described { topic: number(&topic.topic), exists: topic.exists }]
            }
            Operation::SetConfig(setting) => vec![MetadataBody::Set {
                setting: number(&format!("{}:{}", setting.topic, setting.name)),
                value: setting.value,
            }],
            Operation::GetConfig(setting) => vec![MetadataBody::Got {
                setting: number(&format!("{}:{}", setting.topic, setting.name)),
                value: setting.value,
            }],
            Operation::Trim(offsets) => offsets
                .iter()
                .map(|(key, offset)| MetadataBody::Trimmed { key: *key, offset: *offset })
                .collect(),
            _ => Vec::new(),
        };
        self.index.metadata.extend(bodies.into_iter().map(|body| MetadataAct { op, body }));
    }

    /// Completes the index: records unfinished operations as `info` and computes the order of every log.
    pub fn finish(mut self, tail: Tail) -> Index {
        let mut open: Vec<(u32, PendingOperation)> = self.open.drain().collect();
        open.sort_by_key(|(_, open)| open.event);
        for (process, open) in open {
            self.abandon(process, &open);
        }
        let mut index = self.index;
        index.tail = tail;
        for (place, op) in index.ops.iter().enumerate().filter(|(_, op)| op.act.is_micro()) {
            for sent in index.sends.get(op.sends.clone()).unwrap_or_default() {
                let log = index.logs.entry(sent.key).or_default();
                log.written(sent.value, OpId::at(place), op.outcome);
            }
        }
        index.logs.values_mut().for_each(super::Log::settle_reads);
        for sent in proved(&index) {
            if let Some(offset) = sent.offset {
                let log = index.logs.entry(sent.key).or_default();
                log.sight(offset, sent.value, None, Evidence::Proved);
            }
        }
        index.logs.values_mut().for_each(super::Log::settle);
        index.find_trims();
        index.find_latest();
        index
    }
}

/// Returns the records of sends that ended with `info` but must have committed.
fn proved(index: &Index) -> Vec<SentAt> {
    let infos = index.ops.iter().filter(|op| op.outcome == Outcome::Info && !op.sends.is_empty());
    infos
        .filter(|op| index.must_have_committed(op))
        .flat_map(|op| index.sends(op))
        .copied()
        .collect()
}

// Readings dominate memory use, because a history has at least one for each of its millions of non-empty polls.
const _: () = assert!(size_of::<Reading>() <= 24, "`Reading` is larger than 24 bytes");
