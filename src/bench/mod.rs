//! `ottla bench`: measures the performance of a cluster and verifies the records that it wrote.
//!
//! ```text
//!   options ──> scenarios ──> load (producers, consumers) ──> verify (read back and compare)
//!                 │             └── wire: connections, requests, the temporary topic
//!                 ├── nodes: three temporary nodes
//!                 ├── measure: throughput, latency, resource usage, baselines without Ottla
//!                 └── report, html: text, JSON, or a page with plots
//! ```
//!
//! - Latency is measured from when a request was scheduled, not from when it could be sent.
//! - Acknowledged records are read back and compared by count and hash. Any difference fails the run.
//! - Results include the run's resource usage, and baselines of the machine without Ottla.
//! - An existing cluster is left unchanged, regardless of how a run ends.
//!
//! Memory is bounded. Each producer holds one request, and each consumer holds one page per partition with a fetch in
//! flight. Latencies are stored in histograms, and acknowledged records in a running sum.

mod html;
mod load;
mod measure;
mod nodes;
mod options;
mod report;
mod scenarios;
mod verify;
mod wire;

use super::cli::exit::Exit;
use super::cli::failure::Failure;
use super::cli::output::Output;
use super::cli::stop::ShutdownSignals;
use clap::{Args, Subcommand};
use client::Client;
use nodes::{NodesArgs, TemporaryCluster, TemporaryClusterOptions};
use options::{
    ChurnArgs, ConnectionsArgs, DecommissionArgs, EndToEndArgs, FailoverArgs, IdleArgs,
    ProduceArgs, ScanArgs, SuiteArgs, WorkArgs,
};
use report::Report;
use report::compare::{Comparable, PreviousResult, ResultSink};
use report::series::{Run, SeriesReport};
use scenarios::plan::Plan;
use scenarios::run::{Job, RunEnvironment, WorkloadKind};
use std::path::PathBuf;

/// The arguments of `ottla bench`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla bench suite --demo                                   run the standard loads (about four minutes)
  ottla bench suite --demo --compare before.json             compare with a result saved by `--format json`
  ottla bench produce --demo                                 maximum throughput of three temporary nodes
  ottla bench produce --demo -p 1,16,256 --path single       compare several partition counts
  ottla bench produce --demo --rate 50%                      latency at half the maximum throughput
  ottla bench e2e --demo --rate 1000 --path single --subscribers 200
  ottla bench produce --server a:8080 --duration 60s --format json
  ottla bench failover --demo --times 30 --fault kill
  ottla bench work --demo                                    system calls, flushes and bytes per request")]
pub(super) struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
    /// Compare each figure with an earlier result that was saved with `--format json`
    #[arg(long, global = true, value_name = "FILE", help_heading = "Result")]
    compare: Option<PathBuf>,
}

/// The benchmark to run.
#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Run the standard loads in sequence and print one line for each, to compare machines or versions
    Suite(SuiteArgs),
    /// Measure write throughput and latency, at maximum speed or at a fixed rate
    Produce(Box<ProduceArgs>),
    /// Measure read throughput by repeatedly reading preloaded records
    Consume(Box<ScanArgs>),
    /// Measure end-to-end latency, from producing a record to consuming it
    E2e(Box<EndToEndArgs>),
    /// Measure writes while consumers repeatedly read preloaded records
    Mixed(Box<ScanArgs>),
    /// Count the flushes, frames and system calls per request; machine load barely affects these counts
    Work(WorkArgs),
    /// Kill, stop and pause leaders; measure the gap in acknowledgements and check for lost records
    Failover(FailoverArgs),
    /// Decommission a node; measure how fast its replicas move and the write latency during the move
    Decommission(DecommissionArgs),
    /// Measure the resource usage of many idle partitions, and their failover time after a node is killed
    Idle(IdleArgs),
    /// Check that node memory levels off while topics, groups, producers and idempotency keys are created and discarded
    Churn(ChurnArgs),
    /// Measure the memory of idle connections, and write latency while many new connections are opened
    Connections(ConnectionsArgs),
}

impl BenchCommand {
    /// Returns the name of the subcommand, which also appears in its results.
    const fn name(&self) -> &'static str {
        match self {
            Self::Suite(_) => "suite",
            Self::Produce(_) => "produce",
            Self::Consume(_) => "consume",
            Self::E2e(_) => "e2e",
            Self::Mixed(_) => "mixed",
            Self::Work(_) => "work",
            Self::Failover(_) => "failover",
            Self::Decommission(_) => "decommission",
            Self::Idle(_) => "idle",
            Self::Churn(_) => "churn",
            Self::Connections(_) => "connections",
        }
    }
}

