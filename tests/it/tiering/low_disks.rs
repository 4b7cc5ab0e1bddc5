//! A low disk treats the local records of a tiered topic as a cache.

use super::{Tiered, options_at};
use crate::copies::site::backup_dir;
use crate::harness::{allocated_bytes, eventually};
use crate::logs::disk_low::start_with_one_low_disk;

#[tokio::test(flavor = "multi_thread")]
async fn a_followers_low_disk_evicts_records_that_the_local_limits_keep() {
    let (parent, _) = backup_dir();
    let location = parent.path().join("tier");
    let site = start_with_one_low_disk(options_at(&location, 3, "segment")).await;
    let tiered = Tiered { site, location, _parent: parent };
    let site = &tiered.site;
    site.run_ok("topic create t -p 1 -c segment.bytes=1000000").await;
    site.run_ok("partition move t-0 --to 1,2,3 --wait").await;
    site.fill_segments(10).await;
    let segments = site.cluster.nodes[2].data.join("segments");
    let wait_for_bytes = async |condition: fn(u64) -> bool| {
        let check = async || condition(allocated_bytes(&segments)).then_some(());
        eventually("the follower's segments have the expected size", check).await;
    };
    wait_for_bytes(|bytes| bytes > 700_000).await;

    // All records are in the active segment.
    site.run_ok("topic alter t -c remote.storage.enable=true").await;
    tiered.wait_for_eviction(10).await;
    wait_for_bytes(|bytes| bytes < 350_000).await;
    assert!(site.offsets_of_t().await.into_iter().eq(0..10));
}
