//! Damage to the last acknowledged write, while its only other copy is away.

use super::start;
use crate::copies::site::Site;
use crate::harness::cli::run_at;
use crate::harness::eventually;
use crate::logs::loss::{TAG, data_at, frames, offsets, produce};
use serde_json::{Value, json};

/// Returns a cluster in which node 1 never had the record at offset 2, node 2 has a flipped bit in
/// it, and node 3 is down.
async fn with_damaged_write() -> Site {
    let mut site = start(3, "3,2,1", &[]).await;
    produce(&site, 1).await;
    site.cluster.wait_until_in_sync("t").await;
    site.cluster.kill(0);
    let body = json!({ "records": [{ "value": TAG.repeat(50_000) }] });
    let line = "POST /v1/topics/t/partitions/0/records?compression=none";
    let send = async || site.cluster.try_send(2, line, Some("key"), &body).await.ok();
    eventually("the record is acknowledged", send).await;
    site.cluster.kill(2);
    site.cluster.kill(1);
    data_at(&frames(&site, 1), 2).flip(1000);
    (0..2).for_each(|node| site.cluster.start_node(node));
    site
}

/// Waits until the diagnosis names node 3 as a source, and returns its advice.
async fn await_advice(site: &Site) -> Value {
    eventually("the diagnosis names the absent node", async || {
        let mut diagnosis = site.cluster.get(0, "/v1/cluster/diagnosis?log=t-0").await?;
        assert_eq!(diagnosis["leader"], Value::Null, "the record is given up");
        let advice = diagnosis["next"].take();
        advice["command"].as_str()?.contains("topic discard").then_some(advice)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_partition_waits_for_the_only_copy_and_every_report_says_so() {
    let mut site = with_damaged_write().await;
    let advice = await_advice(&site).await;
    let reason = "offsets 2 to 2 are damaged, and node 3 may have them";
    let command = "ottla topic discard t -p 0 --offset 2 --force";
    let loses = "offsets 2 to 2";
    assert_eq!(
        advice,
        json!({ "reason": reason, "waits_for": "node 3", "command": command, "loses": loses })
    );

    let output = run_at(&site.cluster.nodes[0].http, &["cluster", "diagnose", "t-0"]).await;
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(7), "{text}");
    assert!([reason, command, loses, "has no leader"].iter().all(|it| text.contains(it)), "{text}");
    let health = site.get("/v1/cluster/health").await;
    assert!(health["broken"][0].as_str().unwrap().ends_with(reason), "{health}");
    site.run_ok("partition move t-0 --to 2 --yes").await;
    assert!(site.get("/v1/moves").await.to_string().contains(reason));
    site.run_ok("partition cancel t-0").await;
    let refusal = site.run("topic discard t -p 0 --offset 2 --yes").await;
    assert!(refusal.stderr.contains("broker 3 does not respond"));

    site.cluster.start_node(2);
    site.cluster.wait_until_healthy().await;
    assert_eq!(offsets(&site).await, [0, 1, 2]);
    site.run_ok("cluster diagnose t-0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_named_command_continues_with_the_named_loss() {
    let site = with_damaged_write().await;
    let advice = await_advice(&site).await;
    let command = advice["command"].as_str().unwrap().strip_prefix("ottla ").unwrap();
    site.run_ok(&format!("{command} --yes")).await;
    produce(&site, 1).await;
    assert_eq!(offsets(&site).await, [0, 1, 3, 4]);
}
