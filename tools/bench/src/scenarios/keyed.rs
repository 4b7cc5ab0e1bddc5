//! `ottla bench keyed`: measures producers whose keys spread each request over many partitions.

use crate::load::keyed::{consume, produce};
use crate::load::recorder::Latency;
use crate::load::schedule::Schedule;
use crate::measure::meter::{self, Meter, MeterDirection};
use crate::nodes::TemporaryCluster;
use crate::options::Load;
use crate::options::keyed::KeyedArgs;
use crate::report::compare::Comparable;
use crate::round_trip;
use crate::verify::readback::verify_tally;
use crate::wire::producer::KafkaProducer;
use crate::wire::record::Tally;
use crate::wire::target::{self, Target};
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{format_whole, rate};
use cli::table::Table;
use client::Client;
use client::consumer::AutoOffsetReset;
use futures::future::try_join_all;
use serde::Serialize;
use std::sync::{Arc, OnceLock};

/// The result of the benchmark of keyed records.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct KeyedReport {
    bench: &'static str,
    version: &'static str,
    engine: String,
    /// The round-trip time that was added between the nodes.
    round_trip_ms: Option<f64>,
    producers: u32,
    flush: &'static str,
    rate: Option<u64>,
    group: bool,
    cases: Vec<Case>,
}

/// The figures of one partition count.
#[derive(Debug, Clone, Serialize)]
struct Case {
    partitions: u32,
    records_per_second: f64,
    latency_ms: Option<Latency>,
    end_to_end_latency_ms: Option<Latency>,
    broker_cpu_seconds_per_million: Option<f64>,
    /// The records that were written and read back, including those of the warm-up.
    verified: Tally,
}

/// Runs the load on each partition count. Fails if the stored or consumed records differ from the
/// acknowledged ones.
pub(crate) async fn run(
    args: &KeyedArgs,
    load: &Load,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<KeyedReport, Failure> {
    let mut cases = Vec::new();
    for &partitions in &args.partitions {
        output.note(format!("== partitions={partitions}"));
        let load = Load { partitions, ..load.clone() };
        let topic = target::unique_name();
        target::create(client, &topic, &load).await?;
        let target = Arc::new(Target::open(client, topic).await?);
        target.check_kafka_addresses().await?;
        cases.push(Box::pin(measure(args, &load, &target, nodes, output)).await?);
        client.accepting_loss().delete(&target.topic).await?;
    }
    Ok(KeyedReport {
        bench: "keyed",
        version: env!("CARGO_PKG_VERSION"),
        engine: nodes.engine().to_owned(),
        round_trip_ms: nodes.round_trip_ms(),
        producers: load.producers,
        flush: load.flush.name(),
        rate: load.records_per_second,
        group: args.group,
        cases,
    })
}

async fn measure(
    args: &KeyedArgs,
    load: &Load,
    target: &Arc<Target>,
    nodes: &TemporaryCluster,
    output: &Output,
) -> Result<Case, Failure> {
    let starts = (0..load.producers).map(|_| KafkaProducer::start(Arc::clone(target), None));
    let producers = try_join_all(starts).await?;
    let mut writes = Meter::new(MeterDirection::Written);
    let mut reads = Meter::new(MeterDirection::Read);
    let write_recorder = Arc::clone(&writes.recorder);
    let read_recorder = Arc::clone(&reads.recorder);
    let written = OnceLock::new();
    let schedule = Schedule::begin(&args.span);

    let writing = async {
        let run = |(producer, number)| produce(producer, number, load, &schedule, &write_recorder);
        let tallies = try_join_all(producers.into_iter().zip(0..).map(run)).await?;
        let total = tallies.into_iter().fold(Tally::default(), |sum, it| sum + it);
        Ok::<_, Failure>(*written.get_or_init(|| total))
    };
    let reading = async {
        if !args.group {
            return Ok(());
        }
        let name = target.topic.as_str();
        let builder = target.client.consumer().group(name).topics([name]);
        let consumer = builder.begin(AutoOffsetReset::Earliest).build()?;
        consume(consumer, &written, &schedule, &read_recorder).await
    };
    let mut meters = vec![&mut writes];
    meters.extend(args.group.then_some(&mut reads));
    let watching = meter::watch(&schedule, target, Some(nodes), &mut meters, output);
    let (verified, (), cost) = tokio::try_join!(writing, reading, watching)?;

    verify_tally(target, load.partitions, verified).await?;
    Ok(Case {
        partitions: load.partitions,
        records_per_second: rate(writes.total.records, schedule.window()),
        latency_ms: writes.total.latency(),
        end_to_end_latency_ms: reads.total.latency(),
        broker_cpu_seconds_per_million: cost.broker_cpu_seconds_per_million,
        verified,
    })
}

impl Comparable for KeyedReport {
    const SETTINGS: &'static [&'static str] =
        &["engine", "round_trip_ms", "producers", "flush", "rate", "group"];
    const FIGURES: &'static [&'static str] = &[
        "cases[partitions].records_per_second",
        "cases[partitions].latency_ms.p99",
        "cases[partitions].end_to_end_latency_ms.p99",
        "cases[partitions].broker_cpu_seconds_per_million",
    ];

    fn render(&self) -> String {
        let headers = ["PARTITIONS", "RECORDS/S", "BROKER CPU S/M", "LATENCY", "END TO END"];
        let mut table = Table::new(headers).right_align([0, 1, 2]);
        let none = || "-".to_owned();
        for case in &self.cases {
            table.row([
                case.partitions.to_string(),
                format_whole(case.records_per_second),
                case.broker_cpu_seconds_per_million.map_or_else(none, |cpu| format!("{cpu:.1}")),
                case.latency_ms.as_ref().map_or_else(none, Latency::summary),
                case.end_to_end_latency_ms.as_ref().map_or_else(none, Latency::summary),
            ]);
        }
        format!(
            "keyed: 3 temporary nodes, engine={}{}, producers={}, flush={}\n\n{}\n\nall acknowledged records were read back",
            self.engine,
            round_trip::describe(self.round_trip_ms),
            self.producers,
            self.flush,
            table.render(),
        )
    }
}
