//! Builds an index, one event at a time.

use std::collections::{BTreeMap, HashMap};

use super::log::Evidence;
use super::reading::push;
use super::{
    GroupBody, GroupOp, Index, IndexedSend, Mark, MarkKind, MetadataBody, MetadataOp, Op, OpId,
    OpKind, Reading, ReplicaCopy, SendDetail, Source,
};
use crate::history::{
    Detail, Event, Header, Key, Membership, Micro, Note, Operation, Outcome, Process, ReadMode,
    Replica, Tail,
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
    invocation: Option<&'a PendingOperation>,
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
    pending: HashMap<u32, PendingOperation>,
    /// The position in `Index::copies` of each copy, by node, key, round and source.
    copies: BTreeMap<(u32, Key, u32, Source), usize>,
}

fn event_index(index: u64) -> u32 {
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
                self.index.faults.push((event_index(event.index), event.time, fault.clone()));
            }
            (_, Operation::State(state)) => self.index.states.push((event.time, state.clone())),
            (_, Operation::Transaction(step)) => {
                self.index.transaction_steps.push((event_index(event.index), step.clone()));
            }
            (_, Operation::Queue(step)) => {
                self.index.queue_steps.push((event_index(event.index), step.clone()));
            }
            (_, Operation::Schema(step)) => {
                self.index.schema_steps.push((event_index(event.index), step.clone()));
            }
            (_, Operation::Keys(step)) => {
                self.index.key_steps.push((event_index(event.index), step.clone()));
            }
            (Process::Client(process), _) => self.client_event(process, event),
            (Process::Nemesis | Process::Observer, _) => {}
        }
    }

    pub(super) fn note(&mut self, index: u64, note: Note) {
        match note {
            Note::Queue(note) => self.index.queue_notes.push((event_index(index), note)),
            Note::Growth(growth) => self.index.growths.push((event_index(index), growth)),
        }
    }

    fn client_event(&mut self, process: u32, event: &Event) {
        let Some(outcome) = event.kind.outcome() else {
            let pending = PendingOperation {
                event: event_index(event.index),
                time: event.time,
                operation: event.operation.clone(),
                detail: event.detail.clone(),
            };
            if let Some(earlier) = self.pending.insert(process, pending) {
                // A process that invokes a new operation has abandoned its previous one.
                self.abandon(process, &earlier);
            }
            return;
        };
        let invocation = self.pending.remove(&process);
        self.add_operation(&OperationEvents {
            invocation: invocation.as_ref(),
            outcome,
            completed: Some(event_index(event.index)),
            time: event.time,
            operation: &event.operation,
            detail: &event.detail,
            process,
        });
    }

    /// Records an operation that never completed as `info`, because it may have taken effect.
    fn abandon(&mut self, process: u32, pending: &PendingOperation) {
        self.add_operation(&OperationEvents {
            invocation: Some(pending),
            outcome: Outcome::Info,
            completed: None,
            time: pending.time,
            operation: &pending.operation,
            detail: &pending.detail,
            process,
        });
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "`said` handles the remaining operations")]
    fn add_operation(&mut self, events: &OperationEvents<'_>) {
        let id = OpId::from_index(self.index.ops.len());
        let end = events.completed.unwrap_or_default();
        let mut op = Op {
            process: events.process,
            act: OpKind::of(events.operation),
            outcome: events.outcome,
            invoked: events.invocation.map_or(end, |pending| pending.event),
            completed: events.completed,
            began: events.invocation.map_or(events.time, |pending| pending.time),
            ended: events.time,
            local: events.detail.mode == ReadMode::Local,
            sends: self.index.sends.len()..self.index.sends.len(),
            readings: self.index.readings.len()..self.index.readings.len(),
        };
        match events.operation {
            Operation::Send(micros) | Operation::Poll(micros) | Operation::Txn(micros) => {
                self.add_micros(&op, events, micros);
                self.add_details(id, events);
            }
            Operation::Assign(keys) | Operation::Subscribe(keys) => {
                self.index.op_keys.push((id, keys.clone()));
            }
            Operation::FinalRead(replica) if events.outcome == Outcome::Ok => {
                op.act = OpKind::Poll;
                op.process = self.add_copy_part(replica, Source::Served, end);
            }
            Operation::ReplicaDump(replica) if events.outcome == Outcome::Ok => {
                self.add_copy_part(replica, Source::OnDisk, end);
            }
            Operation::Latest(end_offsets) if events.outcome == Outcome::Ok => {
                self.add_marks(id, end_offsets, MarkKind::HighWatermark, events.detail);
            }
            other => self.add_group_op(id, events, other),
        }
        self.add_marks(id, &events.detail.high_watermarks, MarkKind::HighWatermark, events.detail);
        self.add_marks(id, &events.detail.log_starts, MarkKind::LogStart, events.detail);
        let invalid = events.detail.aliens.iter().map(|alien| (id, alien.clone()));
        self.index.aliens.extend(invalid);
        let rejected = events.detail.out_of_range.iter().map(|(key, offset)| (id, *key, *offset));
        self.index.out_of_range.extend(rejected);
        op.sends.end = self.index.sends.len();
        op.readings.end = self.index.readings.len();
        self.index.ops.push(op);
    }

    fn add_micros(&mut self, op: &Op, events: &OperationEvents<'_>, micros: &[Micro]) {
        let first_reading = op.readings.start;
        for micro in micros {
            match micro {
                Micro::Send(key, sent) => {
                    if let (Outcome::Ok, Some(offset)) = (events.outcome, sent.offset) {
                        let log = self.index.logs.entry(*key).or_default();
                        log.observe(offset, sent.value, None, Evidence::Acked);
                    }
                    self.index.sends.push(IndexedSend {
                        key: *key,
                        crc: sent.crc,
                        value: sent.value,
                        offset: sent.offset,
                    });
                }
                Micro::Poll(polled) => {
                    let evidence = match (events.outcome, events.completed) {
                        (Outcome::Ok, Some(event)) => Evidence::Read(event),
                        _ => Evidence::Polled,
                    };
                    for (key, records) in polled.iter().flatten() {
                        let log = self.index.logs.entry(*key).or_default();
                        for read in records {
                            let observation =
                                log.observe(read.offset, read.value, read.crc, evidence);
                            if observation.is_crc_mismatch() {
                                let op = OpId::from_index(self.index.ops.len());
                                self.index.clashes.push((op, *key, read.offset));
                            }
                            let readings = &mut self.index.readings;
                            push(
                                readings,
                                first_reading,
                                *key,
                                read.offset,
                                read.value,
                                observation.is_same_value(),
                            );
                        }
                    }
                }
            }
        }
    }

    /// Records the details of a send or poll. For an `info` send, the producer stamp and batch flag
    /// may be only in the invocation.
    fn add_details(&mut self, id: OpId, events: &OperationEvents<'_>) {
        let detail = events.detail;
        let invoked = events.invocation.map(|pending| &pending.detail);
        let stamp = detail.producer.or_else(|| invoked.and_then(|invoked| invoked.producer));
        let batch = detail.batch || invoked.is_some_and(|invoked| invoked.batch);
        if stamp.is_some() || batch || !detail.attempts.is_empty() {
            let attempts = detail.attempts.clone();
            self.index.send_details.push((id, SendDetail { stamp, batch, attempts }));
        }
        if !detail.rebalanced.is_empty() {
            self.index.op_keys.push((id, detail.rebalanced.clone()));
        }
        if let Some(group) = &detail.group {
            let group = self.index.names.number(group);
            let member = detail.member.as_deref().unwrap_or_default();
            let member = self.index.names.number(member);
            self.index.group_polls.push((id, group, member));
        }
    }

    fn add_marks(&mut self, op: OpId, marks: &BTreeMap<Key, u64>, kind: MarkKind, detail: &Detail) {
        if marks.is_empty() {
            return;
        }
        let node = detail.node.as_deref().map(|node| self.index.names.number(node));
        let marks =
            marks.iter().map(|(key, offset)| Mark { op, key: *key, kind, offset: *offset, node });
        self.index.marks.extend(marks);
    }

    /// Adds one part of a copy. Returns the synthetic process number under which the copy counts as
    /// read.
    fn add_copy_part(&mut self, replica: &Replica, source: Source, event: u32) -> u32 {
        let node = self.index.names.number(&replica.node);
        let copy_key = (node, replica.key, replica.round, source);
        let position = *self.copies.entry(copy_key).or_insert_with(|| {
            self.index.copies.push(ReplicaCopy {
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
        let copy = self.index.copies.get_mut(position).expect("the copy was inserted above");
        copy.high_watermark = copy.high_watermark.max(replica.high_watermark);
        copy.complete |= replica.complete;
        copy.event = event;
        copy.terms.extend(&replica.terms);
        let log = self.index.logs.entry(replica.key).or_default();
        let evidence = match source {
            Source::Served => Evidence::Read(event),
            Source::OnDisk => Evidence::OnDisk,
        };
        let first_reading = self.index.readings.len();
        for read in &replica.records {
            let observation = log.observe(read.offset, read.value, read.crc, evidence);
            if observation.is_crc_mismatch() {
                copy.broken.push(read.offset);
            }
            push(
                &mut copy.readings,
                0,
                replica.key,
                read.offset,
                read.value,
                observation.is_same_value(),
            );
            if source == Source::Served {
                push(
                    &mut self.index.readings,
                    first_reading,
                    replica.key,
                    read.offset,
                    read.value,
                    observation.is_same_value(),
                );
            }
        }
        FINAL_PROCESS_FIRST.saturating_add(u32::try_from(position).unwrap_or(u32::MAX))
    }

    /// Records an operation on a group, a topic or a setting.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "`metadata` handles the remaining operations"
    )]
    fn add_group_op(&mut self, op: OpId, events: &OperationEvents<'_>, operation: &Operation) {
        let invocation = events.invocation.map(|pending| &pending.operation);
        match operation {
            Operation::Join(granted) | Operation::Heartbeat(granted) => {
                let body = GroupBody::Hold {
                    generation: granted.generation.filter(|_| events.outcome == Outcome::Ok),
                    assigned: granted.assigned.clone(),
                };
                self.add_member_op(op, granted, invocation, body);
            }
            Operation::Leave(left) => self.add_member_op(op, left, invocation, GroupBody::Leave),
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
                self.index.groups.push(GroupOp { op, group, member: None, said: None, body });
            }
            Operation::Commit(commit) => {
                let group = self.index.names.number(&commit.group);
                let member = Some(&commit.member).filter(|member| !member.is_empty());
                let member = member.map(|member| self.index.names.number(member));
                let offsets = commit.offsets.iter().map(|(key, offset)| (*key, *offset)).collect();
                let body = GroupBody::Commit { offsets, reset: commit.reset };
                let claimed = commit.generation;
                self.index.groups.push(GroupOp { op, group, member, said: claimed, body });
            }
            Operation::Committed(committed) => {
                let group = self.index.names.number(&committed.group);
                let offsets =
                    committed.offsets.iter().map(|(key, offset)| (*key, *offset)).collect();
                let body = GroupBody::Committed { offsets };
                self.index.groups.push(GroupOp { op, group, member: None, said: None, body });
            }
            other => self.add_metadata_op(op, other),
        }
    }

    fn add_member_op(
        &mut self,
        op: OpId,
        membership: &Membership,
        invocation: Option<&Operation>,
        body: GroupBody,
    ) {
        let request = match invocation {
            Some(
                Operation::Join(request)
                | Operation::Heartbeat(request)
                | Operation::Leave(request),
            ) => request.generation,
            _ => None,
        };
        let group = self.index.names.number(&membership.group);
        let member = Some(self.index.names.number(&membership.member));
        self.index.groups.push(GroupOp { op, group, member, said: request, body });
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "other operations do not involve metadata")]
    fn add_metadata_op(&mut self, op: OpId, operation: &Operation) {
        let mut intern = |name: &str| self.index.names.number(name);
        let bodies: Vec<MetadataBody> = match operation {
            Operation::CreateTopic(topic) => {
                vec![MetadataBody::Exists { topic: intern(&topic.topic), exists: true }]
            }
            Operation::DeleteTopic(topic) => {
                vec![MetadataBody::Exists { topic: intern(&topic.topic), exists: false }]
            }
            Operation::DescribeTopic(topic) => {
                vec![MetadataBody::Described { topic: intern(&topic.topic), exists: topic.exists }]
            }
            Operation::SetConfig(setting) => vec![MetadataBody::Set {
                setting: intern(&format!("{}:{}", setting.topic, setting.name)),
                value: setting.value,
            }],
            Operation::GetConfig(setting) => vec![MetadataBody::Got {
                setting: intern(&format!("{}:{}", setting.topic, setting.name)),
                value: setting.value,
            }],
            Operation::Trim(offsets) => offsets
                .iter()
                .map(|(key, offset)| MetadataBody::Trimmed { key: *key, offset: *offset })
                .collect(),
            _ => Vec::new(),
        };
        self.index.metadata.extend(bodies.into_iter().map(|body| MetadataOp { op, body }));
    }

    /// Completes the index: records unfinished operations as `info` and computes the order of every
    /// log.
    pub fn finish(mut self, tail: Tail) -> Index {
        let mut pending: Vec<(u32, PendingOperation)> = self.pending.drain().collect();
        pending.sort_by_key(|(_, pending)| pending.event);
        for (process, pending) in pending {
            self.abandon(process, &pending);
        }
        let mut index = self.index;
        index.tail = tail;
        for (position, op) in index.ops.iter().enumerate().filter(|(_, op)| op.act.is_micro()) {
            for sent in index.sends.get(op.sends.clone()).unwrap_or_default() {
                let log = index.logs.entry(sent.key).or_default();
                log.record_write(sent.value, OpId::from_index(position), op.outcome);
            }
        }
        index.logs.values_mut().for_each(super::Log::finalize_reads);
        for sent in committed_info_sends(&index) {
            if let Some(offset) = sent.offset {
                let log = index.logs.entry(sent.key).or_default();
                log.observe(offset, sent.value, None, Evidence::Inferred);
            }
        }
        index.logs.values_mut().for_each(super::Log::finalize);
        index.find_trims();
        index.find_latest();
        index
    }
}

/// Returns the records of sends that ended with `info` but must have committed.
fn committed_info_sends(index: &Index) -> Vec<IndexedSend> {
    let infos = index.ops.iter().filter(|op| op.outcome == Outcome::Info && !op.sends.is_empty());
    infos
        .filter(|op| index.must_have_committed(op))
        .flat_map(|op| index.sends(op))
        .copied()
        .collect()
}

// Readings dominate memory use, because a history has at least one for each of its millions of
// non-empty polls.
const _: () = assert!(size_of::<Reading>() <= 24, "`Reading` is larger than 24 bytes");
