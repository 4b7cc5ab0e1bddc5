//! The result of a run, as a JSON object or as human-readable text.

pub(super) mod compare;
pub(super) mod queue;
pub(super) mod series;

use super::load::recorder::Latency;
use super::measure::baseline::{Baseline, BaselineFractions};
use super::measure::cost::ResourceCost;
use super::measure::flow::TrafficStats;
use super::options::Load;
use super::round_trip;
use super::verify::write_outcomes::Comparison;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::size::{Count, Size, format_whole};
use cli::table::Table;
use compare::Comparable;
use serde::Serialize;

/// The full result of one run.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Report {
    /// The subcommand that produced the report.
    pub(super) bench: &'static str,
    pub(super) version: &'static str,
    pub(super) brokers: usize,
    pub(super) replicas: u32,
    /// The storage engine, if the run started the nodes itself.
    pub(super) engine: Option<String>,
    /// The round-trip time that was added between the nodes.
    pub(super) round_trip_ms: Option<f64>,
    pub(super) load: Load,
    pub(super) consumers: u32,
    /// The number of subscribers, each of which received every record.
    pub(super) subscribers: u32,
    /// The number of records that were preloaded for repeated reading.
    pub(super) records_before: u64,
    /// The number of bytes retained, if records were verified and trimmed during the run.
    pub(super) keep_bytes: Option<u64>,
    /// The length of the measurement window.
    pub(super) seconds: f64,
    /// The acknowledged writes. Latency is measured from the scheduled time of each request.
    pub(super) written: Option<TrafficStats>,
    /// The reads. Latency is measured per record from its scheduled send time, or per page for
    /// preloaded records.
    pub(super) read: Option<TrafficStats>,
    /// The number of requests with an unknown outcome during the entire run.
    pub(super) unknown_requests: usize,
    /// The number of records that were scheduled but not sent, because the cluster was too slow.
    pub(super) unsent_records: u64,
    pub(super) comparison: Comparison,
    /// The verification result for the consumers that ran during the measurement.
    pub(super) delivered: Option<ConsumerDeliveryStats>,
    pub(super) cost: ResourceCost,
    pub(super) baseline: Option<Baseline>,
}

/// The records received by the consumers that ran during the measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct ConsumerDeliveryStats {
    pub(super) records: u64,
    /// Whether the records match those that were read back for verification.
    pub(super) equal: bool,
}

impl Comparable for Report {
    const SETTINGS: &'static [&'static str] = &[
        "engine",
        "round_trip_ms",
        "brokers",
        "replicas",
        "load.path",
        "load.record_bytes",
        "load.records_per_request",
        "load.partitions",
        "load.producers",
        "load.acks",
        "load.flush",
        "load.compression",
        "load.records_per_second",
        "consumers",
        "subscribers",
        "records_before",
        "keep_bytes",
    ];
    const FIGURES: &'static [&'static str] = &[
        "written.records_per_second",
        "written.latency_ms.p50",
        "written.latency_ms.p99",
        "written.latency_ms.p999",
        "read.records_per_second",
        "read.latency_ms.p50",
        "read.latency_ms.p99",
        "read.latency_ms.p999",
        "cost.broker_cpu_seconds_per_million",
        "cost.client_cpu_seconds_per_million",
        "cost.disk_bytes_per_payload_byte",
        "cost.flushes_per_second",
        "cost.broker_resident_bytes_max[]",
        "baseline.file_megabytes_per_second",
        "baseline.echo_records_per_second",
        "baseline.pages_megabytes_per_second",
    ];

    fn render(&self) -> String {
        format!("{}\n\n{}", self.title(), self.figures())
    }
}

