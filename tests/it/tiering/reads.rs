//! Readers get the same results from the tier as from the disk.

use super::{EVICTING, Tiered};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::kafka::Connection;
use protocol::kafka::{fetch, list_offsets};
use serde_json::{Value, json};

const PARTITION: &str = "/v1/topics/t/partitions/0";
const TRIMMED: u64 = 1;

/// Writes unordered timestamps, two leader epochs, and transactions that span segments. Returns the
/// end of all that.
async fn write_history(site: &mut Site) -> u64 {
    site.run_ok("topic create t -p 1").await;
    for timestamps in [[9000, 1000, 5000], [2000, 7000, 3000]] {
        let records = timestamps.map(|it| json!({"value": "v", "timestamp": it}));
        site.call(&format!("POST {PARTITION}/records"), json!({"records": records})).await;
    }
    site.call(&format!("POST {PARTITION}/trim"), json!({"offset": TRIMMED})).await;
    site.cluster.kill(0);
    site.cluster.start_node(0);
    site.cluster.wait_until_healthy().await;
    let mut aborting = site.transactional_producer("aborting").await;
    let mut committing = site.transactional_producer("committing").await;
    for _ in 0..2 {
        aborting.produce("t", 0, &["aborted", "aborted"]).await;
        committing.produce("t", 0, &["committed"]).await;
        site.fill_segments(1).await;
    }
    aborting.abort().await;
    committing.commit().await;
    aborting.produce("t", 0, &["committed after an abort"]).await;
    aborting.commit().await;
    site.wait_for_stable_offset(18).await;
    site.fill_segments(2).await;
    18
}

/// Returns what clients can learn about the offsets below `end`.
async fn observe(site: &Site, end: u64) -> Vec<String> {
    let mut seen = vec![site.get(&format!("{PARTITION}/history")).await["epochs"].to_string()];
    let mut kafka = Connection::connect(&site.cluster.nodes[0].kafka).await;
    for offset in TRIMMED..end {
        for isolation in ["committed", "uncommitted"] {
            for start in [offset.to_string(), format!("-{offset}")] {
                let page = site
                    .get(&format!(
                        "{PARTITION}/records?offset={start}&isolation={isolation}&max_records=1"
                    ))
                    .await;
                seen.push(format!(
                    "{start} {isolation}: {} {}",
                    page["records"][0]["offset"], page["log_start_offset"]
                ));
            }
        }
        seen.push(site.get(&format!("/v1/topics/t/counts?offsets=0:{offset}")).await.to_string());
        seen.push(fetch_one_batch(&mut kafka, offset).await);
    }
    for timestamp in [-3, -2, 0, 4000, 6000, 8000, i64::MAX] {
        let partitions = vec![list_offsets::Partition { timestamp, ..Default::default() }];
        let topics = vec![list_offsets::Topic { name: "t".to_owned(), partitions }];
        let response = kafka.call(7, &list_offsets::Request { topics, ..Default::default() }).await;
        let found = &response.topics[0].partitions[0];
        seen.push(format!(
            "{timestamp}: {} {} {}",
            found.error_code, found.offset, found.timestamp
        ));
    }
    seen.push(Value::from(site.partition("t", 0).await.records).to_string());
    seen
}

/// Returns the batch at an offset, and whether a committed reader must skip it.
async fn fetch_one_batch(kafka: &mut Connection, offset: u64) -> String {
    let partition = fetch::Partition {
        fetch_offset: offset.cast_signed(),
        partition_max_bytes: 1,
        ..Default::default()
    };
    let topics = vec![fetch::Topic {
        topic: "t".to_owned(),
        partitions: vec![partition],
        ..Default::default()
    }];
    let request = fetch::Request {
        isolation_level: 1,
        min_bytes: 1,
        max_wait_ms: 20_000,
        topics,
        ..Default::default()
    };
    let data = kafka.call(12, &request).await.responses.remove(0).partitions.remove(0);
    let batch = protocol::batch::RecordBatch::stored(data.records.chunks[0].clone()).unwrap();
    let is_aborted = data
        .aborted_transactions
        .iter()
        .flatten()
        .any(|aborted| aborted.producer_id == batch.producer_id());
    format!("{offset}: {is_aborted} {:08x}", crc32c::crc32c(batch.bytes()))
}

async fn readers_notice_nothing(engine: &'static str) {
    let mut tiered = Tiered::start(1, engine).await;
    let end = write_history(&mut tiered.site).await;
    let expected = observe(&tiered.site, end).await;
    // With this limit, each segment becomes an object of its own.
    tiered.site.run_ok(&format!("topic alter t {EVICTING} -c retention.bytes=1000000 --yes")).await;
    tiered.wait_for_eviction(end).await;
    tiered.wait_for(|status| status["local_bytes"].as_u64() < Some(150_000)).await;
    assert!(tiered.objects().len() > 2);
    for _ in 0..2 {
        for (seen, expected) in observe(&tiered.site, end).await.iter().zip(&expected) {
            assert_eq!(seen, expected);
        }
        tiered.restart().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_notice_nothing_with_segments() {
    readers_notice_nothing("segment").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_notice_nothing_with_sled() {
    readers_notice_nothing("sled").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_stays_local() {
    let tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 {EVICTING}")).await;
    site.fill_segments(2).await;
    let mut producer = site.transactional_producer("app").await;
    producer.produce("t", 0, &["aborted"]).await;
    site.fill_segments(3).await;
    tiered.wait_for_eviction(1).await;
    let status = tiered.wait_for(|status| status["upload_lag_ms"].as_u64() > Some(500)).await;
    assert!(status["remote_end_offset"].as_u64() <= Some(2), "{status}");
    producer.abort().await;
    tiered.wait_for_eviction(5).await;
    assert_eq!(site.offsets_of_t().await, [0, 1, 3, 4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_copies_only_the_local_records_and_serves_all() {
    let tiered = Tiered::start(2, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 -r 1 {EVICTING}")).await;
    site.fill_segments(20).await;
    tiered.wait_for(|status| status["local_bytes"].as_u64() < Some(150_000)).await;
    let other = 3 - site.get("/v1/topics/t").await["partitions"][0]["leader"].as_u64().unwrap();
    let moved = json!({"topic": "t", "partition": 0, "replicas": [other]});
    site.call("POST /v1/moves", json!({"version": 1, "partitions": [moved]})).await;
    let view = eventually("the partition has moved", async || {
        Some(site.get("/v1/topics/t").await["partitions"][0].take())
            .filter(|partition| partition["leader"] == other)
    })
    .await;
    assert!(view["size_bytes"].as_u64() < Some(300_000), "{view}");
    site.fill_segments(2).await;
    tiered.wait_for_eviction(21).await;
    assert!(site.offsets_of_t().await.into_iter().eq(0..22));
}
