//! `ottla bench failover`: repeatedly fails a partition's leader and measures how long a producer
//! has to wait.
//!
//! One idempotent producer writes one record at a time, so retries create no duplicates. A gap is
//! the time from the last acknowledgement before a fault to the first one after it. When the failed
//! leader returns, the cluster transfers leadership back to it. The gap of this planned transfer is
//! measured too.

use crate::load::recorder::{Latency, Recorder};
use crate::load::steady::{AckTimes, SteadyProducer};
use crate::nodes::TemporaryCluster;
use crate::options::{FailoverArgs, Fault, Load};
use crate::report::compare::Comparable;
use crate::round_trip;
use crate::verify::readback::{self, ReadbackItem};
use crate::wire::record;
use crate::wire::target::{self, Target};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::Count;
use cli::table::Table;
use client::Client;
use rustix::process::Signal;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};

/// How long writes must be acknowledged before and after each fault.
const STEADY_PERIOD: Duration = Duration::from_millis(500);
/// The interval between checks of the partition's leader.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The timeout of one leader check, after which the check is repeated.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);
/// The time within which another node must become leader after a fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(5);
/// How long to wait for leadership to return to the original leader.
const FAILBACK_TIMEOUT: Duration = Duration::from_mins(5);
/// The maximum assumed delay between a leader change and its observation.
const OBSERVATION_DELAY: Duration = Duration::from_millis(100);

/// The result of the failover benchmark.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct FailoverReport {
    bench: &'static str,
    version: &'static str,
    brokers: usize,
    engine: String,
    /// The round-trip time that was added between the nodes.
    round_trip_ms: Option<f64>,
    faults: Vec<AckGapDistribution>,
    /// The latency of all requests of the run.
    steady_ms: Option<Latency>,
    acknowledged: u64,
    /// The number of acknowledged records that are missing from the log.
    pub(crate) lost: u64,
    /// The number of extra copies of records in the log.
    pub(crate) duplicated: u64,
}

/// The acknowledgement gaps for one kind of fault, sorted by length.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct AckGapDistribution {
    fault: Fault,
    p50_ms: f64,
    p90_ms: f64,
    max_ms: f64,
    gaps_ms: Vec<f64>,
}

/// The state shared by all rounds.
struct FailoverRunState<'a> {
    nodes: &'a mut TemporaryCluster,
    target: &'a Target,
    ack_times: &'a AckTimes,
    /// The broker that the producer should write to.
    broker_tx: watch::Sender<String>,
    gaps: BTreeMap<Fault, Vec<Duration>>,
}

/// Injects leader faults while producing, then counts the lost and duplicated records.
pub(crate) async fn run(
    args: &FailoverArgs,
    nodes: &mut TemporaryCluster,
    client: &Client,
    output: &Output,
) -> Result<FailoverReport, Failure> {
    let topic = target::unique_name();
    target::create(client, &topic, &Load::one_record()).await?;
    let target = Target::open(client, topic).await?;
    let recorder = Arc::new(Recorder::default());
    let ack_times = Arc::new(AckTimes::default());
    let (broker_tx, targets) = watch::channel(target.http.leader(0).to_owned());
    let (stop, stopped) = watch::channel(false);
    let identity = client.new_producer().await?;
    let steady_producer = SteadyProducer {
        target: target.clone(),
        identity,
        preferred_broker: targets,
        stopped,
        acknowledged: Arc::clone(&ack_times),
        recorder: Arc::clone(&recorder),
    };
    let mut producer = JoinSet::new();
    producer.spawn(steady_producer.run());
    let mut rounds = FailoverRunState {
        nodes,
        target: &target,
        ack_times: &ack_times,
        broker_tx,
        gaps: BTreeMap::new(),
    };
    let all_rounds = async {
        for round in 1..=args.times {
            for &fault in &args.fault {
                let progress = rounds.run_round(fault, client).await?;
                output.note(format!("{round:>4} of {}: {progress}", args.times));
            }
        }
        Ok::<(), Failure>(())
    };
    tokio::select! {
        result = all_rounds => result?,
        Some(joined) = producer.join_next() => return Err(producer_failure(joined)),
    }
    let gaps = rounds.gaps;
    let engine = rounds.nodes.engine().to_owned();
    stop.send_replace(true);
    let sent = match producer.join_next().await {
        Some(Ok(Ok(sent))) => sent,
        Some(joined) => return Err(producer_failure(joined)),
        None => 0,
    };
    output.note("reading all records back for verification");
    let (lost, duplicated) = count_anomalies(&target, sent).await?;
    Ok(FailoverReport {
        bench: "failover",
        version: env!("CARGO_PKG_VERSION"),
        brokers: target.http.brokers.len(),
        engine,
        round_trip_ms: nodes.round_trip_ms(),
        faults: gaps
            .into_iter()
            .map(|(fault, gaps)| AckGapDistribution::new(fault, gaps))
            .collect(),
        steady_ms: recorder.take().latency(),
        acknowledged: sent,
        lost,
        duplicated,
    })
}

