//! Expands a command into its runs: a single run, or a series with one run for each partition count
//! and rate.

use super::run::{Job, WorkloadKind};
use crate::nodes::NodesArgs;
use crate::options::rate::Rate;
use crate::options::{EndToEndArgs, Load, ProduceArgs, ScanArgs, WriteArgs};
use crate::report::Report;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::size::pluralize;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The runs of a command and the cluster that they use.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The name of the benchmark's subcommand.
    pub(crate) bench: &'static str,
    pub(crate) nodes: NodesArgs,
    pub(crate) steps: Vec<Step>,
    /// Whether the result is a summary table with one line per run, instead of the full report of a
    /// single run.
    pub(crate) is_series: bool,
    /// The path of the HTML report of a single run.
    pub(crate) html: Option<PathBuf>,
}

/// One run of a plan.
#[derive(Debug, Clone)]
pub(crate) struct Step {
    /// The unique name of the run, which also matches it with runs in earlier results.
    pub(crate) name: String,
    /// The description of the run in text output. Unlike the name, it may change between releases.
    pub(crate) label: String,
    pub(crate) job: Job,
    /// The write rate as a percentage of the throughput of the preceding run.
    pub(crate) percent: Option<u32>,
}

impl Plan {
    /// Builds the plan for `produce`.
    pub(crate) fn produce(args: &ProduceArgs) -> Result<Self, Failure> {
        Self::new(&args.write, WorkloadKind::Produce { keep: args.keep }, 0)
    }

    /// Builds the plan for `e2e`.
    pub(crate) fn end_to_end(args: &EndToEndArgs) -> Result<Self, Failure> {
        let EndToEndArgs { read, subscribers } = args;
        match subscribers {
            Some(subscribers) => Self::new(&read.write, WorkloadKind::Subscribe, *subscribers),
            None => Self::new(&read.write, WorkloadKind::EndToEnd, read.consumers),
        }
    }

    /// Builds the plan for `consume` or `mixed`.
    pub(crate) fn scan(args: &ScanArgs, kind: fn(u64) -> WorkloadKind) -> Result<Self, Failure> {
        Self::new(&args.read.write, kind(args.records), args.read.consumers)
    }

    fn new(args: &WriteArgs, kind: WorkloadKind, readers: u32) -> Result<Self, Failure> {
        let reject = |reason: &str| Err(Failure::new(Exit::Usage, reason));
        let load = args.load.check()?;
        args.span.check()?;
        let partitions = &args.load.partitions;
        if partitions.iter().collect::<BTreeSet<_>>().len() < partitions.len() {
            return reject("--partitions: each number may appear only once");
        }
        let percent = match args.load.rate {
            Some(Rate::Percent(percent)) => Some(percent),
            Some(Rate::Records(_)) | None => None,
        };
        if let (Some(_), WorkloadKind::Consume(_) | WorkloadKind::Subscribe) = (percent, kind) {
            return reject(
                "--rate N% is not supported by consume or with --subscribers; specify records per second",
            );
        }
        let is_series = partitions.len() > 1 || percent.is_some();
        if is_series && args.result.html.is_some() {
            return reject("--html requires a single run, but these options specify several");
        }
        let mut steps = Vec::new();
        for &partitions in partitions {
            let job = Job {
                kind,
                load: Load { partitions, ..load.clone() },
                readers,
                timing: args.span,
                // The machine's baseline needs to be measured only once.
                baseline: !args.result.no_baseline && steps.is_empty(),
            };
            let name = pluralize(partitions, "partition");
            let step = Step { label: name.clone(), name, job, percent: None };
            steps.push(step.clone());
            steps.extend(percent.map(|percent| step.at_percent(percent)));
        }
        let html = args.result.html.clone();
        Ok(Self { bench: kind.name(), nodes: args.nodes.clone(), steps, is_series, html })
    }
}

impl Step {
    /// Returns a step with the same load at `percent` of the throughput that this step reaches.
    pub(crate) fn at_percent(&self, percent: u32) -> Self {
        let job = Job { baseline: false, ..self.job.clone() };
        let [name, label] = [&self.name, &self.label].map(|text| format!("{text}, at {percent} %"));
        Self { name, label, job, percent: Some(percent) }
    }

    /// Returns the job to run, resolving a percentage rate against the report of the preceding run.
    pub(crate) fn job(&self, previous: Option<&Report>) -> Result<Job, Failure> {
        let Some(percent) = self.percent else { return Ok(self.job.clone()) };
        let achieved = previous.and_then(|report| report.written.as_ref());
        let achieved = achieved.map_or(0, |written| u128::from(written.records));
        let per_second = achieved * u128::from(percent) * 10 / self.job.timing.duration.as_millis();
        let records = u64::try_from(per_second).unwrap_or(u64::MAX);
        if records == 0 {
            let reason = format!(
                "{}: the preceding run wrote {achieved} records, too few to derive a rate",
                self.label
            );
            return Err(Failure::new(Exit::Failed, reason));
        }
        let load = Load { records_per_second: Some(records), ..self.job.load.clone() };
        Ok(Job { load, ..self.job.clone() })
    }
}
