//! Renders a result as one self-contained HTML page with tables and SVG plots, without scripts.

mod chart;

use super::load::recorder::Latency;
use super::measure::cost::Sample;
use super::measure::flow::TrafficStats;
use super::measure::meter::Tick;
use super::report::Report;
use super::scenarios::failover::FailoverReport;
use chart::{BarChart, COLOURS, Line, LineChart, Scale, XAxis};
use cli::failure::Failure;
use cli::size::to_f64;
use maud::{DOCTYPE, Markup, PreEscaped, Render, html};
use serde::Serialize;
use std::fs::OpenOptions;
use std::path::Path;

const STYLE: &str = include_str!("page.css");

/// Checks that the file is writable before a possibly long run starts. Leaves no file behind.
pub(super) fn check(path: Option<&Path>) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    let is_new = !path.exists();
    let opened = OpenOptions::new().create(true).append(true).open(path).map(drop);
    let closed = opened.and_then(|()| if is_new { std::fs::remove_file(path) } else { Ok(()) });
    closed.map_err(|error| Failure::file(path, &error))
}

/// Writes the HTML report of a run.
pub(super) fn write_run(report: &Report, path: &Path) -> Result<(), Failure> {
    let flows = [("Writes", &report.written), ("Reads", &report.read)];
    let flows: Vec<(&str, &TrafficStats)> =
        flows.into_iter().filter_map(|(name, flow)| Some((name, flow.as_ref()?))).collect();
    let page = Page {
        benchmark: report.bench,
        description: report.title(),
        is_verified: report.comparison.equal,
        verification: report.comparison.summary(),
        charts: html! {
            (throughput_plot(&flows))
            @for (name, flow) in &flows { (latency(name, flow)) }
            (percentile_plot(&flows))
            (usage_plots(&report.cost.timeline))
        },
        tables: report.figures(),
    };
    write(path, &page, report)
}

/// Writes the HTML report of the failover benchmark.
pub(super) fn write_failover(report: &FailoverReport, path: &Path) -> Result<(), Failure> {
    let groups: Vec<(&str, &[f64])> = report.bars().collect();
    let title = "Gap between acknowledgements, per fault";
    let is_verified = report.check().is_ok();
    let verification =
        if is_verified { "no records lost or duplicated" } else { "records lost or duplicated" };
    let page = Page {
        benchmark: "failover",
        description: report.title(),
        is_verified,
        verification: verification.to_owned(),
        charts: BarChart { title, unit: "ms", groups: &groups }.render(),
        tables: report.format_results(),
    };
    write(path, &page, report)
}

fn over_time(title: &str, y_title: &str, scale: Scale, lines: Vec<Line>) -> Markup {
    LineChart { title, x_axis: XAxis::Seconds, y_title, scale, lines }.render()
}

fn throughput_plot(flows: &[(&str, &TrafficStats)]) -> Markup {
    let lines = flows.iter().zip(COLOURS).map(|((name, flow), colour)| {
        let points = flow.timeline.iter().map(|tick| (tick.second, tick.records_per_second));
        Line { name: (*name).to_owned(), colour, points: points.collect() }
    });
    over_time("Throughput", "records/s", Scale::Linear, lines.collect())
}

fn latency(name: &str, flow: &TrafficStats) -> Markup {
    let line = |name: &str, colour, value: fn(&Latency) -> f64| {
        let point = |tick: &Tick| Some((tick.second, value(tick.latency_ms.as_ref()?)));
        let points = flow.timeline.iter().filter_map(point).collect();
        Line { name: name.to_owned(), colour, points }
    };
    let [blue, orange, green, red] = COLOURS;
    let lines = vec![
        line("p50", green, |latency_plot| latency_plot.p50),
        line("p99", blue, |latency_plot| latency_plot.p99),
        line("p99.9", orange, |latency_plot| latency_plot.p999),
        line("max", red, |latency_plot| latency_plot.max),
    ];
    over_time(&format!("Latency of {}", name.to_lowercase()), "ms", Scale::Logarithmic, lines)
}

