//! Copies of a cluster's disks, and brokers that do not share its location.

use super::{ONE_OBJECT_EACH, Tiered, copy_tree, options_at};
use crate::copies::site::{Site, backup_dir};
use crate::harness::{Cluster, eventually};
use crate::schemas::{assert_ids_skip, register};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

/// Longer than a cluster takes to claim a location that nobody uses, and then to sweep it twice.
const SEVERAL_SWEEPS: Duration = Duration::from_secs(3);

impl Tiered {
    /// Copies the disk of the only node, which then continues. Returns the copy, not started yet.
    async fn snapshot(&mut self) -> Site {
        let copy = Cluster::prepare(options_at(&self.location, 1, "segment"));
        self.site.cluster.kill(0);
        copy_tree(&self.site.cluster.nodes[0].data, &copy.nodes[0].data);
        self.site.cluster.start_node(0);
        self.wait_for(|_| true).await;
        Site { cluster: copy }
    }

    /// Tiers offsets 0 to 2 before a snapshot, and offsets 3 to 5 and the topic `newer` after it.
    async fn with_snapshot() -> (Self, Site) {
        let mut tiered = Self::start(1, "segment").await;
        tiered.site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
        tiered.site.fill_segments(3).await;
        tiered.wait_for_eviction(3).await;
        let copy = tiered.snapshot().await;
        tiered.site.run_ok(&format!("topic create newer -p 1 {ONE_OBJECT_EACH}")).await;
        tiered.site.produce("newer", 0, "k=v").await;
        tiered.site.fill_segments(3).await;
        tiered.wait_for_eviction(6).await;
        tiered.wait_until_restorable(6).await;
        eventually("the newer topic is uploaded", async || {
            let status = tiered.site.tier_status("newer", 0).await?;
            (status["restorable_end_offset"] == 1).then_some(())
        })
        .await;
        (tiered, copy)
    }
}

