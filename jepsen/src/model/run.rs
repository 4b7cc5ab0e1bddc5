//! Runs the model with concurrent clients, faults that delay them, and final reads of all replicas.
//!
//! Each operation is invoked, takes effect atomically and completes. Other operations can
//! interleave between these steps. An operation whose response is lost may have taken effect, may
//! do so later, or may never do so.
#![expect(clippy::wildcard_enum_match_arm, reason = "each match handles only a few operations")]

use std::collections::BTreeMap;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::client::{Client, Effect, InFlightOperation, PlannedOutcome};
use super::cluster::Cluster;
use super::shape::{ModelConfig, Workload};
use crate::history::{
    Attempt, Commit, Committed, Detail, Event, Fault, FaultStage, Header, Key, Kind, Leadership,
    Membership, Micro, NodeState, Operation, Process, ReadMode, Replica, SentRecord, State,
    SubscribedBy, TermStart,
};

/// The number of records in each part of a copy.
const PART_RECORDS: usize = 1_000;
const NODES: usize = 3;
/// The number of distinct record keys in the compacted workload.
const RECORD_KEYS: u64 = 7;

struct Run<'a> {
    shape: ModelConfig,
    rng: ChaCha8Rng,
    cluster: Cluster,
    clients: Vec<Client>,
    /// The operations that timed out but may still take effect.
    late: Vec<(Client, InFlightOperation)>,
    /// The group members whose client has been replaced.
    zombies: Vec<String>,
    value: u64,
    processes: u32,
    index: u64,
    time: u64,
    /// For each partition, the time until which sends are blocked.
    blocked: BTreeMap<Key, u64>,
    term: u64,
    faults: u64,
    down: Option<(String, u64, Vec<Key>)>,
    sink: &'a mut dyn FnMut(Event),
}

/// Returns the header of the history that `shape` describes.
pub fn header(shape: &ModelConfig) -> Header {
    let group = shape.workload == Workload::Group;
    Header {
        seed: shape.seed,
        workload: format!("{:?}", shape.workload).to_lowercase(),
        nodes: (0..NODES).map(node_name).collect(),
        environment: [("made by".to_owned(), "the model".to_owned())].into(),
        subscribed_by: if group { SubscribedBy::Subscribe } else { SubscribedBy::Assign },
        compacted: (shape.workload == Workload::Compacted).then_some(RECORD_KEYS),
        final_replicas: shape.replicas,
        ..Header::default()
    }
}

/// Returns all events of the history that `shape` describes.
pub fn events(shape: &ModelConfig) -> Vec<Event> {
    let mut events = Vec::new();
    run(shape, &mut |event| events.push(event));
    events
}

/// Generates the history that `shape` describes, passing each event to `sink`.
pub fn run(shape: &ModelConfig, sink: &mut dyn FnMut(Event)) {
    let mut run = Run {
        shape: *shape,
        rng: ChaCha8Rng::seed_from_u64(shape.seed),
        cluster: Cluster::new(shape.keys),
        clients: Vec::new(),
        late: Vec::new(),
        zombies: Vec::new(),
        value: 0,
        processes: 0,
        index: 0,
        time: 0,
        blocked: BTreeMap::new(),
        term: 1,
        faults: 0,
        down: None,
        sink,
    };
    run.execute();
}

fn node_name(node: usize) -> String {
    format!("n{}", node + 1)
}

#[expect(clippy::unnecessary_wraps, reason = "callers use `None` for a rejected operation")]
fn respond(operation: Operation) -> Option<(Operation, Detail)> {
    Some((operation, Detail::default()))
}

