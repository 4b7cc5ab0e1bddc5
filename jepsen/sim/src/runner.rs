//! Runs one seed in this process, on one thread with simulated time. A watchdog detects tasks that
//! never yield.

use crate::coverage::Coverage;
use crate::options::{Format, Options};
use crate::report::{Case, Report, Verdict};
use crate::trace::Trace;
use futures::future::LocalBoxFuture;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Builder;
use std::time::Duration;
use storage::EngineKind;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

/// The stack size of the simulation thread; futures are large in test builds.
const STACK_BYTES: usize = 64 << 20;

/// The CPU time allowed while simulated time does not advance. It is far longer than the slowest
/// check.
const STALL_CPU_TIME_MAX: Duration = Duration::from_secs(30);

/// A simulation that can be run from a seed.
pub struct Simulation {
    /// The name of the test target that runs this simulation, for the command that reproduces a
    /// failure.
    pub package: &'static str,
    /// The default duration of a run, in simulated minutes.
    pub minutes: u64,
    /// The seed that is run twice by default, and its duration in simulated minutes.
    pub repeated: (u64, u64),
    /// The cluster states in which a fault can occur, used as the columns of the coverage table.
    pub states: &'static [&'static str],
    /// Simulates a cluster.
    pub simulate: fn(Run) -> LocalBoxFuture<'static, Summary>,
}

/// The inputs of a run.
pub struct Run {
    /// The seed from which all random decisions derive.
    pub seed: u64,
    /// The storage engine for the logs.
    pub engine: EngineKind,
    /// The minimum duration of the run.
    pub time: Duration,
    /// The names of the faults to inject, or `None` for all.
    pub faults: Option<Vec<String>>,
    /// The trace that records every event.
    pub trace: Arc<Trace>,
}

/// The statistics of a successful run.
pub struct Summary {
    /// How many nodes the cluster had.
    pub nodes: usize,
    /// Counter values by name.
    pub figures: Vec<(&'static str, u64)>,
    /// The cluster states in which each fault occurred.
    pub coverage: Coverage,
}

/// The state of the current run, needed to report a panic.
struct CurrentRun {
    target: &'static str,
    case: Case,
    format: Format,
    dir: PathBuf,
    trace: OnceLock<Arc<Trace>>,
}

/// The simulated time, in milliseconds.
static NOW_MS: AtomicU64 = AtomicU64::new(0);

/// The run of this process.
static CURRENT_RUN: OnceLock<CurrentRun> = OnceLock::new();

impl Simulation {
    /// Runs one seed in this process.
    pub(crate) fn run(&self, case: Case, options: &Options) -> ExitCode {
        let dir = scratch_dir(std::process::id());
        // A killed run with the same process id may have left its nodes' files.
        drop(std::fs::remove_dir_all(&dir));
        std::fs::create_dir_all(&dir).unwrap();
        std::env::set_current_dir(&dir).unwrap();
        let Case { seed, minutes, only_faults: faults, .. } = case.clone();
        let engine = case.engine();
        let current = CURRENT_RUN.get_or_init(|| CurrentRun {
            target: self.package,
            case,
            format: options.format,
            dir,
            trace: OnceLock::new(),
        });
        std::panic::set_hook(Box::new(|panic| {
            // sled panics at some damage to its files. The store catches that, or else fails.
            if panic.location().is_some_and(|location| location.file().contains("/sled-")) {
                return;
            }
            let message = panic.payload_as_str().unwrap_or("a panic without a message");
            current.fail(message, panic.location().map_or_default(ToString::to_string));
        }));
        if let Some(level) = options.log {
            let log = tracing_subscriber::fmt().with_max_level(level).with_timer(SimulatedTime);
            log.with_writer(std::io::stderr).with_ansi(false).init();
        }
        assert!(entropy::seed(seed), "this process was already seeded");
        let simulate = self.simulate;
        let is_traced = options.trace;
        let thread = Builder::new().name("simulation".into()).stack_size(STACK_BYTES);
        let handle = thread.spawn(move || {
            // The runtime's clock advances only when all tasks are idle, and std's clocks follow
            // it.
            entropy::set_time(Duration::ZERO);
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let started = std::time::Instant::now();
            runtime.on_thread_unpark(move || {
                let now = tokio::time::Instant::now().into_std() - started;
                NOW_MS.store(now.as_millis().try_into().unwrap(), Ordering::Relaxed);
                entropy::set_time(now);
            });
            let runtime = runtime.enable_time().start_paused(true).build().unwrap();
            runtime.block_on(async {
                let trace = Arc::new(Trace::new(is_traced));
                drop(current.trace.set(Arc::clone(&trace)));
                let duration = Duration::from_mins(minutes);
                let summary = simulate(Run {
                    seed,
                    engine,
                    time: duration,
                    faults,
                    trace: Arc::clone(&trace),
                })
                .await;
                // Exit immediately: the remaining tasks do not need a graceful shutdown.
                current.finish(passed_verdict(summary, &trace));
            });
        });
        let handle = handle.unwrap();
        let mut now = 0;
        let mut cpu_at_progress = entropy::processor_time();
        while !handle.is_finished() {
            std::thread::park_timeout(Duration::from_secs(1));
            let previous = std::mem::replace(&mut now, NOW_MS.load(Ordering::Relaxed));
            if now != previous {
                cpu_at_progress = entropy::processor_time();
            } else if entropy::processor_time().saturating_sub(cpu_at_progress) > STALL_CPU_TIME_MAX
            {
                let message = "simulated time is not advancing: a task is looping without waiting";
                current.fail(message, "simulated time watchdog".to_owned());
            }
        }
        ExitCode::FAILURE
    }
}

fn passed_verdict(summary: Summary, trace: &Trace) -> Verdict {
    let Summary { nodes, figures, coverage } = summary;
    let (hash, events) = trace.hash();
    let figures = figures.into_iter().map(|(name, count)| (name.to_owned(), count)).collect();
    Verdict::Passed { nodes, hash: format!("{hash:016x}"), events, figures, faults: coverage }
}

/// Returns the directory for the real files of a process, on an in-memory file system if one is
/// available.
pub(crate) fn scratch_dir(pid: u32) -> PathBuf {
    let tmpfs = PathBuf::from("/dev/shm");
    let parent = if tmpfs.is_dir() { tmpfs } else { std::env::temp_dir() };
    parent.join(format!("ottla-simulation-{pid}"))
}

impl CurrentRun {
    fn fail(&self, reason: &str, check: String) -> ! {
        let timeline = self.trace.get().map_or_default(|trace| trace.timeline());
        self.finish(Verdict::Failed { why: reason.to_owned(), check, timeline })
    }

    /// Prints the result and ends the process.
    fn finish(&self, verdict: Verdict) -> ! {
        let seconds = NOW_MS.load(Ordering::Relaxed) / 1000;
        let report = Report { case: self.case.clone(), seconds, verdict };
        report.print(self.target, self.format);
        drop(std::fs::remove_dir_all(&self.dir));
        std::process::exit(i32::from(report.failure().is_some()));
    }
}

/// Formats the simulated time as the timestamp of node log lines.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        let trace = CURRENT_RUN.get().and_then(|current| current.trace.get());
        write!(writer, "{:.3}", trace.map_or(0.0, |trace| trace.seconds()))
    }
}
