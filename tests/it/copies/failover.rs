//! Write protection of mirrored topics, and `ottla mirror promote`.

use super::site::{Site, assert_copied};
use crate::harness::eventually;
use crate::kafka::{Connection, PRODUCE, produce_request};
use protocol::kafka::ErrorCode;
use reqwest::StatusCode;
use serde_json::json;

async fn source_and_target(target_nodes: usize) -> (Site, Site) {
    let (source, target) = tokio::join!(Site::start(1, &[]), Site::start(target_nodes, &[]));
    source.run_ok("topic create t").await;
    source.produce("t", 0, "k=1 k=2").await;
    source.commit("g", "t", 0, 1).await;
    (source, target)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_mirror_is_the_only_writer_even_after_the_controller_fails() {
    let (source, mut target) = source_and_target(3).await;
    target.run_ok("topic create t --replication-factor 3").await;
    let mirror = target.spawn(&source.mirror_command("--session-timeout 1m"));
    target.wait_for_end_offset("t", 0, 2).await;
    assert_eq!(target.try_produce("t").await, StatusCode::CONFLICT);
    let leader = target.cluster.leader("t", 0).await;
    let mut kafka = Connection::connect(&target.cluster.nodes[leader].kafka).await;
    let response = kafka.call(PRODUCE, &produce_request("t", &["own"])).await;
    assert_eq!(
        ErrorCode(response.responses[0].partition_responses[0].error_code),
        ErrorCode::POLICY_VIOLATION
    );
    target.run_failing(&source.mirror_command("--once"), 5, "another mirror or restore").await;

    let controller = target.get("/v1/cluster").await["controller"].as_u64().unwrap();
    target.cluster.kill(usize::try_from(controller).unwrap() - 1);
    assert_eq!(target.try_produce("t").await, StatusCode::CONFLICT);
    source.produce("t", 0, "k=3").await;
    target.wait_for_end_offset("t", 0, 3).await;

    assert_eq!(mirror.terminate().await, Some(0));
    assert_eq!(target.run_ok("mirror status").await.result[0]["state"], "stopped");
    assert_eq!(target.try_produce("t").await, StatusCode::OK);
    assert_eq!(target.run_ok("mirror status").await.result[0]["state"], "written");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_after_a_mirror_is_killed_succeeds_and_is_detected_as_a_conflict() {
    let (source, target) = source_and_target(1).await;
    let mirror = target.spawn(&source.mirror_command("--session-timeout 1s"));
    target.wait_for_end_offset("t", 0, 2).await;
    drop(mirror);
    assert_eq!(target.try_produce("t").await, StatusCode::OK);

    // The source trims the offset that the other writer used, so comparing records cannot detect
    // that write.
    source.produce("t", 0, "k=3 k=4").await;
    source.run_ok("topic trim t -p 0 --before 3 --yes").await;
    target.run_failing(&source.mirror_command("--once"), 5, "another writer").await;
    target.run_ok(&source.mirror_command("--once --adopt t")).await;
    assert_eq!(target.partition("t", 0).await.end, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_waits_for_an_idle_source_and_ends_the_mirror() {
    let (source, target) = source_and_target(1).await;
    let mut mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_end_offset("t", 0, 2).await;
    source.produce("t", 0, "k=3").await;
    source.commit("g", "t", 0, 3).await;
    target.run_ok("mirror promote --dry-run --timeout 2m").await;
    assert_eq!(target.run_ok("mirror status").await.result[0]["state"], "mirroring");
    target.run_ok("mirror promote --timeout 2m").await;
    assert_copied(&source, &target, "t").await;
    assert_eq!(target.try_produce("t").await, StatusCode::OK);
    assert_eq!(mirror.wait_for_exit().await, Some(0));
    target.run_failing(&source.mirror_command("--once"), 5, "was promoted").await;

    // The old source is a prefix of the new one, so it can be brought up to date.
    source.run_ok(&target.mirror_command("--once")).await;
    assert_copied(&target, &source, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_without_a_mirror_catches_up_unless_the_source_is_still_written() {
    let (source, target) = source_and_target(1).await;
    target.run_ok(&source.mirror_command("--once")).await;
    target.run_failing("mirror promote", 5, "no mirror is running").await;
    let promote = format!("mirror promote --from {}", source.address());
    let writer = eventually("the test ends", async || {
        source.produce("t", 0, "k=more").await;
        None::<()>
    });
    tokio::select! {
        () = writer => unreachable!(),
        _ = target.run_failing(&promote, 5, "still receiving records") => {}
    }
    source.produce("t", 0, "k=last").await;
    target.run_ok(&promote).await;
    assert_copied(&source, &target, "t").await;
    assert_eq!(target.run_ok("mirror status").await.result[0]["state"], "promoted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_refuses_another_copy_as_its_source() {
    let ((source, target), other) = tokio::join!(source_and_target(1), Site::start(1, &[]));
    for site in [&target, &other] {
        site.run_ok(&source.mirror_command("--once")).await;
    }
    source.produce("t", 0, "k=3").await;
    let promote = |from: &Site| format!("mirror promote --from {}", from.address());
    target.run_failing(&promote(&other), 5, "but --from names cluster").await;
    target.run_ok(&promote(&source)).await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_uses_its_source_if_the_mirror_was_just_killed() {
    let (source, target) = source_and_target(1).await;
    let mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_status("t", |view| view["state"] == "mirroring").await;
    drop(mirror);
    source.produce("t", 0, "k=3").await;
    target.run_ok(&format!("mirror promote --from {}", source.address())).await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failback_before_the_promotion_leaves_the_source_writable() {
    let (source, target) = source_and_target(1).await;
    let _mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_status("t", |view| view["state"] == "mirroring").await;
    source.run_failing(&target.mirror_command("--once"), 5, "in the opposite direction").await;
    source.produce("t", 0, "k=3").await;
    target.run_ok("mirror promote").await;
    assert_copied(&source, &target, "t").await;
    source.run_ok(&target.mirror_command("--once")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_failover_is_refused_until_the_topics_are_adopted() {
    let (first, second) = source_and_target(1).await;
    let promote = |from: &Site| format!("mirror promote --from {}", from.address());
    for (from, to) in [(&first, &second), (&second, &first)] {
        to.run_ok(&from.mirror_command("--once")).await;
        to.run_ok(&promote(from)).await;
        to.produce("t", 0, "k=new").await;
        // Repeating either step is harmless while the source stays idle.
        to.run_ok(&promote(from)).await;
        to.run_ok(&from.mirror_command("")).await;
    }
    for line in [first.mirror_command(""), promote(&first)] {
        second.run_failing(&line, 5, "mirror it again with --adopt t").await;
    }
    second.run_ok(&first.mirror_command("--once --adopt t")).await;
    second.run_ok(&promote(&first)).await;
    assert_copied(&first, &second, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_source_needs_a_forced_promotion() {
    let (mut source, target) = source_and_target(1).await;
    let mut mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_end_offset("t", 0, 2).await;
    source.cluster.kill(0);
    let initial_lag =
        target.wait_for_status("t", |view| view["state"] == "failing").await["lag_seconds"]
            .as_f64();
    target.wait_for_status("t", |view| view["lag_seconds"].as_f64() > initial_lag).await;
    target.run_failing("mirror promote --timeout 5s", 5, "--force").await;

    let forced = target.run_ok("mirror promote --force").await;
    assert!(
        forced.stderr.contains("t may be missing records that the source accepted"),
        "{forced:?}"
    );
    assert_eq!(target.try_produce("t").await, StatusCode::OK);
    assert_eq!(mirror.wait_for_exit().await, Some(0));
    let (status, _) = target.send("POST /v1/mirrors/promote", json!({"topics": ["none"]})).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_promotion_is_not_confirmed_without_its_source() {
    let (mut source, target) = Site::pair().await;
    source.run_ok("topic create t").await;
    target.run_ok(&source.mirror_command("--once")).await;
    target.run_ok("mirror promote --force").await;
    source.produce("t", 0, "a=late").await;
    let promote = format!("mirror promote --from {} --timeout 3s", source.address());
    source.cluster.kill(0);
    target.run_failing(&promote, 5, "may have received records").await;
    target.run_ok(&format!("{promote} --accept-loss records")).await;
}
