//! Consumer groups on real processes, while members and coordinators fail.

use crate::harness::consumers::{
    DeliveryTracker, FailoverClient, Member, MemberCommand, OffsetWatcher, REQUEST_TIMEOUT,
};
use crate::harness::http::client_builder;
use crate::harness::load::{Load, WriteHistory};
use crate::harness::{Cluster, Options, eventually};
use serde_json::json;
use std::sync::Arc;

const PARTITIONS: u32 = 6;
const TOPIC: &str = "work";
/// The group whose members fetch records themselves.
const FETCHERS: &str = "fetchers";
/// The group whose members poll, so the server fetches records for them.
const POLLERS: &str = "pollers";

/// Returns the index of the node that coordinates the group.
async fn wait_for_coordinator(cluster: &Cluster, group: &str) -> usize {
    let mut nodes = FailoverClient::new(cluster, 0);
    eventually("the group has a coordinator", async || {
        let view = nodes.get(&format!("/v1/groups/{group}")).await?;
        let id = view["coordinator"].as_u64()?;
        cluster.nodes.iter().position(|node| node.id == id)
    })
    .await
}

/// Waits until the member has been removed from the group.
async fn wait_for_eviction(cluster: &Cluster, group: &str, member: &Member) {
    let id = member.id.borrow().clone();
    let mut nodes = FailoverClient::new(cluster, 0);
    eventually("the member is expelled", async || {
        let view = nodes.get(&format!("/v1/groups/{group}")).await?;
        let is_member =
            view["members"].as_array()?.iter().any(|row| row["member_id"] == id.as_str());
        (!is_member).then_some(())
    })
    .await;
}

/// Waits until each group has received `count` further records.
async fn wait_for_records(trackers: &[&Arc<DeliveryTracker>], count: usize) {
    let targets: Vec<usize> =
        trackers.iter().map(|tracker| tracker.delivered_count() + count).collect();
    eventually("both groups make progress", async || {
        let is_reached = trackers
            .iter()
            .zip(&targets)
            .all(|(tracker, target)| tracker.delivered_count() >= *target);
        is_reached.then_some(())
    })
    .await;
}

/// Waits until a group has received all records, and compares them with the log.
async fn verify_group(cluster: &Cluster, history: &WriteHistory, tracker: &Arc<DeliveryTracker>) {
    for partition in 0..PARTITIONS {
        let log = cluster.read_all(0, TOPIC, partition).await;
        history.check(partition, &log);
        eventually("the group has received all records", async || {
            (tracker.values(partition.into()).len() >= log.len()).then_some(())
        })
        .await;
        let log: Vec<String> = log.into_iter().map(|(_, value)| value).collect();
        assert_eq!(tracker.values(partition.into()), log);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_groups_lose_nothing_while_members_and_coordinators_fail() {
    let options = Options::three("segment").with_flag("--coordinators", 4);
    let mut cluster = Cluster::start(options).await;
    // The timeout keeps a producer from waiting indefinitely for a paused node.
    cluster.client = client_builder().timeout(REQUEST_TIMEOUT).build().unwrap();
    cluster.create_topic(TOPIC, PARTITIONS, json!({})).await;
    let load = Load::start(&cluster, TOPIC, PARTITIONS);
    let fetched = Arc::<DeliveryTracker>::default();
    let polled = Arc::<DeliveryTracker>::default();
    let fetch_task = |cluster: &Cluster| Member::fetching(cluster, FETCHERS, TOPIC, &fetched);
    let poll_task = |cluster: &Cluster| Member::polling(cluster, POLLERS, TOPIC, &polled);
    let mut fetchers: Vec<Member> = (0..3).map(|_| fetch_task(&cluster)).collect();
    let mut pollers: Vec<Member> = (0..2).map(|_| poll_task(&cluster)).collect();
    let watchers = [
        OffsetWatcher::start(&cluster, FETCHERS, Arc::clone(&fetched)),
        OffsetWatcher::start(&cluster, POLLERS, Arc::clone(&polled)),
    ];
    let trackers = [&fetched, &polled];
    wait_for_records(&trackers, 200).await;

    // One member of each group crashes and is replaced.
    fetchers.remove(0).crash().await;
    pollers.remove(0).crash().await;
    wait_for_records(&trackers, 100).await;
    fetchers.push(fetch_task(&cluster));
    pollers.push(poll_task(&cluster));
    wait_for_records(&trackers, 100).await;

    // One member of each group pauses for longer than its session timeout, then resumes with stale
    // state.
    fetchers[0].send(MemberCommand::Pause);
    pollers[0].send(MemberCommand::Pause);
    wait_for_eviction(&cluster, FETCHERS, &fetchers[0]).await;
    wait_for_eviction(&cluster, POLLERS, &pollers[0]).await;
    wait_for_records(&trackers, 100).await;
    fetchers[0].send(MemberCommand::Run);
    pollers[0].send(MemberCommand::Run);
    wait_for_records(&trackers, 100).await;

    // The coordinator is killed during commits and a rebalance.
    for group in [FETCHERS, POLLERS] {
        let leader = wait_for_coordinator(&cluster, group).await;
        fetchers.push(fetch_task(&cluster));
        fetchers.remove(0).leave().await;
        cluster.kill(leader);
        wait_for_records(&trackers, 100).await;
        cluster.start_node(leader);
        cluster.wait_until_healthy().await;
    }

    // The coordinator hangs, then resumes as a stale leader.
    let leader = wait_for_coordinator(&cluster, FETCHERS).await;
    cluster.pause(leader).await;
    wait_for_records(&trackers, 100).await;
    cluster.resume(leader);
    wait_for_records(&trackers, 100).await;

    let history = load.stop().await;
    for tracker in trackers {
        verify_group(&cluster, &history, tracker).await;
    }
    for member in fetchers.into_iter().chain(pollers) {
        member.leave().await;
    }
    for watcher in watchers {
        watcher.stop().await;
    }
    eprintln!(
        "{} records: fetchers had {} redelivered and {} stale commits rejected; pollers had {} redelivered",
        fetched.delivered_count(),
        fetched.redelivered_count(),
        fetched.fenced_count(),
        polled.redelivered_count(),
    );
}
