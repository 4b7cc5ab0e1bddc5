//! Damage in a log whose replicas are known to differ.

use super::{lead, start};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::logs::comparison::tamper::{await_difference, compare, remove_records};
use crate::logs::loss::{data_at, frames, offsets, produce, seal};

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_does_not_heal_from_an_outvoted_one() {
    let mut site = start(3, "2,1,3", &[]).await;
    produce(&site, 3).await;
    seal(&site).await;
    site.cluster.wait_until_in_sync("t").await;
    site.cluster.terminate(1).await;
    remove_records(&site.cluster, 1, "t", 2..3).await;
    site.cluster.start_node(1);
    let expected = "1 record on brokers 1, 3; 0 records on broker 2";
    let await_sides = async |site: &Site| {
        eventually("all replicas are compared", async || {
            compare(&site.cluster, "t-0").await.1.contains(expected).then_some(())
        })
        .await;
    };
    await_sides(&site).await;
    await_difference(&site.cluster, "t").await;

    // Only the outvoted replica is running when the third one needs a copy of its first segment.
    site.cluster.terminate(0).await;
    site.cluster.terminate(2).await;
    std::fs::remove_file(&data_at(&frames(&site, 2), 2).path).unwrap();
    site.cluster.start_node(2);
    eventually("the replica waits for a right copy", async || {
        let log = site.cluster.log_text(2);
        assert!(!log.contains("t-0 was healed"), "it has copied the outvoted records");
        log.contains("offsets 2 to 3 are damaged, and node 1 or 2 may have them").then_some(())
    })
    .await;

    site.cluster.start_node(0);
    lead(&site, 2).await;
    assert!(offsets(&site).await.into_iter().eq(0..8));
    await_sides(&site).await;
}
