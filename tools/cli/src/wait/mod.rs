//! Tells the user on standard error what a command is waiting for, and why.
//!
//! ```text
//!   waiting for topic orders: replication factor 3 needs 3 brokers, but only 2 are available: broker 3 does not respond
//! ```
//!
//! There are two kinds of wait. A call of a tracked client needs no code in the command: `calls`
//! notices that it is slow, and `diagnosis` finds the cause. A command that polls for a condition
//! holds a [`Wait`] and supplies the cause.
//!
//! The state is global because standard error is. Each cause is printed once. Nothing is printed
//! with `--quiet`, or with `--format json`, where standard error holds only the error object.

mod calls;
mod diagnosis;

pub use diagnosis::no_controller;

use super::exit::Exit;
use super::failure::Failure;
use super::output::stderr;
use client::{Client, PendingCalls};
use parking_lot::Mutex;
use server_core::security::terminal::escape_line;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// How long a command waits before it says why.
const REPORT_AFTER: Duration = Duration::from_millis(1500);
/// The interval between checks for waits that are due to be reported.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum interval between two reports of one wait, whose cause may change with every poll.
const UPDATE_INTERVAL: Duration = Duration::from_secs(10);
/// How long the diagnosis of a call remains valid as the cause of a timeout.
const DIAGNOSIS_AGE_MAX: Duration = Duration::from_secs(4);

/// The reporter of the running command, if there is one.
static REPORTER: Mutex<Option<Reporter>> = Mutex::new(None);

#[derive(Debug, Default)]
struct Reporter {
    is_shown: bool,
    tasks: JoinSet<()>,
    waits: BTreeMap<u64, WaitState>,
    next_id: u64,
    /// The most recent problem of the cluster that delayed a call, and when it was found.
    diagnosis: Option<(String, Instant)>,
}

#[derive(Debug)]
struct WaitState {
    subject: String,
    cause: Option<String>,
    due: Instant,
}

/// Starts reporting the waits of a command. Without `is_shown`, a cause appears only in the
/// command's error.
pub fn start(is_shown: bool) {
    let mut reporter = Reporter { is_shown, ..Reporter::default() };
    if is_shown {
        reporter.tasks.spawn(report_waits());
    }
    *REPORTER.lock() = Some(reporter);
}

/// Returns a client whose slow calls are reported. `name` refers to its cluster in messages.
pub fn track(client: &Client, name: &'static str) -> Client {
    let pending = PendingCalls::default();
    if let Some(reporter) = &mut *REPORTER.lock() {
        let watcher = calls::Watcher::new(client, pending.clone(), name);
        if reporter.is_shown {
            reporter.tasks.spawn(watcher.clone().watch_long_polls());
        }
        reporter.tasks.spawn(watcher.watch_requests());
    }
    client.with_tracking(Some(pending))
}

/// Stops reporting. If the command timed out before a broker could explain why, adds the cause to
/// its error.
pub fn finish(result: Result<Exit, Failure>) -> Result<Exit, Failure> {
    let diagnosis = REPORTER.lock().take().and_then(|reporter| reporter.diagnosis);
    result.map_err(|mut failure| {
        if let Some((cause, found_at)) = diagnosis
            && found_at.elapsed() < DIAGNOSIS_AGE_MAX
            && failure.exit == Exit::Unavailable
            && failure.is_unanswered
        {
            failure.message = format!("{}; {}", failure.message, escape_line(&cause));
        }
        failure
    })
}

/// A wait for a condition that the command polls itself. It ends on drop.
#[derive(Debug)]
#[must_use = "the wait ends when it is dropped"]
pub struct Wait(Option<u64>);

impl Wait {
    /// Begins a wait. `subject` completes the phrase "waiting for".
    pub fn begin(subject: impl Into<String>) -> Self {
        Self(REPORTER.lock().as_mut().map(|reporter| {
            let due = Instant::now() + REPORT_AFTER;
            reporter.next_id += 1;
            let state = WaitState { subject: subject.into(), cause: None, due };
            reporter.waits.insert(reporter.next_id, state);
            reporter.next_id
        }))
    }

    /// Sets the reason why the condition does not hold yet.
    pub fn set_cause(&self, cause: impl Into<String>) {
        if let (Some(id), Some(reporter)) = (self.0, &mut *REPORTER.lock())
            && let Some(state) = reporter.waits.get_mut(&id)
        {
            state.cause = Some(cause.into());
        }
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        if let (Some(id), Some(reporter)) = (self.0, &mut *REPORTER.lock()) {
            reporter.waits.remove(&id);
        }
    }
}

async fn report_waits() {
    loop {
        sleep(CHECK_INTERVAL).await;
        let now = Instant::now();
        let due = REPORTER.lock().as_mut().and_then(|reporter| {
            let mut waits = reporter.waits.values_mut();
            let wait = waits.find(|wait| wait.due <= now && wait.cause.is_some())?;
            wait.due = now + UPDATE_INTERVAL;
            Some((wait.subject.clone(), wait.cause.clone()?))
        });
        if let Some((subject, cause)) = due {
            report(&subject, &cause);
        }
    }
}

/// Prints a wait, unless the user has just been told its cause.
fn report(subject: &str, cause: &str) {
    // The lock is held while printing, so that no report can follow the command's error.
    let reporter = REPORTER.lock();
    let cause = escape_line(cause);
    if reporter.as_ref().is_some_and(|reporter| reporter.is_shown) && !stderr::was_printed(&cause) {
        stderr::print(&format!("waiting for {}: {cause}", escape_line(subject)));
    }
}

/// Remembers the problem of the cluster that delays a call; see [`finish`].
fn record_diagnosis(cause: &str) {
    if let Some(reporter) = &mut *REPORTER.lock() {
        reporter.diagnosis = Some((cause.to_owned(), Instant::now()));
    }
}
