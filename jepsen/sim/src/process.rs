//! Runs each case in its own process, so that no state carries over between runs.

use crate::report::{Case, Report, Verdict};
use crate::runner::scratch_dir;
use std::collections::VecDeque;
use std::process::{Child, Command, Stdio};
use std::thread::available_parallelism;
use storage::sabotage::VARIABLE;

/// A run in a child process. Dropping it kills the process.
struct Process {
    case: Case,
    child: Child,
}

/// Runs a case in a child process and returns its report.
pub(crate) fn run_in_subprocess(case: Case) -> Report {
    Process::start(case).report()
}

/// Runs `runs` consecutive seeds starting at that of `first`, `jobs` at a time (by default one per
/// core). Yields the reports in seed order.
pub(crate) fn run_seeds(first: Case, runs: u64, jobs: Option<u64>) -> impl Iterator<Item = Report> {
    let cores = available_parallelism().map_or(1, usize::from);
    let jobs = jobs.map_or(cores, |jobs| usize::try_from(jobs.max(1)).unwrap());
    let mut cases =
        (0..runs).map(move |run| Case { seed: first.seed.wrapping_add(run), ..first.clone() });
    let mut running = VecDeque::new();
    std::iter::from_fn(move || {
        running.extend(cases.by_ref().take(jobs - running.len()).map(Process::start));
        running.pop_front().map(Process::report)
    })
}

impl Process {
    fn start(case: Case) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(case.arguments()).arg("--format=json");
        command.env_remove(VARIABLE).envs(case.planted.iter().map(|bug| (VARIABLE, bug)));
        Self { case, child: command.stdout(Stdio::piped()).spawn().unwrap() }
    }

    fn report(mut self) -> Report {
        let text = std::io::read_to_string(self.child.stdout.take().unwrap()).unwrap();
        let status = self.child.wait().unwrap();
        text.lines().last().and_then(|line| serde_json::from_str(line).ok()).unwrap_or_else(|| {
            let reason = "the process exited without a report".to_owned();
            let check = status.to_string();
            let verdict = Verdict::Failed { why: reason, check, timeline: Vec::new() };
            Report { case: self.case.clone(), seconds: 0, verdict }
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.kill().and_then(|()| self.child.wait()));
        // The child removes its own files unless it was killed.
        drop(std::fs::remove_dir_all(scratch_dir(self.child.id())));
    }
}