/// Converts an unexpected exit of the producer into a failure. It should exit only when it is
/// stopped.
fn producer_failure(joined: Result<Result<u64, Failure>, tokio::task::JoinError>) -> Failure {
    match joined {
        Ok(Err(failure)) => failure,
        Ok(Ok(_)) => Failure::new(Exit::Failed, "the producer ended early"),
        Err(error) => Failure::new(Exit::Failed, format!("the producer ended: {error}")),
    }
}

impl FailoverRunState<'_> {
    /// Injects one fault into the leader, restores the node, and waits for leadership to return.
    /// Returns a progress line.
    async fn run_round(&mut self, fault: Fault, client: &Client) -> Result<String, Failure> {
        let leader =
            leader(client, self.target).await.ok_or_else(|| no_leader("before a fault"))?;
        let address = self.nodes.address(leader).unwrap_or_default();
        self.broker_tx.send_replace(address.clone());
        self.ack_times.clear();
        self.ack_times.wait_after(Instant::now() + STEADY_PERIOD, RECOVERY_TIMEOUT).await?;
        let others: Vec<String> =
            self.nodes.addresses().into_iter().filter(|other| *other != address).collect();
        // Query only the healthy nodes, because a paused node would not respond.
        let others = Client::new(&others, POLL_TIMEOUT);
        let fault_time = Instant::now();
        self.nodes.signal(leader, fault.signal());
        let leader_changed = async {
            let mut ticker = interval(POLL_INTERVAL);
            loop {
                ticker.tick().await;
                if self::leader(&others, self.target).await.is_some_and(|current| current != leader)
                {
                    return;
                }
            }
        };
        let result = timeout(RECOVERY_TIMEOUT, leader_changed).await;
        result.map_err(|_elapsed| no_leader("after a fault"))?;
        self.ack_times.wait_after(Instant::now() + STEADY_PERIOD, RECOVERY_TIMEOUT).await?;
        let gap = self
            .ack_times
            .longest_gap(fault_time, Instant::now())
            .ok_or_else(|| no_leader("after a fault"))?;
        if fault != Fault::Transfer {
            self.gaps.entry(fault).or_default().push(gap);
        }
        match fault {
            Fault::Kill | Fault::Terminate | Fault::Transfer => self.nodes.restart(leader).await?,
            Fault::Pause => self.nodes.signal(leader, Signal::CONT),
        }
        let failback = self.wait_for_failback(leader, &others).await?;
        self.nodes.wait_until_healthy(client).await?;
        let failback = match failback {
            Some(gap) => {
                self.gaps.entry(Fault::Transfer).or_default().push(gap);
                format!("; transfer back: {:.0} ms", ms(gap))
            }
            None => String::new(),
        };
        let fault_name = match fault {
            Fault::Transfer => Fault::Terminate.name(),
            Fault::Kill | Fault::Terminate | Fault::Pause => fault.name(),
        };
        Ok(format!("{fault_name} of node {leader}: {:.0} ms{failback}", ms(gap)))
    }

    /// Waits until the other nodes report `home` as the leader again, and returns the gap that the
    /// transfer caused.
    async fn wait_for_failback(
        &self,
        home: u64,
        others: &Client,
    ) -> Result<Option<Duration>, Failure> {
        self.ack_times.clear();
        let mut ticker = interval(POLL_INTERVAL);
        let start = Instant::now();
        let mut last_miss = None;
        loop {
            ticker.tick().await;
            let polled_at = Instant::now();
            if leader(others, self.target).await == Some(home) {
                break;
            }
            last_miss = Some(polled_at);
            if start.elapsed() > FAILBACK_TIMEOUT {
                return Ok(None);
            }
        }
        let observed_at = Instant::now();
        self.ack_times.wait_after(observed_at + STEADY_PERIOD, RECOVERY_TIMEOUT).await?;
        Ok(last_miss
            .and_then(|last| self.ack_times.longest_gap(last, observed_at + OBSERVATION_DELAY)))
    }
}

/// Returns the ID of the partition's current leader.
async fn leader(client: &Client, target: &Target) -> Option<u64> {
    client.describe(&target.topic).await.ok()?.partitions.first()?.leader
}

fn no_leader(when: &str) -> Failure {
    Failure::new(Exit::Unavailable, format!("no new leader within {RECOVERY_TIMEOUT:?} {when}"))
}

