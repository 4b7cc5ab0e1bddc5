//! The `unattended` scenario: six brokers in three racks, with disks that are 70 % full, lose a
//! broker and then a rack, and get them back. Nobody intervenes.
//!
//! ```text
//!   disks       measures the file systems
//!   filler      the topic that fills the disks, and whose partitions are probed with writes
//!   placement   quorums, rack spread and balance, computed from the replica lists
//! ```

mod disks;
mod filler;
mod placement;

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use protocol::api::HealthReport;
use reqwest::Method;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{RunOutcome, Script, Settings, in_environment_of, print_progress, run_in};
use crate::cluster::{Cluster, ZONES, name_of, zone_of};
use crate::environment::Kind as EnvironmentKind;
use crate::fault::InjectionError;
use crate::history::{Detail, Fault, FaultStage, Kind, Operation, Process};
use crate::recorder::Recorder;
use crate::timeouts::ScaledDeadline;
pub(crate) use disks::LOW_DISK;
pub(super) use filler::Filler;
pub(crate) use placement::NARROW_SPREAD;
use placement::Placement;

/// The name of the scenario that [`run_unattended`] executes.
pub const UNATTENDED: &str = "unattended";

const NODES: u8 = 2 * ZONES;
/// The most operations per second, so that the workload alone cannot make a disk low.
const RATE_MAX: u32 = 30;
const REPAIR_AFTER: Duration = Duration::from_secs(5);
const BALANCE_EVERY: Duration = Duration::from_secs(2);
/// The time without a move after which an outage may end. Like the nodes' timers, it does not grow
/// with the load on the machine.
const QUIET_TIME: Duration = REPAIR_AFTER.saturating_mul(2);
/// How long the cluster may take to reach the goal of a phase.
const PHASE_TIMEOUT: Duration = Duration::from_mins(2);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Executes the `unattended` scenario. It has its own nodes, flags and faults, which replace those
/// of `settings`, and it limits the rate of the clients.
pub fn run_unattended(settings: &Settings) -> io::Result<RunOutcome> {
    if settings.environment != EnvironmentKind::Namespaces || settings.engine != "segment" {
        return Err(io::Error::other(format!(
            "{UNATTENDED} needs the segment engine, and the namespaces environment for its disks"
        )));
    }
    let flags = vec![
        format!("--repair-after-ms={}", REPAIR_AFTER.as_millis()),
        format!("--balance-every-ms={}", BALANCE_EVERY.as_millis()),
        format!("--disk-low-bytes={}", disks::LOW_BYTES),
        format!("--disk-reserve-bytes={}", disks::RESERVE_BYTES),
        format!("--segment-bytes={}", disks::SEGMENT_BYTES),
        "--coordinators=2".to_owned(),
    ];
    let rate = settings.rate.min(RATE_MAX);
    let settings = Settings { nodes: NODES, flags, rate, ..settings.clone() };
    in_environment_of(disks::VOLUME_BYTES, &settings, async |environment| {
        run_in(&settings, environment, Script::Unattended).await
    })
}

/// Injects the outages, and returns the first check that has failed, if any.
pub(super) async fn inject(
    cluster: &Cluster,
    recorder: &Recorder,
    filler: Filler,
    seed: u64,
) -> io::Result<Vec<String>> {
    let mut outages = Outages { cluster, recorder, filler, down: Vec::new() };
    let result = tokio::select! {
        result = Box::pin(outages.run(seed)) => result,
        result = disks::watch(cluster) => result,
    };
    match result {
        Ok(()) => Ok(Vec::new()),
        Err(InjectionError::Harness(error)) => Err(error),
        Err(failure) => {
            print_progress(recorder, &failure);
            Ok(vec![failure.to_string()])
        }
    }
}

/// Returns the broker that fails first, and the brokers that then fail with their rack. With an odd
/// seed, that is another rack than the first broker's, so half of the cluster is down.
fn victims(seed: u64) -> (u8, Vec<u8>) {
    let first = 1 + u8::try_from(seed / 2 % u64::from(NODES)).expect("it is less than NODES");
    let zone = zone_of(u64::from(first) + seed % 2);
    (first, (1..=NODES).filter(|id| *id != first && zone_of((*id).into()) == zone).collect())
}

struct Outages<'a> {
    cluster: &'a Cluster,
    recorder: &'a Recorder,
    filler: Filler,
    down: Vec<u8>,
}

