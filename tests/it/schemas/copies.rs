//! Backups and mirrors keep records together with their schemas.

use super::{ORDER, assert_ids_skip, decoded_records, produce_order, refusal, register, variant};
use crate::copies::site::{Site, backup_dir};
use serde_json::json;

async fn source_and_target() -> (Site, Site) {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create t -p 1 -c confluent.value.schema.validation=true").await;
    register(&source, "t-value", ORDER).await;
    produce_order(&source, "t", "assam").await;
    (source, target)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirrored_registry_is_read_only_until_it_is_promoted() {
    let (source, target) = source_and_target().await;
    for topic in ["_schemas", "t"] {
        target.run_ok(&source.mirror_command(&format!("--once --topics {topic}"))).await;
    }
    refusal(&target, "POST /subjects/t-value/versions", json!({"schema": variant(6)}), 42205).await;
    let mut mirror = target.spawn(&source.mirror_command(""));
    for number in 2..6 {
        register(&source, "t-value", &variant(number)).await;
        produce_order(&source, "t", "sencha").await;
        target.wait_for_end_offset("t", 0, number as u64).await;
        assert_eq!(decoded_records(&target, "t").await, decoded_records(&source, "t").await);
    }
    assert_eq!(register(&target, "t-value", ORDER).await, 1);
    let new = json!({"schema": variant(6)});
    let message = refusal(&target, "POST /subjects/t-value/versions", new, 42205).await;
    assert!(message.contains("mirror promote"), "{message}");
    target.run_ok(&format!("mirror promote --from {}", source.address())).await;
    assert_eq!(mirror.wait_for_exit().await, Some(0));
    assert_ids_skip(&target, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_keeps_records_out_of_a_cluster_with_other_schemas() {
    let (source, target) = source_and_target().await;
    source.run_ok("topic create plain -p 1 -c compression.type=zstd").await;
    source.produce("plain", 0, "a=1").await;
    register(&target, "other", r#""string""#).await;
    let output = target.run(&source.mirror_command("--once")).await;
    assert_eq!(target.partition("t", 0).await.end, 0, "records are copied without their schemas");
    assert!(
        output.code != 0 && output.stderr.contains("schemas that the target lacks"),
        "{output:?}"
    );
    assert_eq!(target.partition("plain", 0).await.end, 1);

    target.run_failing(&source.mirror_command("--once --topics t"), 6, "--without-schemas").await;
    assert_eq!(target.partition("t", 0).await.end, 0);
    target.run_ok(&source.mirror_command("--once --topics t --without-schemas")).await;
    assert_eq!(target.partition("t", 0).await.end, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_a_point_in_time_has_the_schemas_of_backdated_records() {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create t -p 1").await;
    register(&source, "t-value", ORDER).await;
    let record =
        json!({"timestamp": "2020-01-01T00:00:00Z", "value_schema": {"decoded": {"tea": "old"}}});
    source.call("POST /v1/topics/t/records", json!({"records": [record]})).await;
    produce_order(&source, "t", "new").await;
    let (_dir, path) = backup_dir();
    source.run_ok(&format!("backup create {path} --topics t")).await;

    target.run_failing(&format!("backup restore {path} --topic t"), 5, "--without-schemas").await;
    assert_eq!(target.partition("t", 0).await.end, 0);
    source.run_ok(&format!("backup restore {path} --topic t --as again")).await;
    target.run_ok(&format!("backup restore {path} --until 2021-01-01T00:00:00Z")).await;
    assert_eq!(decoded_records(&target, "t").await, decoded_records(&source, "t").await[..1]);
    // A registration that reuses an id does not use up the skip, so the next new id still skips
    // ahead.
    assert_eq!(register(&target, "other", ORDER).await, 1);
    assert_ids_skip(&target, 1).await;
    source.run_ok(&format!("backup restore {path} --topic _schemas --as earlier")).await;
    assert_eq!(source.partition("earlier", 0).await.end, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_registry_skips_ids_once_whether_it_is_recreated_or_restored() {
    let mut site = Site::start(1, &[]).await;
    let delete = async |site: &Site| {
        site.run_ok("topic alter _schemas -c schema.registry.builtin=false --yes").await;
        site.call("DELETE /v1/topics/_schemas", json!(null)).await;
    };
    assert_eq!(register(&site, "s", ORDER).await, 1);
    delete(&site).await;
    let last = assert_ids_skip(&site, 0).await;
    let (_dir, path) = backup_dir();
    site.run_ok(&format!("backup create {path}")).await;
    site.cluster.kill(0);
    site.cluster.start_node(0);
    assert_eq!(register(&site, "s", ORDER).await, last + 1);
    delete(&site).await;
    site.run_ok(&format!("backup restore {path}")).await;
    assert_ids_skip(&site, last).await;
}
