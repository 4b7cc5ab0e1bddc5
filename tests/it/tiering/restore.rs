//! Restores from the location alone, and together with a backup that has everything else.

use super::{ONE_OBJECT_EACH, Tiered, files_in, offsets_of, start_at, with_extension};
use crate::copies::site::{Site, backup_dir};
use crate::harness::cli::run_at;
use crate::harness::eventually;
use crate::schemas::{assert_ids_skip, register};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// Enough objects for a page.
const PAGED_OBJECTS: usize = 70;

impl Site {
    /// Appends one record to `t-0` for each object.
    async fn fill_objects(&self, count: usize) {
        for number in 0..count {
            self.produce("t", 0, &format!("k={number}")).await;
            eventually("the record is uploaded", async || {
                let status = self.tier_status("t", 0).await?;
                (status["unsaved_ms"] == 0 && status["remote_end_offset"] == self.end_of_t().await)
                    .then_some(())
            })
            .await;
        }
    }

    async fn end_of_t(&self) -> u64 {
        self.get("/v1/topics/t").await["partitions"][0]["high_watermark"].as_u64().unwrap()
    }

    async fn wait_until_saved(&self) {
        let end = self.end_of_t().await;
        eventually("the partition can be restored", async || {
            (self.tier_status("t", 0).await?["restorable_end_offset"] == end).then_some(())
        })
        .await;
    }
}

