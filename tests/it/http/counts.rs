//! Every number of records leaves out markers, aborted records and the gaps of compaction.

use crate::harness::embedded::eventually;
use crate::harness::http::values;
use crate::harness::transactions::TransactionalProducer;
use crate::http::transactions::stable_page;
use crate::queues::worker::{Worker, start_with_maintenance};
use serde_json::{Value, json};

async fn count(http: &Worker, query: &str) -> (u64, u64) {
    let counted = http.0.json(&format!("/v1/topics/t/counts{query}")).await["partitions"][0].take();
    (counted["offset"].as_u64().unwrap(), counted["records"].as_u64().unwrap())
}

async fn lag_at(http: &Worker, offset: u64) -> Value {
    let offsets = json!([{ "topic": "t", "partition": 0, "offset": offset }]);
    http.call("POST transactions", json!({ "group": "g", "offsets": offsets })).await;
    http.0.json("/v1/groups/g").await["lag"].take()
}

async fn reset(http: &Worker, to: Value) -> Value {
    let body = json!({ "to": to, "topics": ["t"], "dry_run": true });
    http.call("POST groups/g/reset", body).await["offsets"][0]["to"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_and_distances_follow_the_committed_records() {
    let (cluster, http) = start_with_maintenance(json!({})).await;
    let mut producer = TransactionalProducer::start(&cluster, "p").await;
    // The records fill several segments, and every third transaction aborts.
    let value = "x".repeat(300);
    let mut offsets = Vec::new();
    for number in 0..60 {
        let first = producer.produce("t", 0, &[value.as_str(); 20]).await;
        if number % 3 == 2 {
            producer.abort().await;
        } else {
            producer.commit().await;
            offsets.extend(first..first + 20);
        }
    }
    stable_page(&http.0, "t", 0).await;
    let total = offsets.len() as u64;
    let after = |start: u64| offsets.iter().filter(|offset| **offset >= start).count() as u64;
    // The first count may estimate the segments that the node has not counted yet.
    eventually("all segments are counted", async || {
        (count(&http, "").await == (0, total)).then_some(())
    })
    .await;
    for start in [1, 20, 21, 45, 300, 777, 1200, 1259, 1260] {
        assert_eq!(count(&http, &format!("?offsets=0:{start}")).await, (start, after(start)));
        assert_eq!(lag_at(&http, start).await, after(start), "from {start}");
    }
    for last in [1, 20, 21, 500, 800] {
        let first = offsets[offsets.len() - last];
        assert_eq!(count(&http, &format!("?offsets=0:-{last}")).await, (first, last as u64));
        assert_eq!(reset(&http, json!({ "last": last })).await, first);
        let path = format!("/v1/topics/t/partitions/0/records?offset=-{last}");
        assert_eq!(values(&http.0.json(&path).await).len(), last);
    }
    lag_at(&http, offsets[100]).await;
    for (shift, offset) in [(-61, offsets[39]), (-999, 0), (45, offsets[144] + 1), (999, 1260)] {
        assert_eq!(reset(&http, json!({ "shift": shift })).await, offset, "by {shift}");
    }
    assert_eq!(http.describe().await["counts"]["ready"], total);

    // Nobody can read the records behind an open transaction yet.
    producer.produce("t", 0, &["open"]).await;
    http.enqueue(&["behind"]).await;
    assert_eq!(lag_at(&http, 1260).await, 0);
    producer.commit().await;
    stable_page(&http.0, "t", 0).await;
    assert_eq!(lag_at(&http, 1260).await, 2);
    let line = "ottla_group_lag_records{group=\"g\",topic=\"t\"} 2";
    http.wait_for_metrics(&[line]).await;

    let taken = http.receive(30).await;
    http.settle("ack", &taken).await;
    http.call(
        "POST topics/t/partitions/0/trim?accept_loss=true",
        json!({ "offset": offsets[500] }),
    )
    .await;
    let counts = http.describe().await["counts"].take();
    assert_eq!(
        (&counts["expired_total"], &counts["ready"]),
        (&json!(470), &json!(total + 2 - 500))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_is_neither_a_ready_job_nor_a_lost_one() {
    let (cluster, http) = start_with_maintenance(json!({})).await;
    http.call("POST transactions", json!({ "records": [{ "topic": "t", "value": "job" }] })).await;
    stable_page(&http.0, "t", 0).await;
    assert_eq!(http.describe().await["counts"]["ready"], 1);
    http.settle("ack", &http.receive(1).await).await;
    assert_eq!(http.describe().await["counts"]["ready"], 0);
    http.call("POST topics/t/partitions/0/trim?accept_loss=true", json!({ "offset": 2 })).await;
    assert_eq!(http.describe().await["counts"]["expired_total"], 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_that_starts_inside_a_compacted_batch_is_exact() {
    let (cluster, http) = start_with_maintenance(json!({})).await;
    let records: Vec<Value> = (0..1000)
        .map(|number| json!({ "key": (number % 10 * (number % 7)).to_string(), "value": "v" }))
        .collect();
    http.call("POST topics/t/records", json!({ "records": records })).await;
    assert_eq!(count(&http, "").await, (0, 1000));
    let settings = json!({ "cleanup.policy": "compact", "max.compaction.lag.ms": "200" });
    http.call("PATCH topics/t/config?accept_loss=true", settings).await;
    let remaining = eventually("the counts follow the compaction", async || {
        let page = http.0.json("/v1/topics/t/partitions/0/records?offset=earliest").await;
        let remaining = page["records"].as_array()?.clone();
        (remaining.len() < 100 && count(&http, "").await.1 == remaining.len() as u64)
            .then_some(remaining)
    })
    .await;
    let fifth_last = remaining[remaining.len() - 5]["offset"].as_u64().unwrap();
    assert_eq!(count(&http, "?offsets=0:-5").await, (fifth_last, 5));
    cluster.stop().await;
}
