//! Lost entries on which the state of a partition depends.

use super::{
    Frame, TAG, await_loss, damage, data_at, discard_loss, offsets, produce, receive, seal, start,
};
use crate::copies::site::{Site, backup_dir};
use crate::harness::eventually;
use crate::kafka::transactions::session::{COMMITTED, Session};
use serde_json::json;
use storage::EntryKind;

/// Runs a transaction for each outcome. Its record has an even offset, and its marker the next.
async fn transact(site: &Site, outcomes: &[bool]) {
    let mut producer = site.transactional_producer("p").await;
    for (number, is_committed) in (0..).zip(outcomes) {
        producer.produce("t", 0, &[&format!("{TAG}{}", 2 * number)]).await;
        if *is_committed {
            producer.commit().await;
        } else {
            producer.abort().await;
        }
        site.wait_for_stable_offset(2 * number + 2).await;
    }
}

async fn assert_committed(site: &Site, expected: &[u64]) {
    let addresses: Vec<_> = site.cluster.nodes.iter().map(|it| it.kafka.clone()).collect();
    let mut session = Session::connect(&addresses).await;
    let expected: Vec<_> = expected.iter().map(|offset| format!("{TAG}{offset}")).collect();
    for mut values in
        [session.read_settled("t").await, session.read_from("t", 0, COMMITTED, 1).await]
    {
        values.retain(|value| value.contains(TAG));
        assert_eq!(values, expected);
    }
}

fn commands(frames: &[Frame]) -> impl DoubleEndedIterator<Item = &Frame> {
    frames.iter().filter(|it| it.kind == EntryKind::Command as u8)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_marker_is_restored_if_its_outcome_is_known_and_aborts_only_with_force() {
    let mut site = start(1, "").await;
    transact(&site, &[true, false, true, true]).await;
    damage(&mut site, |frames| {
        for marker in [1, 3, 5] {
            data_at(frames, marker).damage_payload();
        }
    })
    .await;
    for subject in ["offsets 1 to 1", "offsets 3 to 3"] {
        discard_loss(&site, 0, subject).await;
    }
    let discard = await_loss(&site, 0, "offsets 5 to 5").await;
    site.run_failing(&format!("{discard} --yes"), 5, "offsets 4 to 4 is unknown").await;
    let forced = site.run_ok(&format!("{discard} --force --yes")).await;
    assert!(forced.stderr.contains("offsets 4 to 4 is unknown"), "{forced:?}");
    assert_committed(&site, &[0, 6]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stand_in_of_an_abort_marker_does_not_end_the_next_transaction() {
    let mut site = start(1, "").await;
    let mut producer = site.transactional_producer("p").await;
    for (records, end) in [(1, 2), (3, 6)] {
        for _ in 0..records {
            producer.produce("t", 0, &[&format!("{TAG} and aborted")]).await;
        }
        producer.abort().await;
        site.wait_for_stable_offset(end).await;
    }
    producer.produce("t", 0, &[&format!("{TAG}6")]).await;
    producer.commit().await;
    site.wait_for_stable_offset(8).await;
    seal(&site).await;
    // The first marker, and the admission and the first record of the second transaction.
    damage(&mut site, |frames| {
        frames.iter().skip_while(|it| !it.is_data_at(1)).take(3).for_each(Frame::destroy);
    })
    .await;
    discard_loss(&site, 1, "offsets 1 to 2").await;
    assert_committed(&site, &[6]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_gets_the_state_that_the_lost_entries_had_produced() {
    let mut site = start(1, "").await;
    transact(&site, &[true, false, true]).await;
    site.call("PUT /v1/queues/q", json!({"topics": ["t"], "lock_ms": 3_600_000})).await;
    assert_eq!(receive(&site, 1).await, [0]);
    seal(&site).await;
    // The commit marker, and the admission of the aborted transaction.
    damage(&mut site, |frames| {
        frames.iter().skip_while(|it| !it.is_data_at(1)).take(2).for_each(Frame::destroy);
    })
    .await;
    discard_loss(&site, 1, "offsets 1 to 1").await;
    assert_committed(&site, &[0, 4]).await;

    site.cluster.join();
    site.cluster.wait_until_healthy().await;
    site.run_ok("partition move t-0 --to 2 --wait --yes").await;
    assert_committed(&site, &[0, 4]).await;
    assert_eq!(receive(&site, 1).await, [4]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_queue_update_delivers_its_jobs_again() {
    let mut site = start(1, "").await;
    site.call("PUT /v1/queues/q", json!({"topics": ["t"], "lock_ms": 3_600_000})).await;
    for first in [0, 2, 4] {
        produce(&site, 1).await;
        assert_eq!(receive(&site, 2).await, [first, first + 1]);
    }
    produce(&site, 1).await;
    damage(&mut site, |frames| {
        commands(frames).filter(|frame| frame.offset == 4).for_each(Frame::damage_payload);
    })
    .await;
    let result = discard_loss(&site, 0, "entries before offset 4").await;
    assert!(result.stderr.contains("deliver later jobs again"), "{result:?}");
    assert_eq!(receive(&site, 10).await, [2, 3, 4, 5, 6, 7], "a job has vanished");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_continues_without_its_first_membership() {
    let mut site = start(1, "").await;
    produce(&site, 2).await;
    damage(&mut site, |frames| frames.iter().filter(|it| it.offset == 0).for_each(Frame::destroy))
        .await;
    discard_loss(&site, 0, "offsets 0 to 1").await;
    produce(&site, 1).await;
    assert_eq!(offsets(&site).await, [2, 3, 4, 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn evicted_records_outlast_the_loss_of_the_commands_that_listed_them() {
    let (_dir, location) = backup_dir();
    let location = format!("--tier-location={location}");
    let mut site = Site::start(1, &["--segment-bytes=65536", &location]).await;
    site.run_ok("topic create t -p 1").await;
    seal(&site).await;
    produce(&site, 1).await;
    site.run_ok("topic alter t -c remote.storage.enable=true -c local.retention.bytes=1").await;
    eventually("the first segment is gone", async || {
        site.tier_status("t", 0).await.filter(|status| status["restorable_end_offset"] == 1)?;
        super::frames(&site, 0).first().filter(|frame| frame.offset == 1).map(drop)
    })
    .await;
    damage(&mut site, |frames| commands(frames).for_each(Frame::destroy)).await;
    discard_loss(&site, 0, "entries before offset 4").await;
    assert_eq!(offsets(&site).await, [0, 1, 2, 3]);
    site.cluster.wait_until_healthy().await;
}
