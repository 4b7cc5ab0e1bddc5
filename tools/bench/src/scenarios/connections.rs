//! `ottla bench connections`: measures the memory cost of idle connections, and the latency of
//! producers while many new connections are being opened.

use crate::load::producer::ProducerStopCondition;
use crate::load::recorder::{Latency, Recorder};
use crate::load::schedule::Schedule;
use crate::load::workers::Workers;
use crate::nodes::{ClusterAuthMode, TemporaryCluster};
use crate::options::{ConnectionsArgs, Handshakes, Load};
use crate::report::compare::Comparable;
use crate::verify::write_outcomes::WriteOutcomeTracker;
use crate::wire::connection::Connection;
use crate::wire::request;
use crate::wire::target::{self, Target};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{Size, rate, to_f64};
use cli::table::Table;
use client::Client;
use futures::stream::{self, StreamExt, TryStreamExt};
use serde::Serialize;
use server_core::fan_out::FanOut;
use server_core::process;
use server_core::tasks::in_background;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until};

/// The number of connections that are opened concurrently.
const CONNECT_CONCURRENCY: usize = 32;
/// How long to let pending work finish before reading memory usage.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// The number of measurement pairs. Each pair measures the producers first without, then with new
/// connections.
const PAIRS: usize = 3;
/// The warm-up time before each measurement.
const WARM_UP: Duration = Duration::from_secs(1);
/// The type of a TLS record that belongs to a handshake (RFC 8446, section 5.1).
const HANDSHAKE_RECORD: u8 = 22;

/// The result of the connections benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ConnectionsReport {
    bench: &'static str,
    version: &'static str,
    /// Whether connections use TLS and producers authenticate.
    encrypted: bool,
    handshakes: Handshakes,
    idle_connections: u32,
    /// The resident memory of the target node, without and with the idle connections.
    resident_bytes: [u64; 2],
    rounds: Vec<Round>,
}

/// One measurement of the producers, with or without concurrent new connections.
#[derive(Debug, Clone, Serialize)]
struct Round {
    connections_per_second: f64,
    records_per_second: f64,
    latency_ms: Option<Latency>,
}

