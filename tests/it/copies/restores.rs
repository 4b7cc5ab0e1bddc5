//! `ottla backup restore`.

use super::site::{Site, assert_copied, directory};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_topic_keeps_its_settings_partitions_and_groups() {
    let ((source, target), (_dir, place)) = (Site::pair().await, directory());
    source.done("topic create t -p 2 -c retention.ms=200000").await;
    source.done("topic create other").await;
    source.produce("t", 0, "a=1 b=2 c=3").await;
    source.commit("g", ("t", 0), 3).await;
    target.done("topic create t -c retention.ms=-1").await;
    target.produce("t", 0, "own=1 own=2").await;
    target.commit("g", ("t", 0), 1).await;
    source.done(&format!("backup create {place}")).await;
    let before = target.topic("t").await;

    for flags in ["--dry-run", "", "--adopt t"] {
        target
            .refused(&format!("backup restore {place} {flags}"), 5, "t-0 does not match its source")
            .await;
    }
    assert_eq!(target.topic("other").await, None, "a restore is all or nothing");
    target.refused(&source.mirror("--dry-run"), 5, "t-0 does not match its source").await;
    assert_eq!(target.topic("other").await, None);
    target.refused(&source.mirror("--once"), 5, "t-0 does not match its source").await;
    assert_copied(&source, &target, "other").await;
    assert_eq!(target.topic("t").await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_has_the_settings_of_its_source_fitted_to_the_target() {
    let source = Site::start(3, &[]).await;
    let (_dir, place) = directory();
    source.done("topic create t -c min.insync.replicas=2").await;
    source.produce("t", 0, "k=1").await;
    source.commit("g", ("t", 0), 1).await;
    source.done(&format!("backup create {place}")).await;
    for level in ["1", "2"] {
        let flags = ["--new-topic-settings", "retention.ms=2000", "--feature-level", level];
        let target = Site::start(1, &flags).await;
        for command in [format!("backup restore {place}"), source.mirror("--once")] {
            let planned = target.done(&format!("{command} --dry-run")).await;
            assert_eq!(target.topic("t").await, None);
            let ran = target.done(&command).await;
            assert!(ran.plan.iter().all(|line| planned.plan.contains(line)), "{planned:?} {ran:?}");
            assert!(planned.plans("group"), "{planned:?}");
            for warning in ["1 replica instead of the source's 3", "min.insync.replicas is 1"] {
                assert!(ran.stderr.contains(warning), "{ran:?}");
            }
            let (original, copy) =
                (source.topic("t").await.unwrap(), target.topic("t").await.unwrap());
            assert_eq!(copy.config, json!({"min.insync.replicas": "1"}));
            assert_eq!((copy.partitions, copy.groups), (original.partitions, original.groups));
            target.done("topic delete t --yes").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_into_the_live_cluster_brings_back_only_what_is_missing() {
    let (live, (_dir, place)) = (Site::start(1, &[]).await, directory());
    for topic in ["lost", "kept"] {
        live.done(&format!("topic create {topic}")).await;
        live.produce(topic, 0, "k=1 k=2").await;
        live.commit("g", (topic, 0), 1).await;
    }
    live.done("config set log-level warn").await;
    live.done(&format!("backup create {place}")).await;
    let lost = live.topic("lost").await.unwrap();
    live.done("topic delete lost --yes").await;
    live.done("config set log-level error").await;
    live.done("topic alter kept -c retention.ms=-1").await;
    live.produce("kept", 0, "k=3").await;
    live.commit("g", ("kept", 0), 3).await;
    let kept = live.topic("kept").await;
    let log_level =
        async || live.done("cluster export").await.result["settings"]["log-level"].take();

    let ran = live.done(&format!("backup restore {place}")).await;
    assert!(ran.plans("--include settings"), "{ran:?}");
    let restored = live.topic("lost").await.unwrap();
    assert_eq!((restored.partitions, restored.groups), (lost.partitions, lost.groups));
    assert_eq!((live.topic("kept").await, log_level().await), (kept, json!("error")));

    live.done(&format!("backup restore {place} --rewind-groups --include settings")).await;
    assert_eq!(live.topic("kept").await.unwrap().groups[&("g".into(), 0)], (1, "at 1".into()));
    assert_eq!(log_level().await, "warn");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_ends_inside_a_batch_can_be_repeated_and_continued() {
    let ((source, target), (_dir, place)) = (Site::pair().await, directory());
    source.done("topic create t").await;
    let records: Vec<Value> =
        (0..10).map(|at| json!({"key": "k", "value": at, "timestamp": 1000 + at})).collect();
    source
        .call(
            "POST /v1/topics/t/partitions/0/records?compression=zstd",
            json!({"records": records}),
        )
        .await;
    source.done("topic trim t -p 0 --before 2").await;
    source.commit("g", ("t", 0), 9).await;
    source.done(&format!("backup create {place}")).await;

    for expected in [3, 0] {
        let ran = target.done(&format!("backup restore {place} --until 1005")).await;
        assert_eq!(ran.result["records"], expected);
    }
    let cut = target.topic("t").await.unwrap();
    assert_eq!(cut.partitions[0].records, source.partition("t", 0).await.records[..3]);
    assert_eq!(cut.groups[&("g".into(), 0)].0, 5);
    target.refused(&format!("backup restore {place} --until 1004"), 5, "ends at offset 5").await;
    target.done(&source.mirror("--once")).await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_carries_the_metadata_of_commits() {
    let ((source, target), (dir, _)) = (Site::pair().await, directory());
    source.done("topic create t").await;
    source.commit("g", ("t", 0), 0).await;
    let file = dir.path().join("cluster.json");
    std::fs::write(&file, source.done("cluster export --offsets").await.result.to_string())
        .unwrap();
    target.done(&format!("cluster apply {}", file.display())).await;
    assert_copied(&source, &target, "t").await;
}
