//! The state that the proxies and the fault injector share while the program runs.

use super::history::{
    Activity, Content, Effect, End, Endpoint, Exchange, Fault, FaultId, FaultKind, History, Name,
    Operation, OperationKind, Outcome, Position, Reader,
};
use super::losses::{Losses, Message};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The maximum number of requests, written records, delivered spans and offsets in a history.
pub(super) const OBSERVATIONS_MAX: usize = 2_000_000;

/// Collects the history of a run.
#[derive(Debug)]
pub(super) struct Recorder {
    start: Instant,
    state: Mutex<State>,
    /// The node that is dead, or about to be killed.
    pub(super) dead_node: watch::Sender<Option<u64>>,
}

#[derive(Debug, Default)]
struct State {
    history: History,
    observations: usize,
    in_flight: usize,
    losses: Losses,
    usage: Usage,
    /// The records and the activities whose latest attempt failed.
    failed_records: HashSet<(Name, Content)>,
    failed_activities: BTreeSet<Activity>,
}

/// The parts of the cluster that the program uses. The faults aim at them.
#[derive(Debug, Clone, Default)]
pub(super) struct Usage {
    /// Whether the program has tried to write or read.
    pub(super) has_started: bool,
    pub(super) partitions: BTreeSet<(Name, u32)>,
    pub(super) groups: BTreeSet<Name>,
    pub(super) transactional_ids: BTreeSet<Name>,
    /// The node whose own HTTP address the program used last.
    pub(super) http_node: Option<u64>,
}

/// A request in flight. It is recorded on drop, as abandoned unless it has another end.
#[derive(Debug)]
pub(super) struct Pending {
    recorder: Arc<Recorder>,
    exchange: Exchange,
}

impl Recorder {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            start: Instant::now(),
            state: Mutex::default(),
            dead_node: watch::Sender::default(),
        })
    }

    pub(super) fn now(&self) -> Duration {
        self.start.elapsed()
    }

    pub(super) fn begin(self: &Arc<Self>, endpoint: Endpoint, operation: Operation) -> Pending {
        self.state.lock().in_flight += 1;
        let sent = self.now();
        let exchange =
            Exchange { endpoint, sent, ended: sent, end: End::Abandoned, cause: None, operation };
        Pending { recorder: Arc::clone(self), exchange }
    }

    pub(super) fn add_fed(&self, topic: &Name, positions: Vec<Position>) {
        let mut state = self.state.lock();
        state.observations += positions.len();
        state.history.fed.extend(positions.into_iter().map(|it| (Arc::clone(topic), it)));
    }

    pub(super) fn arm(&self, kind: FaultKind) {
        self.state.lock().losses.arm(kind);
    }

    pub(super) fn disarm(&self) {
        self.state.lock().losses = Losses::default();
    }

    /// Records the start of a fault. Unless it is a lost message, it lasts until `end_faults`.
    pub(super) fn add_fault(
        &self,
        kind: FaultKind,
        node: Option<u64>,
        description: String,
    ) -> FaultId {
        let faults = &mut self.state.lock().history.faults;
        let began = self.now();
        let ended = kind.is_message_loss().then_some(began);
        faults.push(Fault { kind, node, description, began, ended, failover: None });
        faults.len() - 1
    }

    /// Records that other nodes have now taken over from the node of a fault.
    pub(super) fn end_failover(&self, id: FaultId) {
        if let Some(fault) = self.state.lock().history.faults.get_mut(id) {
            fault.failover = Some(self.now().saturating_sub(fault.began));
        }
    }

    pub(super) fn end_faults(&self) {
        for fault in &mut self.state.lock().history.faults {
            fault.ended.get_or_insert(self.now());
        }
    }

    pub(super) fn faults_from(&self, first: FaultId) -> Vec<Fault> {
        self.state.lock().history.faults.iter().skip(first).cloned().collect()
    }

    /// Returns the node that has been unavailable for at least `time`, if any.
    pub(super) fn node_down_for(&self, time: Duration) -> Option<u64> {
        let state = self.state.lock();
        let fault = state.history.faults.iter().rfind(|fault| fault.node.is_some())?;
        fault.node.filter(|_| fault.ended.is_none() && fault.began + time <= self.now())
    }

    pub(super) fn usage(&self) -> Usage {
        self.state.lock().usage.clone()
    }

    /// Clears [`Usage::has_started`] for a new process of the program.
    pub(super) fn expect_restart(&self) {
        self.state.lock().usage.has_started = false;
    }

    /// Returns whether any failure has not yet been retried with success.
    pub(super) fn has_open_failures(&self) -> bool {
        let state = self.state.lock();
        !state.failed_records.is_empty() || !state.failed_activities.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.state.lock().history.is_truncated
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state.lock().in_flight == 0
    }

    pub(super) fn take_history(&self) -> History {
        let history = &mut self.state.lock().history;
        // Keep the faults in the recorder, because the last ones may not have been printed yet.
        let faults = history.faults.clone();
        std::mem::replace(history, History { faults, ..History::default() })
    }
}

