//! The result of `ottla bench queue`.

use super::compare::Comparable;
use crate::load::recorder::Latency;
use crate::options::Load;
use crate::round_trip;
use crate::wire::record::Tally;
use cli::size::{Count, Size, format_significant, format_whole};
use cli::table::Table;
use serde::Serialize;

/// The result of the queue benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct QueueReport {
    pub(crate) bench: &'static str,
    pub(crate) version: &'static str,
    pub(crate) engine: String,
    pub(crate) round_trip_ms: Option<f64>,
    /// The load that wrote the backlog.
    pub(crate) load: Load,
    pub(crate) workers: u16,
    pub(crate) per_receive: u16,
    pub(crate) backlog: u64,
    /// Whether the workers finished the backlog, which ends the measurement early.
    pub(crate) ran_dry: bool,
    pub(crate) processed: QueueThroughput,
    /// The records that were acknowledged and read back, including those of the warm-up.
    pub(crate) verified: Tally,
    pub(crate) memory: Option<QueueMemory>,
}

/// The figures of the measurement. A record counts once its acknowledgement is confirmed.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct QueueThroughput {
    pub(crate) seconds: f64,
    pub(crate) records_per_second: f64,
    pub(crate) refused_requests: u64,
    /// The latency of a request that acknowledges records and receives the next ones.
    pub(crate) latency_ms: Option<Latency>,
    pub(crate) broker_cpu_seconds_per_million: Option<f64>,
    pub(crate) client_cpu_seconds_per_million: Option<f64>,
    pub(crate) flushes_per_second: Option<f64>,
}

/// The resident bytes of each node at each stage of the run.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct QueueMemory {
    at_start: Vec<u64>,
    /// With an empty queue and a full tail cache.
    empty: Vec<u64>,
    with_backlog: Vec<u64>,
    after_workers: Vec<u64>,
    /// The largest growth of a node from `empty` to `with_backlog`.
    backlog_bytes: u64,
}

impl QueueMemory {
    pub(crate) fn new(
        at_start: Vec<u64>,
        empty: Vec<u64>,
        with_backlog: Vec<u64>,
        after_workers: Vec<u64>,
    ) -> Self {
        let growth = with_backlog.iter().zip(&empty).map(|(now, then)| now.saturating_sub(*then));
        let backlog_bytes = growth.max().unwrap_or(0);
        Self { at_start, empty, with_backlog, after_workers, backlog_bytes }
    }

    fn render(&self) -> String {
        let mut table = Table::new(["STAGE", "MEMORY OF EACH NODE"]);
        for (stage, resident) in [
            ("new nodes", &self.at_start),
            ("empty queue, full tail cache", &self.empty),
            ("with the backlog", &self.with_backlog),
            ("after the workers ran", &self.after_workers),
        ] {
            let sizes: Vec<_> = resident.iter().map(|&bytes| Size(bytes).to_string()).collect();
            table.row([stage.to_owned(), sizes.join(", ")]);
        }
        format!(
            "{}\n\nthe backlog added at most {} per node",
            table.render(),
            Size(self.backlog_bytes)
        )
    }
}

impl QueueThroughput {
    fn render(&self) -> String {
        let none = || "-".to_owned();
        let headers =
            ["RECORDS/S", "BROKER CPU S/M", "CLIENT CPU S/M", "FLUSHES/S", "REQUEST LATENCY"];
        let mut table = Table::new(headers).right_align([0, 1, 2, 3]);
        table.row([
            format_whole(self.records_per_second),
            self.broker_cpu_seconds_per_million.map_or_else(none, format_significant),
            self.client_cpu_seconds_per_million.map_or_else(none, format_significant),
            self.flushes_per_second.map_or_else(none, format_whole),
            self.latency_ms.as_ref().map_or_else(none, Latency::summary),
        ]);
        table.render()
    }
}

impl Comparable for QueueReport {
    const SETTINGS: &'static [&'static str] = &[
        "engine",
        "round_trip_ms",
        "workers",
        "per_receive",
        "backlog",
        "load.record_bytes",
        "load.partitions",
        "load.flush",
    ];
    const FIGURES: &'static [&'static str] = &[
        "processed.records_per_second",
        "processed.latency_ms.p50",
        "processed.latency_ms.p99",
        "processed.broker_cpu_seconds_per_million",
        "memory.backlog_bytes",
    ];

    fn render(&self) -> String {
        let mut sections = vec![
            format!(
                "queue: 3 temporary nodes, engine={}{}, workers={}, per-receive={}, partitions={}, flush={}",
                self.engine,
                round_trip::describe(self.round_trip_ms),
                self.workers,
                self.per_receive,
                self.load.partitions,
                self.load.flush.name(),
            ),
            self.processed.render(),
            format!(
                "{} of {} records were received, and each was acknowledged once",
                Count(self.verified.records),
                Count(self.backlog),
            ),
        ];
        if self.ran_dry {
            sections.push(format!(
                "the backlog ran dry after {:.1} s of measurement; raise --records for a longer one",
                self.processed.seconds
            ));
        }
        sections.extend(self.memory.as_ref().map(QueueMemory::render));
        sections.join("\n\n")
    }
}
