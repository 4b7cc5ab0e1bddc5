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
//! - Acknowledged records are read back and compared by count and hash. Any difference fails the
//!   run.
//! - Results include the run's resource usage, and baselines of the machine without Ottla.
//! - An existing cluster is left unchanged, regardless of how a run ends.
//!
//! Memory is bounded. Each producer holds one request, and each consumer holds one page per
//! partition with a fetch in flight. Latencies are stored in histograms, and acknowledged records
//! in a running sum.

mod html;
mod load;
mod measure;
mod nodes;
mod options;
mod report;
mod round_trip;
mod scenarios;
mod verify;
mod wire;

use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::stop::ShutdownSignals;
use client::Client;
use nodes::{NodesArgs, TemporaryCluster, TemporaryClusterOptions};
use options::keyed::KeyedArgs;
use options::queue::QueueBenchArgs;
use options::transactions::TransactionsArgs;
use options::{
    ChurnArgs, ConnectionsArgs, DecommissionArgs, EndToEndArgs, FailoverArgs, IdleArgs,
    ProduceArgs, ScanArgs, SuiteArgs, WorkArgs,
};
use report::Report;
use report::compare::{Comparable, PreviousResult, ResultSink};
use report::series::{Run, SeriesReport};
use scenarios::plan::Plan;
use scenarios::run::{Job, RunEnvironment, WorkloadKind};
use server_core::tasks::boxed;
use std::path::PathBuf;
use std::sync::Arc;

/// The arguments of `ottla bench`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla bench suite --demo                                   run the standard loads (about four minutes)
  ottla bench suite --demo --compare before.json             compare with a result saved by `--format json`
  ottla bench produce --demo                                 maximum throughput of three temporary nodes
  ottla bench produce --demo -p 1,16,256 --path single       compare several partition counts
  ottla bench produce --demo --rate 50%                      latency at half the maximum throughput
  ottla bench produce --demo --round-trip 2ms                with network delay between the nodes
  ottla bench e2e --demo --rate 1000 --path single --subscribers 200
  ottla bench produce --server a:8080 --duration 60s --format json
  ottla bench failover --demo --times 30 --fault kill
  ottla bench keyed --demo --group                           keyed records on 6, 48 and 288 partitions
  ottla bench transactions --demo                            cost of transactions, and small transactions per second
  ottla bench queue --demo --per-receive 1                   records per second that 64 workers process
  ottla bench work --demo                                    system calls, flushes and bytes per request")]
pub struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
    /// Compare each figure with an earlier result that was saved with `--format json`
    #[arg(long, global = true, value_name = "FILE", help_heading = "Result")]
    compare: Option<PathBuf>,
}

/// The benchmark to run.
#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// Run the standard loads in sequence and print one line for each, to compare machines or
    /// versions
    Suite(SuiteArgs),
    /// Measure write throughput and latency, at maximum speed or at a fixed rate
    Produce(Box<ProduceArgs>),
    /// Measure read throughput by repeatedly reading preloaded records
    Consume(Box<ScanArgs>),
    /// Measure end-to-end latency, from producing a record to consuming it
    E2e(Box<EndToEndArgs>),
    /// Measure writes while consumers repeatedly read preloaded records
    Mixed(Box<ScanArgs>),
    /// Measure producers whose keyed records spread over many partitions, with or without a
    /// consumer group
    Keyed(KeyedArgs),
    /// Measure transactional against idempotent write throughput, and small transactions per second
    Transactions(TransactionsArgs),
    /// Measure how fast workers process the backlog of a queue, and how much memory the backlog
    /// needs
    Queue(QueueBenchArgs),
    /// Count the flushes, frames and system calls per request; machine load barely affects these
    /// counts
    Work(WorkArgs),
    /// Kill, stop and pause leaders; measure the gap in acknowledgements and check for lost records
    Failover(FailoverArgs),
    /// Decommission a node; measure how fast its replicas move and the write latency during the
    /// move
    Decommission(DecommissionArgs),
    /// Measure the resource usage of many idle partitions, and their failover time after a node is
    /// killed
    Idle(IdleArgs),
    /// Check that node memory levels off while topics, groups, producers and idempotency keys are
    /// created and discarded
    Churn(ChurnArgs),
    /// Measure the memory of idle connections, and write latency while many new connections are
    /// opened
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
            Self::Keyed(_) => "keyed",
            Self::Transactions(_) => "transactions",
            Self::Queue(_) => "queue",
            Self::Work(_) => "work",
            Self::Failover(_) => "failover",
            Self::Decommission(_) => "decommission",
            Self::Idle(_) => "idle",
            Self::Churn(_) => "churn",
            Self::Connections(_) => "connections",
        }
    }
}

