//! `ottla chaos`: runs a program against a cluster under faults, and reports its mistakes.
//!
//! ```text
//!   program ──► proxy ──► nodes ◄── outage ◄── schedule
//!                 │         │
//!             recorder  final_state
//!                 └────┬────┘
//!                   verdict ──► report
//! ```
//!
//! The program is judged only by its traffic, so it needs no library and may use any client. The
//! nodes are ordinary `ottla server` processes; signals and proxies cause all faults.

mod args;
mod final_state;
mod history;
mod losses;
mod outage;
mod program;
mod program_log;
mod proxy;
mod recorder;
mod report;
mod run;
mod schedule;
mod supervisor;
mod verdict;
mod workload;

pub use args::ChaosArgs;

use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::stop::ShutdownSignals;
use client::{Client, NewTopic};
use commands::demo::{TemporaryCluster, TemporaryClusterOptions};
use history::{FaultKind, clock};
use program::Program;
use program_log::ProgramLog;
use proxy::{Addresses, Listeners};
use recorder::Recorder;
use report::Report;
use run::Run;
use server_core::security::terminal::escape_line;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;
use testbed::CAN_ISOLATE;
use tokio::time::timeout;
use verdict::{Conclusion, FindingKind, Verdict, mistakes};

/// The timeout of the test's own requests, long enough for a slow machine.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// How long the command of `--check` may run.
const CHECK_TIMEOUT: Duration = Duration::from_mins(10);
const PRINT_INTERVAL: Duration = Duration::from_millis(200);
/// Random seeds are below this number, so that they are easy to type.
const RANDOM_SEED_END: u64 = 1_000_000;

/// Runs the test, or one of its helper processes.
#[boxed(?Send)]
pub async fn main(args: &ChaosArgs, mut output: Output) -> ExitCode {
    if let Some(test) = args.supervise_for {
        return supervisor::run(test, &args.program).await;
    }
    let result = if args.workload_at.is_empty() {
        Box::pin(test(args, &mut output)).await
    } else {
        Box::pin(workload::run(&args.workload_at)).await
    };
    // Exit code 1 blames the program, so a failure of the test itself must not use it.
    let result = result.map_err(|failure| {
        let exit = if failure.exit == Exit::Failed { Exit::Unavailable } else { failure.exit };
        Failure { exit, ..failure }
    });
    // A closed pipe must not turn a failed test into a success.
    let verdict = result.as_ref().ok().copied().filter(|exit| *exit != Exit::Done);
    let exit = output.finish(result);
    verdict.unwrap_or(exit).into()
}

async fn test(args: &ChaosArgs, output: &mut Output) -> Result<Exit, Failure> {
    if let Some(name) = args.program.first() {
        program::check_runnable(name)?;
    }
    if args.faults.contains(&FaultKind::Isolate) && !CAN_ISOLATE {
        return Err(Failure::new(Exit::Usage, "isolating a node needs Linux"));
    }
    server_core::process::raise_open_file_limit();
    let mut signals = ShutdownSignals::listen()?;
    let (listeners, addresses) = Listeners::bind(args.demo_ports)?;
    report::prepare(&args.report)?;
    let log = create_log(&args.report.join(report::PROGRAM_LOG))?;
    let options = TemporaryClusterOptions {
        is_isolatable: args.fault_kinds().contains(&FaultKind::Isolate),
        advertised: addresses.nodes.clone(),
        ..TemporaryClusterOptions::unsecured(args.engine.clone())
    };
    let start = signals.run_cancellable(TemporaryCluster::start(options, REQUEST_TIMEOUT));
    let (cluster, client) = output.with_spinner("starting the cluster", Box::pin(start)).await?;
    let mut test = Test { args, addresses, cluster, client, signals };
    let result = Box::pin(test.execute(listeners, log, output)).await;
    test.cluster.stop().await;
    result
}

/// A test whose cluster is running. Its methods return only after their processes are gone.
struct Test<'a> {
    args: &'a ChaosArgs,
    addresses: Addresses,
    cluster: TemporaryCluster,
    client: Client,
    signals: ShutdownSignals,
}