/// Runs a benchmark and prints its result. Fails if the consumed records differ from the acknowledged records.
pub(super) async fn run(
    args: BenchArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let BenchArgs { command, compare } = args;
    // Validate the earlier result before starting a run that may take hours.
    let earlier = compare.map(|path| PreviousResult::read(&path, command.name())).transpose()?;
    let (results, stop) = (&mut ResultSink { output, earlier }, &mut ShutdownSignals::listen()?);
    match command {
        BenchCommand::Suite(args) => {
            measure(scenarios::suite::plan(&args)?, client, results, stop).await
        }
        BenchCommand::Produce(args) => measure(Plan::produce(&args)?, client, results, stop).await,
        BenchCommand::E2e(args) => measure(Plan::end_to_end(&args)?, client, results, stop).await,
        BenchCommand::Consume(args) => {
            measure(Plan::scan(&args, WorkloadKind::Consume)?, client, results, stop).await
        }
        BenchCommand::Mixed(args) => {
            measure(Plan::scan(&args, WorkloadKind::Mixed)?, client, results, stop).await
        }
        BenchCommand::Work(args) => {
            let wanted = TemporaryClusterOptions::open(args.engine);
            on_nodes(wanted, client, results, stop, scenarios::work::run).await.map(drop)
        }
        BenchCommand::Failover(args) => failover(&args, client, results, stop).await,
        BenchCommand::Decommission(args) => decommission(&args, client, results, stop).await,
        BenchCommand::Idle(args) => {
            let wanted = TemporaryClusterOptions::open(args.engine.clone());
            let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
                scenarios::idle::run(&args, nodes, client, output).await
            };
            on_nodes(wanted, client, results, stop, measure).await.map(drop)
        }
        BenchCommand::Churn(args) => {
            let wanted = TemporaryClusterOptions::open(args.engine.clone());
            let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
                scenarios::churn::run(&args, nodes, client, output).await
            };
            on_nodes(wanted, client, results, stop, measure).await.map(drop)
        }
        BenchCommand::Connections(args) => {
            let wanted = TemporaryClusterOptions {
                access: args.closed.access(),
                ..TemporaryClusterOptions::open(None)
            };
            let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
                scenarios::connections::run(&args, nodes, client, output).await
            };
            on_nodes(wanted, client, results, stop, measure).await.map(drop)
        }
    }?;
    Ok(Exit::Done)
}

