//! A restart with damage among the entries that the replica must apply.

use super::{lead, start, thin_checkpoints};
use crate::copies::site::{Site, backup_dir};
use crate::harness::eventually;
use crate::harness::transactions::TransactionalProducer;
use crate::kafka::Connection;
use crate::logs::loss::{TAG, data_at, frames, offsets, produce, seal};
use futures::future::join_all;
use serde_json::{Value, json};
use std::fs;
use storage::EntryKind;

/// Sends a record with an idempotency key, and returns its offset.
async fn send_keyed(site: &Site) -> Value {
    let body = json!({"records": [{"value": TAG}]});
    let line = "POST /v1/topics/t/partitions/0/records";
    let send = async || site.cluster.try_send(0, line, Some("key"), &body).await.ok();
    eventually("the record is acknowledged", send).await["offsets"][0]["offset"].take()
}

/// Writes records at the offsets 0 to 3, one with a key at 4, and an aborted one at 5.
async fn write(site: &Site) {
    produce(site, 2).await;
    assert_eq!(send_keyed(site).await, 4);
    let connections = join_all(site.cluster.nodes.iter().map(|it| Connection::connect(&it.kafka)));
    let mut producer = TransactionalProducer::over(connections.await, "p").await;
    producer.produce("t", 0, &[TAG]).await;
    producer.abort().await;
    site.wait_for_stable_offset(7).await;
}

fn assert_no_loss_is_reported(site: &Site) {
    let log = site.cluster.log_text(0);
    assert!(!log.contains("ottla topic discard"), "a loss is reported while a copy exists");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_missed_a_move_applies_the_entries_that_it_heals() {
    let mut site = start(5, "1,2,3", &[]).await;
    write(&site).await;
    site.run_ok("topic trim t -p 0 --before 2 --yes").await;
    produce(&site, 1).await;
    site.cluster.wait_until_in_sync("t").await;
    site.cluster.terminate(0).await;
    site.run_ok("partition move t-0 --to 1,4,5 --wait").await;
    eventually("the former replicas are deleted", async || {
        (frames(&site, 1).is_empty() && frames(&site, 2).is_empty()).then_some(())
    })
    .await;
    let stored = frames(&site, 0);
    let trim = stored.iter().find(|it| it.kind == EntryKind::Trim as u8).unwrap();
    trim.flip(7);
    data_at(&stored, 4).flip(70);
    data_at(&stored, 5).flip(70);
    for node in 1..5 {
        site.cluster.terminate(node).await;
    }
    (0..5).for_each(|node| site.cluster.start_node(node));

    site.cluster.wait_until_healthy().await;
    lead(&site, 0).await;
    assert_eq!(offsets(&site).await, [2, 3, 4, 7, 8]);
    assert_eq!(send_keyed(&site).await, 4);
    assert_no_loss_is_reported(&site);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_replica_waits_for_the_tier_and_applies_its_entries() {
    let (dir, _) = backup_dir();
    let (location, elsewhere) = (dir.path().join("tier"), dir.path().join("elsewhere"));
    fs::create_dir(&location).unwrap();
    let mut site = start(1, "1", &[&format!("--tier-location={}", location.display())]).await;
    write(&site).await;
    seal(&site).await;
    site.run_ok("topic alter t -c remote.storage.enable=true").await;
    eventually("the first segment is uploaded", async || {
        site.tier_status("t", 0).await.filter(|status| status["restorable_end_offset"] == 8)
    })
    .await;
    site.cluster.terminate(0).await;
    thin_checkpoints(&site, 0, 0).await;
    let stored = frames(&site, 0);
    data_at(&stored, 4).flip(70);
    data_at(&stored, 5).flip(70);

    // A file in the place of the directory makes every request to the location fail.
    fs::rename(&location, &elsewhere).unwrap();
    fs::write(&location, "").unwrap();
    site.cluster.start_node(0);
    eventually("the replica waits for the tier", async || {
        assert_no_loss_is_reported(&site);
        site.cluster.log_text(0).contains("the tier may have them").then_some(())
    })
    .await;
    fs::remove_file(&location).unwrap();
    fs::rename(&elsewhere, &location).unwrap();

    site.cluster.wait_until_healthy().await;
    assert_eq!(offsets(&site).await, [0, 1, 2, 3, 4, 7, 8]);
    assert_eq!(send_keyed(&site).await, 4);
    assert_no_loss_is_reported(&site);
}
