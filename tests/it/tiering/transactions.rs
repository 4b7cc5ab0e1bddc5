//! Transactions whose markers a repack or a discard has removed.

use super::{EVICTING, Tiered, offsets_of};
use crate::copies::site::{Site, backup_dir};
use crate::harness::{eventually, on_engines};
use crate::kafka::transactions::session::{COMMITTED, Session, UNCOMMITTED};
use serde_json::json;

on_engines! {
    consumers_get_every_committed_record_of_packs_and_their_objects: segment sled;
}

async fn connect(site: &Site) -> Session {
    Session::connect(std::slice::from_ref(&site.cluster.nodes[0].kafka)).await
}

/// Checks the committed reads of `t` from every offset, with small and large fetches. Values that
/// only fill segments are ignored.
async fn assert_committed(site: &Site, committed: &[(u64, &str)]) {
    let mut session = connect(site).await;
    for from in 0..=committed.last().unwrap().0 {
        let expected: Vec<&str> =
            committed.iter().filter(|record| record.0 >= from).map(|record| record.1).collect();
        for bytes_max in [1 << 20, 300, 1] {
            let mut values = session.read_from("t", from.cast_signed(), COMMITTED, bytes_max).await;
            values.retain(|value| value.len() < 100);
            assert_eq!(values, expected, "from offset {from}, in fetches of {bytes_max} bytes");
        }
    }
}

async fn consumers_get_every_committed_record_of_packs_and_their_objects(engine: &'static str) {
    let mut tiered = Tiered::start(1, engine).await;
    let site = &tiered.site;
    site.run_ok("topic create t -p 1 -c segment.ms=1 -c message.timestamp.type=LogAppendTime")
        .await;
    let mut producer = site.transactional_producer("p").await;
    let mut other = site.transactional_producer("other").await;
    let mut committed = Vec::new();
    for value in ["a", "b", "c"] {
        committed.push((producer.produce("t", 0, &[value]).await, value));
        producer.commit().await;
        producer.produce("t", 0, &["aborted"]).await;
        producer.abort().await;
    }
    // The open transaction makes the packs end inside an aborted one.
    producer.produce("t", 0, &["before the edge"]).await;
    committed.push((other.produce("t", 0, &["open"]).await, "open"));
    producer.produce("t", 0, &["after the edge"]).await;
    producer.abort().await;
    committed.push((producer.produce("t", 0, &["d"]).await, "d"));
    producer.commit().await;
    site.run_ok("queue create q -t t").await;
    let mut session = connect(site).await;
    eventually("the log is repacked", async || {
        session.read("t", UNCOMMITTED).await.iter().all(|value| value != "aborted").then_some(())
    })
    .await;
    // Without the queue, the packs stay as they are.
    site.call("DELETE /v1/queues/q?accept_loss=true", json!(null)).await;
    other.commit().await;
    session.read_settled("t").await;
    assert_committed(site, &committed).await;

    site.run_ok(&format!("topic alter t {EVICTING}")).await;
    site.fill_segments(2).await;
    tiered.wait_for_eviction(committed.last().unwrap().0).await;
    assert_committed(site, &committed).await;
    tiered.restart().await;
    assert_committed(&tiered.site, &committed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discarded_markers_hide_no_committed_record_from_consumers_or_copies() {
    let (tiered, target) = tokio::join!(Tiered::start(1, "segment"), Site::start(1, &[]));
    let site = &tiered.site;
    // With this limit, each large record ends an object.
    site.run_ok(&format!("topic create t -p 1 {EVICTING} -c retention.bytes=1000000")).await;
    let mut winner = site.transactional_producer("winner").await;
    let mut loser = site.transactional_producer("loser").await;
    winner.produce("t", 0, &["before"]).await;
    loser.produce("t", 0, &["aborted"]).await;
    site.fill_segments(1).await;
    winner.commit().await;
    loser.abort().await;
    site.wait_for_stable_offset(5).await;
    site.fill_segments(1).await;
    let committed = [(0, "before"), (loser.produce("t", 0, &["after"]).await, "after")];
    loser.commit().await;
    site.fill_segments(2).await;
    tiered.wait_for_eviction(7).await;

    let object = tiered.objects().into_iter().find(|it| offsets_of(it).contains(&3)).unwrap();
    assert!(offsets_of(&object).contains(&4), "{object:?} lacks one of the markers");
    std::fs::remove_file(object).unwrap();
    site.call("POST /v1/topics/t/partitions/0/discard", json!({ "offset": 3 })).await;
    assert_committed(site, &committed).await;

    // A mirror's round reads past open transactions, and would commit this record without a marker.
    let path = "v1/topics/t/partitions/0/records?offset=0&markers=true&isolation=uncommitted";
    let request = reqwest::Client::new().get(format!("http://{}/{path}", site.address()));
    let response = request.header("accept", "application/vnd.kafka.recordbatch.v2").send().await;
    let batches = response.unwrap().bytes().await.unwrap();
    let batches = String::from_utf8_lossy(&batches);
    assert_eq!((batches.contains("before"), batches.contains("aborted")), (true, false));

    let (_dir, backups) = backup_dir();
    site.run_ok(&format!("backup create {backups}")).await;
    let restore = format!("backup restore {backups}");
    for copy in [restore, site.mirror_command("--once"), site.migration_command("--once")] {
        target.run_ok(&copy).await;
        assert_committed(&target, &committed).await;
        target.call("DELETE /v1/topics/t?accept_loss=true", json!(null)).await;
    }
}