/// Runs a benchmark and prints its result. Fails if the consumed records differ from the
/// acknowledged records.
#[boxed(?Send)]
pub async fn run(args: BenchArgs, client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let BenchArgs { command, compare } = args;
    // Validate the earlier result before starting a run that may take hours.
    let previous = compare.map(|path| PreviousResult::read(&path, command.name())).transpose()?;
    let results = &mut ResultSink { output, previous };
    let stop = &mut ShutdownSignals::listen()?;
    match command {
        BenchCommand::Suite(args) => {
            run_plan(scenarios::suite::plan(&args)?, client, results, stop).await
        }
        BenchCommand::Produce(args) => run_plan(Plan::produce(&args)?, client, results, stop).await,
        BenchCommand::E2e(args) => run_plan(Plan::end_to_end(&args)?, client, results, stop).await,
        BenchCommand::Consume(args) => {
            run_plan(Plan::scan(&args, WorkloadKind::Consume)?, client, results, stop).await
        }
        BenchCommand::Mixed(args) => {
            run_plan(Plan::scan(&args, WorkloadKind::Mixed)?, client, results, stop).await
        }
        BenchCommand::Keyed(args) => keyed(&args, client, results, stop).await,
        BenchCommand::Transactions(args) => transactions(&args, client, results, stop).await,
        BenchCommand::Queue(args) => queue(&args, client, results, stop).await,
        BenchCommand::Work(args) => {
            let options = TemporaryClusterOptions::unsecured(args.engine);
            run_on_temporary_nodes(options, client, results, stop, scenarios::work::run)
                .await
                .map(drop)
        }
        BenchCommand::Failover(args) => failover(&args, client, results, stop).await,
        BenchCommand::Decommission(args) => decommission(&args, client, results, stop).await,
        BenchCommand::Idle(args) => {
            let options = TemporaryClusterOptions::unsecured(args.engine.clone());
            let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
                scenarios::idle::run(&args, nodes, client, output).await
            };
            run_on_temporary_nodes(options, client, results, stop, measure).await.map(drop)
        }
        BenchCommand::Churn(args) => {
            let options = TemporaryClusterOptions::unsecured(args.engine.clone());
            let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
                scenarios::churn::run(&args, nodes, client, output).await
            };
            run_on_temporary_nodes(options, client, results, stop, measure).await.map(drop)
        }
        BenchCommand::Connections(args) => {
            let options = TemporaryClusterOptions {
                auth_mode: args.closed.auth_mode(),
                ..TemporaryClusterOptions::unsecured(None)
            };
            let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
                scenarios::connections::run(&args, nodes, client, output).await
            };
            run_on_temporary_nodes(options, client, results, stop, measure).await.map(drop)
        }
    }?;
    Ok(Exit::Done)
}

