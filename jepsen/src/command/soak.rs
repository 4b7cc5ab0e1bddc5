//! `jepsen soak`: executes runs repeatedly and accumulates their results in one file.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use rand::RngExt;

use jepsen::check::Verdict;
use jepsen::environment::Kind as Ground;
use jepsen::report::{FailoverStats, failover_chart};
use jepsen::run::{RunOutcome, run as run_one};
use jepsen::soak::{Entry, Goals, Plan, SoakResults, Totals};

use super::check::{self, CheckOutcome, Format};
use super::run::{CommonArguments, build, parse_environment, parse_seconds};
use super::{EXIT_UNKNOWN, print_line, report_failure};

/// The results file, with one line per run.
const RESULTS_FILE: &str = "runs.ndjson";
/// The number of consecutive inconclusive runs after which the soak test gives up.
const UNKNOWN_MAX: usize = 3;

/// The arguments of `jepsen soak`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The time limit for this invocation, in seconds; no run starts that is expected to exceed it;
    /// 0 only prints the totals
    #[arg(long, default_value = "3000", value_parser = parse_seconds)]
    time: Duration,
    /// The target number of faults of each kind, over all invocations
    #[arg(long, default_value_t, value_name = "FAULT=COUNT,…")]
    goals: Goals,
    /// The directory for the accumulated results, and for the histories of runs that were not valid
    #[arg(long, value_name = "DIR", default_value = "target/jepsen/soak")]
    dir: PathBuf,
    /// The server binary; by default it is built with cargo
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Where the clusters run: `namespaces` or `loopback`; by default namespaces, if this machine
    /// supports them
    #[arg(long, value_parser = parse_environment)]
    environment: Option<Ground>,
    /// Export each history as EDN, for an independent check by Jepsen's own checker
    #[arg(long)]
    edn: bool,
    /// Write a chart of the failover times of all runs
    #[arg(long, value_name = "FILE.svg")]
    picture: Option<PathBuf>,
    /// The output format
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let result = std::fs::create_dir_all(&arguments.dir)
        .and_then(|()| SoakResults::open(&arguments.dir.join(RESULTS_FILE)))
        .and_then(|mut results| {
            let verdict = if arguments.time.is_zero() {
                Verdict::Valid
            } else {
                SoakSession::start(arguments)?.run(&mut results)?
            };
            if let Some(file) = &arguments.picture {
                std::fs::write(file, failover_chart(results.entries()))?;
            }
            print_totals(arguments, &results)?;
            Ok(verdict)
        });
    match result {
        Ok(Verdict::Valid) => ExitCode::SUCCESS,
        Ok(Verdict::Invalid) => ExitCode::FAILURE,
        Ok(Verdict::Unknown) => ExitCode::from(EXIT_UNKNOWN),
        Err(error) => report_failure(error),
    }
}

/// The part of a soak test that one invocation executes.
struct SoakSession<'a> {
    arguments: &'a Arguments,
    environment: Ground,
    binary: PathBuf,
    server: String,
    started: Instant,
}

impl<'a> SoakSession<'a> {
    fn start(arguments: &'a Arguments) -> io::Result<Self> {
        let binary = match &arguments.binary {
            Some(binary) => binary.clone(),
            None => build()?,
        };
        let supported = CommonArguments::for_soak(arguments.environment).supported_faults()?;
        if let Some(kind) = arguments.goals.kinds().find(|kind| !supported.kinds.contains(kind)) {
            let message =
                format!("{kind} is not supported in this environment; remove it from --goals");
            return Err(io::Error::other(message));
        }
        supported.report_left_out(jepsen::fault::Kind::ALL);
        let server = identity(&binary)?;
        Ok(Self {
            arguments,
            environment: supported.environment,
            binary,
            server,
            started: Instant::now(),
        })
    }

    /// Executes runs until the time is up, all goals are met, a run is invalid, or too many in a
    /// row are inconclusive. Returns the overall verdict.
    fn run(&self, results: &mut SoakResults) -> io::Result<Verdict> {
        let mut longest = Duration::ZERO;
        let mut unknown = 0;
        while self.started.elapsed() + longest < self.arguments.time {
            let progress = self.arguments.goals.progress(&results.totals().faults);
            let seed = u64::from(rand::rng().random::<u32>());
            let Some(plan) = Plan::next(results.entries().len(), seed, &progress) else { break };
            let started = Instant::now();
            let entry = self.run_plan(&plan)?;
            longest = longest.max(started.elapsed());
            let verdict = entry.verdict;
            results.append(entry)?;
            match verdict {
                Verdict::Valid => unknown = 0,
                Verdict::Invalid => return Ok(Verdict::Invalid),
                Verdict::Unknown => unknown += 1,
            }
            if unknown == UNKNOWN_MAX {
                return Ok(Verdict::Unknown);
            }
        }
        Ok(Verdict::Valid)
    }

