//! `ottla mirror`: which existing topics it resumes, and which failures it tolerates.

use super::site::{Site, assert_copied};
use crate::harness::eventually;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_recognizes_its_copy_after_compaction_and_retention() {
    let source = Site::start(1, &[]).await;
    let settings = "-c cleanup.policy=compact -c delete.retention.ms=100";
    let target = Site::start(1, &[]).await;
    let [compacted, single, aged] = ["compacted", "single", "aged"].map(str::to_owned);
    for (topic, settings, records) in [
        (&compacted, settings, "stay=1 gone=1 k=1"),
        (&single, settings, "k=1"),
        (&aged, "", "k=1"),
    ] {
        source.run_ok(&format!("topic create {topic} {settings}")).await;
        source.produce(topic, 0, records).await;
    }
    let mirror = source.mirror_command("--once");
    target.run_ok(&mirror).await;
    source.produce(&compacted, 0, "gone k=2").await;
    source.produce(&single, 0, "k=2").await;
    source.produce(&aged, 0, "k=2").await;
    for topic in [&compacted, &single] {
        source.run_ok(&format!("topic alter {topic} -c max.compaction.lag.ms=100 --yes")).await;
        source.wait_for_compaction(topic, 0).await;
        source.run_ok(&format!("topic alter {topic} --delete max.compaction.lag.ms")).await;
    }
    target.run_ok(&format!("topic trim {aged} -p 0 --before 1 --yes")).await;

    target.run_ok(&mirror).await;
    assert_copied(&source, &target, &compacted).await;
    assert_copied(&source, &target, &single).await;
    let copied = target.partition(&aged, 0).await.records;
    assert_eq!(copied, source.partition(&aged, 0).await.records[1..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_rejects_a_recreated_topic_and_leaves_its_copy_unchanged() {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create t -p 2").await;
    source.produce("t", 0, "a=old b=old c=old").await;
    source.commit("g", "t", 0, 1).await;
    target.run_ok(&source.mirror_command("--once")).await;
    let before = target.topic("t").await;
    source.run_ok("topic delete t --yes").await;
    source.run_ok("topic create t -p 3 -c retention.ms=100000").await;
    source.produce("t", 0, "a=1 b=2 c=3 d=4 e=5 f=6").await;
    source.produce("t", 1, "a=1").await;
    source.commit("g", "t", 0, 6).await;
    source.run_ok("topic trim t -p 0 --before 3 --yes").await;

    target.run_failing(&source.mirror_command("--once"), 5, "deleted and created again").await;
    assert_eq!(target.topic("t").await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_reports_offsets_trimmed_before_they_were_copied() {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create t").await;
    source.produce("t", 0, "k=0").await;
    target.run_ok(&source.mirror_command("--once")).await;
    source.produce("t", 0, "k=1 k=2 k=3 k=4 k=5 k=6 k=7 k=8").await;
    source.run_ok("topic trim t -p 0 --before 7 --yes").await;

    assert!(
        target
            .run_ok(&source.mirror_command("--dry-run"))
            .await
            .plan_contains("t-0 is missing offsets 1 to 6")
    );
    let output = target.run_ok(&source.mirror_command("--once --quiet")).await;
    assert!(output.stderr.contains("t-0 is missing offsets 1 to 6"), "{output:?}");
    let gap = json!({"topic": "t", "partition": 0, "first_offset": 1, "last_offset": 6});
    assert_eq!(output.result["gaps"], json!([gap]));
    let offsets: Vec<_> =
        target.partition("t", 0).await.records.iter().map(|it| it["offset"].clone()).collect();
    assert_eq!(offsets, [0, 7, 8]);
    assert_eq!(target.run_ok("mirror status").await.result[0]["missed_records"], 6);

    target.run_ok(&source.mirror_command("--once --follow-trims")).await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_never_moves_backwards_in_the_target() {
    let (source, target) = tokio::join!(Site::start(1, &[]), Site::start(1, &[]));
    source.run_ok("topic create t").await;
    source.produce("t", 0, "k=1 k=2 k=3 k=4").await;
    source.commit("g", "t", 0, 1).await;
    target.run_ok(&source.mirror_command("--once")).await;
    assert_copied(&source, &target, "t").await;
    target.commit("g", "t", 0, 3).await;
    for (source_offset, target_offset) in [(1, 3), (2, 3), (4, 4), (0, 4)] {
        source.commit("g", "t", 0, source_offset).await;
        target.run_ok(&source.mirror_command("--once")).await;
        assert_eq!(target.topic("t").await.unwrap().groups[&("g".into(), 0)].0, target_offset);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_survives_bootstrap_broker_loss_and_errors_in_other_topics() {
    let (mut source, target) = tokio::join!(Site::start(3, &[]), Site::start(1, &[]));
    for topic in ["t", "deleted", "foreign"] {
        source.run_ok(&format!("topic create {topic}")).await;
        source.produce(topic, 0, "k=1").await;
    }
    source.commit("g", "t", 0, 0).await;
    target.run_ok("topic create foreign").await;
    target.produce("foreign", 0, "own=1").await;
    let mut mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_end_offset("deleted", 0, 1).await;
    source.run_ok("topic delete deleted --yes").await;
    source.run_ok("topic add-partitions t --partitions 2 --yes").await;
    source.run_ok("topic alter t -c retention.ms=-1").await;
    source.cluster.kill(0);

    source.produce("t", 1, "k=2").await;
    source.commit("g", "t", 1, 1).await;
    eventually("the group follows", async || {
        target.topic("t").await?.groups.contains_key(&("g".into(), 1)).then_some(())
    })
    .await;
    target.wait_for_end_offset("t", 1, 1).await;
    let failing = |cause: &'static str| {
        move |view: &serde_json::Value| {
            view["state"] == "failing" && view["error"].to_string().contains(cause)
        }
    };
    target.wait_for_status("deleted", failing("deleted in the source")).await;
    target.wait_for_status("foreign", failing("does not match its source")).await;
    target
        .wait_for_status("t", |view| view["state"] == "mirroring" && view["lag_records"] == 0)
        .await;
    assert_eq!(
        target.topic("t").await.unwrap().content(),
        source.topic("t").await.unwrap().content()
    );
    assert_eq!(target.partition("deleted", 0).await.records.len(), 1);
    let metrics =
        target.cluster.client.get(target.cluster.url(0, "/metrics")).send().await.unwrap();
    let metrics = metrics.text().await.unwrap();
    for series in ["ottla_mirror_up{topic=\"foreign\"} 0", "ottla_mirror_lag_seconds{topic=\"t\"} "]
    {
        assert!(metrics.contains(series), "{series}");
    }

    // Once the conflicting topic is deleted, the mirror copies the source's topic without a
    // restart.
    target.run_ok("topic delete foreign --yes").await;
    target
        .wait_for_status("foreign", |view| view["state"] == "mirroring" && view["lag_records"] == 0)
        .await;
    target.wait_for_end_offset("foreign", 0, 1).await;
    assert_copied(&source, &target, "foreign").await;
    assert!(mirror.0.try_wait().unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_source_can_be_a_list_of_brokers_of_which_one_is_down() {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create t").await;
    let down = crate::harness::free_addresses(1).remove(0);
    target.run_ok(&format!("mirror --from {down},{} --once", source.address())).await;
    let output = target.run_failing(&format!("mirror --from {down} --once"), 6, "the source").await;
    assert!(!output.stderr.contains("ottla demo"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reset_in_the_source_does_not_select_the_default_of_the_target() {
    let flags = ["--new-topic-settings", "retention.ms=2000"];
    let (source, target) = tokio::join!(Site::start(1, &[]), Site::start(1, &flags));
    for change in ["create t -c retention.ms=-1", "alter t --delete retention.ms"] {
        source.run_ok(&format!("topic {change}")).await;
        target.run_ok(&source.mirror_command("--once")).await;
        let (original, copy) = (source.topic("t").await.unwrap(), target.topic("t").await.unwrap());
        assert_eq!(copy.config, original.config);
    }
}
