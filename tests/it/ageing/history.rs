//! Compresses years of use into minutes, and compares a node's footprint at one age and at ten
//! times that age. The live data is the same at both.

use super::{SEGMENT_BYTES, large_value, post_once, produce_once};
use crate::harness::http::{Client, metric_value};
use crate::harness::{Cluster, Options, eventually};
use crate::security::secured::{
    admin_credentials, client, create_security_dir, run_with_credentials, start_secured_node,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The rounds of the young cluster. A backup and the replacement of a broker follow each such
/// period.
const PERIOD_ROUNDS: u64 = 30;
const PERIODS: u64 = 10;
const ROUND_RECORDS: u64 = 10;
/// The number of records that trims leave in the topic of events.
const LIVE_RECORDS: u64 = 100;
const KEYS: u64 = 10;
/// A state store below 8 MiB is never rewritten, so it keeps the space that it has freed. Half as
/// much again as this floor is that size.
const STATE_BYTES_FLOOR: u64 = (8 << 20) * 2 / 3;
/// The time over which the use of the processor is measured.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// A secured cluster whose first node stays, while the third is replaced again and again.
struct AgeingCluster {
    cluster: Cluster,
    security: PathBuf,
    backups: tempfile::TempDir,
    rounds: u64,
    /// The index of the node that is replaced next.
    replaced: usize,
}

#[derive(Debug)]
struct Footprint {
    start: Duration,
    memory_bytes: u64,
    open_files: u64,
    state_bytes: u64,
    backup_files: u64,
    idle_cpu_percent: f64,
}

impl AgeingCluster {
    async fn start() -> Self {
        let options = Options::three("segment").with_flag("--segment-bytes", SEGMENT_BYTES);
        let mut cluster = Cluster::prepare(options.with_flag("--retention-check-ms", 200));
        let security = create_security_dir(&cluster, Uuid::new_v4());
        for index in 0..3 {
            start_secured_node(&mut cluster, index, &security, &[]);
        }
        let (name, password) = admin_credentials(&security);
        cluster.client = client(&security, Some((&name, &password)));
        cluster.scheme = "https";
        cluster.wait_until_healthy().await;
        cluster.create_topic("events", 1, json!({})).await;
        let compacted = json!({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"});
        cluster.create_topic("totals", 1, compacted).await;
        cluster.http(0).call("PUT /v1/users/job", &json!({"password": "a-test-password"})).await;
        Self { cluster, security, backups: tempfile::tempdir().unwrap(), rounds: 0, replaced: 2 }
    }

    async fn run(&self, line: &str) -> Value {
        let admin = self.security.join("admin.password");
        let args: Vec<&str> = line.split(' ').collect();
        let output = run_with_credentials(&self.cluster, &self.security, &admin, &args).await;
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    async fn live_one_period(&mut self) {
        for _ in 0..PERIOD_ROUNDS {
            churn(&self.cluster.http(0), self.rounds).await;
            self.rounds += 1;
        }
        let location = self.backups.path().display().to_string();
        self.run(&format!("backup create {location} --keep 2 --include users")).await;

        let index = self.cluster.add_node();
        let (id, dir) = (index + 1, self.security.display().to_string());
        let (host, _port) = self.cluster.nodes[index].http.rsplit_once(':').unwrap();
        self.run(&format!("security issue {dir} --node {id}={host}")).await;
        start_secured_node(&mut self.cluster, index, &self.security, &[]);
        eventually("the new broker is ready", async || self.cluster.get(index, "/readyz").await)
            .await;
        self.run(&format!("broker decommission {} --wait --yes", self.replaced + 1)).await;
        self.cluster.kill(self.replaced);
        self.replaced = index;
    }

    /// Restarts the first node, and measures it.
    async fn footprint(&mut self) -> Footprint {
        self.cluster.terminate(0).await;
        let started = Instant::now();
        start_secured_node(&mut self.cluster, 0, &self.security, &[]);
        eventually("the node is ready", async || self.cluster.get(0, "/readyz").await).await;
        let start = started.elapsed();
        self.cluster.wait_until_in_sync("events").await;
        let node = self.cluster.http(0);
        let cpu_seconds = |metrics: &str| -> f64 {
            let line = metrics.lines().find_map(|it| it.strip_prefix("process_cpu_seconds_total "));
            line.unwrap().parse().unwrap()
        };
        let before = cpu_seconds(&node.metrics().await);
        tokio::time::sleep(IDLE_TIME).await;
        let metrics = node.metrics().await;
        Footprint {
            start,
            memory_bytes: metric_value(&metrics, "process_resident_memory_bytes"),
            open_files: metric_value(&metrics, "process_open_fds"),
            state_bytes: metric_value(&metrics, "ottla_storage_state_bytes"),
            backup_files: crate::copies::site::record_files(self.backups.path()).len() as u64,
            idle_cpu_percent: (cpu_seconds(&metrics) - before) * 100.0 / IDLE_TIME.as_secs_f64(),
        }
    }

    async fn verify(&self) {
        let end = self.rounds * ROUND_RECORDS;
        let events = (end - LIVE_RECORDS..end).map(|offset| (offset, large_value(offset)));
        assert!(self.cluster.read_all(0, "events", 0).await == events.collect::<Vec<_>>());
        let totals = self.cluster.read_all(0, "totals", 0).await;
        let numbers = totals.iter().map(|(_, value)| value.parse::<u64>().unwrap());
        let latest: BTreeMap<u64, u64> = numbers.map(|number| (number % KEYS, number)).collect();
        assert!(latest.values().copied().eq(end - KEYS..end), "{latest:?}");
        self.run(&format!("backup verify {}", self.backups.path().display())).await;
        eventually("the expired tokens are gone", async || {
            let credentials = self.cluster.get(0, "/v1/credentials").await?;
            (credentials["users"]["job"]["tokens"] == json!([])).then_some(())
        })
        .await;
    }
}

/// Uses everything once, and leaves the live data at its size.
async fn churn(node: &Client, round: u64) {
    let end = (round + 1) * ROUND_RECORDS;
    for number in end - ROUND_RECORDS..end {
        let key = format!("event-{number}");
        assert_eq!(produce_once(node, "events", &key, &large_value(number)).await, number);
        let total = json!({"topic": "totals", "key": (number % KEYS).to_string(), "value": number});
        post_once(node, "/v1/transactions", &key, &json!({"records": [total]})).await;
    }
    let trim = json!({"offset": end.saturating_sub(LIVE_RECORDS)});
    let offsets = json!({"offsets": [{"topic": "events", "partition": 0, "offset": end}]});
    let name = format!("short-lived-{round}");
    for (line, body) in [
        ("POST /v1/topics/events/partitions/0/trim?accept_loss=true".to_owned(), trim),
        ("POST /v1/producers".to_owned(), Value::Null),
        ("POST /v1/users/job/tokens".to_owned(), json!({"name": name, "expires_in_seconds": 1})),
        (format!("PUT /v1/topics/{name}"), json!({"partitions": 1})),
        (format!("PUT /v1/groups/{name}/offsets"), offsets),
        (format!("DELETE /v1/groups/{name}"), Value::Null),
        (format!("PUT /v1/queues/q-{name}"), json!({"topics": ["events"], "start": "earliest"})),
        // Without a wait, a receive that finds no leader fails at once.
        (format!("POST /v1/queues/q-{name}/receive"), json!({"max": 1, "wait_ms": 20_000})),
        (format!("DELETE /v1/queues/q-{name}?accept_loss=true"), Value::Null),
        (format!("DELETE /v1/topics/{name}"), Value::Null),
    ] {
        node.call(&line, &body).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; run by `.ci/nightly ageing`"]
async fn ten_times_the_history_costs_no_more_than_half_as_much_again() {
    let mut cluster = AgeingCluster::start().await;
    cluster.live_one_period().await;
    let young = cluster.footprint().await;
    cluster.verify().await;
    for _ in 1..PERIODS {
        cluster.live_one_period().await;
    }
    let old = cluster.footprint().await;
    cluster.verify().await;

    // Times are only reported, because they depend on the machine's other work.
    for (age, footprint) in [("young", &young), ("old", &old)] {
        eprintln!(
            "{age}: ready in {:.2?}, idle at {:.1} % CPU; {footprint:?}",
            footprint.start, footprint.idle_cpu_percent
        );
    }
    let sizes = |footprint: &Footprint| {
        [footprint.memory_bytes, footprint.open_files, footprint.state_bytes.max(STATE_BYTES_FLOOR)]
    };
    for (young_size, old_size) in sizes(&young).into_iter().zip(sizes(&old)) {
        assert!(2 * old_size <= 3 * young_size, "{young:?} has become {old:?}");
    }
    // The old cluster keeps two backups, and the young one has only one.
    assert!(old.backup_files <= 3 * young.backup_files, "{young:?} has become {old:?}");
}
