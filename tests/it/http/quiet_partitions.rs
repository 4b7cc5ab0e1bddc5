//! A reader that waits on many partitions has one call in flight for each leader.

use crate::copies::site::Site;
use crate::harness::eventually;

/// One call for each of three leaders, of which two also count on the broker that serves them.
const FETCHES_MAX: u64 = 5;
const WAIT: &str = "/v1/topics/t/records?offset=latest&wait_ms=30000";

async fn start() -> Site {
    let site = Site::start(3, &[]).await;
    site.run_ok("topic create t -p 24").await;
    site.cluster.wait_until_in_sync("t").await;
    site
}

async fn await_waiting(site: &Site, expected: u64) {
    eventually("the reader waits with one call for each leader", async || {
        let mut fetches = 0;
        for node in 0..3 {
            fetches += site.metric(node, "ottla_fetches").await;
        }
        (fetches == expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_in_any_partition_ends_a_wait_that_takes_one_call_for_each_leader() {
    let site = start().await;
    for partition in [0, 1, 2, 23] {
        let write = async {
            await_waiting(&site, FETCHES_MAX).await;
            site.produce("t", partition, "k=v").await;
        };
        let (page, ()) = tokio::join!(site.get(WAIT), write);
        assert_eq!(page["records"][0]["partition"], partition, "{page}");
        await_waiting(&site, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_follows_the_partitions_of_a_killed_leader() {
    let mut site = start().await;
    let mut partition = 0;
    while site.cluster.leader("t", partition).await != 2 {
        partition += 1;
    }
    let reading = tokio::spawn(reqwest::get(site.cluster.url(0, WAIT)));
    await_waiting(&site, FETCHES_MAX).await;
    site.cluster.kill(2);
    site.produce("t", partition, "k=v").await;
    let page: serde_json::Value = reading.await.unwrap().unwrap().json().await.unwrap();
    assert_eq!(page["records"][0]["partition"], partition, "{page}");
}