    /// Executes and checks one run. Its files are kept only if it was not valid.
    fn run_plan(&self, plan: &Plan) -> io::Result<Entry> {
        let dir = std::path::absolute(self.arguments.dir.join(plan.seed.to_string()))?;
        let common = CommonArguments::for_plan(plan, self.binary.clone(), dir.clone());
        let schedule = plan.schedule.clone();
        let settings = common.settings(self.environment, plan.seed, Duration::ZERO, schedule)?;
        let outcome = run_one(&settings)?;
        let mut arguments = check::Arguments::for_run(&outcome.history);
        if self.arguments.edn {
            arguments = arguments.with_edn(self.arguments.dir.join(format!("{}.edn", plan.seed)));
        }
        let checked = check::check_history(&arguments)
            .map_err(|error| io::Error::other(error.to_string()))?;
        let entry = Entry {
            workload: plan.workload.to_string(),
            engine: plan.engine.to_owned(),
            is_closed: plan.is_closed,
            ..self.entry(plan, &outcome, checked)
        };
        if entry.verdict == Verdict::Valid {
            std::fs::remove_dir_all(&dir)?;
        } else {
            print_line(format_args!(
                "{}: history and logs kept in {}",
                entry.verdict,
                dir.display()
            ));
        }
        Ok(entry)
    }

    fn entry(&self, plan: &Plan, outcome: &RunOutcome, checked: CheckOutcome) -> Entry {
        let CheckOutcome { summary, failovers } = checked;
        let anomalies = summary.anomalies.keys().map(|name| name.word().to_owned());
        let mut entry = Entry {
            seconds: summary.seconds,
            verdict: if outcome.lasting.is_empty() { summary.verdict } else { Verdict::Invalid },
            reasons: anomalies
                .chain(summary.reasons)
                .chain(outcome.lasting.iter().cloned())
                .collect(),
            acknowledged: summary.acknowledged,
            lost: summary.lost,
            faults: summary.faults.into_iter().map(|(name, it)| (name, it.effective)).collect(),
            ..Entry::new(self.server.clone(), plan.seed, plan.intensity)
        };
        for failover in failovers {
            let millis = failover.nanos.div_ceil(1_000_000);
            entry.failovers_ms.entry(failover.fault).or_default().push(millis);
        }
        entry
    }
}

/// Returns the server's version and a checksum of its binary, which distinguishes builds of the
/// same version.
fn identity(binary: &Path) -> io::Result<String> {
    let output = Command::new(binary).arg("--version").output()?;
    let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    Ok(format!("{version} ({:08x})", crc32c::crc32c(&std::fs::read(binary)?)))
}

fn print_totals(arguments: &Arguments, results: &SoakResults) -> io::Result<()> {
    let totals = results.totals();
    if arguments.format == Format::Json {
        print_line(serde_json::to_string_pretty(&totals)?);
        return Ok(());
    }
    let Totals { runs, hours, acknowledged, lost, faults, servers } = &totals;
    let runs: Vec<String> = runs.iter().map(|(name, count)| format!("{count} {name}")).collect();
    let runs = if runs.is_empty() { "none".to_owned() } else { runs.join(", ") };
    print_line(format_args!(
        "runs: {runs}; {hours:.1} hours of load, {} server builds",
        servers.len()
    ));
    print_line(format_args!("acknowledged {acknowledged}, lost {lost}"));
    for (kind, progress) in arguments.goals.progress(faults) {
        let times = results.entries().iter().filter_map(|it| it.failovers_ms.get(kind.name()));
        let waits = FailoverStats::from_millis(times.flatten().copied());
        let failovers =
            if waits.count == 0 { String::new() } else { format!("; failovers: {waits}") };
        print_line(format_args!("  {kind}: {} of {}{failovers}", progress.done, progress.wanted));
    }
    Ok(())
}