async fn start(copy: &mut Site) {
    copy.cluster.start_node(0);
    eventually("the copy is ready", async || copy.cluster.describe("t").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_changes_nothing_in_the_location_of_the_original() {
    let (tiered, mut clone) = Tiered::with_snapshot().await;
    let objects = tiered.objects();
    start(&mut clone).await;
    clone.fill_segments(2).await;
    clone.call("POST /v1/topics/t/partitions/0/trim", json!({"offset": 2})).await;
    sleep(SEVERAL_SWEEPS).await;
    assert_eq!(tiered.objects(), objects, "the clone has changed the objects");
    clone.wait_for_health("reasons", "a cluster with the same id has used the location").await;
    assert_eq!(clone.offsets_of_t().await, [2, 3, 4]);
    assert_ids_skip(&clone, 0).await;

    clone.call("DELETE /v1/topics/t", Value::Null).await;
    sleep(SEVERAL_SWEEPS).await;
    assert_eq!(tiered.objects(), objects, "the clone has changed the objects");
    tiered.site.cluster.wait_until_healthy().await;
    assert!(tiered.site.offsets_of_t().await.into_iter().eq(0..6));
}

/// Returns three tiered records, and an unstarted copy of the newest state of their stopped node.
async fn stopped_with_copy() -> (Tiered, Site) {
    let mut tiered = Tiered::start(1, "segment").await;
    tiered.site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    tiered.site.fill_segments(3).await;
    tiered.wait_for_eviction(3).await;
    let cluster = Cluster::prepare(options_at(&tiered.location, 1, "segment"));
    tiered.site.cluster.kill(0);
    copy_tree(&tiered.site.cluster.nodes[0].data, &cluster.nodes[0].data);
    (tiered, Site { cluster })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clone_of_a_stopped_cluster_leaves_the_location_to_it() {
    let (mut tiered, mut clone) = stopped_with_copy().await;
    let objects = tiered.objects();
    start(&mut clone).await;
    clone.wait_for_health("reasons", "may be a clone").await;
    // The node must still suspect a clone after a restart.
    clone.cluster.kill(0);
    start(&mut clone).await;
    clone.wait_for_health("reasons", "may be a clone").await;
    assert_eq!(clone.offsets_of_t().await, [0, 1, 2]);
    clone.call("DELETE /v1/topics/t", Value::Null).await;
    sleep(SEVERAL_SWEEPS).await;
    assert_eq!(tiered.objects(), objects, "the clone has changed the objects");

    start(&mut tiered.site).await;
    tiered.site.fill_segments(1).await;
    tiered.wait_for_eviction(4).await;
    assert_eq!(tiered.site.offsets_of_t().await, [0, 1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_moved_at_once_needs_one_takeover() {
    let (mut tiered, mut moved) = stopped_with_copy().await;
    start(&mut moved).await;
    moved.wait_for_health("reasons", "may be a clone").await;
    let take_over = format!("recover tier --cluster {}", moved.cluster_id().await);
    assert_eq!(moved.run_ok(&take_over).await.result["changed"], true);
    assert_eq!(moved.run_ok(&take_over).await.result["changed"], false);
    tiered.site = moved;
    tiered.restart().await;
    tiered.site.fill_segments(1).await;
    tiered.wait_for_eviction(4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_move_one_at_a_time_keep_the_location() {
    let mut tiered = Tiered::start(3, "segment").await;
    tiered.site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    tiered.site.fill_segments(1).await;
    tiered.wait_for_eviction(1).await;
    let cluster = &mut tiered.site.cluster;
    for node in 0..3 {
        cluster.kill(node);
        let moved = cluster.nodes[node].data.with_extension("moved");
        copy_tree(&cluster.nodes[node].data, &moved);
        cluster.nodes[node].data = moved;
        cluster.start_node(node);
        cluster.wait_until_in_sync("t").await;
    }
    tiered.site.fill_segments(1).await;
    tiered.wait_for_eviction(2).await;

    let cluster = &mut tiered.site.cluster;
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_in_sync("t").await;
    tiered.site.fill_segments(1).await;
    tiered.wait_for_eviction(3).await;
    assert_eq!(tiered.site.offsets_of_t().await, [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_snapshot_keeps_what_it_has_lost_for_a_restore() {
    let (mut tiered, mut copy) = Tiered::with_snapshot().await;
    let lost = tiered.site.partition("t", 0).await.records;
    let objects = tiered.objects();
    tiered.site.cluster.kill(0);
    start(&mut copy).await;
    copy.wait_for_health("reasons", "ottla recover tier").await;
    let id = copy.cluster_id().await;
    let take_over = format!("recover tier --cluster {id}");
    assert_eq!(copy.run_ok(&take_over).await.result["changed"], true);
    assert_eq!(copy.run_ok(&take_over).await.result["changed"], false);

    tiered.site = copy;
    let site = &tiered.site;
    for value in 0..5 {
        site.produce("t", 0, &format!("new={value}")).await;
    }
    tiered.wait_for_eviction(8).await;
    site.wait_for_health("warnings", "records that t-0 has lost").await;
    site.wait_for_health("warnings", "belongs to no topic of this cluster").await;
    sleep(SEVERAL_SWEEPS).await;
    assert!(objects.iter().all(|object| object.exists()), "a lost record was deleted");

    let restore = format!("backup restore {}", tiered.location.display());
    site.run_ok(&format!("{restore} --snapshot {id}.1 --topic t --as lost")).await;
    assert_eq!(site.partition("lost", 0).await.records.len(), lost.len());
    assert_eq!(site.partition("lost", 0).await.records[5]["value"], lost[5]["value"]);
    site.run_ok(&format!("{restore} --topic newer")).await;
    assert_eq!(site.partition("newer", 0).await.records.len(), 1);

    // Removing the manifest of the abandoned history gives its objects up.
    super::with_extension(&tiered.location, "abandoned")
        .iter()
        .try_for_each(std::fs::remove_file)
        .unwrap();
    let is_gone = |offset| {
        let of_offset = objects.iter().filter(|it| super::offsets_of(it).contains(&offset));
        of_offset.clone().count() > 0 && !of_offset.into_iter().any(|it| it.exists())
    };
    eventually("the abandoned objects are deleted", async || is_gone(5).then_some(())).await;
    assert!(site.offsets_of_t().await.into_iter().eq(0..8));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_undoes_a_deletion_but_repeats_no_ids() {
    let (mut tiered, target) = tokio::join!(Tiered::start(1, "segment"), Site::start(1, &[]));
    tiered.site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    register(&tiered.site, "kept", r#""string""#).await;
    let mut copy = tiered.snapshot().await;
    assert_eq!(register(&tiered.site, "lost", r#""int""#).await, 2);
    tiered.site.fill_segments(1).await;
    tiered.wait_until_restorable(1).await;
    let id = tiered.site.cluster_id().await;
    let topic = tiered.site.topic("t").await.unwrap().id;
    tiered.site.cluster.kill(0);
    // Write the deletion mark directly, because a real deletion would race with the sweep.
    let mark = tiered.location.join(format!("{id}/{topic}/deleted"));
    std::fs::write(&mark, "This topic was deleted.\n").unwrap();

    let location = tiered.location.display();
    let listed = target.run_ok(&format!("backup list {location}")).await.result;
    assert_eq!(listed[1]["snapshot"], format!("{id}.deleted"));
    for command in ["verify", "restore"] {
        let output = target.run_ok(&format!("backup {command} {location}")).await;
        assert!(output.stderr.contains("deleted are left out: t;"), "{output:?}");
    }
    let selection = format!("--snapshot {id}.deleted --topic t --as undeleted");
    let restored = target.run_ok(&format!("backup restore {location} {selection}")).await;
    assert_eq!(restored.result["records"], 1);

    start(&mut copy).await;
    copy.wait_for_health("reasons", "ottla recover tier").await;
    copy.run_ok(&format!("recover tier --cluster {id}")).await;
    copy.cluster.kill(0);
    start(&mut copy).await;
    assert_ids_skip(&copy, 1).await;
    copy.fill_segments(2).await;
    eventually("the topic can be restored", async || {
        let status = copy.tier_status("t", 0).await?;
        (status["restorable_end_offset"] == 2 && !mark.exists()).then_some(())
    })
    .await;
    target.run_ok(&format!("backup restore {location}")).await;
    assert_eq!(target.offsets_of_t().await, [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_snapshot_has_lost_is_not_mixed_with_the_current_history() {
    let (mut tiered, target) = tokio::join!(Tiered::start(1, "segment"), Site::start(1, &[]));
    tiered.site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    tiered.site.run_ok("topic create plain -p 1").await;
    tiered.site.fill_segments(2).await;
    tiered.wait_for_eviction(2).await;
    let mut copy = tiered.snapshot().await;
    let site = &tiered.site;
    site.run_ok(&format!("topic alter plain {ONE_OBJECT_EACH}")).await;
    site.run_ok("topic add-partitions t -p 2 --yes").await;
    for (topic, partition) in [("plain", 0), ("t", 1)] {
        site.produce(topic, partition, "k=lost").await;
        eventually("the record can be restored", async || {
            (site.tier_status(topic, partition).await?["restorable_end_offset"] == 1).then_some(())
        })
        .await;
    }
    site.fill_segments(2).await;
    tiered.wait_until_restorable(4).await;
    site.commit("g", "t", 0, 4).await;
    let (_backups, backups) = backup_dir();
    site.run_ok(&format!("backup create {backups} --without-tiered-records")).await;
    tiered.site.cluster.kill(0);

    start(&mut copy).await;
    copy.wait_for_health("reasons", "ottla recover tier").await;
    let id = copy.cluster_id().await;
    copy.run_ok(&format!("recover tier --cluster {id}")).await;
    tiered.site = copy;
    let site = &tiered.site;
    site.fill_segments(3).await;
    tiered.wait_until_restorable(5).await;
    for directory in ["manifests/0", "manifests/1"] {
        site.wait_for_health("warnings", &format!("{directory} belongs to no topic")).await;
    }
    let location = tiered.location.display();
    let list = format!("backup list {location}");
    eventually("only the tiered topic is current", async || {
        let listed = site.run_ok(&list).await.result[0]["tiered_topics"].take();
        (listed.as_array()?.len() == 1 && listed[0]["end_offsets"] == json!([5])).then_some(())
    })
    .await;
    for (topic, partition) in [("plain", 0), ("t", 1)] {
        let selection = format!("--snapshot {id}.1 --topic {topic} --as lost-{topic}");
        site.run_ok(&format!("backup restore {location} {selection}")).await;
        let records = site.partition(&format!("lost-{topic}"), partition).await.records;
        assert_eq!(records[0]["value"], "lost");
    }

    // The group has read offsets 2 and 3 of the abandoned history.
    target.run_ok(&format!("backup restore {backups} --tier-location {location} --topic t")).await;
    assert_eq!(target.get("/v1/groups/g/offsets").await["offsets"][0]["offset"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_starts_with_a_copy_of_the_location_or_none_does_not_use_it() {
    let mut tiered = Tiered::start(3, "segment").await;
    tiered.site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    tiered.site.fill_segments(2).await;
    tiered.wait_for_eviction(2).await;
    let copy = tiered.location.with_extension("copy");
    let cluster_directory = tiered.site.cluster_id().await;
    for file in ["marker", "generation"] {
        let [from, to] =
            [&tiered.location, &copy].map(|root| root.join(&cluster_directory).join(file));
        std::fs::create_dir_all(to.parent().unwrap()).unwrap();
        std::fs::copy(from, to).unwrap();
    }
    let copied = super::files_in(&copy);
    let node = tiered.site.cluster.leader("t", 0).await;

    for (location, reason) in
        [(copy.to_str().unwrap(), "outdated copy"), ("", "no --tier-location")]
    {
        let cluster = &mut tiered.site.cluster;
        cluster.kill(node);
        cluster.options.flags[0] = format!("--tier-location={location}");
        cluster.start_node(node);
        eventually("the node is ready", async || cluster.get(node, "/v1/topics/t").await).await;
        let site = &tiered.site;
        site.wait_for_health("reasons", reason).await;
        site.cluster.wait_until_in_sync("t").await;
        site.fill_segments(1).await;
    }
    tiered.wait_for_eviction(4).await;
    assert_eq!(super::files_in(&copy), copied);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_loses_the_location_hands_its_partition_over() {
    let dir = tempfile::tempdir().unwrap();
    let mount_of = |node: usize| dir.path().join(format!("mount-{}", node + 1));
    std::fs::create_dir(dir.path().join("tier")).unwrap();
    (0..3).for_each(|node| std::os::unix::fs::symlink("tier", mount_of(node)).unwrap());
    let site = super::start_at(&dir.path().join("mount-{id}"), 3, "segment").await;
    site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    site.fill_segments(2).await;
    eventually("the records are evicted", async || {
        (site.tier_status("t", 0).await?["local_start_offset"] == 2).then_some(())
    })
    .await;
    let leader = site.cluster.leader("t", 0).await;
    std::fs::remove_file(mount_of(leader)).unwrap();
    eventually("another broker leads", async || {
        (site.cluster.leader("t", 0).await != leader).then_some(())
    })
    .await;
    assert_eq!(site.offsets_of_t().await, [0, 1]);
}
