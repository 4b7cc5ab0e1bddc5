//! The result of a series of runs, with one line per run. All lines use the same units, so that
//! they can be compared.

use super::Report;
use super::compare::Comparable;
use crate::load::recorder::Latency;
use crate::measure::baseline::Baseline;
use cli::failure::Failure;
use cli::size::{format_significant, format_whole, to_f64};
use cli::table::Table;
use serde::Serialize;

/// The results of all runs of a series.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct SeriesReport {
    pub(crate) bench: &'static str,
    pub(crate) version: &'static str,
    pub(crate) runs: Vec<Run>,
}

/// The result of one run of a series.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Run {
    /// The unique name of the run.
    pub(crate) name: String,
    /// The description of the run in text output.
    #[serde(skip)]
    label: String,
    /// The write rate as a percentage of the throughput of the preceding run.
    pub(crate) percent: Option<u32>,
    /// The CPU time in µs and the flushes of all brokers combined, per record written, or per
    /// record delivered if the run reads.
    broker_cpu_us_per_record: Option<f64>,
    flushes_per_record: Option<f64>,
    #[serde(flatten)]
    pub(crate) report: Report,
}

impl Run {
    /// Wraps a run's report and computes its cost per record.
    pub(crate) fn new(name: String, label: String, percent: Option<u32>, report: Report) -> Self {
        let written = &report.written;
        let read = &report.read;
        let basis_records = written.as_ref().or(read.as_ref()).map_or(0, |flow| flow.records);
        let delivered_records = read.as_ref().or(written.as_ref()).map_or(0, |flow| flow.records);
        // The report's cost is per record written, if any. Rescale it, because a record may be
        // delivered many times.
        let scale =
            (delivered_records > 0).then(|| to_f64(basis_records) / to_f64(delivered_records));
        let cpu =
            report.cost.broker_cpu_seconds_per_million.zip(scale).map(|(cpu, scale)| cpu * scale);
        let flushes = report.cost.flushes_per_second.filter(|_| delivered_records > 0);
        let flushes = flushes.map(|flushes| flushes * report.seconds / to_f64(delivered_records));
        Self {
            name,
            label,
            percent,
            broker_cpu_us_per_record: cpu,
            flushes_per_record: flushes,
            report,
        }
    }

    /// Formats the figures of the run as table cells.
    fn cells(&self) -> [String; 6] {
        let flow = self.report.read.as_ref().or(self.report.written.as_ref());
        let latency = flow.and_then(|flow| flow.latency_ms.as_ref());
        let cell = |value: Option<f64>, formatter: fn(f64) -> String| {
            value.map_or_else(|| "-".to_owned(), formatter)
        };
        let ms = |value: fn(&Latency) -> f64| cell(latency.map(value), |ms| format!("{ms:.2}"));
        [
            cell(flow.map(|flow| flow.records_per_second), format_whole),
            ms(|latency| latency.p50),
            ms(|latency| latency.p99),
            ms(|latency| latency.p999),
            cell(self.broker_cpu_us_per_record, format_significant),
            cell(self.flushes_per_record, |flushes| format!("{flushes:.3}")),
        ]
    }
}

impl SeriesReport {
    /// Fails if any run read records that differ from the acknowledged records.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.runs.iter().try_for_each(|run| run.report.check())
    }

    fn title(&self) -> String {
        let Some(Run { report, .. }) = self.runs.first() else { return self.bench.to_owned() };
        let runs = self.runs.len();
        let seconds = report.seconds;
        let cluster = report.describe_cluster();
        let workload = if self.bench == report.bench {
            report.describe_producers()
        } else {
            "100 B per record, acks=quorum, three replicas".to_owned()
        };
        format!("{}: {workload}\n{runs} runs of {seconds:.0} s, each on {cluster}", self.bench)
    }

    /// Describes the machine's baseline, as measured before the first run.
    fn describe_baseline(&self) -> Option<String> {
        let Baseline { file_megabytes_per_second: file, echo_records_per_second: echo, .. } =
            self.runs.first()?.report.baseline.as_ref()?;
        let echo = echo.map_or_else(String::new, |echo| {
            format!(", and a minimal HTTP server echoes {} records/s", format_whole(echo))
        });
        let load = &self.runs.first()?.label;
        Some(format!(
            "Baseline of this machine under the load of “{load}”: a plain file reaches {file:.2} MB/s with fdatasync{echo}."
        ))
    }
}

impl Comparable for SeriesReport {
    const SETTINGS: &'static [&'static str] = &[
        "runs[name].engine",
        "runs[name].round_trip_ms",
        "runs[name].brokers",
        "runs[name].replicas",
        "runs[name].percent",
        "runs[name].load.path",
        "runs[name].load.record_bytes",
        "runs[name].load.records_per_request",
        "runs[name].load.partitions",
        "runs[name].load.producers",
        "runs[name].load.acks",
        "runs[name].load.flush",
        "runs[name].load.compression",
        "runs[name].consumers",
        "runs[name].subscribers",
    ];
    const FIGURES: &'static [&'static str] = &[
        "runs[name].written.records_per_second",
        "runs[name].written.latency_ms.p50",
        "runs[name].written.latency_ms.p99",
        "runs[name].read.records_per_second",
        "runs[name].read.latency_ms.p50",
        "runs[name].read.latency_ms.p99",
        "runs[name].broker_cpu_us_per_record",
        "runs[name].baseline.file_megabytes_per_second",
        "runs[name].baseline.echo_records_per_second",
    ];

    fn render(&self) -> String {
        let titles =
            ["RUN", "RECORDS/S", "p50 ms", "p99", "p99.9", "CPU µs/RECORD", "FLUSHES/RECORD"];
        let mut table = Table::new(titles).right_align([1, 2, 3, 4, 5, 6]);
        for run in &self.runs {
            let [records, p50, p99, p999, cpu, flushes] = run.cells();
            table.row([run.label.clone(), records, p50, p99, p999, cpu, flushes]);
        }
        let mut parts = vec![self.title(), table.render()];
        parts.push("CPU and flushes are summed over all brokers.".to_owned());
        parts.extend(self.describe_baseline());
        let is_verified = self.runs.iter().all(|run| run.report.check().is_ok());
        parts.push(if is_verified {
            "All acknowledged records were read back and verified.".to_owned()
        } else {
            "The records read back differ from the acknowledged records.".to_owned()
        });
        parts.join("\n\n")
    }
}
