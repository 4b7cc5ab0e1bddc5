//! The events of a run with their simulated times. They are hashed so that runs can be compared,
//! and optionally printed.

use crate::timeline::TimelineEvent;
use raft::NodeId;
use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Mutex;
use tokio::time::Instant;

/// The events of a run.
pub struct Trace {
    started: Instant,
    is_printed: bool,
    state: Mutex<TraceState>,
}

#[derive(Default)]
struct TraceState {
    /// Uses fixed keys, so hashes are comparable across runs.
    hasher: DefaultHasher,
    events: u64,
    timeline: Vec<TimelineEvent>,
}

impl Trace {
    /// Creates an empty trace whose clock starts now.
    pub fn new(is_printed: bool) -> Self {
        Self { started: Instant::now(), is_printed, state: Mutex::default() }
    }

    /// Records an event.
    pub fn record(&self, event: fmt::Arguments<'_>) {
        let line = format!("{:>11.3} {event}", self.seconds());
        let mut state = self.state.lock().unwrap();
        state.hasher.write(line.as_bytes());
        state.events += 1;
        if self.is_printed {
            println!("{line}");
        }
    }

    /// Records a fault under its name in the schedule.
    pub(crate) fn record_fault(&self, name: String, kind: &str, node: NodeId, states: &[&str]) {
        self.record(format_args!("fault {name}: {kind} of {node} while {states:?}"));
        self.push_timeline_event(Some(name), node, format!("{kind} ({})", states.join(", ")));
    }

    /// Records a timeline event that occurs regardless of which faults are omitted.
    pub fn record_node_event(&self, node: NodeId, description: String) {
        self.record(format_args!("{node}: {description}"));
        self.push_timeline_event(None, node, description);
    }

    /// Records the repair of a fault.
    pub(crate) fn record_repair(&self, repair: &impl fmt::Debug, node: NodeId, description: &str) {
        self.record(format_args!("repair: {repair:?}"));
        self.push_timeline_event(None, node, description.to_owned());
    }

    fn push_timeline_event(
        &self,
        fault: Option<String>,
        NodeId(node): NodeId,
        description: String,
    ) {
        let event = TimelineEvent { seconds: self.seconds(), fault, node, what: description };
        self.state.lock().unwrap().timeline.push(event);
    }

    /// Returns the faults and repairs so far.
    pub(crate) fn timeline(&self) -> Vec<TimelineEvent> {
        self.state.lock().unwrap().timeline.clone()
    }

    /// Returns the simulated seconds since the start of the run.
    pub fn seconds(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }

    /// Returns the hash and the number of all events so far.
    pub fn hash(&self) -> (u64, u64) {
        let state = self.state.lock().unwrap();
        (state.hasher.finish(), state.events)
    }
}
