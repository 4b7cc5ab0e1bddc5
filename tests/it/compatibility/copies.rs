//! Backups and mirrored topics that an earlier release wrote are restored and continued.

use super::capture::capture_target;
use super::data::unpack;
use super::deployment::{Binary, Deployment, Layout, release_dir};
use super::level_five::{YEAR_MS, avro_schema};
use crate::copies::site::{Site, assert_copied};
use crate::harness::records::now_ms;
use crate::harness::transactions::TransactionalProducer;
use crate::harness::{Cluster, Options, eventually};
use serde_json::json;
use std::path::Path;
use std::process::Command;

/// A backup of a cluster at level 7, which has a transaction in only one of its two partitions.
const SPLIT_BACKUP: &str = "unfinalized/backup.tar.zst";

/// The settings of a compacted topic in which one large record triggers compaction, in every
/// release.
const COMPACTED: &str =
    "-c cleanup.policy=compact -c segment.bytes=65536 -c min.cleanable.dirty.ratio=0";

/// Starts a node on the data of a fixture's `source` or `target`, or on none.
async fn start_site(binary: &Binary, archive: Option<(&[u8], &str)>) -> (Site, Deployment) {
    let deployment = Deployment::prepare(binary.clone(), Layout::ALL[0]);
    if let Some((archive, role)) = archive {
        unpack(&deployment, archive);
        std::fs::rename(deployment.data().join(role), &deployment.cluster.nodes[0].data).unwrap();
    }
    start_prepared(deployment).await
}

