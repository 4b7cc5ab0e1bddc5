//! Runs one seed in this process: one thread, simulated time, and a watch on tasks that never wait.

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

/// The stack of the only thread: futures of a build for tests are large.
const STACK_BYTES: usize = 64 << 20;

/// The processor time that may go by without simulated time: far more than the longest check takes.
const STILL_MAX: Duration = Duration::from_secs(30);

/// A simulation that can be run from a seed.
pub struct Simulation {
    /// The package whose test `simulation` it is.
    pub package: &'static str,
    /// Simulated minutes of a run, unless it is said.
    pub minutes: u64,
    /// The seed that is run twice when nothing is asked for, and its simulated minutes.
    pub repeated: (u64, u64),
    /// The states in which a fault can meet the cluster, as columns of the table of counts.
    pub states: &'static [&'static str],
    /// Simulates a cluster.
    pub simulate: fn(Run) -> LocalBoxFuture<'static, Summary>,
}

/// What a run begins with.
pub struct Run {
    /// All that chance decides follows from it.
    pub seed: u64,
    /// What keeps the logs.
    pub engine: EngineKind,
    /// How long it is to last at least.
    pub time: Duration,
    /// The names of the faults that happen, if not all do.
    pub faults: Option<Vec<String>>,
    /// Takes every event.
    pub trace: Arc<Trace>,
}

/// What a run that went well has seen.
pub struct Summary {
    /// How many nodes the cluster had.
    pub nodes: usize,
    /// What was counted, by name.
    pub figures: Vec<(&'static str, u64)>,
    /// Which fault met which state.
    pub coverage: Coverage,
}

/// A run while it lasts: what is said of it should something panic.
struct Running {
    package: &'static str,
    case: Case,
    format: Format,
    dir: PathBuf,
    trace: OnceLock<Arc<Trace>>,
}

/// The simulated time, in milliseconds.
static NOW_MS: AtomicU64 = AtomicU64::new(0);

/// The run of this process.
static RUNNING: OnceLock<Running> = OnceLock::new();

impl Simulation {
    /// Runs one seed in this process.
    pub(crate) fn run(&self, case: Case, options: &Options) -> ExitCode {
        let dir = dir_of(std::process::id());
        std::fs::create_dir_all(&dir).unwrap();
        std::env::set_current_dir(&dir).unwrap();
        let Case { seed, minutes, only_faults: faults, .. } = case.clone();
        let engine = case.engine();
        let running = RUNNING.get_or_init(|| Running {
            package: self.package,
            case,
            format: options.format,
            dir,
            trace: OnceLock::new(),
        });
        std::panic::set_hook(Box::new(|panic| {
            let why = panic.payload_as_str().unwrap_or("a panic without words");
            running.fail(why, panic.location().map(ToString::to_string).unwrap_or_default());
        }));
        if let Some(level) = options.log {
            let log = tracing_subscriber::fmt().with_max_level(level).with_timer(SimulatedTime);
            log.with_writer(std::io::stderr).with_ansi(false).init();
        }
        assert!(entropy::seed(seed), "this process has had a seed");
        let (simulate, is_traced) = (self.simulate, options.trace);
        let thread = Builder::new().name("simulation".into()).stack_size(STACK_BYTES);
        let simulating = thread.spawn(move || {
            // Its time goes on only when nothing is left to be done, and std's clocks go with it.
            entropy::set_time(Duration::ZERO);
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let began = std::time::Instant::now();
            runtime.on_thread_unpark(move || {
                let now = tokio::time::Instant::now().into_std() - began;
                NOW_MS.store(now.as_millis().try_into().unwrap(), Ordering::Relaxed);
                entropy::set_time(now);
            });
            let runtime = runtime.enable_time().start_paused(true).build().unwrap();
            runtime.block_on(async {
                let trace = Arc::new(Trace::new(is_traced));
                drop(running.trace.set(Arc::clone(&trace)));
                let time = Duration::from_mins(minutes);
                let summary =
                    simulate(Run { seed, engine, time, faults, trace: Arc::clone(&trace) }).await;
                // Nothing that is left needs an end in order.
                running.end(passed(summary, &trace));
            });
        });
        let simulating = simulating.unwrap();
        let (mut now, mut since) = (0, entropy::processor_time());
        while !simulating.is_finished() {
            std::thread::park_timeout(Duration::from_secs(1));
            let before = std::mem::replace(&mut now, NOW_MS.load(Ordering::Relaxed));
            if now != before {
                since = entropy::processor_time();
            } else if entropy::processor_time().saturating_sub(since) > STILL_MAX {
                let why = "time stands still: some task goes on for ever and waits for nothing";
                running.fail(why, "the watch on simulated time".to_owned());
            }
        }
        ExitCode::FAILURE
    }
}

fn passed(summary: Summary, trace: &Trace) -> Verdict {
    let (Summary { nodes, figures, coverage }, (hash, events)) = (summary, trace.hash());
    let figures = figures.into_iter().map(|(name, count)| (name.to_owned(), count)).collect();
    Verdict::Passed { nodes, hash: format!("{hash:016x}"), events, figures, faults: coverage }
}

/// Where a process has its real files: on a file system that needs no device, if there is one.
pub(crate) fn dir_of(process: u32) -> PathBuf {
    let memory = PathBuf::from("/dev/shm");
    let parent = if memory.is_dir() { memory } else { std::env::temp_dir() };
    parent.join(format!("ottla-simulation-{process}"))
}

impl Running {
    fn fail(&self, why: &str, check: String) -> ! {
        let timeline = self.trace.get().map(|trace| trace.timeline()).unwrap_or_default();
        self.end(Verdict::Failed { why: why.to_owned(), check, timeline })
    }

    /// Prints the result and ends the process.
    fn end(&self, verdict: Verdict) -> ! {
        let seconds = NOW_MS.load(Ordering::Relaxed) / 1000;
        let report = Report { case: self.case.clone(), seconds, verdict };
        report.print(self.package, self.format);
        drop(std::fs::remove_dir_all(&self.dir));
        std::process::exit(i32::from(report.failure().is_some()));
    }
}

/// The simulated time in front of what nodes log.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, to: &mut Writer<'_>) -> std::fmt::Result {
        let trace = RUNNING.get().and_then(|running| running.trace.get());
        write!(to, "{:.3}", trace.map_or(0.0, |trace| trace.seconds()))
    }
}