/// Executes the runs of a plan in sequence. Reports the completed runs even if a later one fails.
async fn run_plan(
    plan: Plan,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(), Failure> {
    html::check(plan.html.as_deref())?;
    if let Some(previous) = &results.previous {
        previous.check_runs(plan.is_series)?;
    }
    let mut runs = Vec::<Run>::new();
    let mut result = Ok(());
    let output = &*results.output;
    for step in plan.steps {
        if plan.is_series {
            output.note(format!("== {}", step.label));
        }
        let outcome = match step.job(runs.last().map(|run| &run.report)) {
            Ok(job) => run_job(&job, &plan.nodes, client, output, stop).await,
            Err(failure) => Err(failure),
        };
        result = outcome.and_then(|(report, cleanup)| {
            runs.push(Run::new(step.name, step.label, step.percent, report));
            cleanup
        });
        // Stop here, but still report the runs that completed.
        if result.is_err() {
            break;
        }
    }
    if runs.is_empty() {
        return result;
    }
    if plan.is_series {
        let report = SeriesReport { bench: plan.bench, version: env!("CARGO_PKG_VERSION"), runs };
        results.write_report(&report)?;
        report.check()?;
    } else if let Some(Run { report, .. }) = runs.first() {
        if let Some(path) = &plan.html {
            html::write_run(report, path)?;
        }
        results.write_report(report)?;
        report.check()?;
    }
    result
}

/// Executes one run on temporary nodes or an existing cluster. Returns its report and the result of
/// deleting its topic.
async fn run_job(
    job: &Job,
    nodes: &NodesArgs,
    client: &Client,
    output: &Output,
    stop: &mut ShutdownSignals,
) -> Result<(Report, Result<(), Failure>), Failure> {
    let (nodes, client) = select_cluster(nodes, client, output, stop).await?;
    let environment = RunEnvironment { client: &client, nodes: nodes.as_ref(), output };
    let report = Box::pin(run_on_temporary_topic(job, &environment, stop)).await;
    stop_nodes(nodes, output).await;
    report
}

/// Executes a run on a temporary topic, which is deleted even if the run fails. Returns the report
/// and the deletion result.
async fn run_on_temporary_topic(
    job: &Job,
    environment: &RunEnvironment<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(Report, Result<(), Failure>), Failure> {
    let client = environment.client;
    // Check connectivity first: if the cluster is unreachable, there is no topic to clean up.
    stop.run_cancellable(async { Ok(client.discover().await?) }).await?;
    let topic = wire::target::unique_name();
    if environment.nodes.is_none() {
        environment
            .output
            .note(format!("writing to topic {topic}, which will be deleted afterwards"));
    }
    let report = match stop.run_to_completion(wire::target::create(client, &topic, &job.load)).await
    {
        Ok(()) => stop.run_cancellable(scenarios::run::run(job, topic.clone(), environment)).await,
        Err(failure) => Err(failure),
    };
    // Temporary nodes are removed together with their data.
    let cleanup = match environment.nodes {
        Some(_) => Ok(()),
        None => wire::target::delete(client, &topic, stop).await,
    };
    match (report, cleanup) {
        (Ok(report), cleanup) => Ok((report, cleanup)),
        (Err(failure), Ok(())) => Err(failure),
        (Err(failure), Err(cleanup_failure)) if failure.message.is_empty() => Err(cleanup_failure),
        (Err(failure), Err(cleanup_failure)) => {
            let hint = cleanup_failure.hint.clone();
            let combined = failure.and(cleanup_failure);
            Err(Failure { hint: hint.or(combined.hint.clone()), ..combined })
        }
    }
}

async fn keyed(
    args: &KeyedArgs,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(), Failure> {
    let load = args.check()?;
    let options = TemporaryClusterOptions {
        round_trip: args.network.round_trip(),
        ..TemporaryClusterOptions::unsecured(args.engine.clone())
    };
    let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
        scenarios::keyed::run(args, &load, nodes, client, output).await
    };
    run_on_temporary_nodes(options, client, results, stop, measure).await.map(drop)
}

async fn transactions(
    args: &TransactionsArgs,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(), Failure> {
    let load = args.check()?;
    let options = TemporaryClusterOptions {
        auth_mode: args.closed.auth_mode(),
        round_trip: args.network.round_trip(),
        ..TemporaryClusterOptions::unsecured(args.engine.clone())
    };
    let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
        scenarios::transactions::run(args, &load, nodes, client, output).await
    };
    run_on_temporary_nodes(options, client, results, stop, measure).await.map(drop)
}

async fn queue(
    args: &QueueBenchArgs,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(), Failure> {
    let load = Arc::new(args.check()?);
    let options = TemporaryClusterOptions {
        auth_mode: args.closed.auth_mode(),
        round_trip: args.network.round_trip(),
        ..TemporaryClusterOptions::unsecured(args.engine.clone())
    };
    let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
        scenarios::queue::run(args, &load, nodes, client, output).await
    };
    run_on_temporary_nodes(options, client, results, stop, measure).await.map(drop)
}

async fn failover(
    args: &FailoverArgs,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(), Failure> {
    html::check(args.html.as_deref())?;
    let options = TemporaryClusterOptions {
        round_trip: args.network.round_trip(),
        ..TemporaryClusterOptions::unsecured(args.engine.clone())
    };
    let output = &*results.output;
    let (mut nodes, client) = start_nodes(options, client, output, stop).await?;
    let report =
        Box::pin(stop.run_cancellable(scenarios::failover::run(args, &mut nodes, &client, output)))
            .await;
    stop_nodes(Some(nodes), output).await;
    let report = report?;
    if let Some(path) = &args.html {
        html::write_failover(&report, path)?;
    }
    results.write_report(&report)?;
    report.check()
}

async fn decommission(
    args: &DecommissionArgs,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
) -> Result<(), Failure> {
    let engine = args.engine.clone();
    let options = TemporaryClusterOptions {
        node_count: scenarios::decommission::NODES,
        round_trip: args.network.round_trip(),
        ..TemporaryClusterOptions::unsecured(engine)
    };
    let measure = async |nodes: &TemporaryCluster, client: &Client, output: &Output| {
        scenarios::decommission::run(args, nodes, client, output).await
    };
    run_on_temporary_nodes(options, client, results, stop, measure).await?.comparison.check()
}

/// Starts temporary nodes, runs `measure` on them, stops them even if it failed, and prints the
/// result.
async fn run_on_temporary_nodes<T: Comparable>(
    options: TemporaryClusterOptions,
    client: &Client,
    results: &mut ResultSink<'_>,
    stop: &mut ShutdownSignals,
    measure: impl AsyncFnOnce(&TemporaryCluster, &Client, &Output) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let output = &*results.output;
    let (nodes, client) = start_nodes(options, client, output, stop).await?;
    let report = Box::pin(stop.run_cancellable(measure(&nodes, &client, output))).await;
    stop_nodes(Some(nodes), output).await;
    let report = report?;
    results.write_report(&report)?;
    Ok(report)
}

/// Starts temporary nodes if `--demo` is set. Returns them, if any, and a client for the cluster to
/// measure.
async fn select_cluster(
    args: &NodesArgs,
    client: &Client,
    output: &Output,
    stop: &mut ShutdownSignals,
) -> Result<(Option<TemporaryCluster>, Client), Failure> {
    if !args.demo {
        return Ok((None, client.clone()));
    }
    let options = TemporaryClusterOptions {
        auth_mode: args.closed.auth_mode(),
        round_trip: args.network.round_trip(),
        ..TemporaryClusterOptions::unsecured(args.engine.clone())
    };
    let (nodes, client) = start_nodes(options, client, output, stop).await?;
    Ok((Some(nodes), client))
}

/// Starts temporary nodes and returns them with a client that is connected to them.
async fn start_nodes(
    options: TemporaryClusterOptions,
    client: &Client,
    output: &Output,
    stop: &mut ShutdownSignals,
) -> Result<(TemporaryCluster, Client), Failure> {
    output.note(format!("starting {} nodes", options.node_count));
    stop.run_cancellable(TemporaryCluster::start(options, client.timeout())).await
}

async fn stop_nodes(nodes: Option<TemporaryCluster>, output: &Output) {
    if let Some(nodes) = nodes {
        output.note("stopping the nodes");
        nodes.stop().await;
    }
}