/// Loses a cluster with pages, transactions, a trim and a deleted topic, and restores it.
async fn restore_after_the_loss_of_all_disks(location: &Path) {
    let mut source = start_at(location, 1, "segment").await;
    for topic in ["t", "deleted"] {
        source.run_ok(&format!("topic create {topic} -p 2 {ONE_OBJECT_EACH}")).await;
    }
    source.produce("deleted", 0, "k=v").await;
    source.fill_objects(PAGED_OBJECTS).await;
    source.call("DELETE /v1/topics/deleted", Value::Null).await;
    let mut producer = source.transactional_producer("app").await;
    for is_committed in [false, true] {
        producer.produce("t", 0, &["first"]).await;
        source.produce("t", 0, "k=plain").await;
        producer.produce("t", 0, &["second"]).await;
        if is_committed { producer.commit().await } else { producer.abort().await }
    }
    source.wait_for_stable_offset(78).await;
    source.run_ok("topic alter t -c retention.ms=-1").await;
    source.call("POST /v1/topics/t/partitions/0/trim", json!({"offset": 3})).await;
    source.produce("t", 0, "k=last").await;
    source.wait_until_saved().await;
    let expected = source.topic("t").await.unwrap();
    producer.produce("t", 0, &["open"]).await;
    let list = format!("backup list {}", location.display());
    eventually("the location lists one topic", async || {
        let listed = source.run_ok(&list).await.result[0]["tiered_topics"].take();
        (listed.as_array()?.len() == 1 && listed[0]["end_offsets"] == json!([79, 0])).then_some(())
    })
    .await;
    let (_other, other) = backup_dir();
    let target = Site::start(1, &["--tier-location", &other]).await;
    // Only a moment shows that the transaction had no part in `t-1`, which has uploaded nothing.
    let dry_run = format!("backup restore {} --dry-run", location.display());
    eventually("a moment is stored", async || (target.run(&dry_run).await.code == 0).then_some(()))
        .await;
    source.cluster.kill(0);

    let files = files_in(location);
    target.run_ok(&format!("backup verify {}", location.display())).await;
    let restored = target.run_ok(&format!("backup restore {}", location.display())).await;
    assert!(restored.plan_contains("t-0: from offset 3, ends at offset 79"), "{restored:?}");
    assert_eq!(restored.result["tiered_partitions"][0]["gaps"], json!([]));
    assert_eq!(target.topic("t").await.unwrap().content(), expected.content());
    assert!(target.topic("deleted").await.is_none());
    assert_eq!(files_in(location), files);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_alone_restores_the_tiered_topics() {
    let (parent, _) = backup_dir();
    let location = parent.path().join("zürich~#50%");
    restore_after_the_loss_of_all_disks(&location).await;
    assert!(!with_extension(&location, "list").is_empty(), "no page was written");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the S3 server of tests/clients/with-s3"]
async fn a_bucket_alone_restores_the_tiered_topics() {
    let endpoint = std::env::var("AWS_ENDPOINT_URL").unwrap();
    assert!(
        endpoint.starts_with("http://127.0.0.1:") && std::env::var("AWS_ACCESS_KEY_ID").is_ok()
    );
    let location = format!("{}/zürich~#50%/restore", std::env::var("TEST_BUCKET").unwrap());
    restore_after_the_loss_of_all_disks(Path::new(&location)).await;

    // A sweep continues the listing of a long list where the last one has ended.
    let objects = bucket::Objects::open(&location, bucket::environment()).unwrap();
    for name in ["c", "a", "d", "b"] {
        objects.put(&format!("listed/{name}"), vec!["x".into()]).await.unwrap();
    }
    let listed = objects.list_after("listed", "listed/a", 2).await.unwrap();
    assert_eq!(listed, [("listed/b".to_owned(), 1), ("listed/c".to_owned(), 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_read_swept_and_trimmed_like_their_objects() {
    let mut tiered = Tiered::start(1, "segment").await;
    tiered.site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    tiered.site.fill_objects(PAGED_OBJECTS).await;
    let pages = || with_extension(&tiered.location, "list");
    let page = eventually("a page is written", async || pages().pop()).await;
    let in_page = offsets_of(&page);
    tiered.restart().await;
    let site = &tiered.site;
    assert!(site.offsets_of_t().await.into_iter().eq(0..70));
    assert_eq!(site.get("/v1/topics/t/counts").await["partitions"][0]["records"], 70);

    let lost = in_page.start + 5;
    let object = tiered.objects().into_iter().find(|it| offsets_of(it).start == lost);
    fs::remove_file(object.unwrap()).unwrap();
    tiered.wait_for(|status| status["unreadable"][0]["first_offset"] == lost).await;
    let discarded = site.run_ok(&format!("topic discard t -p 0 --offset {lost} --yes")).await;
    assert_eq!(discarded.result["offsets"], json!([{"first_offset": lost, "last_offset": lost}]));

    site.call("POST /v1/topics/t/partitions/0/trim", json!({"offset": lost - 1})).await;
    let remaining: Vec<u64> = (lost - 1..70).filter(|offset| *offset != lost).collect();
    eventually("the page and the trimmed objects are deleted", async || {
        (!page.exists() && tiered.objects().len() == remaining.len()).then_some(())
    })
    .await;
    assert_eq!(site.offsets_of_t().await, remaining);
    assert!(site.metric(0, "ottla_tier_deleted_objects_total").await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_names_its_gaps_and_ends_before_an_incomplete_transaction() {
    let mut tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    site.fill_objects(5).await;
    // The first transaction commits, but the open second one keeps its last record from being
    // uploaded.
    let mut first = site.transactional_producer("first").await;
    let mut second = site.transactional_producer("second").await;
    first.produce("t", 0, &["uploaded"]).await;
    tiered.wait_for(|status| status["upload_lag_bytes"] != 0).await;
    second.produce("t", 0, &["open"]).await;
    first.produce("t", 0, &["local"]).await;
    first.commit().await;
    tiered.wait_until_restorable(6).await;
    tiered.wait_for(|status| status["unsaved_ms"].as_u64() > Some(100)).await;
    tiered.site.cluster.kill(0);
    let objects = tiered.objects();
    let intact = [1, 3].map(|index| (&objects[index], fs::read(&objects[index]).unwrap()));
    fs::remove_file(&objects[1]).unwrap();
    let mut damaged = fs::read(&objects[3]).unwrap();
    damaged[7] ^= 1;
    fs::write(&objects[3], damaged).unwrap();

    let target = Site::start(1, &[]).await;
    let restore = format!("backup restore {}", tiered.location.display());
    target.run_failing(&restore, 5, "t-0: offsets 1 to 1 are missing").await;
    assert!(target.topic("t").await.is_none());
    let restored = target.run_ok(&format!("{restore} --allow-incomplete")).await;
    assert!(restored.plan_contains("t-0 ends at offset 5 instead of 6"), "{restored:?}");
    let partition = &restored.result["tiered_partitions"][0];
    let gaps = partition["gaps"].as_array().unwrap().iter().map(|gap| gap["first_offset"].clone());
    assert_eq!(
        (gaps.collect::<Vec<_>>(), &partition["end_offset"]),
        (vec![json!(1), json!(3)], &json!(5))
    );
    assert_eq!(target.offsets_of_t().await, [0, 2, 4]);

    target.run_ok(&format!("{restore} --allow-incomplete")).await;
    intact.iter().try_for_each(|(path, bytes)| fs::write(path, bytes)).unwrap();
    target.run_failing(&restore, 5, "t-0 has a gap at offset 1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_location_alone_goes_back_to_the_last_moment_that_all_partitions_reach() {
    let (mut tiered, target) = tokio::join!(Tiered::start(1, "segment"), Site::start(1, &[]));
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 2 {ONE_OBJECT_EACH}")).await;
    let restore = format!("backup restore {}", tiered.location.display());
    let moments = || with_extension(&tiered.location, "moment");
    let mut producer = site.transactional_producer("app").await;
    for partition in 0..2 {
        producer.produce("t", partition, &["whole"]).await;
    }
    producer.send_offset("g", "t", 0, 1).await;
    assert!(moments().is_empty(), "nothing has committed yet");
    producer.commit().await;
    for partition in 0..2 {
        site.wait_for_end_offset("t", partition, 2).await;
        site.produce("t", partition, "k=plain").await;
        eventually("the partition can be restored", async || {
            (site.tier_status("t", partition).await?["restorable_end_offset"] == 3).then_some(())
        })
        .await;
    }
    eventually("a moment is stored", async || moments().pop()).await;

    // The open transaction keeps one half of the next one from being uploaded.
    let mut open = site.transactional_producer("open").await;
    open.produce("t", 1, &["open"]).await;
    for partition in 0..2 {
        producer.produce("t", partition, &["split"]).await;
    }
    producer.send_offset("g", "t", 0, 3).await;
    let earlier = moments().pop();
    producer.commit().await;
    site.wait_for_end_offset("t", 0, 5).await;
    site.produce("t", 0, "k=later").await;
    site.wait_until_saved().await;
    eventually("a later moment is stored", async || (moments().pop() > earlier).then_some(()))
        .await;
    tiered.site.cluster.kill(0);

    let restored = target.run_ok(&restore).await;
    assert!(restored.plan_contains("the restore goes back to"), "{restored:?}");
    target.wait_for_stable_offset(5).await;
    for partition in 0..2 {
        assert_eq!(target.visible("t", partition).await, "whole plain");
    }
    assert_eq!(target.get("/v1/groups/g/offsets").await["offsets"][0]["offset"], 1);

    for moment in with_extension(&tiered.location, "moment") {
        fs::write(moment, "junk").unwrap();
    }
    target.run_failing(&restore, 5, "the location has no moment").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_has_uploaded_no_transaction_may_lack_its_part_of_one() {
    let (mut tiered, target) = tokio::join!(Tiered::start(1, "segment"), Site::start(1, &[]));
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 2 {ONE_OBJECT_EACH}")).await;
    // The open transaction keeps all of `t-1` from being uploaded.
    let mut open = site.transactional_producer("open").await;
    open.produce("t", 1, &["open"]).await;
    let mut producer = site.transactional_producer("app").await;
    producer.produce("t", 0, &["debit"]).await;
    producer.produce("t", 1, &["credit"]).await;
    producer.commit().await;
    site.wait_for_end_offset("t", 0, 2).await;
    site.wait_until_saved().await;
    let (_backups, backups) = backup_dir();
    site.run_ok(&format!("backup create {backups} --without-tiered-records")).await;
    tiered.site.cluster.kill(0);

    let location = tiered.location.display();
    for source in [location.to_string(), format!("{backups} --tier-location {location}")] {
        let restore = format!("backup restore {source}");
        target.run_failing(&restore, 5, "t-1 may be present in other partitions").await;
    }
    assert_eq!(target.topic("t").await, None);
    target.run_ok(&format!("backup restore {location} --accept-loss transactions")).await;
    assert_eq!(target.visible("t", 0).await, "debit");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_manifest_is_written_again() {
    let tiered = Tiered::start(1, "segment").await;
    tiered.site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    tiered.site.fill_objects(1).await;
    tiered.site.wait_until_saved().await;
    let verify = format!("backup verify {}", tiered.location.display());
    for manifest in with_extension(&tiered.location, "manifest") {
        fs::write(manifest, "junk").unwrap();
    }
    eventually("the location is intact", async || {
        (tiered.site.run(&verify).await.code == 0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_that_were_tiered_or_created_again_after_the_backup_come_from_the_location() {
    let (mut tiered, target) = tokio::join!(Tiered::start(1, "segment"), Site::start(1, &[]));
    let site = &tiered.site;
    site.run_ok("topic create t -p 1").await;
    site.run_ok(&format!("topic create again -p 1 {ONE_OBJECT_EACH}")).await;
    for topic in ["t", "again"] {
        site.produce(topic, 0, "k=old").await;
        site.commit("g", topic, 0, 1).await;
    }
    let (_backups, backups) = backup_dir();
    site.run_ok(&format!("backup create {backups} --without-tiered-records")).await;
    site.run_ok(&format!("topic alter t {ONE_OBJECT_EACH}")).await;
    site.call("DELETE /v1/topics/again?accept_loss=true", Value::Null).await;
    site.run_ok(&format!("topic create again -p 1 {ONE_OBJECT_EACH}")).await;
    site.produce("again", 0, "k=new").await;
    site.fill_objects(2).await;
    site.wait_until_saved().await;
    let list = format!("backup list {}", tiered.location.display());
    eventually("the new topic is uploaded", async || {
        let listed = site.run_ok(&list).await.result[0]["tiered_topics"].take();
        (listed[0]["end_offsets"] == json!([1])).then_some(())
    })
    .await;
    tiered.site.cluster.kill(0);

    let location = tiered.location.display();
    let restored =
        target.run_ok(&format!("backup restore {backups} --tier-location {location}")).await;
    assert!(restored.plan_contains("move back to read them: again-0"), "{restored:?}");
    assert_eq!(target.offsets_of_t().await, [0, 1, 2]);
    assert_eq!(target.partition("again", 0).await.records[0]["value"], "new");
    let group = target.get("/v1/groups/g/offsets").await;
    let offsets =
        group["offsets"].as_array().unwrap().iter().map(|commit| commit["offset"].clone());
    assert_eq!(offsets.collect::<Vec<_>>(), [0, 1], "{group}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_without_tiered_records_supplies_the_rest() {
    let (mut tiered, target) = tokio::join!(Tiered::start(1, "segment"), Site::start(1, &[]));
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    site.run_ok("topic create plain -p 1").await;
    site.produce("plain", 0, "k=v").await;
    site.call("PUT /v1/queues/q", json!({"topics": ["t"]})).await;
    site.fill_segments(3).await;
    site.commit("g", "t", 0, 2).await;
    let (_backups, backups) = backup_dir();
    let created = site.run_ok(&format!("backup create {backups} --without-tiered-records")).await;
    assert!(created.result["bytes"].as_u64() < Some(1000), "{created:?}");
    site.run_ok(&format!("backup verify {backups}")).await;
    site.fill_segments(2).await;
    site.wait_until_saved().await;
    let expected = site.topic("t").await.unwrap();
    tiered.site.cluster.kill(0);

    let restore = format!("backup restore {backups}");
    target.run_failing(&restore, 5, "--tier-location").await;
    target.run_ok(&format!("{restore} --tier-location {}", tiered.location.display())).await;
    let restored = target.topic("t").await.unwrap();
    assert_eq!((restored.partitions, restored.groups), (expected.partitions, expected.groups));
    assert_eq!(target.partition("plain", 0).await.records.len(), 1);
    assert_eq!(target.get("/v1/queues/q").await["counts"]["ready"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_name_schemas_are_not_restored_without_them() {
    let (tiered, target) = tokio::join!(Tiered::start(1, "segment"), Site::start(1, &[]));
    let site = &tiered.site;
    site.call("POST /subjects/t-value/versions", json!({"schema": "\"string\""})).await;
    site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    site.produce("t", 0, "k=\0\0\0\0\u{1}\u{2}a").await;
    site.wait_until_saved().await;
    let restore = format!("backup restore {}", tiered.location.display());
    target.run_failing(&restore, 5, "records name schemas that the target lacks").await;
    let restored = target.run_ok(&format!("{restore} --without-schemas")).await;
    assert_eq!(restored.result["missing_schemas"], json!([1]));
    assert_ids_skip(&target, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schema_that_is_newer_than_the_backup_is_named_and_keeps_its_id() {
    let (tiered, (merged, stepwise)) = tokio::join!(Tiered::start(1, "segment"), Site::pair());
    let site = &tiered.site;
    register(site, "kept", r#""string""#).await;
    site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    site.produce("t", 0, "k=\0\0\0\0\u{1}\u{2}a").await;
    let (_backups, backups) = backup_dir();
    site.run_ok(&format!("backup create {backups}/small --without-tiered-records")).await;
    site.run_ok(&format!("backup create {backups}/full")).await;
    assert_eq!(register(site, "lost", r#""int""#).await, 2);
    site.produce("t", 0, "k=\0\0\0\0\u{2}\u{e}").await;
    site.wait_until_saved().await;

    stepwise.run_ok(&format!("backup restore {backups}/full")).await;
    let location = tiered.location.display();
    for (target, source) in [
        (merged, format!("{backups}/small --tier-location {location}")),
        (stepwise, location.to_string()),
    ] {
        let restored = target.run_ok(&format!("backup restore {source}")).await;
        assert!(restored.plan_contains("cannot find: 2;"), "{restored:?}");
        assert_eq!(restored.result["missing_schemas"], json!([2]));
        assert_ids_skip(&target, 1).await;
        target.call("PUT /mode/lost", json!({"mode": "IMPORT"})).await;
        target.call("POST /subjects/lost/versions", json!({"schema": r#""int""#, "id": 2})).await;
        let page = target.get("/v1/topics/t/partitions/0/records?offset=1&decode=schema").await;
        assert_eq!(page["records"][0]["value_schema"]["decoded"], 7);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitions_and_topics_without_a_manifest_are_named() {
    let (mut tiered, target) = tokio::join!(Tiered::start(1, "segment"), Site::start(1, &[]));
    let (_backups, backups) = backup_dir();
    tiered.site.run_ok(&format!("backup create {backups} --without-tiered-records")).await;
    tiered.site.run_ok(&format!("topic create t -p 2 {ONE_OBJECT_EACH}")).await;
    tiered.site.fill_objects(2).await;
    tiered.site.wait_until_saved().await;
    tiered.site.cluster.kill(0);
    let remove_manifests = |partition: &str| {
        let all = with_extension(&tiered.location, "manifest").into_iter();
        all.filter(|it| it.parent().unwrap().ends_with(partition)).try_for_each(fs::remove_file)
    };
    remove_manifests("1").unwrap();
    let location = tiered.location.to_str().unwrap();
    let listed = run_at(target.address(), &["backup", "list", location]).await;
    let listed = String::from_utf8(listed.stdout).unwrap();
    assert!(listed.contains("ENDS") && listed.contains(" 2,?"), "{listed}");
    let restore = format!("backup restore {location} --topic t --allow-incomplete");
    let restored = target.run_ok(&restore).await;
    assert!(restored.plan_contains("t-1: it has no manifest"), "{restored:?}");
    assert_eq!(restored.result["tiered_partitions"][1]["is_complete"], false);

    remove_manifests("0").unwrap();
    let restore = format!("backup restore {backups} --tier-location {location}");
    target.run_failing(&restore, 5, "no manifest").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_into_the_original_names_the_offsets_that_it_cannot_put_back() {
    let tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    site.fill_objects(3).await;
    tiered.wait_for_eviction(3).await;
    let (_backups, backups) = backup_dir();
    site.run_ok(&format!("backup create {backups}")).await;
    fs::remove_file(&tiered.objects()[1]).unwrap();
    tiered.wait_for(|status| status["unreadable"] != json!([])).await;
    let restore = format!("backup restore {backups} --topic t");
    site.run_failing(&restore, 5, "t-0 has lost offsets 1 to 1").await;
    site.run_ok("topic discard t -p 0 --offset 1 --yes").await;
    site.run_failing(&restore, 5, "--topic t --as NEW").await;

    // A backup from after the discard has nothing to put back.
    site.run_ok(&format!("backup create {backups} --full")).await;
    site.run_ok(&restore).await;
}