/// Executes the runs of a plan in sequence. Reports the completed runs even if a later one fails.
async fn measure(
    plan: Plan,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(), Failure> {
    html::check(plan.html.as_deref())?;
    if let Some(earlier) = &results.earlier {
        earlier.check_runs(plan.is_series)?;
    }
    let (mut runs, mut ended, output) = (Vec::<Run>::new(), Ok(()), &*results.output);
    for step in plan.steps {
        if plan.is_series {
            output.note(format!("== {}", step.label));
        }
        let done = match step.job(runs.last().map(|run| &run.report)) {
            Ok(job) => one(&job, &plan.nodes, client, output, stop).await,
            Err(failure) => Err(failure),
        };
        ended = done.and_then(|(report, removed)| {
            runs.push(Run::new(step.name, step.label, step.percent, report));
            removed
        });
        // Stop here, but still report the runs that completed.
        if ended.is_err() {
            break;
        }
    }
    if runs.is_empty() {
        return ended;
    }
    if plan.is_series {
        let report = SeriesReport { bench: plan.bench, version: env!("CARGO_PKG_VERSION"), runs };
        results.tell(&report)?;
        report.check()?;
    } else if let Some(Run { report, .. }) = runs.first() {
        if let Some(path) = &plan.html {
            html::of_run(report, path)?;
        }
        results.tell(report)?;
        report.check()?;
    }
    ended
}

/// Executes one run on temporary nodes or an existing cluster. Returns its report and the result of deleting its topic.
async fn one(
    job: &Job,
    nodes: &NodesArgs,
    client: &Client,
    output: &Output,
    stop: &mut ShutdownSignals,
) -> Result<(Report, Result<(), Failure>), Failure> {
    let (nodes, client) = begin(nodes, client, output, stop).await?;
    let place = RunEnvironment { client: &client, nodes: nodes.as_ref(), output };
    let report = Box::pin(on_a_topic(job, &place, stop)).await;
    end(nodes, output).await;
    report
}

/// Executes a run on a temporary topic, which is deleted even if the run fails. Returns the report and the deletion
/// result.
async fn on_a_topic(
    job: &Job,
    place: &RunEnvironment<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(Report, Result<(), Failure>), Failure> {
    let client = place.client;
    // Check connectivity first: if the cluster is unreachable, there is no topic to clean up.
    stop.unless(async { Ok(client.discover().await?) }).await?;
    let topic = wire::target::name();
    if place.nodes.is_none() {
        place.output.note(format!("writing to topic {topic}, which will be deleted afterwards"));
    }
    let report = match stop.after(wire::target::make(client, &topic, &job.load)).await {
        Ok(()) => stop.unless(scenarios::run::run(job, topic.clone(), place)).await,
        Err(failure) => Err(failure),
    };
    // Temporary nodes are removed together with their data.
    let removed = match place.nodes {
        Some(_) => Ok(()),
        None => wire::target::remove(client, &topic, stop).await,
    };
    match (report, removed) {
        (Ok(report), removed) => Ok((report, removed)),
        (Err(failure), Ok(())) => Err(failure),
        (Err(failure), Err(left)) if failure.message.is_empty() => Err(left),
        (Err(failure), Err(left)) => {
            let hint = left.hint.clone();
            let both = failure.and(left);
            Err(Failure { hint: hint.or(both.hint.clone()), ..both })
        }
    }
}

async fn failover(
    args: &FailoverArgs,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(), Failure> {
    html::check(args.html.as_deref())?;
    let (wanted, output) = (TemporaryClusterOptions::open(args.engine.clone()), &*results.output);
    let (mut nodes, client) = start(wanted, client, output, stop).await?;
    let report =
        Box::pin(stop.unless(scenarios::failover::run(args, &mut nodes, &client, output))).await;
    end(Some(nodes), output).await;
    let report = report?;
    if let Some(path) = &args.html {
        html::of_failover(&report, path)?;
    }
    results.tell(&report)?;
    report.check()
}

async fn decommission(
    args: &DecommissionArgs,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(), Failure> {
    let engine = args.engine.clone();
    let wanted = TemporaryClusterOptions {
        count: scenarios::decommission::NODES,
        ..TemporaryClusterOptions::open(engine)
    };
    let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
        scenarios::decommission::run(args, nodes, client, output).await
    };
    on_nodes(wanted, client, results, stop, measure).await?.comparison.check()
}

/// Starts temporary nodes, runs `measure` on them, stops them even if it failed, and prints the result.
async fn on_nodes<T: Comparable>(
    wanted: TemporaryClusterOptions,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
    measure: impl AsyncFnOnce(&TemporaryCluster, &Client, &Output) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let output = &*results.output;
    let (nodes, client) = start(wanted, client, output, stop).await?;
    let report = Box::pin(stop.unless(measure(&nodes, &client, output))).await;
    end(Some(nodes), output).await;
    let report = report?;
    results.tell(&report)?;
    Ok(report)
}

/// Starts temporary nodes if `--demo` is set. Returns them, if any, and a client for the cluster to measure.
async fn begin(
    args: &NodesArgs,
    client: &Client,
    output: &Output,
    stop: &mut ShutdownSignals,
) -> Result<(Option<TemporaryCluster>, Client), Failure> {
    if !args.demo {
        return Ok((None, client.clone()));
    }
    let wanted = TemporaryClusterOptions {
        access: args.closed.access(),
        ..TemporaryClusterOptions::open(args.engine.clone())
    };
    let (nodes, client) = start(wanted, client, output, stop).await?;
    Ok((Some(nodes), client))
}

/// Starts temporary nodes and returns them with a client that is connected to them.
async fn start(
    wanted: TemporaryClusterOptions,
    client: &Client,
    output: &Output,
    stop: &mut ShutdownSignals,
) -> Result<(TemporaryCluster, Client), Failure> {
    output.note(format!("starting {} nodes", wanted.count));
    stop.unless(TemporaryCluster::start(wanted, client.timeout())).await
}

async fn end(nodes: Option<TemporaryCluster>, output: &Output) {
    if let Some(nodes) = nodes {
        output.note("stopping the nodes");
        nodes.stop().await;
    }
}
