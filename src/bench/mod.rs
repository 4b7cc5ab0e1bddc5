//! `ottla bench`: what a cluster does, measured so that it can be believed.
//!
//! ```text
//!   options ── plan ──> run ── target (a topic of its own) ──> producers, consumers ──> ledger
//!                        │                                        │ recorder              │
//!                        ├── baseline: the machine without us         v                       v
//!                        ├── nodes: three of our own    meter: a line a second    readback: compared
//!                        └── report: text, JSON, one page with plots
//! ```
//!
//! - Latency counts from when a request was due, not from when it could be sent.
//! - What was acknowledged is read back and compared, by count and hash; a difference is a failure.
//! - What the run cost stands beside what it did, and what the machine does without us beside both.
//!
//! - A cluster that is somebody else's is left as it was, however a run ends.
//!
//! Memory is bounded: each producer holds one request, each consumer a page for each partition under
//! way; latencies are histograms, and what was acknowledged is a sum.

mod auditor;
mod baseline;
mod batch;
mod churn;
mod compare;
mod connection;
mod connections;
mod consumer;
mod cost;
mod counts;
mod decommission;
mod failover;
mod fetcher;
mod flow;
mod html;
mod idle;
mod kafka;
mod ledger;
mod login;
mod meter;
mod nodes;
mod options;
mod plan;
mod plot;
mod producer;
mod rate;
mod readback;
mod record;
mod recorder;
mod report;
mod request;
mod run;
mod schedule;
mod series;
mod steady;
mod subscriber;
mod suite;
mod target;
mod work;
mod workers;

use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use super::stop::Stop;
use clap::{Args, Subcommand};
use client::Client;
use compare::{Comparable, Earlier, Results};
use nodes::{Nodes, NodesArgs, NodesWanted};
use options::{
    ChurnArgs, ConnectionsArgs, DecommissionArgs, EndToEndArgs, FailoverArgs, IdleArgs,
    ProduceArgs, ScanArgs, SuiteArgs, WorkArgs,
};
use plan::Plan;
use report::Report;
use run::{Job, Kind, Place};
use series::{Run, SeriesReport};
use std::path::PathBuf;

/// What to measure, and what to compare it with.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  ottla bench suite --demo                                   the usual loads, a line each: about four minutes
  ottla bench suite --demo --compare before.json             the same beside an earlier `--format json`
  ottla bench produce --demo                                 three nodes of its own, as fast as they go
  ottla bench produce --demo -p 1,16,256 --path single       how many partitions cost
  ottla bench produce --demo --rate 50%                      latency at half of that
  ottla bench e2e --demo --rate 1000 --path single --subscribers 200
  ottla bench produce --server a:8080 --duration 60s --format json
  ottla bench failover --demo --times 30 --fault kill
  ottla bench work --demo                                    system calls, flushes and bytes of a request")]
pub(super) struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
    /// Also show each figure beside that of an earlier run: a file that `--format json` wrote
    #[arg(long, global = true, value_name = "FILE", help_heading = "Result")]
    compare: Option<PathBuf>,
}

/// What to measure.
#[derive(Debug, Subcommand)]
enum BenchCommand {
    /// The usual loads one after the other, a line each: how fast is it here, and was it faster before?
    Suite(SuiteArgs),
    /// Write as fast as answers come, or at a rate
    Produce(Box<ProduceArgs>),
    /// Read what was written before, over and over
    Consume(Box<ScanArgs>),
    /// Write, and read at the ends: how long a record takes from one to the other
    E2e(Box<EndToEndArgs>),
    /// Write, while others read what was written before
    Mixed(Box<ScanArgs>),
    /// Count what one request makes the nodes do, which a busy machine hardly changes
    Work(WorkArgs),
    /// Kill, stop and pause leaders: how long nothing is acknowledged, and whether anything is lost
    Failover(FailoverArgs),
    /// A node leaves: how fast its replicas go to another one, and how long writes take meanwhile
    Decommission(DecommissionArgs),
    /// Many partitions that nobody uses: what they cost, and how long a killed node's have no leader
    Idle(IdleArgs),
    /// Topics, groups, producers and idempotency keys that come and go: whether the memory of a node levels out
    Churn(ChurnArgs),
    /// Many connections: what idle ones take of memory, and how long writers wait while new ones come
    Connections(ConnectionsArgs),
}