async fn start_prepared(mut deployment: Deployment) -> (Site, Deployment) {
    deployment.start().await;
    let unused = Cluster::prepare(Options::with_nodes(1));
    (Site { cluster: std::mem::replace(&mut deployment.cluster, unused) }, deployment)
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_mirrors_written_by_b5cbde0_can_be_continued() {
    assert_copies_continue("b5cbde0", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_mirrors_written_by_0ca5845a_can_be_continued() {
    assert_copies_continue("0ca5845a", 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_mirrors_written_by_e3ae931c_can_be_continued() {
    assert_copies_continue("e3ae931c", 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_mirrors_written_by_1acc75d7_can_be_continued() {
    assert_copies_continue("1acc75d7", 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_mirrors_written_by_5a6de9b2_can_be_continued() {
    assert_copies_continue("5a6de9b2", 7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_mirrors_written_by_23a17fc2_can_be_continued() {
    assert_copies_continue("23a17fc2", 8).await;
}

async fn has_level(site: &Site, level: u64) -> bool {
    site.get("/v1/cluster").await["feature_level"].as_u64() >= Some(level)
}

async fn assert_copies_continue(release: &str, level: u32) {
    let archive = std::fs::read(release_dir(release).join("copies.tar.zst")).unwrap();
    let ((source, _source_files), (target, _target_files), fresh) = tokio::join!(
        async { start_site(&Binary::current(), Some((&archive, "source"))).await },
        async { start_site(&Binary::current(), Some((&archive, "target"))).await },
        Site::start(1, &[]),
    );
    let backups = source.cluster.nodes[0].data.with_file_name("backups");
    let location = backups.display();
    assert_eq!(
        source.run_ok(&format!("backup list {location}")).await.result.as_array().unwrap().len(),
        2
    );
    source.run_ok(&format!("backup verify {location}")).await;
    let has_level_five = level >= 5;
    let has_transactions = source.topic("ledger").await.is_some();
    let has_moment = level >= 8;
    let flags = if has_moment {
        ""
    } else if has_level_five {
        // Such a backup records that it ends inside a transaction, which holds the offsets of
        // groups back.
        "--latest-offsets billing"
    } else if has_transactions {
        let restore = format!("backup restore {location}");
        fresh.run_failing(&restore, 5, "no transaction boundaries").await;
        "--accept-loss transactions"
    } else {
        ""
    };
    let restored = fresh.run_ok(&format!("backup restore {location} {flags}")).await;
    for topic in ["orders", "table"] {
        let original = source.topic(topic).await.unwrap();
        let copy = fresh.topic(topic).await.unwrap();
        assert_eq!(copy.content(), original.content(), "{topic}");
    }
    assert_eq!(fresh.topic("orders").await.unwrap().groups[&("billing".into(), 0)].0, 3);
    let lacks_boundaries = restored.plan_contains("no transaction boundaries");
    assert_eq!(lacks_boundaries, has_transactions && !has_level_five);
    if has_level_five {
        for copy in [&fresh, &target] {
            assert_eq!(copy.get("/schemas/ids/1").await, source.get("/schemas/ids/1").await);
            assert_eq!(copy.partition("jobs", 0).await, source.partition("jobs", 0).await);
        }
    }
    if has_transactions {
        assert_eq!(fresh.partition("ledger", 0).await.records[0]["value"], "committed");
        assert_eq!(fresh.get("/v1/queues/q").await["partitions"][0]["start_offset"], 1);
    }
    if level >= 6 {
        let listed = fresh.get("/v1/queues/q/scheduled").await;
        let has_job = |offset: u64| {
            listed["jobs"].as_array().unwrap().iter().any(|job| job["offset"] == offset)
        };
        let written_ms = fresh.partition("jobs", 0).await.records[0]["timestamp"].as_i64().unwrap();
        assert!(has_job(3) || now_ms() >= written_ms + YEAR_MS, "a job is lost: {listed}");
        assert!(!has_job(4), "the cancelled job is back: {listed}");
    }

    // The mirror continues before and after both clusters finish their upgrade.
    for finalized in [None, Some(&target), Some(&source)] {
        if let Some(site) = finalized {
            site.run_ok("cluster finalize").await;
        }
        source.produce("orders", 0, "k=new").await;
        source.produce("table", 0, "k=new").await;
        source.commit("billing", "orders", 0, 5).await;
        target.run_ok(&source.mirror_command("--once")).await;
        assert_copied(&source, &target, "orders").await;
        assert_copied(&source, &target, "table").await;
    }

    // A new backup goes to the same location, and continues the topics that the old one has
    // restored.
    source.run_ok(&format!("backup create {location} --keep 2")).await;
    let restore = format!("backup restore {location}");
    if has_moment {
        // The first restore has aborted the transaction that was open at the backup's moment.
        fresh.run_failing(&restore, 5, "copied in part and then aborted").await;
        fresh.run_ok("topic delete ledger --yes").await;
    }
    fresh.run_ok(&restore).await;
    assert_copied(&source, &fresh, "orders").await;
    assert_copied(&source, &fresh, "table").await;
    if has_transactions {
        assert_copied(&source, &target, "ledger").await;
        assert_copied(&source, &fresh, "ledger").await;
    }
}

/// Writes a committed and an aborted transaction to `ledger`, and a third one that spans the first
/// record of an open one. Returns the producer of the open one.
async fn write_transactions(source: &Site) -> TransactionalProducer {
    let mut producer = source.transactional_producer("app").await;
    let mut other = source.transactional_producer("other").await;
    producer.produce("ledger", 0, &["committed"]).await;
    producer.commit().await;
    producer.produce("ledger", 0, &["aborted"]).await;
    producer.abort().await;
    producer.produce("ledger", 0, &["debit"]).await;
    other.produce("ledger", 0, &["open"]).await;
    producer.produce("ledger", 0, &["credit"]).await;
    producer.commit().await;
    other
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes a fixture: tests/releases/capture runs it"]
async fn write_release_backup_and_mirror_fixtures() {
    let (release, binary) = capture_target();
    let ((mut source, _source_files), (mut target, _target_files)) =
        tokio::join!(start_site(&binary, None), start_site(&binary, None));
    let dir = tempfile::tempdir().unwrap();
    let run_release = |site: &Site, line: &str| {
        let mut command = binary.command();
        command.args(["--server", site.address()]).args(line.split_whitespace());
        assert!(command.status().unwrap().success(), "{line}");
    };
    let backup = format!("backup create {}", dir.path().join("backups").display());
    run_release(&source, "topic create orders -p 2 -c retention.ms=-1");
    run_release(&source, &format!("topic create table {COMPACTED}"));
    source.produce("orders", 0, "a=0 b=1 c=2").await;
    source.produce("orders", 1, "a=0").await;
    source.produce("table", 0, "stay=1 k=1").await;
    run_release(&source, "topic trim orders -p 0 --before 1 --yes");
    let mut open = None;
    if binary.has_flag("--transaction-timeout-max-ms") {
        run_release(&source, "topic create ledger -p 1 -c retention.ms=-1");
        run_release(&source, "topic create jobs -p 1 -c retention.ms=-1");
        run_release(&source, "queue create q -t jobs --lock 1h");
        open = Some(write_transactions(&source).await);
        source.produce("jobs", 0, "a=acknowledged b=locked c=unread").await;
        run_release(&source, &format!("queue ack q {}", source.receive_offset(0).await));
        source.receive_offset(1).await;
    }
    if binary.has_flag("--tier-location") {
        source.call("POST /subjects/orders-value/versions", avro_schema(&["cents"])).await;
        let job = json!({ "value": "scheduled", "deliver_at": now_ms() + YEAR_MS });
        source.call("POST /v1/topics/jobs/records", json!({ "records": [job] })).await;
    }
    if has_level(&source, 6).await {
        let job = json!({ "key": "d", "value": "cancelled", "deliver_at": now_ms() + YEAR_MS });
        source.call("POST /v1/topics/jobs/records", json!({ "records": [job] })).await;
        source.call("POST /v1/queues/q/scheduled/cancel", json!({ "key": "d" })).await;
    }
    run_release(&source, &backup);
    run_release(&target, &source.mirror_command("--once"));

    // The source moves on, and compacts away the last record of the mirrored table.
    source.produce("orders", 0, "d=3 e=4").await;
    source.commit("billing", "orders", 0, 3).await;
    source.produce("table", 0, "k=2").await;
    eventually("the table is compacted", async || {
        source.produce("table", 0, &format!("large={}", "x".repeat(40_000))).await;
        source.partition("table", 0).await.records.iter().all(|it| it["offset"] != 1).then_some(())
    })
    .await;
    eventually("the second backup has a distinct name", async || {
        run_release(&source, &backup);
        (std::fs::read_dir(dir.path().join("backups/snapshots")).unwrap().count() == 2)
            .then_some(())
    })
    .await;
    if let Some(producer) = &mut open {
        producer.commit().await;
        eventually("the marker is written", async || {
            let history = source.get("/v1/topics/ledger/partitions/0/history").await;
            (history["last_stable_offset"] == history["ends"]["high_watermark"]).then_some(())
        })
        .await;
    }

    for (site, role) in [(&mut source, "source"), (&mut target, "target")] {
        site.cluster.terminate(0).await;
        std::fs::rename(&site.cluster.nodes[0].data, dir.path().join(role)).unwrap();
    }
    let archive = pack(dir.path(), &["backups", "source", "target"]);
    std::fs::write(release_dir(&release).join("copies.tar.zst"), archive).unwrap();
}

fn pack(parent: &Path, folders: &[&str]) -> Vec<u8> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sparse", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    let tar = tar.args(folders).current_dir(parent).output().unwrap();
    assert!(tar.status.success(), "{tar:?}");
    zstd::encode_all(tar.stdout.as_slice(), 0).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_a_moment_that_splits_a_transaction_needs_consent() {
    let files = Deployment::prepare(Binary::current(), Layout::ALL[0]);
    unpack(&files, &std::fs::read(release_dir("23a17fc2").join(SPLIT_BACKUP)).unwrap());
    let target = Site::start(1, &[]).await;
    let restore = format!("backup restore {}", files.data().join("backups").display());
    target.run_failing(&restore, 5, "left out of t-1 may be present in other partitions").await;
    assert_eq!(target.topic("t").await, None);
    target.run_ok(&format!("{restore} --accept-loss transactions")).await;
    assert_eq!(target.visible("t", 0).await, "debit");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it writes a fixture: tests/releases/capture runs it"]
async fn write_release_split_backup() {
    let (release, binary) = capture_target();
    let mut deployment = Deployment::prepare(binary.clone(), Layout::ALL[0]);
    deployment.cluster.options.flags = ["--feature-level", "7"].map(String::from).into();
    let (source, _files) = start_prepared(deployment).await;
    source.call("PUT /v1/topics/t", json!({ "partitions": 2 })).await;
    let mut open = source.transactional_producer("open").await;
    open.produce("t", 1, &["open"]).await;
    let mut producer = source.transactional_producer("app").await;
    producer.produce("t", 0, &["debit"]).await;
    producer.produce("t", 1, &["credit"]).await;
    producer.commit().await;
    source.wait_for_end_offset("t", 0, 2).await;
    source.wait_for_end_offset("t", 1, 3).await;
    let dir = tempfile::tempdir().unwrap();
    let mut backup = binary.command();
    backup.args(["--server", source.address(), "backup", "create"]).arg(dir.path().join("backups"));
    assert!(backup.status().unwrap().success());
    let archive = pack(dir.path(), &["backups"]);
    std::fs::write(release_dir(&release).join(SPLIT_BACKUP), archive).unwrap();
}
