//! `jepsen soak`: run after run, whose results add up in one file.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use rand::RngExt;

use jepsen::check::Verdict;
use jepsen::environment::Kind as Ground;
use jepsen::report::{Waits, failover_picture};
use jepsen::run::{Ended, run as run_one};
use jepsen::soak::{Entry, Goals, Ledger, Plan, Totals};

use super::check::{self, Format, Judged};
use super::run::{Common, build, ground, seconds};
use super::{UNKNOWN, failed, say};

/// The file with a line for each run.
const LEDGER: &str = "runs.ndjson";
/// Runs that may prove nothing, one after the other, before it is taken that the next one will not either.
const UNKNOWN_MAX: usize = 3;

/// What `soak` takes.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// How long this slice is at most, in seconds: no run begins that would go beyond it; 0 only tells the sums
    #[arg(long, default_value = "3000", value_parser = seconds)]
    time: Duration,
    /// How many faults there are to be in all, of each kind
    #[arg(long, default_value_t, value_name = "FAULT=COUNT,…")]
    goals: Goals,
    /// Where the sums are, and the histories of runs that were not valid
    #[arg(long, value_name = "DIR", default_value = "target/jepsen/soak")]
    dir: PathBuf,
    /// The server's binary; built with cargo if missing
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Where the clusters live: `namespaces` or `loopback`; the strongest possible one if missing
    #[arg(long, value_parser = ground)]
    environment: Option<Ground>,
    /// Keep each history as Jepsen's own checker reads it, for a second verdict
    #[arg(long)]
    edn: bool,
    /// Draw how long failovers took, of all runs
    #[arg(long, value_name = "FILE.svg")]
    picture: Option<PathBuf>,
    /// What to print
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let ended = std::fs::create_dir_all(&arguments.dir)
        .and_then(|()| Ledger::open(&arguments.dir.join(LEDGER)))
        .and_then(|mut ledger| {
            let verdict = if arguments.time.is_zero() {
                Verdict::Valid
            } else {
                Slice::begin(arguments)?.carry_out(&mut ledger)?
            };
            if let Some(file) = &arguments.picture {
                std::fs::write(file, failover_picture(ledger.entries()))?;
            }
            tell(arguments, &ledger)?;
            Ok(verdict)
        });
    match ended {
        Ok(Verdict::Valid) => ExitCode::SUCCESS,
        Ok(Verdict::Invalid) => ExitCode::FAILURE,
        Ok(Verdict::Unknown) => ExitCode::from(UNKNOWN),
        Err(error) => failed(error),
    }
}

/// What one call does of a soak.
struct Slice<'a> {
    arguments: &'a Arguments,
    ground: Ground,
    binary: PathBuf,
    server: String,
    began: Instant,
}

impl<'a> Slice<'a> {
    fn begin(arguments: &'a Arguments) -> io::Result<Self> {
        let binary = match &arguments.binary {
            Some(binary) => binary.clone(),
            None => build()?,
        };
        let possible = Common::of_soak(arguments.environment).possible()?;
        if let Some(kind) = arguments.goals.kinds().find(|kind| !possible.kinds.contains(kind)) {
            let message = format!("{kind} is not possible here: leave it out of --goals");
            return Err(io::Error::other(message));
        }
        let server = identity(&binary)?;
        Ok(Self { arguments, ground: possible.ground, binary, server, began: Instant::now() })
    }

    /// Runs until the time is over, nothing is missing any more, or a run is invalid. The worst verdict.
    fn carry_out(&self, ledger: &mut Ledger) -> io::Result<Verdict> {
        let (mut longest, mut unknown) = (Duration::ZERO, 0);
        while self.began.elapsed() + longest < self.arguments.time {
            let progress = self.arguments.goals.progress(&ledger.totals().faults);
            let seed = u64::from(rand::rng().random::<u32>());
            let Some(plan) = Plan::next(ledger.entries().len(), seed, &progress) else { break };
            let began = Instant::now();
            let entry = self.play(&plan)?;
            longest = longest.max(began.elapsed());
            let verdict = entry.verdict;
            ledger.append(entry)?;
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

    /// Carries one run out and judges it. What it left is kept if it was not valid.
    fn play(&self, plan: &Plan) -> io::Result<Entry> {
        let dir = std::path::absolute(self.arguments.dir.join(plan.seed.to_string()))?;
        let common = Common::of_plan(plan, self.binary.clone(), dir.clone());
        let schedule = plan.schedule.clone();
        let settings = common.settings(self.ground, plan.seed, Duration::ZERO, schedule)?;
        let ended = run_one(&settings)?;
        let mut arguments = check::Arguments::of_run(&ended.history);
        if self.arguments.edn {
            arguments = arguments.with_edn(self.arguments.dir.join(format!("{}.edn", plan.seed)));
        }
        let judged =
            check::judge(&arguments).map_err(|error| io::Error::other(error.to_string()))?;
        let entry = Entry {
            workload: plan.workload.to_string(),
            engine: plan.engine.to_owned(),
            is_closed: plan.is_closed,
            ..self.entry(plan, &ended, judged)
        };
        if entry.verdict == Verdict::Valid {
            std::fs::remove_dir_all(&dir)?;
        } else {
            say(format_args!("{}: kept in {}", entry.verdict, dir.display()));
        }
        Ok(entry)
    }

    fn entry(&self, plan: &Plan, ended: &Ended, judged: Judged) -> Entry {
        let Judged { summary, failovers } = judged;
        let found = summary.anomalies.keys().map(|name| name.word().to_owned());
        let mut entry = Entry {
            seconds: summary.seconds,
            verdict: if ended.lasting.is_empty() { summary.verdict } else { Verdict::Invalid },
            reasons: found.chain(summary.reasons).chain(ended.lasting.iter().cloned()).collect(),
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

/// What a server says of its version, and a checksum of its program: builds of one version differ.
fn identity(binary: &Path) -> io::Result<String> {
    let output = Command::new(binary).arg("--version").output()?;
    let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    Ok(format!("{version} ({:08x})", crc32c::crc32c(&std::fs::read(binary)?)))
}

fn tell(arguments: &Arguments, ledger: &Ledger) -> io::Result<()> {
    let totals = ledger.totals();
    if arguments.format == Format::Json {
        say(serde_json::to_string_pretty(&totals)?);
        return Ok(());
    }
    let Totals { runs, hours, acknowledged, lost, faults, servers } = &totals;
    let runs: Vec<String> = runs.iter().map(|(name, count)| format!("{count} {name}")).collect();
    let runs = if runs.is_empty() { "none".to_owned() } else { runs.join(", ") };
    say(format_args!("runs: {runs}; {hours:.1} hours of load, {} builds", servers.len()));
    say(format_args!("acknowledged {acknowledged}, lost {lost}"));
    for (kind, progress) in arguments.goals.progress(faults) {
        let times = ledger.entries().iter().filter_map(|it| it.failovers_ms.get(kind.name()));
        let waits = Waits::of_millis(times.flatten().copied());
        let failovers =
            if waits.count == 0 { String::new() } else { format!("; failovers: {waits}") };
        say(format_args!("  {kind}: {} of {}{failovers}", progress.done, progress.wanted));
    }
    Ok(())
}