impl Run<'_> {
    fn emit(&mut self, process: Process, kind: Kind, operation: Operation, detail: Detail) {
        let event = Event { index: self.index, time: self.time, process, kind, operation, detail };
        self.index += 1;
        (self.sink)(event);
    }

    fn execute(&mut self) {
        self.emit_initial_state();
        for _ in 0..self.shape.clients {
            self.processes += 1;
            self.clients.push(Client::new(self.processes));
        }
        let mut started = 0;
        let mut in_flight = 0;
        while started < self.shape.operations || in_flight > 0 {
            self.time += self.rng.random_range(20_000..500_000);
            let position = self.rng.random_range(0..self.clients.len());
            let mut client = self.clients.swap_remove(position);
            if client.in_flight.is_none() {
                if started < self.shape.operations {
                    self.begin(&mut client);
                    started += 1;
                    in_flight += 1;
                    self.step_faults(started);
                }
            } else if self.advance(&mut client) {
                in_flight -= 1;
            }
            self.clients.push(client);
            self.settle_late();
            self.compact();
        }
        self.heal();
        self.late.clear();
        self.emit_copies();
    }

    fn begin(&mut self, client: &mut Client) {
        let (intent, mut detail) = client.next_intent(&self.shape, &mut self.value, &mut self.rng);
        let outcome = match self.rng.random_range(0..100) {
            0..94 => PlannedOutcome::Ok,
            94..97 => PlannedOutcome::Fail,
            97 | 98 => PlannedOutcome::Lost,
            _ => PlannedOutcome::Late,
        };
        let node = self.rng.random_range(0..NODES);
        detail.node = Some(node_name(node));
        self.emit(Process::Client(client.process), Kind::Invoke, intent.clone(), detail.clone());
        client.in_flight =
            Some(InFlightOperation { intent, detail, outcome, node, effect: Effect::Pending });
    }

    /// Advances a client's operation by one step: applies its effect or completes it. Returns
    /// whether it completed.
    fn advance(&mut self, client: &mut Client) -> bool {
        let Some(mut op) = client.in_flight.take() else { return false };
        let is_blocked = op.intent.micros().into_iter().flatten().any(|micro| match micro {
            Micro::Send(key, _) => self.blocked.get(key).is_some_and(|until| *until > self.time),
            Micro::Poll(_) => false,
        });
        let takes_effect = matches!(op.outcome, PlannedOutcome::Ok | PlannedOutcome::Lost);
        if takes_effect && matches!(op.effect, Effect::Pending) {
            if !is_blocked {
                op.effect = match self.apply(client, &op) {
                    Some((operation, detail)) => Effect::Applied(operation, Box::new(detail)),
                    None => Effect::Rejected,
                };
            }
            client.in_flight = Some(op);
            return false;
        }
        let process = Process::Client(client.process);
        let effect = std::mem::replace(&mut op.effect, Effect::Pending);
        match (op.outcome, effect) {
            (PlannedOutcome::Ok, Effect::Applied(operation, detail)) => {
                self.handle_response(client, &operation, &detail);
                let detail = Detail { node: Some(node_name(op.node)), ..*detail };
                self.emit(process, Kind::Ok, operation, detail);
            }
            (PlannedOutcome::Ok | PlannedOutcome::Fail, _) => {
                let error = Some("refused".to_owned());
                self.emit(process, Kind::Fail, op.intent, Detail { error, ..op.detail });
                if matches!(self.shape.workload, Workload::Group)
                    && op.outcome == PlannedOutcome::Ok
                {
                    // The coordinator rejected the request, so the client stops acting as this
                    // member.
                    self.retire(client);
                }
            }
            (PlannedOutcome::Lost | PlannedOutcome::Late, _) => {
                let error = Some("timed out".to_owned());
                let detail = Detail { error, ..op.detail.clone() };
                self.emit(process, Kind::Info, op.intent.clone(), detail);
                let retired = self.retire(client);
                if op.outcome == PlannedOutcome::Late {
                    self.late.push((retired, op));
                }
            }
        }
        true
    }

    /// Replaces a client with a new one and returns the old one. The new client may be the same
    /// producer with the next epoch.
    fn retire(&mut self, client: &mut Client) -> Client {
        self.processes += 1;
        let mut next = Client::new(self.processes);
        if self.shape.workload == Workload::Idempotent && self.rng.random_bool(0.5) {
            next.producer = (client.producer.0, client.producer.1 + 1);
        }
        let retired = std::mem::replace(client, next);
        self.zombies.push(retired.member.clone());
        retired
    }

    /// Occasionally compacts a random log up to a random offset.
    fn compact(&mut self) {
        if self.shape.workload == Workload::Compacted && self.rng.random_bool(0.01) {
            let key = Key(self.rng.random_range(0..self.shape.keys));
            let upto = self.rng.random_range(0..=self.cluster.log(key).next);
            self.cluster.compact(key, RECORD_KEYS, upto);
        }
    }

    /// Occasionally applies or drops a timed-out operation, and evicts group members.
    fn settle_late(&mut self) {
        if !self.late.is_empty() && self.rng.random_bool(0.05) {
            let (mut client, op) = self.late.swap_remove(0);
            if self.rng.random_bool(0.5) {
                self.apply(&mut client, &op);
            }
        }
        if !self.zombies.is_empty() && self.rng.random_bool(0.05) {
            let member = self.zombies.swap_remove(0);
            self.cluster.group.remove(&member);
        }
        let group = self.shape.workload == Workload::Group;
        if group && self.rng.random_bool(0.001) {
            // Expire the session of a member that may still be active.
            let members: Vec<String> = self.cluster.group.members.keys().cloned().collect();
            if let Some(member) = members.get(self.rng.random_range(0..members.len().max(1))) {
                self.cluster.group.remove(member);
            }
        }
    }

    /// Updates a client's state from a response.
    fn handle_response(&mut self, client: &mut Client, operation: &Operation, detail: &Detail) {
        match operation {
            Operation::Assign(keys) => {
                client.positions.retain(|key, _| keys.contains(key));
                for key in keys {
                    let start = self.cluster.log(*key).start;
                    client.positions.entry(*key).or_insert(start);
                }
            }
            Operation::Poll(micros) => {
                for micro in micros {
                    let Micro::Poll(Some(polled)) = micro else { continue };
                    for (key, records) in polled {
                        if let Some(last) = records.last() {
                            client.positions.insert(*key, last.offset + 1);
                        }
                    }
                }
            }
            Operation::Send(micros) if detail.producer.is_some() => {
                for micro in micros {
                    if let Micro::Send(key, _) = micro {
                        *client.seqs.entry(*key).or_default() += 1;
                    }
                }
            }
            Operation::Join(response) | Operation::Heartbeat(response) => {
                client
                    .apply_assignment(response.generation.unwrap_or_default(), &response.assigned);
            }
            _ => {}
        }
    }

    /// Applies an operation to the cluster atomically. Returns the response, or `None` if the
    /// operation is rejected.
    fn apply(
        &mut self,
        client: &mut Client,
        op: &InFlightOperation,
    ) -> Option<(Operation, Detail)> {
        match &op.intent {
            Operation::Send(micros) => self.send(micros, &op.detail),
            Operation::Poll(_) => self.poll(client, op),
            Operation::Latest(keys) => {
                let ends = keys.keys().map(|key| (*key, self.cluster.log(*key).next));
                respond(Operation::Latest(ends.collect()))
            }
            Operation::Trim(keys) => {
                let mut starts = BTreeMap::new();
                for key in keys.keys() {
                    let log = self.cluster.log(*key);
                    log.start = log.start.max(self.rng.random_range(0..=log.next / 2));
                    let start = log.start;
                    log.records.retain(|seen| seen.offset >= start);
                    starts.insert(*key, start);
                }
                respond(Operation::Trim(starts))
            }
            Operation::CreateTopic(topic) => {
                let exists = self.cluster.exists.entry(topic.topic.clone()).or_default();
                (!std::mem::replace(exists, true)).then(|| respond(op.intent.clone())).flatten()
            }
            Operation::DeleteTopic(topic) => {
                let exists = self.cluster.exists.entry(topic.topic.clone()).or_default();
                std::mem::replace(exists, false).then(|| respond(op.intent.clone())).flatten()
            }
            Operation::DescribeTopic(topic) => {
                let exists = self.cluster.exists.get(&topic.topic).copied().unwrap_or_default();
                let mut topic = topic.clone();
                topic.exists = Some(exists);
                respond(Operation::DescribeTopic(topic))
            }
            Operation::SetConfig(setting) => {
                let name = format!("{}:{}", setting.topic, setting.name);
                self.cluster.settings.extend(setting.value.map(|value| (name, value)));
                respond(op.intent.clone())
            }
            Operation::GetConfig(setting) => {
                let name = format!("{}:{}", setting.topic, setting.name);
                let mut setting = setting.clone();
                setting.value = self.cluster.settings.get(&name).copied();
                respond(Operation::GetConfig(setting))
            }
            _ => self.apply_group(op),
        }
    }

    fn apply_group(&mut self, op: &InFlightOperation) -> Option<(Operation, Detail)> {
        let logs = &self.cluster.logs;
        let start = |key: Key| logs.get(&key).map_or(0, |log| log.start);
        let group = &mut self.cluster.group;
        match &op.intent {
            Operation::Join(join) => {
                group.join(&join.member);
                let generation = Some(group.generation);
                respond(Operation::Join(Membership { generation, ..join.clone() }))
            }
            Operation::Heartbeat(heartbeat) => {
                let claimed = heartbeat.generation.unwrap_or_default();
                let assigned = group.heartbeat(&heartbeat.member, claimed, start)?;
                let generation = Some(group.generation);
                respond(Operation::Heartbeat(Membership {
                    generation,
                    assigned,
                    ..heartbeat.clone()
                }))
            }
            Operation::Commit(Commit { member, offsets, .. }) => {
                group.commit(member, offsets).then(|| respond(op.intent.clone())).flatten()
            }
            Operation::Committed(Committed { group: name, offsets }) => {
                let response = offsets.keys().map(|key| (*key, group.committed.get(key).copied()));
                let response = Committed { group: name.clone(), offsets: response.collect() };
                respond(Operation::Committed(response))
            }
            Operation::DescribeGroup(_) => respond(Operation::DescribeGroup(group.view())),
            other => respond(other.clone()),
        }
    }

    fn send(&mut self, micros: &[Micro], request: &Detail) -> Option<(Operation, Detail)> {
        let mut by_key: BTreeMap<Key, Vec<SentRecord>> = BTreeMap::new();
        for micro in micros {
            if let Micro::Send(key, sent) = micro {
                by_key.entry(*key).or_default().push(*sent);
            }
        }
        let mut acked = Vec::new();
        let mut detail = Detail { term: Some(self.term), ..request.clone() };
        for (key, sent) in by_key {
            let values: Vec<u64> = sent.iter().map(|sent| sent.value).collect();
            let stamp = request.producer.map(|stamp| (stamp.id, stamp.epoch, stamp.seq));
            let base = self.cluster.append(key, &values, stamp, &mut self.rng)?;
            if stamp.is_some() && self.rng.random_bool(0.3) {
                // Simulate a retry after the first response was lost.
                let retry_base = self.cluster.append(key, &values, stamp, &mut self.rng)?;
                let attempt = |kind, bases| Attempt { node: "n1".to_owned(), kind, bases };
                detail.attempts.push(attempt(Kind::Info, BTreeMap::new()));
                detail.attempts.push(attempt(Kind::Ok, [(key, retry_base)].into()));
            }
            for (sent, offset) in sent.into_iter().zip(base..) {
                acked.push(Micro::Send(key, SentRecord { offset: Some(offset), ..sent }));
            }
        }
        Some((Operation::Send(acked), detail))
    }

    fn poll(&mut self, client: &mut Client, op: &InFlightOperation) -> Option<(Operation, Detail)> {
        let in_group = op.detail.group.is_some();
        let positions = if in_group {
            if !self.cluster.group.members.contains_key(&client.member) {
                return None;
            }
            let mut positions = self.cluster.group.positions(&client.member);
            positions.retain(|key, _| client.assigned.contains(key));
            positions
        } else {
            client.positions.clone()
        };
        let mut detail = op.detail.clone();
        let mut polled = BTreeMap::new();
        for (key, position) in positions {
            let high_watermark = match detail.mode {
                ReadMode::Local => self.cluster.local_high_watermark(op.node, key, &mut self.rng),
                ReadMode::Linearizable => self.cluster.log(key).next,
            };
            detail.high_watermarks.insert(key, high_watermark);
            if detail.mode == ReadMode::Linearizable {
                detail.log_starts.insert(key, self.cluster.log(key).start);
            }
            let records = self.cluster.read(key, position, high_watermark);
            if let Some(last) = records.last() {
                if in_group {
                    self.cluster.group.advance(key, last.offset + 1);
                }
                polled.insert(key, records);
            }
        }
        Some((Operation::Poll(vec![Micro::Poll(Some(polled))]), detail))
    }

    fn emit_initial_state(&mut self) {
        let nodes = (0..NODES).map(|node| (node_name(node), NodeState::Up)).collect();
        let leaders = (0..self.shape.keys).map(|key| {
            let node = usize::try_from(key).unwrap_or_default() % NODES;
            (Key(key), Leadership { leader: Some(node_name(node)), term: 1 })
        });
        let state = State { nodes, leaders: leaders.collect() };
        self.emit(Process::Observer, Kind::Info, Operation::State(state), Detail::default());
    }

    /// Periodically kills a leader, elects a successor and restarts the node.
    fn step_faults(&mut self, started: u64) {
        let every = self.shape.fault_every;
        if every == 0 {
            return;
        }
        match started % every {
            0 => self.kill(),
            phase if phase == every / 4 => self.elect(),
            phase if phase == every / 2 => self.heal(),
            _ => {}
        }
    }

    fn emit_fault(&mut self, stage: FaultStage, node: &str, keys: &[Key], terms: u64) {
        let effect =
            if terms > 0 { [("terms_advanced".to_owned(), terms)].into() } else { BTreeMap::new() };
        let fault = Fault {
            name: "kill-leader".to_owned(),
            id: self.faults,
            stage,
            nodes: vec![node.to_owned()],
            keys: keys.to_vec(),
            effect,
            ..Fault::default()
        };
        self.emit(Process::Nemesis, Kind::Info, Operation::Fault(fault), Detail::default());
    }

    fn kill(&mut self) {
        let node = usize::try_from(self.faults).unwrap_or_default() % NODES;
        let all = (0..self.shape.keys).map(Key);
        let keys: Vec<Key> =
            all.filter(|key| usize::try_from(key.0).unwrap_or_default() % NODES == node).collect();
        let until = self.time + self.rng.random_range(150_000_000..600_000_000);
        self.blocked = keys.iter().map(|key| (*key, until)).collect();
        self.faults += 1;
        self.emit_fault(FaultStage::Inject, &node_name(node), &keys, 0);
        let leaders = keys.iter().map(|key| (*key, Leadership { leader: None, term: self.term }));
        let nodes = [(node_name(node), NodeState::Down)].into();
        let state = State { nodes, leaders: leaders.collect() };
        self.emit(Process::Observer, Kind::Info, Operation::State(state), Detail::default());
        self.down = Some((node_name(node), until, keys));
    }

    fn elect(&mut self) {
        let Some((_, until, keys)) = self.down.clone() else { return };
        self.time = self.time.max(until);
        self.term += 1;
        let successor = node_name((usize::try_from(self.faults).unwrap_or_default() + 1) % NODES);
        let leader = Leadership { leader: Some(successor), term: self.term };
        let leaders = keys.into_iter().map(|key| (key, leader.clone())).collect();
        let state = State { nodes: BTreeMap::new(), leaders };
        self.emit(Process::Observer, Kind::Info, Operation::State(state), Detail::default());
    }

    fn heal(&mut self) {
        let Some((node, _, keys)) = self.down.take() else { return };
        self.emit_fault(FaultStage::Heal, &node, &keys, 1);
        let state = State { nodes: [(node, NodeState::Up)].into(), leaders: BTreeMap::new() };
        self.emit(Process::Observer, Kind::Info, Operation::State(state), Detail::default());
    }

    /// Emits the copy that each replica serves before and after a restart, and the copy on its
    /// disk.
    fn emit_copies(&mut self) {
        let logs = std::mem::take(&mut self.cluster.logs);
        for (key, log) in &logs {
            for node in 0..usize::try_from(self.shape.replicas).unwrap_or_default() {
                for round in 0..2 {
                    let template = Replica {
                        node: node_name(node),
                        key: *key,
                        round,
                        log_start: log.start,
                        high_watermark: log.next,
                        ..Replica::default()
                    };
                    let parts = log.records.len().div_ceil(PART_RECORDS).max(1);
                    for part in 0..parts {
                        let records =
                            log.records.chunks(PART_RECORDS).nth(part).unwrap_or_default();
                        let complete = part + 1 == parts;
                        let records = records.to_vec();
                        let served = Replica { records, complete, ..template.clone() };
                        let terms =
                            if part == 0 { vec![TermStart { term: 1, offset: 0 }] } else { vec![] };
                        let dump = Replica { terms, ..served.clone() };
                        self.emit_copy(Operation::FinalRead(served));
                        if round == 1 {
                            self.emit_copy(Operation::ReplicaDump(dump));
                        }
                    }
                }
            }
        }
    }

    fn emit_copy(&mut self, operation: Operation) {
        self.time += 50_000;
        let request = match &operation {
            Operation::FinalRead(replica) => {
                Operation::FinalRead(Replica { records: Vec::new(), ..replica.clone() })
            }
            other => other.clone(),
        };
        let process = Process::Client(self.processes + 1);
        self.emit(process, Kind::Invoke, request, Detail::default());
        self.emit(process, Kind::Ok, operation, Detail::default());
    }
}
