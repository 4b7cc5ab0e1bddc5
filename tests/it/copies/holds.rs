//! The holds of a mirror in its two clusters. `tests/clients/weeks.py` lets them age.

use super::site::Site;
use crate::harness::eventually;
use serde_json::{Value, json};

/// Returns the side and the other cluster of each hold on the topic `t`.
async fn holds(site: &Site) -> Value {
    let view = site.get("/v1/topics/t/retention").await;
    let mirrors = view["mirrors"].as_array().unwrap().iter();
    mirrors.map(|hold| json!([hold["side"], hold["cluster_id"]])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_holds_its_source_until_a_release_or_a_promotion() {
    let (source, target) = Site::pair().await;
    let (source_id, target_id) = (source.cluster_id().await, target.cluster_id().await);
    source.run_ok("topic create t").await;
    source.produce("t", 0, "a=1").await;
    target.run_ok(&source.mirror_command("--once --dry-run")).await;
    assert_eq!(holds(&source).await, json!([]));
    target.run_ok(&source.mirror_command("--once")).await;
    assert_eq!(holds(&source).await, json!([["source", target_id]]));
    assert_eq!(holds(&target).await, json!([["target", source_id]]));
    let described = source.run_ok("topic describe t").await.result;
    assert_eq!(described["retention"]["partitions"][0]["next_start_offset"], 1);

    let release = format!("topic release t {target_id} --yes");
    source.run_ok(&release).await;
    source.run_failing(&release, 3, "no mirror of cluster").await;
    let mirror = target.spawn(&source.mirror_command(""));
    eventually("a running mirror holds the topic again", async || {
        (holds(&source).await != json!([])).then_some(())
    })
    .await;
    assert_eq!(mirror.terminate().await, Some(0));
    target.run_ok(&format!("mirror promote --from {}", source.address())).await;
    assert_eq!(holds(&source).await, json!([]));
}
