//! The events of a run with their simulated times. They are hashed so that runs can be compared, and optionally
//! printed.

use crate::breakage::Mending;
use crate::schedule::Repair;
use crate::timeline::TimelineEvent;
use raft::NodeId;
use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Mutex;
use tokio::time::Instant;

/// The events of a run.
pub struct Trace {
    began: Instant,
    is_printed: bool,
    seen: Mutex<TraceState>,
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
        Self { began: Instant::now(), is_printed, seen: Mutex::default() }
    }

    /// Records an event.
    pub fn note(&self, event: fmt::Arguments<'_>) {
        let line = format!("{:>11.3} {event}", self.seconds());
        let mut seen = self.seen.lock().unwrap();
        seen.hasher.write(line.as_bytes());
        seen.events += 1;
        if self.is_printed {
            println!("{line}");
        }
    }

    /// Records a fault under its name in the schedule.
    pub(crate) fn fault(&self, name: String, kind: &str, node: NodeId, states: &[&str]) {
        self.note(format_args!("fault {name}: {kind} of {node} while {states:?}"));
        self.mark(Some(name), node, format!("{kind} ({})", states.join(", ")));
    }

    /// Records a timeline event that occurs regardless of which faults are omitted.
    pub fn happens(&self, node: NodeId, what: String) {
        self.note(format_args!("{node}: {what}"));
        self.mark(None, node, what);
    }

    /// Records the repair of a fault.
    pub(crate) fn repair(&self, repair: &Repair) {
        self.note(format_args!("repair: {repair:?}"));
        let (node, what) = match repair {
            Repair::Start(node) => (*node, "starts"),
            Repair::Mend(Mending::Disk(node)) => (*node, "disk repaired"),
            Repair::Mend(Mending::Join(links) | Mending::Speed(links)) => {
                (links[0].0, "links repaired")
            }
        };
        self.mark(None, node, what.to_owned());
    }

    fn mark(&self, fault: Option<String>, NodeId(node): NodeId, what: String) {
        let moment = TimelineEvent { seconds: self.seconds(), fault, node, what };
        self.seen.lock().unwrap().timeline.push(moment);
    }

    /// Returns the faults and repairs so far.
    pub(crate) fn timeline(&self) -> Vec<TimelineEvent> {
        self.seen.lock().unwrap().timeline.clone()
    }

    /// Returns the simulated seconds since the start of the run.
    pub fn seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    /// Returns the hash and the number of all events so far.
    pub fn hash(&self) -> (u64, u64) {
        let seen = self.seen.lock().unwrap();
        (seen.hasher.finish(), seen.events)
    }
}