/// Measures the memory of idle connections, then producer latency alternately without and with new
/// connections.
pub(crate) async fn run(
    args: &ConnectionsArgs,
    nodes: &TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<ConnectionsReport, Failure> {
    let load = Arc::new(Load::single(args.records));
    let topic = target::unique_name();
    target::create(client, &topic, &load).await?;
    let target = Arc::new(Target::open(client, topic).await?);
    let count = args.idle;
    let first = target.http.broker(0);
    let resident = || {
        let node = nodes.running().find(|(_, http, _)| *http == first);
        node.map_or(0, |(_, _, pid)| process::resident_bytes(pid))
    };
    output.note(format!("opening {count} connections to {first}"));
    sleep(SETTLE_TIME).await;
    let before = resident();
    let idle = open_idle(&target, first, count).await;
    let idle = idle.map_err(|error| Failure::new(Exit::Failed, format!("{first}: {error}")))?;
    sleep(SETTLE_TIME).await;
    let resident_bytes = [before, resident()];
    drop(idle);
    let mut rounds = Vec::new();
    for per_second in [0, args.rate].repeat(PAIRS) {
        output.note(format!(
            "producing for {:?} with {per_second} new connections per second",
            args.duration
        ));
        rounds.push(run_round(&target, &load, per_second, args).await?);
    }
    Ok(ConnectionsReport {
        bench: "connections",
        version: env!("CARGO_PKG_VERSION"),
        encrypted: args.closed.auth_mode() == ClusterAuthMode::Secured,
        handshakes: args.handshakes,
        idle_connections: count,
        resident_bytes,
        rounds,
    })
}

/// Opens `count` connections and completes one request on each.
async fn open_idle(target: &Target, broker: &str, count: u32) -> io::Result<Vec<Connection>> {
    let request = request::get("/livez", "*/*", "");
    let connect = async |_| {
        let connection = Connection::open(broker, &target.login).await?;
        let (_response, reusable) = connection.exchange(&request).await?;
        reusable.ok_or_else(|| io::ErrorKind::ConnectionAborted.into())
    };
    stream::iter(0..count).map(connect).in_any_order(CONNECT_CONCURRENCY).try_collect().await
}

/// Runs the producers for the configured duration while opening `connections` new connections per
/// second.
async fn run_round(
    target: &Arc<Target>,
    load: &Arc<Load>,
    connections: u32,
    args: &ConnectionsArgs,
) -> Result<Round, Failure> {
    let start = Instant::now();
    let schedule =
        Schedule { start, warm_up_end: start + WARM_UP, end: start + WARM_UP + args.duration };
    let recorder = Arc::<Recorder>::default();
    let outcomes = Arc::<WriteOutcomeTracker>::default();
    let mut workers = Workers::new(target, load, schedule);
    workers.spawn_producers(0, ProducerStopCondition::Time, None, &outcomes, &recorder);
    let opened = Arc::<AtomicU64>::default();
    // These tasks simulate other machines, so the producers must not wait for the client side of
    // their handshakes.
    let mut connectors = Vec::new();
    let tasks = CONNECT_CONCURRENCY.min(usize::try_from(connections).unwrap_or(0));
    for number in 0..tasks {
        connectors.push(in_background(connect_loop(
            Arc::clone(target),
            number,
            Duration::from_secs(1) * u32::try_from(tasks).unwrap_or(1) / connections,
            args.handshakes,
            Arc::clone(&opened),
        )));
    }
    sleep_until(schedule.warm_up_end).await;
    drop(recorder.take());
    let before = opened.load(Ordering::Relaxed);
    workers.join_producers().await?;
    let counts = recorder.take();
    let window = schedule.warm_up_end.elapsed();
    Ok(Round {
        connections_per_second: rate(opened.load(Ordering::Relaxed) - before, window),
        records_per_second: rate(counts.records, window),
        latency_ms: counts.latency(),
    })
}

/// Opens and immediately closes a connection once per interval `interval`.
async fn connect_loop(
    target: Arc<Target>,
    number: usize,
    interval: Duration,
    handshakes: Handshakes,
    opened: Arc<AtomicU64>,
) {
    let broker = target.http.broker(number);
    let hello = target.login.client_hello().filter(|_| handshakes == Handshakes::Begun);
    // Stagger the tasks, so that they do not all connect at the same moment.
    let [index, tasks] =
        [number, CONNECT_CONCURRENCY].map(|count| u32::try_from(count).unwrap_or(1));
    let mut interval = interval_at(Instant::now() + interval * index / tasks, interval);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        interval.tick().await;
        let has_response = match &hello {
            Some(hello) => {
                start_handshake(broker, hello).await.is_ok_and(|first| first == HANDSHAKE_RECORD)
            }
            None => Connection::open(broker, &target.login).await.is_ok(),
        };
        if has_response {
            opened.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Sends a `ClientHello` and returns the first byte of the response, which the broker sends
/// together with its signature.
async fn start_handshake(broker: &str, hello: &[u8]) -> io::Result<u8> {
    let mut stream = TcpStream::connect(broker).await?;
    stream.write_all(hello).await?;
    stream.read_u8().await
}

impl Comparable for ConnectionsReport {
    const SETTINGS: &'static [&'static str] = &["encrypted", "handshakes", "idle_connections"];
    const FIGURES: &'static [&'static str] = &[
        "resident_bytes[]",
        "rounds[].connections_per_second",
        "rounds[].records_per_second",
        "rounds[].latency_ms.p50",
        "rounds[].latency_ms.p99",
    ];

    fn render(&self) -> String {
        let [before, after] = self.resident_bytes;
        let added = after.saturating_sub(before);
        let kib_each = to_f64(added) / 1024.0 / to_f64(u64::from(self.idle_connections).max(1));
        let titles = ["NEW CONNECTIONS/S", "RECORDS/S", "p50 ms", "p99", "max"];
        let mut table = Table::new(titles).right_align([0, 1, 2, 3, 4]);
        for round in &self.rounds {
            let ms = |value: fn(&Latency) -> f64| {
                let latency = round.latency_ms.as_ref();
                latency.map_or_else(|| "-".to_owned(), |latency| format!("{:.2}", value(latency)))
            };
            table.row([
                format!("{:.0}", round.connections_per_second),
                format!("{:.0}", round.records_per_second),
                ms(|latency| latency.p50),
                ms(|latency| latency.p99),
                ms(|latency| latency.max),
            ]);
        }
        let kind = if self.encrypted { "with TLS" } else { "without TLS" };
        format!(
            "connections {kind} to 3 temporary nodes\n\n\
             {} idle connections use {} of a node's memory, {kib_each:.0} KiB each\n\n{}",
            self.idle_connections,
            Size(added),
            table.render(),
        )
    }
}
