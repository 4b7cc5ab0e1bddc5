//! The output of commands, metrics and Kafka clients before, during and after a failure of the
//! location.

use crate::copies::site::{Site, record_files};
use crate::harness::cli::stdout_at;
use crate::harness::eventually;
use crate::kafka::{Connection, FETCH, fetch_request};
use protocol::kafka::{ErrorCode, list_offsets};
use serde_json::Value;
use std::fs;

async fn list_offset(site: &Site, timestamp: i64) -> Result<i64, ErrorCode> {
    let partitions = vec![list_offsets::Partition { timestamp, ..Default::default() }];
    let topics = vec![list_offsets::Topic { name: "t".to_owned(), partitions }];
    let mut kafka = Connection::connect(&site.cluster.nodes[0].kafka).await;
    let response = kafka.call(9, &list_offsets::Request { topics, ..Default::default() }).await;
    let found = &response.topics[0].partitions[0];
    if found.error_code == 0 { Ok(found.offset) } else { Err(ErrorCode(found.error_code)) }
}

async fn assert_kafka_clients_retry(site: &Site) {
    let mut kafka = Connection::connect(&site.cluster.nodes[0].kafka).await;
    let fetch = eventually("the fetch fails", async || {
        let response = kafka.call(FETCH, &fetch_request(0, 100)).await;
        Some(response.responses[0].partitions[0].error_code).filter(|code| *code != 0)
    });
    let (fetched, listed) = tokio::join!(fetch, list_offset(site, 0));
    assert_eq!(ErrorCode(fetched), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(listed, Err(ErrorCode::NOT_LEADER_OR_FOLLOWER));
}

async fn wait_for_reason(site: &Site, reason: &str) {
    eventually(reason, async || {
        let health = site.run("cluster health").await;
        (health.code != 0 && health.result["reasons"].to_string().contains(reason)).then_some(())
    })
    .await;
    site.get("/readyz").await;
}

/// Fills a few segments, waits until the sealed ones are evicted, and returns the partition's
/// status.
async fn fill(site: &Site) -> Value {
    for _ in 0..6 {
        site.produce("t", 0, &format!("k={}", "v".repeat(70_000))).await;
    }
    eventually("the sealed segments are evicted", async || {
        let status = site.run_ok("topic describe t").await.result["tiering"][0].take();
        (status["local_start_offset"] == 6).then_some(status)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_and_a_lost_object_are_reported_until_they_are_resolved() {
    let dir = tempfile::tempdir().unwrap();
    let [location, away] = ["tier", "away"].map(|name| dir.path().join(name));
    let site = Site::start(1, &["--tier-location", location.to_str().unwrap()]).await;
    site.run_ok("topic create t -c remote.storage.enable=true -c local.retention.ms=1 -c segment.bytes=65536").await;
    assert_eq!(list_offset(&site, -5).await, Ok(-1));
    let status = fill(&site).await;
    let local_start = status["local_start_offset"].as_i64().unwrap();
    for (timestamp, offset) in [(-2, 0), (-4, local_start), (-5, local_start - 1)] {
        assert_eq!(list_offset(&site, timestamp).await, Ok(offset), "{timestamp}");
    }
    assert_eq!(status["remote_bytes"], site.metric(0, "ottla_topic_tier_remote_bytes").await);
    // This record comes after those checks, because it is soon uploaded too.
    site.produce("t", 0, "k=local").await;
    assert!(stdout_at(site.address(), &["topic", "describe", "t"]).await.contains("UPLOAD-LAG"));

    let discard = "topic discard t --partition 0 --offset 0 --yes";
    fs::rename(&location, &away).unwrap();
    wait_for_reason(&site, "node 1 cannot use the location").await;
    assert_eq!(site.metric(0, "ottla_tier_location_unusable").await, 1);
    assert_kafka_clients_retry(&site).await;
    let refused = site.run(&format!("{discard} --timeout 500ms")).await;
    assert!(refused.code != 0 && !refused.stderr.contains("ottla recover"), "{refused:?}");

    let is_first = |name: &str| name.split('.').next().unwrap().parse() == Ok(0_u64);
    let mut objects = record_files(&away).into_iter();
    fs::remove_file(
        objects.find(|it| is_first(it.file_name().unwrap().to_str().unwrap())).unwrap(),
    )
    .unwrap();
    fs::rename(&away, &location).unwrap();
    wait_for_reason(&site, "of t-0 are unreadable").await;
    assert_kafka_clients_retry(&site).await;
    assert!(
        site.run_ok("topic describe t")
            .await
            .stderr
            .contains("ottla topic discard t -p 0 --offset 0")
    );
    let lost = site.metric(0, "ottla_topic_tier_unreadable_offsets").await;

    assert_eq!(site.run_ok(discard).await.result["last_offset"], lost - 1);
    site.cluster.wait_until_healthy().await;
    assert_ne!(
        site.run(&format!("topic discard t -p 0 --offset {lost} --yes")).await.code,
        0,
        "it is readable"
    );
    assert_eq!(site.partition("t", 0).await.records[0]["offset"], lost);
}
