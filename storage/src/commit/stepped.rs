//! Tasks that the caller runs, for simulations, which have a single thread and a virtual clock.
//!
//! The caller chooses when each task performs its I/O, and when it ends. Concurrent syncs thus
//! finish in any order, and a write can follow the I/O of a sync that is still running.

use super::committer::{Committer, complete};
use crate::log::{LogCore, RunPending, SharedLogResources, Task, TaskKind};
use crate::progress::TaskSteps;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// The next step of a task: its I/O or its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitStep(u64);

/// A replacement for the commit threads that runs tasks on demand.
pub(crate) struct ManualCommitDriver {
    shared: Weak<SharedLogResources<LogCore>>,
    committer: Committer,
    /// Held while a step runs.
    started: Mutex<Started>,
    clock: fn() -> Instant,
}

#[derive(Default)]
struct Started {
    steps: BTreeMap<CommitStep, (Stage, TaskSteps)>,
    next_number: u64,
    /// The first step that the caller has not been given yet.
    first_new: u64,
}

enum Stage {
    Io(Task<LogCore>),
    End(Task<LogCore>),
    /// Stands for the I/O of a probe of the disk.
    Probe,
}

impl Started {
    fn add(&mut self, stage: Stage, steps: TaskSteps) {
        self.steps.insert(CommitStep(self.next_number), (stage, steps));
        self.next_number += 1;
    }
}

impl ManualCommitDriver {
    pub(crate) fn new(shared: &Arc<SharedLogResources<LogCore>>, clock: fn() -> Instant) -> Self {
        let committer = Committer::default();
        Self { shared: Arc::downgrade(shared), committer, started: Mutex::default(), clock }
    }

    /// Starts every task that may run now. Returns the steps that are new since the last call.
    pub(crate) fn start(&self) -> Vec<CommitStep> {
        let Some(shared) = self.shared.upgrade() else { return Vec::new() };
        let mut started = self.started.lock();
        self.start_tasks(&shared, &mut started);
        let first_new = CommitStep(started.first_new);
        started.first_new = started.next_number;
        started.steps.range(first_new..).map(|(step, _)| *step).collect()
    }

    /// Runs a step, unless a caller that had to wait has run it already.
    pub(crate) fn run_step(&self, step: CommitStep) {
        if let Some(shared) = self.shared.upgrade() {
            self.advance(&shared, &mut self.started.lock(), step);
        }
    }

    /// Returns when a task may become due even if no further operation arrives.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.shared.upgrade()?.queue.next_deadline()
    }

    /// Adds a step that shows as unfinished work until it runs.
    pub(crate) fn probe(&self) {
        if let Some(shared) = self.shared.upgrade() {
            self.started.lock().add(Stage::Probe, shared.steps.begin(true));
            shared.queue.notify();
        }
    }

    fn start_tasks(&self, shared: &SharedLogResources<LogCore>, started: &mut Started) {
        while let Some(task) = shared.queue.try_start((self.clock)()) {
            let steps = shared.steps.begin(task.kind != TaskKind::Upkeep);
            started.add(Stage::Io(task), steps);
        }
        if shared.queue.is_finished() {
            shared.queue.end();
        }
    }

    fn advance(
        &self,
        shared: &SharedLogResources<LogCore>,
        started: &mut Started,
        step: CommitStep,
    ) {
        match started.steps.remove(&step) {
            Some((Stage::Io(mut task), steps)) => {
                self.committer.run(shared, &mut task, &steps, (self.clock)());
                started.add(Stage::End(task), steps);
            }
            Some((Stage::End(mut task), _steps)) => {
                complete(shared, &mut task);
                shared.queue.finish(task);
            }
            Some((Stage::Probe, _)) | None => {}
        }
        if shared.failure().is_some() {
            shared.queue.end();
        }
    }
}

impl RunPending for ManualCommitDriver {
    fn run_pending(&self) {
        let (Some(shared), Some(mut started)) = (self.shared.upgrade(), self.started.try_lock())
        else {
            return;
        };
        loop {
            self.start_tasks(&shared, &mut started);
            let Some(step) = started.steps.keys().next().copied() else { return };
            self.advance(&shared, &mut started, step);
        }
    }
}