impl Pending {
    pub(super) fn operation(&mut self) -> &mut Operation {
        &mut self.exchange.operation
    }

    /// Returns how the request ends if the proxy must drop this message of it.
    pub(super) fn loss(&mut self, message: Message) -> Option<End> {
        let loss = self.recorder.state.lock().losses.take(message, &self.exchange.operation)?;
        if message == Message::Request {
            self.exchange.operation.set_outcome(Outcome::NotSent);
        }
        Some(End::Dropped(self.recorder.add_fault(loss.kind, None, loss.description)))
    }

    /// Records the request. A proxy calls this before it passes the response on, so that a
    /// delivery precedes every request that reacts to it.
    pub(super) fn finish(mut self, end: End) {
        self.exchange.end = end;
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let mut state = self.recorder.state.lock();
        state.in_flight -= 1;
        self.exchange.ended = self.recorder.now();
        state.add(std::mem::take(&mut self.exchange));
    }
}

impl State {
    fn add(&mut self, mut exchange: Exchange) {
        let Operation { records, deliveries, commits, .. } = &exchange.operation;
        self.observations += 1 + records.len() + deliveries.len() + commits.len();
        if self.observations > OBSERVATIONS_MAX {
            self.history.is_truncated = true;
            return;
        }
        exchange.cause = cause(&exchange, &self.history.faults);
        self.usage.add(&exchange);
        self.track_failures(&exchange);
        self.history.exchanges.push(exchange);
    }

    fn track_failures(&mut self, exchange: &Exchange) {
        for (activity, has_failed) in exchange.activities() {
            if !has_failed {
                self.failed_activities.remove(&activity);
            } else if exchange.cause.is_some() {
                self.failed_activities.insert(activity);
            }
        }
        for record in &exchange.operation.records {
            let key = (Arc::clone(&record.topic), record.content);
            if exchange.end == End::Answered && record.outcome != Outcome::Unknown {
                self.failed_records.remove(&key);
            } else {
                self.failed_records.insert(key);
            }
        }
    }
}

impl Usage {
    fn add(&mut self, exchange: &Exchange) {
        let operation = &exchange.operation;
        if matches!(operation.kind, OperationKind::Write | OperationKind::Read) {
            self.has_started = true;
            if let Endpoint::Http(node) = exchange.endpoint {
                self.http_node = Some(node);
            }
        }
        for record in &operation.records {
            if let Outcome::Appended(position) = record.outcome {
                let partition = position.map_or(0, |position| position.partition);
                self.partitions.insert((Arc::clone(&record.topic), partition));
            }
        }
        for span in &operation.deliveries {
            self.partitions.insert((Arc::clone(&span.topic), span.partition));
        }
        if let Reader::Group(group) = &operation.reader {
            self.groups.insert(Arc::clone(group));
        }
        if let Some(Effect::EndsTransaction { id, .. }) = &operation.effect {
            self.transactional_ids.insert(Arc::clone(id));
        }
    }
}

/// Returns the fault that explains why a request failed.
fn cause(exchange: &Exchange, faults: &[Fault]) -> Option<FaultId> {
    if let End::Dropped(fault) = exchange.end {
        return Some(fault);
    }
    if !exchange.has_failed() {
        return None;
    }
    faults.iter().rposition(|fault| !fault.kind.is_message_loss() && fault.overlaps(exchange))
}
