//! A move of a partition whose only replica has damage that nothing has read yet.

use super::{lead, start};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::logs::loss::{data_at, frames, offsets, produce, seal};

/// Returns a cluster whose move of `t-0` from one node to three waits at the offsets 2 and 3.
async fn with_stuck_move() -> Site {
    let mut site = start(3, "1", &[]).await;
    produce(&site, 3).await;
    seal(&site).await;
    site.cluster.terminate(0).await;
    data_at(&frames(&site, 0), 2).flip(70);
    site.cluster.start_node(0);
    site.cluster.wait_until_healthy().await;
    site.run_ok("partition move t-0 --to 1,2,3").await;
    eventually("the move names the damage and its remedy", async || {
        let moves = site.get("/v1/moves").await.to_string();
        moves.contains("ottla topic discard t -p 0 --offset 2").then_some(())
    })
    .await;
    eventually("the new replicas have the entries before the damage", async || {
        (!frames(&site, 1).is_empty() && !frames(&site, 2).is_empty()).then_some(())
    })
    .await;
    produce(&site, 1).await;
    site
}

async fn assert_moved(site: &Site, expected: &[u64]) {
    eventually("the partition has three replicas", async || {
        let topic = site.cluster.describe("t").await?;
        (topic["partitions"][0]["in_sync"].as_array()?.len() == 3).then_some(())
    })
    .await;
    site.cluster.wait_until_healthy().await;
    lead(site, 2).await;
    assert_eq!(offsets(site).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_replicas_that_wait_at_damage_stop_no_write_and_can_be_cancelled() {
    let site = with_stuck_move().await;
    site.run_ok("partition cancel t-0").await;
    eventually("the new replicas are deleted", async || {
        (frames(&site, 1).is_empty() && frames(&site, 2).is_empty()).then_some(())
    })
    .await;
    site.run_ok("partition move t-0 --to 1,2,3").await;
    produce(&site, 1).await;
    site.run_ok("topic discard t -p 0 --offset 2 --yes").await;
    assert_moved(&site, &[0, 1, 4, 5, 6, 7, 8, 9, 10, 11]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trim_past_the_damage_completes_the_move() {
    let site = with_stuck_move().await;
    site.run_ok("topic trim t -p 0 --before 7 --yes").await;
    assert_moved(&site, &[7, 8, 9]).await;
}
