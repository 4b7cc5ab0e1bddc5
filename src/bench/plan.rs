//! Which runs a command comes to: one, or one after the other for each number of partitions and each rate.

use super::nodes::NodesArgs;
use super::options::{EndToEndArgs, Load, ProduceArgs, ScanArgs, WriteArgs};
use super::rate::Rate;
use super::report::Report;
use super::run::{Job, Kind};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::size::counted;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// What a command measures, and where.
#[derive(Debug)]
pub(super) struct Plan {
    /// The name of the benchmark's subcommand.
    pub(super) bench: &'static str,
    pub(super) nodes: NodesArgs,
    pub(super) steps: Vec<Step>,
    /// Whether the result is a table with a line for each run, and not all that is known of one.
    pub(super) is_series: bool,
    /// The page that is written of a single run.
    pub(super) html: Option<PathBuf>,
}

/// One run of a plan.
#[derive(Debug, Clone)]
pub(super) struct Step {
    /// Tells it apart from the others, in this result and in earlier ones.
    pub(super) name: String,
    pub(super) job: Job,
    /// It writes so many percent of what the run before it reached.
    pub(super) percent: Option<u32>,
}

impl Plan {
    /// What `produce` measures.
    pub(super) fn produce(args: &ProduceArgs) -> Result<Self, Failure> {
        Self::of(&args.write, Kind::Produce { keep: args.keep }, 0)
    }

    /// What `e2e` measures.
    pub(super) fn end_to_end(args: &EndToEndArgs) -> Result<Self, Failure> {
        let EndToEndArgs { read, subscribers } = args;
        match subscribers {
            Some(subscribers) => Self::of(&read.write, Kind::Subscribe, *subscribers),
            None => Self::of(&read.write, Kind::EndToEnd, read.consumers),
        }
    }

    /// What `consume` and `mixed` measure.
    pub(super) fn scan(args: &ScanArgs, kind: fn(u64) -> Kind) -> Result<Self, Failure> {
        Self::of(&args.read.write, kind(args.records), args.read.consumers)
    }

    fn of(args: &WriteArgs, kind: Kind, readers: u32) -> Result<Self, Failure> {
        let refuse = |why: &str| Err(Failure::new(Exit::Usage, why));
        let load = args.load.check()?;
        args.span.check()?;
        let partitions = &args.load.partitions;
        if partitions.iter().collect::<BTreeSet<_>>().len() < partitions.len() {
            return refuse("--partitions: each number once");
        }
        let percent = match args.load.rate {
            Some(Rate::Percent(percent)) => Some(percent),
            Some(Rate::Records(_)) | None => None,
        };
        if let (Some(_), Kind::Consume(_) | Kind::Subscribe) = (percent, kind) {
            return refuse(
                "--rate N%: only of what is written as fast as answers come; say a number",
            );
        }
        let is_series = partitions.len() > 1 || percent.is_some();
        if is_series && args.result.html.is_some() {
            return refuse("--html: a page is of one run, and these are several");
        }
        let mut steps = Vec::new();
        for &partitions in partitions {
            let job = Job {
                kind,
                load: Load { partitions, ..load.clone() },
                readers,
                span: args.span,
                // Of the machine it is enough to know it once.
                baseline: !args.result.no_baseline && steps.is_empty(),
            };
            let step = Step { name: counted(partitions, "partition"), job, percent: None };
            steps.push(step.clone());
            steps.extend(percent.map(|percent| step.at(percent)));
        }
        let html = args.result.html.clone();
        Ok(Self { bench: kind.name(), nodes: args.nodes.clone(), steps, is_series, html })
    }
}

impl Step {
    /// The same load at so many percent of what this run reaches.
    pub(super) fn at(&self, percent: u32) -> Self {
        let job = Job { baseline: false, ..self.job.clone() };
        Self { name: format!("{}, at {percent} %", self.name), job, percent: Some(percent) }
    }

    /// What is to be run, once it is known what the run before it reached.
    pub(super) fn job(&self, before: Option<&Report>) -> Result<Job, Failure> {
        let Some(percent) = self.percent else { return Ok(self.job.clone()) };
        let reached = before.and_then(|report| report.written.as_ref());
        let reached = reached.map_or(0, |written| u128::from(written.records));
        let each_second = reached * u128::from(percent) * 10 / self.job.span.duration.as_millis();
        let records = u64::try_from(each_second).unwrap_or(u64::MAX);
        if records == 0 {
            let why = format!("{}: {reached} records were written before: too few", self.name);
            return Err(Failure::new(Exit::Failed, why));
        }
        let load = Load { records_per_second: Some(records), ..self.job.load.clone() };
        Ok(Job { load, ..self.job.clone() })
    }
}
