//! `ottla backup create` and `verify`.

use super::site::{COMPACTED, Site, age_files, assert_copied, backup_dir, record_files};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_mirror_detect_that_a_recovery_replaced_records() {
    let (mut source, target) = tokio::join!(Site::start(3, &[]), Site::start(1, &[]));
    let (_dir, location) = backup_dir();
    source.run_ok("topic create t").await;
    source.produce("t", 0, "a=kept").await;
    source.cluster.wait_until_in_sync("t").await;
    source.cluster.kill(0);
    source.produce("t", 0, "a=lost b=lost").await;
    source.run_ok(&format!("backup create {location}")).await;
    target.run_ok(&source.mirror_command("--once")).await;
    source.recover().await;
    source.produce("t", 0, "a=new b=new c=new").await;

    let second = source.run_ok(&format!("backup create {location}")).await;
    assert!(second.stderr.contains("t-0 has lost records before offset 3"), "{second:?}");
    let before = target.topic("t").await;
    target.run_failing(&source.mirror_command("--once"), 5, "ottla recover").await;
    target.run_failing(&format!("backup restore {location}"), 5, "does not match its source").await;
    assert_eq!(target.topic("t").await, before);
    target.run_ok("topic delete t --yes").await;
    target.run_ok(&format!("backup restore {location}")).await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_key_stays_deleted_in_the_next_backup() {
    let (source, target) = Site::pair().await;
    let (_dir, location) = backup_dir();
    source.run_ok(&format!("topic create t {COMPACTED}")).await;
    source.produce("t", 0, "stay=1 ada=x").await;
    source.run_ok(&format!("backup create {location}")).await;
    target.run_ok(&format!("backup restore {location}")).await;
    source.produce("t", 0, "ada").await;
    source.wait_for_compaction("t", 0).await;
    source.run_ok(&format!("backup create {location}")).await;
    assert_eq!(
        source.run_ok(&format!("backup create {location}")).await.result["bytes_written"],
        0
    );

    // An incremental restore deletes the key, and a fresh restore never contains it.
    target.run_ok(&format!("backup restore {location}")).await;
    assert_copied(&source, &target, "t").await;
    target.run_ok("topic delete t --yes").await;
    target.run_ok(&format!("backup restore {location}")).await;
    assert_eq!(target.partition("t", 0).await.records, source.partition("t", 0).await.records);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_backup_is_neither_verified_nor_partly_restored() {
    let (source, target) = Site::pair().await;
    let (dir, location) = backup_dir();
    for topic in ["a", "b"] {
        source.run_ok(&format!("topic create {topic}")).await;
        source.produce(topic, 0, "k=1 k=2").await;
    }
    let name = source.run_ok(&format!("backup create {location}")).await.result["snapshot"].take();
    let verify = format!("backup verify {location}");
    let restore = format!("backup restore {location}");
    let file = record_files(dir.path()).pop().unwrap();
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[70] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    source.run_failing(&verify, 74, "checksum").await;
    target.run_failing(&restore, 74, "checksum").await;
    assert_eq!(target.get("/v1/topics").await["topics"], json!([]));

    let path = dir.path().join(format!("snapshots/{}.json", name.as_str().unwrap()));
    let mut snapshot: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    snapshot["topics"]["b"]["partitions"][0]["files"] = json!([]);
    // Without a checksum, as in the backups of earlier releases, only the content shows the damage.
    snapshot.as_object_mut().unwrap().remove("sha256").unwrap();
    std::fs::write(&path, snapshot.to_string()).unwrap();
    source.run_failing(&verify, 74, "no file covers").await;
    std::fs::write(&path, "{").unwrap();
    assert!(source.run_ok(&format!("backup list {location}")).await.result[0]["error"].is_string());

    source.run_ok(&format!("backup create {location}")).await;
    assert_eq!(source.run_ok(&verify).await.result["records"], 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_manifest_is_neither_verified_nor_restored() {
    let (source, target) = Site::pair().await;
    let (dir, location) = backup_dir();
    source.run_ok("topic create t -p 1").await;
    source.produce("t", 0, "k=1 k=2").await;
    let name = source.run_ok(&format!("backup create {location}")).await.result["snapshot"].take();
    let path = dir.path().join(format!("snapshots/{}.json", name.as_str().unwrap()));
    let intact = std::fs::read_to_string(&path).unwrap();
    let verify = format!("backup verify {location}");
    for (from, to) in [
        ("\"log_start\": 0", "\"log_start\": 1"),
        ("\"leader_epoch\"", "\"leader_epocx\""),
        ("\"version\": 2", "\"version\": 1"),
        ("\"sha256\"", "\"sha257\""),
    ] {
        assert!(intact.contains(from), "{from} is not in {intact}");
        std::fs::write(&path, intact.replacen(from, to, 1)).unwrap();
        source.run_failing(&verify, 74, "checksum").await;
        target.run_failing(&format!("backup restore {location}"), 74, "checksum").await;
    }
    assert_eq!(target.get("/v1/topics").await["topics"], json!([]));
    std::fs::write(&path, intact).unwrap();
    assert_eq!(source.run_ok(&verify).await.result["records"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_manifest_behind_a_subset_names_both_ways_past_it() {
    let source = Site::start(1, &[]).await;
    let (dir, location) = backup_dir();
    source.run_ok("topic create t -p 1").await;
    source.produce("t", 0, "k=1").await;
    let create = format!("backup create {location} --topics t");
    let older = source.run_ok(&create).await.result["snapshot"].take();
    let newest = source.run_ok(&create).await.result["snapshot"].take();
    let damaged = format!("snapshots/{}.json", older.as_str().unwrap());
    std::fs::write(dir.path().join(&damaged), "{").unwrap();

    let verify = format!("backup verify {location}");
    let selection = format!("--snapshot {}", newest.as_str().unwrap());
    let stderr = source.run_failing(&verify, 74, &selection).await.stderr;
    assert!(stderr.contains(&damaged), "{stderr}");
    assert_eq!(source.run_ok(&format!("{verify} {selection}")).await.result["records"], 1);
    std::fs::remove_file(dir.path().join(&damaged)).unwrap();
    assert_eq!(source.run_ok(&verify).await.result["snapshot"], newest);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_names_every_damaged_file_and_the_next_backup_replaces_them() {
    let source = Site::start(1, &[]).await;
    let (dir, location) = backup_dir();
    source.run_ok("topic create t -p 5").await;
    for partition in 0..5 {
        source.produce("t", partition, "k=1 k=2").await;
    }
    let (create, verify) =
        (format!("backup create {location}"), format!("backup verify {location}"));
    source.run_ok(&create).await;
    let files = record_files(dir.path());
    std::fs::write(&files[0], "short").unwrap();
    std::fs::remove_file(&files[1]).unwrap();
    for file in &files[2..4] {
        let mut bytes = std::fs::read(file).unwrap();
        bytes[70] ^= 1;
        std::fs::write(file, bytes).unwrap();
    }
    let stderr = source.run_failing(&verify, 74, "ottla backup create").await.stderr;
    let paths = files.iter().map(|file| file.strip_prefix(dir.path()).unwrap().to_str().unwrap());
    let named: Vec<bool> = paths.map(|path| stderr.contains(path)).collect();
    assert_eq!(named, [true, true, true, true, false], "{stderr}");

    source.run_ok(&create).await;
    assert_eq!(source.run_ok(&verify).await.result["records"], 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_backup_fails_and_prunes_nothing() {
    let (mut source, target) = tokio::join!(Site::start(3, &[]), Site::start(1, &[]));
    let (dir, location) = backup_dir();
    source.run_ok("topic create safe").await;
    source.run_ok("topic create single --replication-factor 1").await;
    source.produce("safe", 0, "k=1").await;
    source.produce("single", 0, "k=1").await;
    let complete_snapshot =
        source.run_ok(&format!("backup create {location}")).await.result["snapshot"].take();
    age_files(dir.path());
    let leader = source.cluster.leader("single", 0).await;
    source.cluster.kill(leader);
    source.produce("safe", 0, "k=2").await;

    source
        .run_failing(&format!("backup create {location} --keep 1 --timeout 10s"), 6, "single-0")
        .await;
    let listed = source.run_ok(&format!("backup list {location}")).await.result;
    assert_eq!(
        (&listed[0]["snapshot"], &listed[1]["is_complete"]),
        (&complete_snapshot, &json!(false))
    );
    let partial = format!("{location} --snapshot {}", listed[1]["snapshot"].as_str().unwrap());
    source.run_failing(&format!("backup verify {partial}"), 1, "single-0").await;
    target.run_failing(&format!("backup restore {partial}"), 5, "--allow-incomplete").await;
    target.run_ok(&format!("backup restore {partial} --topic safe")).await;
    assert_copied(&source, &target, "safe").await;

    // A backup with `--topics` counts as complete, and prunes only backups with the same pattern.
    source.run_ok(&format!("backup create {location} --topics safe --keep 1")).await;
    assert_eq!(
        source.run_ok(&format!("backup verify {location}")).await.result["snapshot"],
        complete_snapshot
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pruning_keeps_the_files_of_the_remaining_backups() {
    let source = Site::start(1, &[]).await;
    let (dir, location) = backup_dir();
    source.run_ok("topic create t").await;
    let mut names = Vec::new();
    for value in ["k=1", "k=2", "k=3"] {
        source.produce("t", 0, value).await;
        names.push(
            source.run_ok(&format!("backup create {location}")).await.result["snapshot"].take(),
        );
    }
    source.run_ok("topic trim t -p 0 --before 1 --yes").await;
    age_files(dir.path());
    let pruned = source.run_ok(&format!("backup create {location} --keep 1")).await.result;
    assert_eq!(pruned["removed"], json!(names), "each backup has a distinct name");
    assert_eq!(record_files(dir.path()).len(), 2);

    source.run_ok("topic delete t --yes").await;
    let empty = source.run_ok(&format!("backup create {location} --keep 1")).await;
    assert!(empty.stderr.contains("is kept, because the new one has no topics"), "{empty:?}");
    let kept_snapshot = pruned["snapshot"].as_str().unwrap();
    let verified =
        source.run_ok(&format!("backup verify {location} --snapshot {kept_snapshot}")).await;
    assert_eq!(verified.result["records"], 2);
    source.run_failing("backup create s3:/backups/prod", 2, "s3://BUCKET").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topic_and_group_churn_fails_no_command() {
    let (source, target) = Site::pair().await;
    let (_dir, location) = backup_dir();
    source.run_ok("topic create t").await;
    source.produce("t", 0, "k=1").await;
    let churn = async {
        for number in 0..u32::MAX {
            let name = format!("brief-{number}");
            source.call(&format!("PUT /v1/topics/{name}"), json!({})).await;
            source.produce(&name, 0, "k=1").await;
            source.commit("brief", &name, 0, 1).await;
            source.call("DELETE /v1/groups/brief?accept_loss=true", Value::Null).await;
            source.call(&format!("DELETE /v1/topics/{name}?accept_loss=true"), Value::Null).await;
        }
    };
    let commands = async {
        for _ in 0..6 {
            source.run_ok(&format!("backup create {location}")).await;
            source.run_ok(&format!("backup verify {location}")).await;
            source.run_ok("cluster export --offsets").await;
            target.run_ok(&source.mirror_command("--once")).await;
        }
    };
    tokio::select! {
        () = churn => unreachable!(),
        () = commands => {}
    }
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn frequent_backups_merge_their_short_files() {
    let (source, target) = Site::pair().await;
    let (dir, location) = backup_dir();
    source.run_ok("topic create t").await;
    for number in 0..10 {
        source.produce("t", 0, &format!("k={number}")).await;
        let transaction = json!({"records": [{"topic": "t", "value": number}]});
        source.call("POST /v1/transactions", transaction).await;
        source.run_ok(&format!("backup create {location} --keep 2")).await;
        // This restore is continued from the middle of a merged file.
        if number == 3 {
            target.run_ok(&format!("backup restore {location}")).await;
        }
    }
    assert_eq!(record_files(dir.path()).len(), 3, "the first eight files are one");
    assert_eq!(source.run_ok(&format!("backup verify {location}")).await.result["records"], 20);
    target.run_ok(&format!("backup restore {location}")).await;
    assert_copied(&source, &target, "t").await;
}