impl Outages<'_> {
    async fn run(&mut self, seed: u64) -> Result<(), InjectionError> {
        let (first, rack) = victims(seed);
        let outages = [(1, "lose-broker", vec![first]), (2, "lose-rack", rack)];
        let start = self.settle("before the outages", |_| Ok(())).await?;
        for (id, name, nodes) in &outages {
            self.record(*id, name, nodes, FaultStage::Inject);
            for node in nodes {
                self.cluster.kill(*node).await?;
            }
            self.down.extend(nodes);
            let phase = format!("without brokers {:?}", self.down);
            // Require a repair in another rack, or the last phase would prove nothing. The other
            // broker in the rack of `first` has space for only some of its replicas.
            let is_repaired = |now: &Placement| {
                if now.replicas_on(first) < start.replicas_on(first) && !now.narrow().is_empty() {
                    return Ok(());
                }
                Err(format!("no replica of {} was repaired in another rack", name_of(first)))
            };
            self.settle(&phase, is_repaired).await?;
        }
        for (id, name, nodes) in &outages {
            for node in nodes {
                self.cluster.start(*node).await?;
            }
            self.record(*id, name, nodes, FaultStage::Heal);
        }
        self.down.clear();
        self.settle("after the outages", |now| now.check_balance(NODES)).await?;
        let records = self.filler.verify().await.map_err(InjectionError::Lasting)?;
        print_progress(self.recorder, format_args!("all {records} filler records are intact"));
        // The final phase stops the nodes one by one to read their disks, which must start no move.
        let frozen = json!({"repair-after-ms": "0", "balance-every-ms": "0"});
        let changed = self.cluster.admin.execute(Method::PATCH, "/v1/cluster/config", &frozen);
        changed.await.map_err(InjectionError::Lasting)
    }

    /// Probes the partitions until no replica moves any more and `goal` holds. If all brokers are
    /// up, the cluster must also be healthy and spread over the racks.
    async fn settle(
        &mut self,
        phase: &str,
        goal: impl Fn(&Placement) -> Result<(), String>,
    ) -> Result<Placement, InjectionError> {
        let failure = |reason| InjectionError::Lasting(format!("{phase}: {reason}"));
        let up: Vec<u8> = self.cluster.ids().filter(|id| !self.down.contains(id)).collect();
        let quiet_time = if self.down.is_empty() { BALANCE_EVERY } else { QUIET_TIME };
        let mut deadline = ScaledDeadline::after(PHASE_TIMEOUT);
        let mut moved_at = Instant::now();
        let mut last = Placement::default();
        for node in up.iter().copied().cycle() {
            let reached = match Placement::read(self.cluster, node).await {
                Ok(now) => {
                    let writable = now.writable(filler::TOPIC, &self.down);
                    self.filler.probe(node, &writable).await.map_err(failure)?;
                    if now != last || now.is_moving(&self.down) {
                        moved_at = Instant::now();
                    }
                    last = now;
                    if moved_at.elapsed() >= quiet_time {
                        self.check_quiet(node, &last).await.and_then(|()| goal(&last))
                    } else {
                        Err(format!("replicas are still moving: {}", last.describe_moves()))
                    }
                }
                Err(reason) => Err(reason),
            };
            match reached {
                Ok(()) => break,
                Err(reason) if deadline.is_expired() => return Err(failure(reason)),
                Err(_) => sleep(PROBE_INTERVAL).await,
            }
        }
        let used = disks::used_percent(self.cluster)?;
        let replicas: Vec<usize> = self.cluster.ids().map(|id| last.replicas_on(id)).collect();
        let writable = last.writable(filler::TOPIC, &self.down).len();
        let narrow = last.narrow().len();
        print_progress(
            self.recorder,
            format_args!(
                "{phase}: disks {used:?} % full, replicas {replicas:?}, {narrow} partitions in too \
                 few racks, {writable} filler partitions with a quorum"
            ),
        );
        Ok(last)
    }

    async fn check_quiet(&self, node: u8, placement: &Placement) -> Result<(), String> {
        self.filler.check_probes()?;
        if !self.down.is_empty() {
            return Ok(());
        }
        let health: HealthReport = self.cluster.admin.get(node, "/v1/cluster/health").await?;
        if !health.healthy {
            return Err(format!("the cluster is not healthy: {}", health.reasons.join("; ")));
        }
        placement.check_spread()?;
        // The HTTP API does not list the replicas of coordinators or the metadata voters.
        if let Some(warning) = health.warnings.iter().find(|it| it.contains("span fewer racks")) {
            return Err(format!("health warns: {warning}"));
        }
        self.cluster.admin.balanced(node).await
    }

    fn record(&self, id: u64, name: &str, nodes: &[u8], stage: FaultStage) {
        let mut effect = BTreeMap::new();
        if stage == FaultStage::Inject {
            effect.insert("processes_killed".to_owned(), nodes.iter().map(|_| 1).sum());
        }
        let nodes = nodes.iter().copied().map(name_of).collect();
        let fault = Fault { name: name.to_owned(), id, stage, nodes, effect, ..Fault::default() };
        self.recorder.record(
            Process::Nemesis,
            Kind::Info,
            Operation::Fault(fault),
            Detail::default(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_seed_loses_the_rack_of_the_first_broker_and_an_odd_seed_another() {
        assert_eq!(victims(0), (1, vec![4]));
        assert_eq!(victims(1), (1, vec![2, 5]));
        assert_eq!(victims(11), (6, vec![1, 4]));
    }
}
