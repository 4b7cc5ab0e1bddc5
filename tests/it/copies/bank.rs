//! Transfers run during backups and failovers, while leaders are killed. Every copy has each
//! transfer in both ledgers or in neither, and the offsets of exactly those transfers.

use super::site::{CommandOutput, Site, backup_dir};
use crate::harness::cli::ottla;
use crate::harness::eventually;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;

const TELLERS: u64 = 6;
const PARTITIONS: usize = 3;
/// The length of the input, and so the most transfers of one teller.
const ORDERS: u64 = 20_000;
const RETRY_DELAY: Duration = Duration::from_millis(20);
const LEDGERS: [&str; 2] = ["debits", "credits"];

/// A cluster of three nodes, in which tellers turn orders into transfers until this is dropped.
struct Bank {
    site: Site,
    /// The number of acknowledged transfers.
    transfers: Arc<AtomicU64>,
    _tellers: JoinSet<()>,
}

impl Bank {
    async fn open() -> Self {
        let site = Site::start(3, &[]).await;
        for ledger in LEDGERS {
            site.run_ok(&format!("topic create {ledger} -p {PARTITIONS}")).await;
        }
        site.run_ok("topic create orders -p 1").await;
        for _ in 0..ORDERS / 1000 {
            let records = json!({ "records": vec![json!({ "value": 0 }); 1000] });
            site.call("POST /v1/topics/orders/partitions/0/records", records).await;
        }
        let (transfers, mut tellers) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
        for teller in 0..TELLERS {
            let urls = (0..3).map(|node| site.cluster.url(node, "/v1/transactions")).collect();
            tellers.spawn(transfer(teller, urls, Arc::clone(&transfers)));
        }
        Self { site, transfers, _tellers: tellers }
    }

    fn addresses(&self) -> String {
        self.site.cluster.http_addresses().join(",")
    }

    /// Waits for more transfers, and returns the number of all that were acknowledged.
    async fn work(&self) -> u64 {
        let wanted = self.transfers.load(Ordering::Relaxed) + 5 * TELLERS;
        eventually("the tellers make transfers", async || {
            Some(self.transfers.load(Ordering::Relaxed)).filter(|count| *count >= wanted)
        })
        .await
    }

    /// Kills the leader of a partition, and restarts it once transfers continue without it.
    async fn kill_leader(&mut self, partition: usize) {
        self.site.cluster.wait_until_in_sync("debits").await;
        let leader = self.site.cluster.leader("debits", partition).await;
        self.site.cluster.kill(leader);
        self.work().await;
        self.site.cluster.start_node(leader);
    }
}

/// Commits each transfer together with the offset of its order.
async fn transfer(teller: u64, urls: Vec<String>, transfers: Arc<AtomicU64>) {
    let (client, mut node) = (reqwest::Client::new(), usize::try_from(teller).unwrap());
    for order in 0..ORDERS {
        let entry = |topic| json!({ "topic": topic, "key": format!("{topic}{order}"), "value": [teller, order] });
        let body = json!({
            "records": LEDGERS.map(entry),
            "group": format!("teller-{teller}"),
            "offsets": [{ "topic": "orders", "partition": 0, "offset": order + 1 }],
        });
        loop {
            let request = client.post(&urls[node % urls.len()]).json(&body);
            let response = request.header("idempotency-key", format!("{teller}-{order}")).send();
            if response.await.is_ok_and(|response| response.status().is_success()) {
                break;
            }
            node += 1;
            tokio::time::sleep(RETRY_DELAY).await;
        }
        transfers.fetch_add(1, Ordering::Relaxed);
    }
}

/// Repeats a backup until it is complete. One without a moment fails, as during an election.
async fn back_up(addresses: &str, path: &str) -> Value {
    let output = eventually("a backup is complete", async || {
        let mut command = ottla();
        command.args(["--server", addresses, "--format", "json", "backup", "create", path]);
        Some(CommandOutput::capture(command).await).filter(|output| output.code == 0)
    })
    .await;
    assert!(output.result["moment"].is_string(), "{output:?}");
    output.result
}