/// Returns how many of the first `sent` records are missing, and the number of duplicates.
async fn count_anomalies(target: &Target, sent: u64) -> Result<(u64, u64), Failure> {
    let mut seen: BTreeMap<u64, u64> = BTreeMap::new();
    readback::walk(target, 0, |item| {
        if let ReadbackItem::Record(value) = item {
            *seen.entry(record::parse_number(value).unwrap_or(u64::MAX)).or_default() += 1;
        }
    })
    .await?;
    let lost = (0..sent).filter(|number| !seen.contains_key(number)).count();
    let duplicated: u64 = seen.values().map(|copies| copies - 1).sum();
    Ok((u64::try_from(lost).unwrap_or(u64::MAX), duplicated))
}

impl Fault {
    const fn signal(self) -> Signal {
        match self {
            Self::Kill => Signal::KILL,
            Self::Terminate | Self::Transfer => Signal::TERM,
            Self::Pause => Signal::STOP,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill -9",
            Self::Terminate => "SIGTERM",
            Self::Pause => "pause (SIGSTOP)",
            Self::Transfer => "planned transfer",
        }
    }
}

impl AckGapDistribution {
    fn new(fault: Fault, mut gaps: Vec<Duration>) -> Self {
        gaps.sort_unstable();
        let percentile = |percent: usize| {
            let rank = (gaps.len() * percent).div_ceil(100).max(1) - 1;
            gaps.get(rank).copied().map_or(0.0, ms)
        };
        let p50_ms = percentile(50);
        let p90_ms = percentile(90);
        let max_ms = percentile(100);
        Self { fault, p50_ms, p90_ms, max_ms, gaps_ms: gaps.into_iter().map(ms).collect() }
    }
}

impl Comparable for FailoverReport {
    const SETTINGS: &'static [&'static str] = &["engine", "round_trip_ms", "brokers"];
    const FIGURES: &'static [&'static str] = &[
        "faults[fault].p50_ms",
        "faults[fault].p90_ms",
        "faults[fault].max_ms",
        "steady_ms.p50",
        "steady_ms.p99",
    ];

    fn render(&self) -> String {
        format!("{}\n\n{}", self.title(), self.format_results())
    }
}

impl FailoverReport {
    /// Returns a two-line description of the load and the cluster.
    pub(crate) fn title(&self) -> String {
        format!(
            "failover: one partition, one producer, one record per request; time from the last \
             acknowledgement before a fault to the first after it\n{} temporary nodes, engine={}{}",
            self.brokers,
            self.engine,
            round_trip::describe(self.round_trip_ms),
        )
    }

    /// Returns the result table and its notes.
    pub(crate) fn format_results(&self) -> String {
        let headers = ["FAULT", "COUNT", "p50 ms", "p90", "max"];
        let mut table = Table::new(headers).right_align([1, 2, 3, 4]);
        for AckGapDistribution { fault, p50_ms, p90_ms, max_ms, gaps_ms } in &self.faults {
            let count = gaps_ms.len().to_string();
            let [p50, p90, max] = [p50_ms, p90_ms, max_ms].map(|gap| format!("{gap:.0}"));
            table.row([fault.name().to_owned(), count, p50, p90, max]);
        }
        let steady = self.steady_ms.map_or_else(String::new, |steady| steady.summary());
        format!(
            "{}\n\nplanned transfer: the cluster transfers leadership back to a recovered node\n\
             latency of all requests: {steady}\n{} acknowledged, {} lost, {} duplicated",
            table.render(),
            Count(self.acknowledged),
            self.lost,
            self.duplicated,
        )
    }

    /// Fails if any record was lost or duplicated.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.lost == 0 && self.duplicated == 0 {
            return Ok(());
        }
        let Self { acknowledged, lost, duplicated, .. } = self;
        let reason = format!(
            "of {acknowledged} acknowledged records, {lost} were lost and {duplicated} were duplicated"
        );
        Err(Failure::new(Exit::Failed, reason))
    }

    /// Returns the name and the gaps of each kind of fault, for a bar chart.
    pub(crate) fn bars(&self) -> impl Iterator<Item = (&'static str, &[f64])> {
        self.faults.iter().map(|gaps| (gaps.fault.name(), gaps.gaps_ms.as_slice()))
    }
}

fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_gaps_are_reported_as_percentiles() {
        let gaps = (1..=10).rev().map(Duration::from_millis).collect();
        let gaps = AckGapDistribution::new(Fault::Kill, gaps);
        let round = |ms: f64| format!("{ms:.0}");
        assert_eq!([gaps.p50_ms, gaps.p90_ms, gaps.max_ms].map(round), ["5", "9", "10"]);
        let single = AckGapDistribution::new(Fault::Pause, vec![Duration::from_millis(7)]);
        assert_eq!([single.p50_ms, single.max_ms].map(round), ["7", "7"]);
    }
}
