//! Lost records.

use super::{
    TAG, await_loss, damage, data_at, discard_loss, frames, offsets, produce, receive, seal, start,
};
use crate::copies::site::{COMPACTED, Site, backup_dir};
use crate::harness::cli::run_on_node;
use crate::harness::eventually;
use crate::kafka::transactions::session::Session;
use crate::kafka::{FETCH, fetch_request};
use protocol::kafka::ErrorCode;
use serde_json::{Value, json};
use storage::EntryKind;

#[tokio::test(flavor = "multi_thread")]
async fn every_reader_stops_at_lost_offsets_until_they_are_discarded() {
    let (mut site, target) = tokio::join!(start(1, ""), Site::start(1, &[]));
    site.call("PUT /v1/queues/q", json!({"topics": ["t"], "lock_ms": 3_600_000})).await;
    produce(&site, 3).await;
    seal(&site).await;
    let (_earlier_dir, earlier) = backup_dir();
    site.run_ok(&format!("backup create {earlier}")).await;
    let restore_in_place = format!("backup restore {earlier}");
    damage(&mut site, |frames| data_at(frames, 2).damage_payload()).await;
    let discard = await_loss(&site, 3, "offsets 2 to 3").await;
    let intact = [0, 1, 4, 5, 6, 7];
    site.run_failing(&restore_in_place, 5, "t-0 has lost offsets 2 to 3").await;

    let consumed = run_on_node(&site.cluster, 0, &["consume", "t", "--no-follow"]).await;
    assert_eq!(String::from_utf8_lossy(&consumed.stdout).matches(TAG).count(), 2);
    assert!(
        !consumed.status.success() && String::from_utf8_lossy(&consumed.stderr).contains(&discard)
    );
    let mut session = Session::connect(std::slice::from_ref(&site.cluster.nodes[0].kafka)).await;
    let (code, _) = session
        .call(FETCH, &fetch_request(2, 0), |it| it.responses[0].partitions[0].error_code)
        .await;
    assert_eq!(code, ErrorCode::CORRUPT_MESSAGE);
    assert_eq!(receive(&site, 10).await, [0, 1]);
    let (_dir, backups) = backup_dir();
    let create = format!("backup create {backups}");
    site.run_failing(&create, 1, "offsets 2 to 3").await;
    // A second backup must be incomplete too, instead of reusing the first one's files.
    let stderr = site.run_failing(&create, 1, "offsets 2 to 3").await.stderr;
    let name = stderr.split_once(" is incomplete").unwrap().0.rsplit(' ').next().unwrap();
    target.run_ok(&format!("backup restore {backups} --snapshot {name} --allow-incomplete")).await;
    assert_eq!(offsets(&target).await, intact);

    site.run_failing("topic discard t -p 0 --offset 4 --force --yes", 5, "is not damaged").await;
    let result = site.run_ok(&format!("{discard} --yes")).await.result;
    assert_eq!(result["offsets"], json!([{"first_offset": 2, "last_offset": 3}]));
    assert_eq!(site.run_ok(&format!("{discard} --yes")).await.result, result);
    assert_eq!(offsets(&site).await, intact);
    assert_eq!(receive(&site, 2).await, [4, 5]);
    assert_eq!(site.get("/v1/queues/q").await["counts"]["expired_total"], 2);
    assert_eq!(site.get("/v1/topics/t/counts").await["partitions"][0]["records"], 6);
    site.run_ok(&format!("backup create {backups}")).await;
    site.cluster.wait_until_healthy().await;
    site.run_failing(&restore_in_place, 5, "t-0 has a gap at offset 2").await;
    let restored = site.run_ok(&format!("backup restore {backups}")).await;
    assert!(restored.plan_contains("has lost no records"), "{restored:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_waits_at_a_lost_batch_that_it_has_not_applied() {
    let mut site = start(1, "").await;
    produce(&site, 3).await;
    damage(&mut site, |frames| data_at(frames, 2).damage_payload()).await;
    let discard = await_loss(&site, 4, "offsets 2 to 3").await;
    assert!(!site.try_produce("t").await.is_success());
    site.run_ok(&format!("{discard} --yes")).await;
    assert!(site.try_produce("t").await.is_success());
    assert_eq!(offsets(&site).await, [0, 1, 4, 5, 6]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_trim_brings_back_no_record_without_consent() {
    let mut site = start(1, "").await;
    produce(&site, 2).await;
    site.run_ok("topic trim t -p 0 --before 2 --yes").await;
    produce(&site, 1).await;
    damage(&mut site, |frames| {
        frames.iter().find(|it| it.kind == EntryKind::Trim as u8).unwrap().damage_payload();
    })
    .await;
    let result = discard_loss(&site, 0, "entries before offset 4").await;
    assert!(result.stderr.contains("its start has not moved back"), "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plain_topic_continues_without_its_last_segment() {
    let mut site = start(1, "").await;
    produce(&site, 1).await;
    seal(&site).await;
    produce(&site, 2).await;
    damage(&mut site, |frames| std::fs::remove_file(&data_at(frames, 4).path).unwrap()).await;
    discard_loss(&site, 3, "offsets 3 to 7").await;
    produce(&site, 1).await;
    assert_eq!(offsets(&site).await, [0, 1, 2, 8, 9]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_offset_of_a_lost_tail_is_reused() {
    // With this policy, the journal has no copy of the entries.
    let mut site = start(1, "-c flush.policy=os").await;
    produce(&site, 3).await;
    site.cluster.kill(0);
    let frames = frames(&site, 0);
    data_at(&frames, 2).file().set_len(data_at(&frames, 2).at as u64 + 70).unwrap();
    site.cluster.start_node(0);
    let result = discard_loss(&site, 0, "offsets from 2 on").await;
    assert!(result.stderr.contains("gets offset 100000004"), "{result:?}");
    produce(&site, 1).await;
    assert_eq!(offsets(&site).await, [0, 1, 100_000_004, 100_000_005]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_index_of_packs_is_rebuilt_and_a_lost_pack_is_named_by_its_offsets() {
    for (magic, is_index) in [(b"OttlaIdx", true), (b"OttlaPck", false)] {
        let mut site = start(1, "").await;
        produce(&site, 1).await;
        seal(&site).await;
        site.produce("t", 0, "filler=small").await;
        site.run_ok(&format!("topic alter t {COMPACTED} --yes")).await;
        site.wait_for_compaction("t", 0).await;
        eventually("only a pack has the first records", async || {
            frames(&site, 0).first().filter(|frame| frame.offset > 0).map(drop)
        })
        .await;
        site.run_ok("topic alter t -c cleanup.policy=delete").await;
        produce(&site, 1).await;
        let mut expected = offsets(&site).await;
        damage(&mut site, |frames| {
            let index = frames.iter().rposition(|it| it.payload.starts_with(b"OttlaIdx")).unwrap();
            frames[..=index]
                .iter()
                .rfind(|frame| frame.payload.starts_with(magic))
                .unwrap()
                .damage_payload();
        })
        .await;
        let subject = if is_index { "entries before" } else { "offsets 0 to" };
        let result = discard_loss(&site, 0, subject).await.result;
        assert_eq!(result["offsets"] == json!([]), is_index, "{result}");
        expected.retain(|offset| is_index || Some(*offset) > result["last_offset"].as_u64());
        assert_eq!(offsets(&site).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn a_discard_waits_for_a_stopped_replica_and_then_repairs_all_of_them() {
    let mut site = start(3, "").await;
    produce(&site, 3).await;
    seal(&site).await;
    damage(&mut site, |frames| data_at(frames, 2).damage_payload()).await;
    let discard = await_loss(&site, 2, "offsets 2 to 3").await;
    site.cluster.terminate(2).await;
    site.run_failing(&format!("{discard} --yes"), 5, "force the discard").await;
    site.cluster.start_node(2);
    eventually("all replicas respond", async || {
        (site.run(&format!("{discard} --yes")).await.code == 0).then_some(())
    })
    .await;
    site.cluster.wait_until_healthy().await;
    assert_eq!(offsets(&site).await, [0, 1, 4, 5, 6, 7]);
    site.run_ok("cluster compare --topic t").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by .ci/nightly"]
async fn a_follower_serves_the_records_of_a_damaged_leader_while_repair_is_off() {
    let mut site = Site::start(3, &["--segment-bytes=65536", "--repair-after-ms=0"]).await;
    site.run_ok("topic create t -p 1").await;
    produce(&site, 3).await;
    seal(&site).await;
    let next = std::cell::Cell::new(0);
    damage(&mut site, |frames| data_at(frames, next.replace(next.get() + 2)).damage_payload())
        .await;
    eventually("the topic is known", async || {
        site.send("GET /v1/topics/t", Value::Null).await.0.is_success().then_some(())
    })
    .await;
    assert!(offsets(&site).await.into_iter().eq(0..8));
    // A node with a damaged log is not ready, so only the replicas are checked.
    eventually("all replicas run", async || {
        let topic = site.cluster.describe("t").await?;
        (topic["partitions"][0]["in_sync"].as_array()?.len() == 3).then_some(())
    })
    .await;
    site.run_failing("topic discard t -p 0 --offset 2 --force --yes", 5, "is not damaged").await;
}