impl Report {
    /// Returns a two-line description of the load and the cluster.
    pub(super) fn title(&self) -> String {
        let load = &self.load;
        let mut parts = Vec::new();
        if self.written.is_some() {
            let rate = match load.records_per_second {
                Some(rate) => format!("target rate {} records/s", Count(rate)),
                None => "unthrottled".to_owned(),
            };
            parts.push(format!("{}, {rate}", self.describe_producers()));
        }
        parts.push(match (self.consumers, self.records_before) {
            (0, _) if self.subscribers > 0 => {
                format!("{} subscribers that each receive every record", self.subscribers)
            }
            (0, _) => String::new(),
            (consumers, 0) => format!("{consumers} tailing consumers"),
            (consumers, records) => {
                format!("{consumers} consumers read {} records repeatedly", Count(records))
            }
        });
        parts.retain(|part| !part.is_empty());
        format!(
            "{}: {}\n{} partitions × {}, flush.policy={}, compression={}; {:.0} s on {}",
            self.bench,
            parts.join("; "),
            load.partitions,
            self.replicas,
            load.flush.name(),
            load.compression.name(),
            self.seconds,
            self.describe_cluster(),
        )
    }

    /// Describes the producers and their requests.
    pub(super) fn describe_producers(&self) -> String {
        let Load { path, record_bytes, records_per_request, producers, acks, .. } = &self.load;
        format!(
            "{producers} producers, {}, {records_per_request} × {record_bytes} B per request, acks={}",
            path.name(),
            acks.as_str(),
        )
    }

    /// Describes the cluster that was measured.
    pub(super) fn describe_cluster(&self) -> String {
        match &self.engine {
            Some(engine) => format!(
                "{} temporary nodes, engine={engine}{}",
                self.brokers,
                round_trip::describe(self.round_trip_ms)
            ),
            None => format!("an existing {}-node cluster", self.brokers),
        }
    }

