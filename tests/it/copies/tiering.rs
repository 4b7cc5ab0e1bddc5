//! The tier settings of copies.

use super::site::{Site, assert_copied, backup_dir};
use crate::harness::eventually;
use serde_json::json;

const TIERED: &str = "-c remote.storage.enable=true -c local.retention.ms=7200000";

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_is_tiered_only_with_a_location_and_then_stays_tiered() {
    let (_location, location) = backup_dir();
    let (_backups, backups) = backup_dir();
    let flags = ["--tier-location", &location];
    let (tiered, plain) = tokio::join!(Site::start(1, &flags), Site::start(1, &[]));
    tiered.run_ok(&format!("topic create down {TIERED}")).await;
    tiered.produce("down", 0, "a=1").await;
    tiered.run_ok(&format!("backup create {backups}")).await;
    let restore = format!("backup restore {backups}");
    for command in [&restore, &tiered.mirror_command("--once")] {
        let output = plain.run_ok(command).await;
        assert!(
            output.plan_contains("! topic down is not tiered") && !output.plan_contains("~"),
            "{output:?}"
        );
        assert_eq!(plain.topic("down").await.unwrap().config, json!({}));
    }
    tiered.run_ok("topic delete down --yes").await;
    tiered.run_ok(&restore).await;
    let mut expected = json!({"remote.storage.enable": "true", "local.retention.ms": "7200000"});
    assert_eq!(tiered.topic("down").await.unwrap().config, expected);

    plain.run_ok("topic create up").await;
    plain.produce("up", 0, "a=1").await;
    let mirror = tiered.spawn(&plain.mirror_command("--topics up"));
    tiered.wait_for_end_offset("up", 0, 1).await;
    assert_copied(&plain, &tiered, "up").await;
    tiered.run_ok(&format!("topic alter up {TIERED}")).await;
    plain.run_ok("topic alter up -c retention.ms=9000000 --yes").await;
    expected["retention.ms"] = json!("9000000");
    eventually("only the retention follows", async || {
        (tiered.topic("up").await?.config == expected).then_some(())
    })
    .await;
    mirror.terminate().await;

    let once = plain.mirror_command("--once --topics up");
    assert!(!tiered.run_ok(&once).await.plan_contains("~"), "the settings have settled");
    plain.run_ok("topic alter up -c retention.ms=3600000 --yes").await;
    assert!(tiered.run_ok(&once).await.plan_contains("local.retention.ms is reset"));
    plain.run_ok("topic alter up -c cleanup.policy=compact --yes").await;
    assert!(format!("{:?}", tiered.run(&once).await).contains("its copy is tiered"));
    let config = tiered.topic("up").await.unwrap().config;
    assert_eq!(config, json!({"remote.storage.enable": "true", "retention.ms": "3600000"}));
}
