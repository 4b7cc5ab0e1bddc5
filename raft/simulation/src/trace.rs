//! What happens in a run, with the simulated time: hashed, so that two runs can be compared, and printed if asked for.

use crate::breakage::Mending;
use crate::schedule::Repair;
use crate::timeline::Moment;
use raft::NodeId;
use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Mutex;
use tokio::time::Instant;

/// The events of a run.
pub struct Trace {
    began: Instant,
    is_printed: bool,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// Its keys are fixed.
    hasher: DefaultHasher,
    events: u64,
    timeline: Vec<Moment>,
}

impl Trace {
    /// An empty trace whose clock starts now.
    pub fn new(is_printed: bool) -> Self {
        Self { began: Instant::now(), is_printed, seen: Mutex::default() }
    }

    /// Notes an event.
    pub fn note(&self, event: fmt::Arguments<'_>) {
        let line = format!("{:>11.3} {event}", self.seconds());
        let mut seen = self.seen.lock().unwrap();
        seen.hasher.write(line.as_bytes());
        seen.events += 1;
        if self.is_printed {
            println!("{line}");
        }
    }

    /// Notes a fault, by the name that it has in its schedule.
    pub(crate) fn fault(&self, name: String, kind: &str, node: NodeId, states: &[&str]) {
        self.note(format_args!("fault {name}: {kind} of {node} while {states:?}"));
        self.mark(Some(name), node, format!("{kind} ({})", states.join(", ")));
    }

    /// Notes something for the timeline that happens whichever faults are left out.
    pub fn happens(&self, node: NodeId, what: String) {
        self.note(format_args!("{node}: {what}"));
        self.mark(None, node, what);
    }

    /// Notes the end of a fault.
    pub(crate) fn repair(&self, repair: &Repair) {
        self.note(format_args!("repair: {repair:?}"));
        let (node, what) = match repair {
            Repair::Start(node) => (*node, "starts"),
            Repair::Mend(Mending::Disk(node)) => (*node, "its disk is well"),
            Repair::Mend(Mending::Join(links) | Mending::Speed(links)) => {
                (links[0].0, "its links are well")
            }
        };
        self.mark(None, node, what.to_owned());
    }

    fn mark(&self, fault: Option<String>, NodeId(node): NodeId, what: String) {
        let moment = Moment { seconds: self.seconds(), fault, node, what };
        self.seen.lock().unwrap().timeline.push(moment);
    }

    /// The faults and repairs so far.
    pub(crate) fn timeline(&self) -> Vec<Moment> {
        self.seen.lock().unwrap().timeline.clone()
    }

    /// The simulated seconds since the beginning.
    pub fn seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    /// The hash of all events so far, and how many they are.
    pub fn hash(&self) -> (u64, u64) {
        let seen = self.seen.lock().unwrap();
        (seen.hasher.finish(), seen.events)
    }
}