impl Test<'_> {
    async fn execute(
        &mut self,
        listeners: Listeners,
        log: ProgramLog,
        output: &mut Output,
    ) -> Result<Exit, Failure> {
        let Self { args, addresses, cluster, client, signals } = self;
        let args = *args;
        signals.run_cancellable(create_topics(args, client)).await?;
        let seed = args.seed.unwrap_or_else(|| rand::random_range(0..RANDOM_SEED_END));
        let recorder = &Recorder::new();
        // Arm these faults from the start, so that even a program with a single request meets them.
        // They find the most mistakes.
        for kind in args.fault_kinds() {
            if matches!(kind, FaultKind::LoseWriteResponse | FaultKind::LoseReadResponse) {
                recorder.arm(kind);
            }
        }
        let _proxies = listeners.serve(cluster, recorder);
        let subject =
            if args.program.is_empty() { "the built-in workload" } else { "your program" };
        let seconds = args.duration.as_secs_f64();
        output.note(format!(
            "Testing {subject} against three nodes for {seconds} s, with --seed {seed}."
        ));

        let mut program = Program::start(&command_line(args)?, addresses, &log)?;
        let run = Run { args, seed, cluster, client, recorder, program: &mut program }.execute();
        let result =
            signals.run_cancellable(print_faults_during(Box::pin(run), recorder, output)).await;
        program.kill().await?;
        drop(program);
        let (history, mut verdict) = result?;
        let check_output = match &args.check {
            Some(command) => self.check(command, &mut verdict).await?,
            None => String::new(),
        };
        verdict.allow(&args.allow);
        if args.program.is_empty() {
            // The built-in workload and its client library are part of Ottla, so their mistakes
            // count as violations.
            let own = verdict.findings.extract_if(.., |it| it.kind != FindingKind::CheckFailed);
            verdict.violations.extend(own);
        }

        let words = args.program.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        let mut report = Report::new(seed, words, &history, verdict);
        report.output = log.into_tail().await;
        report.check_output = check_output;
        let saved = report::save(&report, &history, self.cluster.data(), &args.report);
        // The exit code carries the verdict even if the output is closed.
        output.result(&report, report::to_text).and_then(|()| output.flush()).ok();
        saved?;
        let page = args.report.join(report::HTML);
        output.note(format!("Report: {}. Repeat the schedule with --seed {seed}.", page.display()));
        Ok(match report.outcome {
            Conclusion::Passed => Exit::Done,
            Conclusion::ProgramFailed => Exit::Failed,
            Conclusion::Inconclusive => Exit::Unavailable,
            Conclusion::OttlaFailed => Exit::Unhealthy,
        })
    }

    /// Runs the check command, and returns the end of its output.
    async fn check(&mut self, command: &OsStr, verdict: &mut Verdict) -> Result<String, Failure> {
        let log = create_log(&self.args.report.join(report::CHECK_LOG))?;
        let words = ["sh".into(), "-c".into(), command.to_owned()];
        let mut check = Program::start(&words, &self.addresses, &log)?;
        let exit = async { timeout(CHECK_TIMEOUT, check.wait()).await.ok().transpose() };
        let code = self.signals.run_cancellable(exit).await;
        check.kill().await?;
        drop(check);
        let failure = match code? {
            Some(0) => None,
            Some(code) => Some(format!("exit code {code}")),
            None => Some(format!("no exit within {} s", CHECK_TIMEOUT.as_secs())),
        };
        if let Some(text) = failure {
            verdict.report(mistakes::CHECK_FAILED, 1, text, None);
        }
        Ok(log.into_tail().await)
    }
}

fn command_line(args: &ChaosArgs) -> Result<Vec<OsString>, Failure> {
    if !args.program.is_empty() {
        return Ok(args.program.clone());
    }
    Ok(vec![program::own_path()?.into(), "chaos".into(), "--workload-at={urls}".into()])
}

fn create_log(path: &Path) -> Result<ProgramLog, Failure> {
    report::create_file(path)
        .and_then(ProgramLog::create)
        .map_err(|error| Failure::file(path, &error))
}

async fn create_topics(args: &ChaosArgs, client: &Client) -> Result<(), Failure> {
    // `--topic` and `--feed` may name the same topic, so merge them and keep the higher partition
    // count.
    let mut topics = BTreeMap::new();
    for topic in args.topics.iter().chain(&args.feeds) {
        let partitions = topics.entry(&topic.name).or_insert(None);
        *partitions = topic.partitions.max(*partitions);
    }
    for (name, partitions) in topics {
        let partitions = partitions.or(Some(workload::PARTITIONS));
        client.create(name, &NewTopic { partitions, ..NewTopic::default() }).await?;
    }
    Ok(())
}

async fn print_faults_during<T>(
    run: impl Future<Output = T>,
    recorder: &Recorder,
    output: &Output,
) -> T {
    let mut run = pin!(run);
    let mut printed = 0;
    loop {
        let result = timeout(PRINT_INTERVAL, &mut run).await;
        for fault in recorder.faults_from(printed) {
            output.note(format!("{:>6}  {}", clock(fault.began), escape_line(&fault.description)));
            printed += 1;
        }
        if let Ok(result) = result {
            return result;
        }
    }
}