/// Checks the ledgers of a copy against its offsets, and returns its number of transfers.
async fn audit(copy: &Site) -> u64 {
    eventually("the unfinished transactions are aborted", async || {
        (copy.get("/v1/held-back").await["partitions"] == json!([])).then_some(())
    })
    .await;
    let mut expected = Vec::new();
    for teller in 0..TELLERS {
        let line = format!("GET /v1/groups/teller-{teller}/offsets");
        let offsets = copy.send(&line, Value::Null).await.1;
        let next = offsets["offsets"][0]["offset"].as_u64().unwrap_or(0);
        expected.extend((0..next).map(|order| (teller, order)));
    }
    for ledger in LEDGERS {
        let mut entries: Vec<(u64, u64)> = Vec::new();
        for partition in 0..PARTITIONS {
            let records = copy.partition(ledger, partition).await.records;
            let values = records.iter().map(|record| record["value"].as_str().unwrap());
            entries.extend(values.map(|value| serde_json::from_str::<(u64, u64)>(value).unwrap()));
        }
        entries.sort_unstable();
        let extra: Vec<_> = entries.iter().filter(|it| !expected.contains(it)).collect();
        let missing: Vec<_> = expected.iter().filter(|it| !entries.contains(it)).collect();
        assert!(
            entries == expected,
            "a transfer is split: {ledger} has {extra:?}, not {missing:?}"
        );
    }
    expected.len() as u64
}

#[tokio::test(flavor = "multi_thread")]
async fn every_backup_has_whole_transfers() {
    let mut bank = Bank::open().await;
    let (_dir, path) = backup_dir();
    let addresses = bank.addresses();
    let mut backups = Vec::new();
    for round in 0..2 * PARTITIONS {
        let acknowledged = bank.work().await;
        let backup = back_up(&addresses, &path);
        let failure = async {
            if round % 2 == 1 {
                bank.kill_leader(round / 2).await;
            }
        };
        let backup = tokio::join!(backup, failure).0;
        backups.push((backup["snapshot"].as_str().unwrap().to_owned(), acknowledged));
    }
    drop(bank);
    for (name, acknowledged) in backups {
        let copy = Site::start(1, &[]).await;
        copy.run_ok(&format!("backup restore {path} --snapshot {name}")).await;
        assert!(audit(&copy).await >= acknowledged, "{name} lacks acknowledged transfers");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_a_time_has_whole_transfers() {
    let bank = Bank::open().await;
    let (_dir, path) = backup_dir();
    let acknowledged = bank.work().await;
    back_up(&bank.addresses(), &path).await;
    bank.work().await;
    let until = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    bank.work().await;
    back_up(&bank.addresses(), &path).await;
    drop(bank);
    let copy = Site::start(1, &[]).await;
    let restored = copy.run_ok(&format!("backup restore {path} --until {until}")).await;
    assert!(restored.plan_contains("the restore goes back to"), "{restored:?}");
    assert!(audit(&copy).await >= acknowledged);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_has_whole_transfers() {
    let mut bank = Bank::open().await;
    let mut copies = Vec::new();
    for _ in 0..2 {
        let copy = Site::start(1, &[]).await;
        let mirror = copy.spawn(&format!("mirror --from {}", bank.addresses()));
        copies.push((copy, mirror));
    }
    // The first copy is promoted while the source works, and the second after its loss.
    for (round, (copy, _mirror)) in copies.iter().enumerate() {
        bank.kill_leader(round).await;
        let position = async |site: &Site| {
            let offsets = site.send("GET /v1/groups/teller-0/offsets", Value::Null).await.1;
            offsets["offsets"][0]["offset"].as_u64()
        };
        let reached = eventually("the teller has begun", async || position(copy).await).await;
        eventually("the mirror advances", async || {
            position(copy).await.filter(|offset| *offset > reached)
        })
        .await;
        if round == 1 {
            (0..3).for_each(|node| bank.site.cluster.kill(node));
        }
        let stderr = copy.run_ok("mirror promote --force").await.stderr;
        assert!(stderr.contains("transactions and group offsets are those of"), "{stderr}");
        assert!(audit(copy).await > reached);
    }
}
