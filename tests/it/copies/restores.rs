//! `ottla backup restore`.

use super::site::{Site, assert_copied, backup_dir};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_topic_keeps_its_settings_partitions_and_groups() {
    let (source, target) = Site::pair().await;
    let (_dir, location) = backup_dir();
    source.run_ok("topic create t -p 2 -c retention.ms=200000").await;
    source.run_ok("topic create other").await;
    source.produce("t", 0, "a=1 b=2 c=3").await;
    source.commit("g", "t", 0, 3).await;
    target.run_ok("topic create t -c retention.ms=-1").await;
    target.produce("t", 0, "own=1 own=2").await;
    target.commit("g", "t", 0, 1).await;
    source.run_ok(&format!("backup create {location}")).await;
    let before = target.topic("t").await;

    for flags in ["--dry-run", "", "--adopt t"] {
        target
            .run_failing(
                &format!("backup restore {location} {flags}"),
                5,
                "t-0 does not match its source",
            )
            .await;
    }
    assert_eq!(target.topic("other").await, None, "a restore is all or nothing");
    target
        .run_failing(&source.mirror_command("--dry-run"), 5, "t-0 does not match its source")
        .await;
    assert_eq!(target.topic("other").await, None);
    target.run_failing(&source.mirror_command("--once"), 5, "t-0 does not match its source").await;
    assert_copied(&source, &target, "other").await;
    assert_eq!(target.topic("t").await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_reports_the_trimmed_records_that_it_cannot_put_back() {
    let site = Site::start(1, &[]).await;
    let (_dir, location) = backup_dir();
    site.run_ok("topic create t").await;
    site.produce("t", 0, "a=1 b=2 c=3").await;
    site.run_ok(&format!("backup create {location}")).await;
    site.run_ok("topic trim t -p 0 --before 2 --yes").await;
    let (restore, offsets) =
        (format!("backup restore {location}"), "offsets 0 to 1 of partition 0");

    let output = format!("{:?}", site.run_ok(&restore).await);
    assert!(output.contains(offsets) && !output.contains("lost no records"), "{output}");
    site.run_failing(&format!("{restore} --topic t"), 5, offsets).await;
    site.run_ok(&format!("{restore} --topic t --as old")).await;
    assert_eq!(site.partition("old", 0).await.records.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_adapts_the_source_settings_to_the_target() {
    let source = Site::start(3, &[]).await;
    let (_dir, location) = backup_dir();
    source.run_ok("topic create t -c min.insync.replicas=2").await;
    source.produce("t", 0, "k=1").await;
    source.commit("g", "t", 0, 1).await;
    source.run_ok(&format!("backup create {location}")).await;
    let flags = ["--new-topic-settings", "retention.ms=2000"];
    let target = Site::start(1, &flags).await;
    for command in [format!("backup restore {location}"), source.mirror_command("--once")] {
        let planned = target.run_ok(&format!("{command} --dry-run")).await;
        assert_eq!(target.topic("t").await, None);
        let output = target.run_ok(&command).await;
        assert!(
            output.plan.iter().all(|line| planned.plan.contains(line)),
            "{planned:?} {output:?}"
        );
        assert!(planned.plan_contains("group"), "{planned:?}");
        for warning in ["1 replica instead of the source's 3", "min.insync.replicas is 1"] {
            assert!(output.stderr.contains(warning), "{output:?}");
        }
        let original = source.topic("t").await.unwrap();
        let copy = target.topic("t").await.unwrap();
        assert_eq!(copy.config, json!({"min.insync.replicas": "1"}));
        assert_eq!((copy.partitions, copy.groups), (original.partitions, original.groups));
        target.run_ok("topic delete t --yes").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_into_the_live_cluster_restores_only_missing_data() {
    let live = Site::start(1, &[]).await;
    let (_dir, location) = backup_dir();
    for topic in ["lost", "kept"] {
        live.run_ok(&format!("topic create {topic}")).await;
        live.produce(topic, 0, "k=1 k=2").await;
        live.commit("g", topic, 0, 1).await;
    }
    live.run_ok("config set log-level warn").await;
    live.run_ok(&format!("backup create {location}")).await;
    let lost = live.topic("lost").await.unwrap();
    live.run_ok("topic delete lost --yes").await;
    live.run_ok("config set log-level error").await;
    live.run_ok("topic alter kept -c retention.ms=-1").await;
    live.produce("kept", 0, "k=3").await;
    live.commit("g", "kept", 0, 3).await;
    let kept = live.topic("kept").await;
    let log_level =
        async || live.run_ok("cluster export").await.result["settings"]["log-level"].take();

    let output = live.run_ok(&format!("backup restore {location}")).await;
    assert!(output.plan_contains("--include settings"), "{output:?}");
    let restored = live.topic("lost").await.unwrap();
    assert_eq!((restored.partitions, restored.groups), (lost.partitions, lost.groups));
    assert_eq!((live.topic("kept").await, log_level().await), (kept, json!("error")));

    live.run_ok(&format!("backup restore {location} --rewind-groups --include settings")).await;
    assert_eq!(live.topic("kept").await.unwrap().groups[&("g".into(), 0)], (1, "at 1".into()));
    assert_eq!(log_level().await, "warn");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_ends_inside_a_batch_can_be_repeated_and_continued() {
    let (source, target) = Site::pair().await;
    let (_dir, location) = backup_dir();
    source.run_ok("topic create t").await;
    let records: Vec<Value> = (0..10)
        .map(|index| json!({"key": "k", "value": index, "timestamp": 1000 + index}))
        .collect();
    source
        .call(
            "POST /v1/topics/t/partitions/0/records?compression=zstd",
            json!({"records": records}),
        )
        .await;
    source.run_ok("topic trim t -p 0 --before 2 --yes").await;
    source.commit("g", "t", 0, 9).await;
    source.run_ok(&format!("backup create {location}")).await;

    for expected in [3, 0] {
        let ran = target
            .run_ok(&format!("backup restore {location} --until 1970-01-01T00:00:01.005Z"))
            .await;
        assert_eq!(ran.result["records"], expected);
    }
    let partial = target.topic("t").await.unwrap();
    assert_eq!(partial.partitions[0].records, source.partition("t", 0).await.records[..3]);
    assert_eq!(partial.groups[&("g".into(), 0)].0, 5);
    target
        .run_failing(
            &format!("backup restore {location} --until 1970-01-01T00:00:01.004Z"),
            5,
            "ends at offset 5",
        )
        .await;
    target.run_ok(&source.mirror_command("--once")).await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_advances_only_the_groups_and_queues_that_nobody_has_rewound() {
    let (source, target) = Site::pair().await;
    let (_dir, location) = backup_dir();
    let restore = format!("backup restore {location}");
    let back_up_at = async |offset: u64| {
        source.produce("t", 0, "a=1 b=2 c=3").await;
        source.commit("g", "t", 0, offset).await;
        source.run_ok(&format!("queue reset q --to {offset} --execute --yes")).await;
        source.run_ok(&format!("backup create {location}")).await;
    };
    let positions = async || {
        let group = target.get("/v1/groups/g/offsets").await["offsets"][0]["offset"].take();
        [group, target.get("/v1/queues/q").await["partitions"][0]["start_offset"].take()]
    };
    source.run_ok("topic create t -p 1").await;
    source.run_ok("queue create q -t t").await;
    for offset in [1, 4] {
        back_up_at(offset).await;
        target.run_ok(&restore).await;
        assert_eq!(positions().await, [offset; 2]);
    }

    // Offset 1 is the position in the first backup, which the target has since moved past.
    target.commit("g", "t", 0, 1).await;
    target.run_ok("queue reset q --to 1 --execute --yes").await;
    for is_newer in [false, true] {
        if is_newer {
            back_up_at(7).await;
        }
        target.run_failing(&restore, 5, "group g, queue q").await;
        assert_eq!(target.partition("t", 0).await.end, 6);
        let kept = target.run_ok(&format!("{restore} --accept-loss offsets")).await;
        assert!(kept.plan_contains("group g keeps its position"), "{kept:?}");
        assert_eq!(positions().await, [1; 2]);
    }
    target.run_ok(&format!("{restore} --rewind-groups")).await;
    assert_eq!(positions().await, [7; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_does_not_bring_back_a_group_that_was_deleted_in_the_target() {
    let (source, target) = Site::pair().await;
    let (_dir, location) = backup_dir();
    let restore = format!("backup restore {location}");
    let back_up_at = async |offset: u64| {
        source.produce("t", 0, "a=1 b=2 c=3").await;
        source.commit("g", "t", 0, offset).await;
        source.run_ok(&format!("backup create {location}")).await;
    };
    source.run_ok("topic create t -p 1").await;
    back_up_at(2).await;
    target.run_ok(&restore).await;
    target.call("DELETE /v1/groups/g?accept_loss=true", Value::Null).await;

    target.run_failing(&restore, 5, "group g").await;
    back_up_at(5).await;
    target.run_failing(&restore, 5, "group g").await;
    target.run_ok(&format!("{restore} --rewind-groups")).await;
    assert_eq!(target.get("/v1/groups/g/offsets").await["offsets"][0]["offset"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_carries_the_metadata_of_commits() {
    let (source, target) = Site::pair().await;
    let (dir, _) = backup_dir();
    source.run_ok("topic create t").await;
    source.commit("g", "t", 0, 0).await;
    let file = dir.path().join("cluster.json");
    std::fs::write(&file, source.run_ok("cluster export --offsets").await.result.to_string())
        .unwrap();
    target.run_ok(&format!("cluster apply {}", file.display())).await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_above_the_request_limit_is_refused_before_any_change() {
    let (source, target) =
        tokio::join!(Site::start(1, &[]), Site::start(1, &["--http-body-bytes-max=100000"]));
    let (_dir, location) = backup_dir();
    for (topic, sizes) in [("large", [1, 200_000, 1]), ("small", [60_000; 3])] {
        source.run_ok(&format!("topic create {topic}")).await;
        let line = format!("POST /v1/topics/{topic}/partitions/0/records?compression=none");
        for bytes in sizes {
            source.call(&line, json!({"records": [{"value": "v".repeat(bytes)}]})).await;
        }
    }
    source.run_ok(&format!("backup create {location}")).await;
    for flags in ["", "--dry-run", "--until 2100-01-01T00:00:00Z"] {
        let restore = format!("backup restore {location} {flags}");
        target.run_failing(&restore, 5, "at offset 1, but the target accepts").await;
    }
    assert!(target.topic("large").await.is_none() && target.topic("small").await.is_none());
    target.run_ok(&format!("backup restore {location} --topic small")).await;
    assert_copied(&source, &target, "small").await;
}