impl BenchCommand {
    /// As it is said, and as its results say.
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

/// Measures, tells, and fails if what was consumed is not what was acknowledged.
pub(super) async fn run(
    args: BenchArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let BenchArgs { command, compare } = args;
    // Before hours are spent on it.
    let earlier = compare.map(|path| Earlier::read(&path, command.name())).transpose()?;
    let (results, stop) = (&mut Results { output, earlier }, &mut Stop::listen()?);
    match command {
        BenchCommand::Suite(args) => measure(suite::plan(&args)?, client, results, stop).await,
        BenchCommand::Produce(args) => measure(Plan::produce(&args)?, client, results, stop).await,
        BenchCommand::E2e(args) => measure(Plan::end_to_end(&args)?, client, results, stop).await,
        BenchCommand::Consume(args) => {
            measure(Plan::scan(&args, Kind::Consume)?, client, results, stop).await
        }
        BenchCommand::Mixed(args) => {
            measure(Plan::scan(&args, Kind::Mixed)?, client, results, stop).await
        }
        BenchCommand::Work(args) => {
            let wanted = NodesWanted::open(args.engine);
            on_nodes(wanted, client, results, stop, work::run).await.map(drop)
        }
        BenchCommand::Failover(args) => failover(&args, client, results, stop).await,
        BenchCommand::Decommission(args) => decommission(&args, client, results, stop).await,
        BenchCommand::Idle(args) => {
            let wanted = NodesWanted::open(args.engine.clone());
            let measure = async |nodes: &Nodes, client: &Client, output: &Output| {
                idle::run(&args, nodes, client, output).await
            };
            on_nodes(wanted, client, results, stop, measure).await.map(drop)
        }
        BenchCommand::Churn(args) => {
            let wanted = NodesWanted::open(args.engine.clone());
            let measure = async |nodes: &Nodes, client: &Client, output: &Output| {
                churn::run(&args, nodes, client, output).await
            };
            on_nodes(wanted, client, results, stop, measure).await.map(drop)
        }
        BenchCommand::Connections(args) => {
            let wanted = NodesWanted { access: args.closed.access(), ..NodesWanted::open(None) };
            let measure = async |nodes: &Nodes, client: &Client, output: &Output| {
                connections::run(&args, nodes, client, output).await
            };
            on_nodes(wanted, client, results, stop, measure).await.map(drop)
        }
    }?;
    Ok(Exit::Done)
}

/// Does the runs of a plan one after the other, and tells what they came to, even if one of them fails.
async fn measure(
    plan: Plan,
    client: &Client,
    results: &mut Results<'_>,
    stop: &mut Stop,
) -> Result<(), Failure> {
    html::check(plan.html.as_deref())?;
    if let Some(earlier) = &results.earlier {
        earlier.check_runs(plan.is_series)?;
    }
    let (mut runs, mut ended, output) = (Vec::<Run>::new(), Ok(()), &*results.output);
    for step in plan.steps {
        if plan.is_series {
            output.note(format!("== {}", step.name));
        }
        let done = match step.job(runs.last().map(|run| &run.report)) {
            Ok(job) => one(&job, &plan.nodes, client, output, stop).await,
            Err(failure) => Err(failure),
        };
        ended = done.and_then(|(report, removed)| {
            runs.push(Run::new(step.name, step.percent, report));
            removed
        });
        // What was measured before is told all the same.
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

/// One run, on nodes of its own or on the cluster that is there; gives whether its topic could be deleted too.
async fn one(
    job: &Job,
    nodes: &NodesArgs,
    client: &Client,
    output: &Output,
    stop: &mut Stop,
) -> Result<(Report, Result<(), Failure>), Failure> {
    let (nodes, client) = begin(nodes, client, output, stop).await?;
    let place = Place { client: &client, nodes: nodes.as_ref(), output };
    let report = Box::pin(on_a_topic(job, &place, stop)).await;
    end(nodes, output).await;
    report
}

/// Runs on a topic of its own, which is deleted whatever happens; gives whether that could be done too.
async fn on_a_topic(
    job: &Job,
    place: &Place<'_>,
    stop: &mut Stop,
) -> Result<(Report, Result<(), Failure>), Failure> {
    let client = place.client;
    // Who does not reach the cluster has nothing to remove.
    stop.unless(async { Ok(client.discover().await?) }).await?;
    let topic = target::name();
    if place.nodes.is_none() {
        place.output.note(format!("topic {topic} is written, and deleted afterwards"));
    }
    let report = match stop.after(target::make(client, &topic, &job.load)).await {
        Ok(()) => stop.unless(run::run(job, topic.clone(), place)).await,
        Err(failure) => Err(failure),
    };
    // Nodes of our own are removed with all that is on them.
    let removed = match place.nodes {
        Some(_) => Ok(()),
        None => target::remove(client, &topic, stop).await,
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
    results: &mut Results<'_>,
    stop: &mut Stop,
) -> Result<(), Failure> {
    html::check(args.html.as_deref())?;
    let (wanted, output) = (NodesWanted::open(args.engine.clone()), &*results.output);
    let (mut nodes, client) = start(wanted, client, output, stop).await?;
    let report = Box::pin(stop.unless(failover::run(args, &mut nodes, &client, output))).await;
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
    results: &mut Results<'_>,
    stop: &mut Stop,
) -> Result<(), Failure> {
    let engine = args.engine.clone();
    let wanted = NodesWanted { count: decommission::NODES, ..NodesWanted::open(engine) };
    let measure = async |nodes: &Nodes, client: &Client, output: &Output| {
        decommission::run(args, nodes, client, output).await
    };
    on_nodes(wanted, client, results, stop, measure).await?.comparison.check()
}

/// Starts nodes, measures something on them, stops them whatever came of it, and tells what came.
async fn on_nodes<T: Comparable>(
    wanted: NodesWanted,
    client: &Client,
    results: &mut Results<'_>,
    stop: &mut Stop,
    measure: impl AsyncFnOnce(&Nodes, &Client, &Output) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let output = &*results.output;
    let (nodes, client) = start(wanted, client, output, stop).await?;
    let report = Box::pin(stop.unless(measure(&nodes, &client, output))).await;
    end(Some(nodes), output).await;
    let report = report?;
    results.tell(&report)?;
    Ok(report)
}

/// Our own nodes, or the cluster that is there.
async fn begin(
    args: &NodesArgs,
    client: &Client,
    output: &Output,
    stop: &mut Stop,
) -> Result<(Option<Nodes>, Client), Failure> {
    if !args.demo {
        return Ok((None, client.clone()));
    }
    let wanted =
        NodesWanted { access: args.closed.access(), ..NodesWanted::open(args.engine.clone()) };
    let (nodes, client) = start(wanted, client, output, stop).await?;
    Ok((Some(nodes), client))
}

/// Our own nodes, and a client of them.
async fn start(
    wanted: NodesWanted,
    client: &Client,
    output: &Output,
    stop: &mut Stop,
) -> Result<(Nodes, Client), Failure> {
    output.note(format!("starting {} nodes", wanted.count));
    stop.unless(Nodes::start(wanted, client.timeout())).await
}

async fn end(nodes: Option<Nodes>, output: &Output) {
    if let Some(nodes) = nodes {
        output.note("stopping the nodes");
        nodes.stop().await;
    }
}