    /// Fails if the records read differ from the acknowledged records.
    pub(super) fn check(&self) -> Result<(), Failure> {
        self.comparison.check()?;
        match self.delivered {
            Some(ConsumerDeliveryStats { records, equal: false }) => {
                let message = format!(
                    "the {records} records that the consumers received do not match the log"
                );
                Err(Failure::new(Exit::Failed, message))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the result tables and their notes.
    pub(super) fn figures(&self) -> String {
        let mut parts = vec![self.traffic_table()];
        parts.extend(self.baseline_table());
        parts.push(self.cost_table());
        if self.unsent_records > 0 {
            parts.push(format!(
                "{} records were scheduled but not sent",
                Count(self.unsent_records)
            ));
        }
        if let Some(ConsumerDeliveryStats { records, equal }) = self.delivered {
            let verb = if equal { "match" } else { "do not match" };
            parts.push(format!(
                "the consumers received {} records, which {verb} the records read back",
                Count(records)
            ));
        }
        parts.push(match self.keep_bytes {
            None => self.comparison.summary(),
            Some(bytes) => format!(
                "{}; this client verified the records during the run and trimmed all but {}",
                self.comparison.summary(),
                Size(bytes),
            ),
        });
        let verify_wait = self.written.as_ref().map_or(0.0, |written| written.held_back_seconds);
        if verify_wait > 0.0 {
            parts.push(format!(
                "producers waited {verify_wait:.1} s in total for verification to catch up, so \
                 verification also limited the throughput"
            ));
        }
        parts.join("\n\n")
    }

    fn traffic_table(&self) -> String {
        let titles = [
            "",
            "RECORDS/S",
            "MB/S",
            "p50 ms",
            "p90",
            "p99",
            "p99.9",
            "max",
            "REQUESTS",
            "REJECTED",
        ];
        let mut table = Table::new(titles).right_align([1, 2, 3, 4, 5, 6, 7, 8, 9]);
        let flows = [("written", &self.written), ("read", &self.read)];
        for (name, flow) in
            flows.into_iter().filter_map(|(name, flow)| Some((name, flow.as_ref()?)))
        {
            let ms = |value: fn(&Latency) -> f64| {
                flow.latency_ms
                    .as_ref()
                    .map_or_else(dash, |latency| format!("{:.2}", value(latency)))
            };
            table.row([
                name.to_owned(),
                format_whole(flow.records_per_second),
                format!("{:.1}", flow.megabytes_per_second),
                ms(|latency| latency.p50),
                ms(|latency| latency.p90),
                ms(|latency| latency.p99),
                ms(|latency| latency.p999),
                ms(|latency| latency.max),
                Count(flow.requests).to_string(),
                Count(flow.refused_requests).to_string(),
            ]);
        }
        table.render()
    }

    /// Formats the table of baselines, with the result as a fraction of each.
    fn baseline_table(&self) -> Option<String> {
        let baseline = self.baseline.as_ref()?;
        let written = &baseline.written_as_fraction_of;
        let read = &baseline.read_as_fraction_of;
        let titles = ["BASELINE", "RECORDS/S", "MB/S", "WRITTEN / BASELINE", "READ / BASELINE"];
        let mut table = Table::new(titles).right_align([1, 2, 3, 4]);
        let megabytes = |value: f64| format!("{value:.1}");
        let fraction = |of: &Option<BaselineFractions>,
                        value: fn(&BaselineFractions) -> Option<f64>| {
            of.as_ref().and_then(value).map_or_else(dash, |fraction| format!("{fraction:.3}"))
        };
        let mut row = |name: String, cells: [String; 4]| {
            let [records, megabytes, written, read] = cells;
            table.row([name, records, megabytes, written, read]);
        };
        let file_fraction = |of| fraction(of, |of| Some(of.file));
        row(
            "plain file, fdatasync after each round of requests".to_owned(),
            [
                dash(),
                megabytes(baseline.file_megabytes_per_second),
                file_fraction(written),
                file_fraction(read),
            ],
        );
        let replica_fraction = |of| fraction(of, |of| Some(of.file_each_copy));
        row(
            format!("plain file, divided among {} replicas on one disk", self.replicas),
            [
                dash(),
                megabytes(baseline.file_megabytes_per_second_each_copy),
                replica_fraction(written),
                replica_fraction(read),
            ],
        );
        if let Some(echo) = baseline.echo_records_per_second {
            let http_fraction = fraction(written, |of| of.http);
            row(
                "minimal HTTP server: the same requests, echoed".to_owned(),
                [format_whole(echo), dash(), http_fraction, dash()],
            );
        }
        if let Some(pages) = baseline.pages_megabytes_per_second {
            row(
                "minimal HTTP server: pages of 4 MiB from memory".to_owned(),
                [dash(), megabytes(pages), dash(), fraction(read, |of| of.http)],
            );
        }
        Some(table.render())
    }

    fn cost_table(&self) -> String {
        let cost = &self.cost;
        let cell = |value: Option<f64>| value.map_or_else(dash, |value| format!("{value:.2}"));
        let resident = cost.broker_resident_bytes_max.iter().max().copied();
        let size = |bytes| Size(bytes).to_string();
        let over_time = cost.resident_bytes();
        let over_time = over_time.map(|(first, last)| format!("{} → {}", Size(first), Size(last)));
        let mut table = Table::new(["RESOURCE USAGE", ""]).right_align([1]);
        let verb = if self.written.is_some() { "written" } else { "read" };
        let disk = [
            ("disk bytes per payload byte, all replicas", cost.disk_bytes_per_payload_byte),
            ("disk bytes per payload byte, each replica", cost.disk_bytes_per_copied_byte),
        ];
        let brokers = cost.broker_cpu_seconds_per_million;
        let client = cost.client_cpu_seconds_per_million;
        let mut rows = vec![
            (format!("CPU seconds per million records {verb}, brokers"), cell(brokers)),
            (format!("CPU seconds per million records {verb}, client"), cell(client)),
        ];
        let disk_rows = disk.into_iter().filter(|(_, value)| value.is_some());
        rows.extend(disk_rows.map(|(name, value)| (name.to_owned(), cell(value))));
        rows.extend(
            [
                ("flushes per second, all brokers", cell(cost.flushes_per_second)),
                ("memory, largest broker, start → end", over_time.unwrap_or_else(dash)),
                ("memory, largest broker, peak", resident.map_or_else(dash, size)),
                ("memory, client, peak", size(cost.client_resident_bytes_max)),
            ]
            .map(|(name, value)| (name.to_owned(), value)),
        );
        let is_measured = |(_, value): &(String, String)| *value != dash();
        for (name, value) in rows.into_iter().filter(is_measured) {
            table.row([name, value]);
        }
        match self.engine {
            Some(_) => table.render(),
            None => format!(
                "{}\n(use --demo to also measure broker CPU, disk and memory)",
                table.render()
            ),
        }
    }
}

fn dash() -> String {
    "-".to_owned()
}