/// Plots latency by percentile. The x axis counts nines, so that 90 %, 99 % and 99.9 % are evenly
/// spaced.
fn percentile_plot(flows: &[(&str, &TrafficStats)]) -> Markup {
    let nines = |percent: f64| (1.0 - percent / 100.0).max(1e-6).recip().log10();
    let lines = flows.iter().zip(COLOURS).map(|((name, flow), colour)| {
        // The 100th percentile has infinitely many nines, so it is drawn at the position of the
        // preceding one.
        let below = flow.percentiles.iter().map(|point| point.0).filter(|percent| *percent < 100.0);
        let last = below.fold(0.0, f64::max);
        let points = flow.percentiles.iter();
        let points = points.map(|&(percent, ms)| (nines(percent.min(last)), ms)).collect();
        Line { name: (*name).to_owned(), colour, points }
    });
    let chart = LineChart {
        title: "Latency by percentile",
        x_axis: XAxis::Nines,
        y_title: "ms",
        scale: Scale::Logarithmic,
        lines: lines.collect(),
    };
    chart.render()
}

/// Plots memory, CPU and disk usage over time.
fn usage_plots(samples: &[Sample]) -> Markup {
    let [blue, orange, green, red] = COLOURS;
    let line = |name: &str, colour, value: &dyn Fn(&Sample) -> Option<f64>| {
        let points =
            samples.iter().filter_map(|sample| Some((sample.second, value(sample)?))).collect();
        Line { name: name.to_owned(), colour, points }
    };
    let mebibytes = |bytes: u64| to_f64(bytes) / f64::from(1 << 20);
    let brokers = samples.first().map_or(0, |sample| sample.broker_resident_bytes.len());
    let brokers = (0..brokers).zip([blue, orange, green]).map(|(broker, colour)| {
        let resident = |sample: &Sample| sample.broker_resident_bytes.get(broker).copied();
        line(&format!("broker {}", broker + 1), colour, &|sample| resident(sample).map(mebibytes))
    });
    let mut memory: Vec<Line> = brokers.collect();
    memory.push(line("client", red, &|sample| Some(mebibytes(sample.client_resident_bytes))));
    let cpu = vec![
        line("brokers", blue, &|sample| sample.broker_cpu_percent),
        line("client", red, &|index| Some(index.client_cpu_percent)),
    ];
    let disk = vec![line("brokers", blue, &|sample| sample.disk_megabytes_per_second)];
    html! {
        (over_time("Resident memory", "MiB", Scale::Linear, memory))
        (over_time("CPU usage", "% of one core", Scale::Linear, cpu))
        (over_time("Disk writes, all replicas", "MB/s", Scale::Linear, disk))
    }
}

/// The contents of a report page, from top to bottom.
struct Page<'a> {
    benchmark: &'a str,
    /// A description of the load and the cluster.
    description: String,
    is_verified: bool,
    /// A sentence that states the result of the verification.
    verification: String,
    charts: Markup,
    /// The text report, as the command prints it.
    tables: String,
}

fn write(path: &Path, page: &Page<'_>, report: &impl Serialize) -> Result<(), Failure> {
    let title = format!("ottla bench {}", page.benchmark);
    let json = serde_json::to_string_pretty(report).expect("a report is plain data");
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width";
                title { (title) }
                style { (PreEscaped(STYLE)) }
            }
            body {
                h1 { (title) }
                p.description { (page.description) }
                p class=(if page.is_verified { "good" } else { "bad" }) { (page.verification) }
                (page.charts)
                h2 { "Results" }
                pre { (page.tables) }
                details { summary { "JSON" } pre { (json) } }
                p.muted { "ottla " (env!("CARGO_PKG_VERSION")) }
            }
        }
    };
    std::fs::write(path, document.into_string()).map_err(|error| Failure::file(path, &error))
}
