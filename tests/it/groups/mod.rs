//! Consumer groups on three in-process brokers, each of which can serve any request.

pub mod delivery;
pub mod faults;
pub mod late_calls;
pub mod semantics;

use crate::harness::broker::{
    ClientMember, Member, PolledRecords, commit, committed, coordinator, create_topic, deadline,
    group, join_request, polled_values, produce, topic, topic_partition, topics,
};
use crate::harness::embedded::{Cluster, eventually};
use futures::future::join_all;
use protocol::{ErrorKind, TopicPartition};
use server_admin::Broker;
use server_broker::{
    CommitOffsets, JoinGroup, NewOffset, OffsetReset, ResetOffsets, ResetTo, SeekTo,
};
use server_core::coordinator::{Committer, InstanceId, Subscription, TopicPattern};
use std::collections::BTreeSet;
use std::time::Duration;

const SHORT_TIMEOUT: Duration = Duration::from_millis(500);

fn all_partitions(name: &str, partitions: u32) -> BTreeSet<TopicPartition> {
    (0..partitions).map(|partition| topic_partition(name, partition)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_polls_through_any_node_and_resumes_where_another_stopped() {
    let cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 2).await;
    for partition in 0..2 {
        produce(cluster.broker(1), &topic_partition("t", partition), &["a", "b"]).await;
    }
    let mut member = Member::join(cluster.broker(0), join_request("g", topics(&["t"]))).await;
    let mut records = member.poll_for(3).await;
    // The next poll goes through another node.
    member.broker = cluster.broker(2).clone();
    records.extend(member.poll(Duration::ZERO).await);
    records.sort();
    let expected: PolledRecords = [(0, "a"), (0, "b"), (1, "a"), (1, "b")]
        .map(|(partition, value)| (topic_partition("t", partition), value.to_owned()))
        .into();
    assert_eq!(records, expected);
    member.leave().await;
    produce(cluster.broker(1), &topic_partition("t", 1), &["c"]).await;
    let mut other = Member::join(cluster.broker(1), join_request("g", topics(&["t"]))).await;
    assert_eq!(polled_values(&other.poll_for(1).await), ["c"]);

    // A second group independently receives all records.
    let mut broadcast = Member::join(cluster.broker(1), join_request("h", topics(&["t"]))).await;
    assert_eq!(broadcast.poll_for(5).await.len(), 5);
    let names: Vec<String> =
        cluster.broker(0).groups().list().await.unwrap().into_iter().map(|row| row.group).collect();
    assert_eq!(names, ["g", "h"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_share_partitions_and_lose_them_on_session_timeout() {
    let cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 4).await;
    let mut one = Member::join(cluster.broker(0), join_request("g", topics(&["t"]))).await;
    one.poll_until("one has all", |assigned| *assigned == all_partitions("t", 4)).await;
    let short_session = JoinGroup {
        session_timeout: Some(Duration::from_secs(5)),
        ..join_request("g", topics(&["t"]))
    };
    let mut two = Member::join(cluster.broker(1), short_session).await;
    let has_half = |assigned: &BTreeSet<TopicPartition>| assigned.len() == 2;
    tokio::join!(
        one.poll_until("one has half", has_half),
        two.poll_until("two has half", has_half)
    );
    let assigned_one = one.assigned().await;
    let assigned_two = two.assigned().await;
    assert!(assigned_one.is_disjoint(&assigned_two), "{assigned_one:?} {assigned_two:?}");
    assert_eq!(&assigned_one | &assigned_two, all_partitions("t", 4));
    // Member two stops polling, so its session expires.
    one.poll_until("one has all again", |assigned| *assigned == all_partitions("t", 4)).await;
    let error = two.try_poll(Duration::ZERO).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::UnknownMember, "{error}");

    // Changing the subscription revokes the partitions that no longer match.
    let name = group("g");
    let id = one.id.clone();
    cluster.broker(2).groups().subscribe(&name, &id, topics(&["none"]), deadline()).await.unwrap();
    one.poll_until("one has nothing", BTreeSet::is_empty).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_stabilizes_quickly_when_200_members_join_at_once() {
    const PARTITIONS: u32 = 20;
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(0);
    create_topic(broker, "t", PARTITIONS).await;
    let join = join_request("g", topics(&["t"]));
    let mut members: Vec<ClientMember> =
        join_all((0..200).map(|_| ClientMember::join(broker, join.clone()))).await;
    eventually("the group is stable", async || {
        join_all(members.iter_mut().map(ClientMember::heartbeat)).await;
        let view = broker.groups().describe(&group("g")).await.unwrap();
        (view.state == "stable").then_some(())
    })
    .await;
    join_all(members.iter_mut().map(ClientMember::heartbeat)).await;
    let assignments = members.iter().map(|member| member.assignment.assigned.clone());
    let assigned: Vec<TopicPartition> = assignments.flatten().collect();
    assert_eq!(
        assigned.len(),
        all_partitions("t", PARTITIONS).len(),
        "no partition is assigned twice"
    );
    assert_eq!(assigned.into_iter().collect::<BTreeSet<_>>(), all_partitions("t", PARTITIONS));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_generation_is_fenced_and_revocation_precedes_reassignment() {
    let cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 2).await;
    let broker = cluster.broker(1);
    let mut one = ClientMember::join(broker, join_request("g", topics(&["t"]))).await;
    one.heartbeat_until("one has both", |assignment| assignment.assigned.len() == 2).await;
    let old_generation = one.assignment.generation;
    let mut two = ClientMember::join(broker, join_request("g", topics(&["t"]))).await;

    // Member one is asked to revoke a partition, and owns it until it acknowledges the new
    // generation.
    let assignment = eventually("one receives the new generation", async || {
        let assignment = one.try_heartbeat(Some(old_generation)).await.unwrap();
        (assignment.generation > old_generation).then_some(assignment)
    })
    .await;
    assert_eq!((assignment.assigned.len(), assignment.revoke.len()), (1, 1));
    let revoked = assignment.revoke.first().unwrap().clone();
    two.heartbeat().await;
    assert!(two.assignment.assigned.is_empty(), "{:?}", two.assignment);
    one.commit(old_generation, &revoked, 7).await.unwrap();
    let error = two.commit(two.assignment.generation, &revoked, 9).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotOwner, "{error}");

    one.assignment = assignment;
    one.heartbeat().await;
    two.heartbeat_until("two has the revoked partition", |assignment| {
        assignment.assigned.contains(&revoked)
    })
    .await;
    let error = one.commit(old_generation, &revoked, 8).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::StaleGeneration, "{error}");
    let error = one.commit(one.assignment.generation, &revoked, 8).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotOwner, "{error}");
    let error = one.try_heartbeat(Some(old_generation)).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::StaleGeneration, "{error}");
    let error = commit(broker, &group("g"), Committer::Nobody, &revoked, 1).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotOwner, "{error}");
    assert_eq!(committed(broker, "g").await[&("t".into(), revoked.partition.0)], Some(7));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_misses_the_rebalance_timeout_is_evicted_or_forced_to_revoke() {
    let cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 2).await;
    let broker = cluster.broker(2);
    let join_with_short_timeout = |name: &str| JoinGroup {
        rebalance_timeout: Some(SHORT_TIMEOUT),
        ..join_request(name, topics(&["t"]))
    };
    let mut unresponsive = ClientMember::join(broker, join_with_short_timeout("fetches")).await;
    unresponsive
        .heartbeat_until("the first has both", |assignment| assignment.assigned.len() == 2)
        .await;
    let old_generation = unresponsive.assignment.generation;
    let mut next = ClientMember::join(broker, join_with_short_timeout("fetches")).await;
    // The first member keeps sending heartbeats, but never acknowledges the new generation.
    let error = eventually("it is evicted", async || {
        unresponsive.try_heartbeat(Some(old_generation)).await.err()
    })
    .await;
    assert_eq!(error.kind, ErrorKind::UnknownMember, "{error}");
    next.heartbeat_until("the next has both", |assignment| assignment.assigned.len() == 2).await;

    let mut idle = Member::join(broker, join_with_short_timeout("is-read-for")).await;
    idle.poll_until("the first has both", |assigned| assigned.len() == 2).await;
    let mut next = Member::join(broker, join_with_short_timeout("is-read-for")).await;
    next.poll_until("the next has one", |assigned| assigned.len() == 1).await;
    assert_eq!(idle.assigned().await.len(), 1, "the idle member stays in the group");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_static_member_rejoins_without_a_rebalance_and_fences_its_old_instance() {
    let cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 2).await;
    let broker = cluster.broker(0);
    let join = JoinGroup {
        instance: Some(InstanceId::new("worker-1").unwrap()),
        ..join_request("g", topics(&["t"]))
    };
    let mut old_instance = ClientMember::join(broker, join.clone()).await;
    old_instance
        .heartbeat_until("both partitions are assigned", |assignment| {
            assignment.assigned.len() == 2
        })
        .await;
    let new_instance = ClientMember::join(cluster.broker(1), join).await;
    assert_eq!(new_instance.assignment.assigned, old_instance.assignment.assigned);
    assert_eq!(new_instance.assignment.generation, old_instance.assignment.generation);
    let error = old_instance.try_heartbeat(None).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::FencedInstance, "{error}");
    let error = old_instance
        .commit(old_instance.assignment.generation, &topic_partition("t", 0), 1)
        .await
        .unwrap_err();
    assert_eq!(error.kind, ErrorKind::FencedInstance, "{error}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_detects_created_expanded_and_deleted_topics() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(0);
    create_topic(broker, "logs-a", 1).await;
    let pattern = Subscription::Pattern(TopicPattern::new("logs-.*").unwrap());
    let mut member = Member::join(broker, join_request("g", pattern)).await;
    member
        .poll_until("the existing topic is assigned", |assigned| {
            *assigned == all_partitions("logs-a", 1)
        })
        .await;
    broker.cluster().add_partitions(&topic("logs-a"), 2, deadline()).await.unwrap();
    create_topic(broker, "logs-b", 1).await;
    create_topic(broker, "other", 1).await;
    let both = &all_partitions("logs-a", 2) | &all_partitions("logs-b", 1);
    member.poll_until("the new partitions are assigned", |assigned| *assigned == both).await;
    produce(broker, &topic_partition("logs-a", 1), &["grown"]).await;
    produce(broker, &topic_partition("logs-b", 0), &["made"]).await;
    let mut records = member.poll_for(2).await;
    records.sort();
    assert_eq!(polled_values(&records), ["grown", "made"]);
    // The next poll confirms that the records were received.
    member.poll(Duration::ZERO).await;
    eventually("the offsets are committed", async || {
        member.poll(Duration::ZERO).await;
        committed(broker, "g").await.into_values().eq([0, 1, 1].map(Some)).then_some(())
    })
    .await;
    broker.cluster().delete_topic(&topic("logs-b"), deadline()).await.unwrap();
    member
        .poll_until("the deleted topic is revoked", |assigned| {
            *assigned == all_partitions("logs-a", 2)
        })
        .await;
    eventually("the deleted topic's offset is removed", async || {
        let remaining = committed(broker, "g").await;
        remaining.keys().map(|(topic, _)| topic).eq(["logs-a"; 2]).then_some(())
    })
    .await;
    create_topic(broker, "logs-b", 1).await;
    produce(broker, &topic_partition("logs-b", 0), &["recreated"]).await;
    assert_eq!(polled_values(&member.poll_for(1).await), ["recreated"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_poll_response_is_redelivered() {
    let mut cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 1).await;
    produce(cluster.broker(0), &topic_partition("t", 0), &["a"]).await;
    let mut member = Member::join(cluster.broker(0), join_request("g", topics(&["t"]))).await;
    assert_eq!(polled_values(&member.poll_for(1).await), ["a"]);
    produce(cluster.broker(0), &topic_partition("t", 0), &["b"]).await;
    let previous_delivery = member.received;
    assert_eq!(polled_values(&member.poll_for(1).await), ["b"]);
    member.received = previous_delivery;
    assert_eq!(
        polled_values(&member.poll(Duration::ZERO).await),
        ["b"],
        "unconfirmed b is redelivered"
    );
    assert!(member.poll(Duration::ZERO).await.is_empty());

    // A new coordinator redelivers the records that it does not know were received, and skips none.
    produce(cluster.broker(0), &topic_partition("t", 0), &["c"]).await;
    assert_eq!(polled_values(&member.poll_for(1).await), ["c"]);
    produce(cluster.broker(0), &topic_partition("t", 0), &["d"]).await;
    let old_coordinator = coordinator(&cluster, 0, "g").await;
    cluster.stop_node(old_coordinator).await;
    member.broker = cluster.broker((old_coordinator + 1) % 3).clone();
    let records = member.poll_for(2).await;
    let records = polled_values(&records);
    assert!(records.ends_with(&["c", "d"]), "{records:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_start_offset_of_reset_latest_survives_coordinator_failover() {
    let mut cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 1).await;
    produce(cluster.broker(0), &topic_partition("t", 0), &["old"]).await;
    let join = JoinGroup {
        auto_commit: false,
        auto_offset_reset: OffsetReset::Latest,
        ..join_request("g", topics(&["t"]))
    };
    let mut member = Member::join(cluster.broker(0), join).await;
    member.poll_until("the partition is assigned", |assigned| assigned.len() == 1).await;
    assert!(member.poll(Duration::ZERO).await.is_empty());
    let old_coordinator = coordinator(&cluster, 0, "g").await;
    cluster.stop_node(old_coordinator).await;
    let broker = cluster.broker((old_coordinator + 1) % 3).clone();
    produce(&broker, &topic_partition("t", 0), &["new"]).await;
    member.broker = broker;
    assert_eq!(polled_values(&member.poll_for(1).await), ["new"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_latest_starts_at_group_join_and_reads_newer_topics_in_full() {
    let cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "logs-a", 1).await;
    produce(cluster.broker(0), &topic_partition("logs-a", 0), &["old"]).await;
    let pattern = Subscription::Pattern(TopicPattern::new("logs-.*").unwrap());
    let join = JoinGroup {
        auto_commit: false,
        auto_offset_reset: OffsetReset::Latest,
        ..join_request("g", pattern)
    };
    let mut member = Member::join(cluster.broker(1), join.clone()).await;
    // This record is produced after the join but before the first poll.
    produce(cluster.broker(0), &topic_partition("logs-a", 0), &["0 since"]).await;
    assert_eq!(polled_values(&member.poll_for(1).await), ["0 since"]);
    cluster.broker(1).cluster().add_partitions(&topic("logs-a"), 3, deadline()).await.unwrap();
    for (partition, value) in [(0, "1"), (1, "2"), (2, "3")] {
        produce(cluster.broker(0), &topic_partition("logs-a", partition), &[value]).await;
    }
    create_topic(cluster.broker(2), "logs-b", 1).await;
    produce(cluster.broker(0), &topic_partition("logs-b", 0), &["4"]).await;
    let sorted = |records: PolledRecords| {
        let mut values: Vec<String> = records.into_iter().map(|(_, value)| value).collect();
        values.sort();
        values
    };
    assert_eq!(sorted(member.poll_for(4).await), ["1", "2", "3", "4"]);

    // The member leaves without committing, so the next member starts at the group's start offsets.
    member.leave().await;
    let mut other = Member::join(cluster.broker(2), join).await;
    assert_eq!(sorted(other.poll_for(5).await), ["0 since", "1", "2", "3", "4"]);

    // A recreated topic is read from its beginning.
    cluster.broker(0).cluster().delete_topic(&topic("logs-b"), deadline()).await.unwrap();
    create_topic(cluster.broker(0), "logs-b", 1).await;
    produce(cluster.broker(0), &topic_partition("logs-b", 0), &["5", "6"]).await;
    assert_eq!(sorted(other.poll_for(2).await), ["5", "6"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trimmed_offset_resumes_at_log_start_under_any_reset_policy() {
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", 1).await;
    for (name, reset) in [("e", OffsetReset::Earliest), ("l", OffsetReset::Latest)] {
        let partition = topic_partition("t", 0);
        let first = produce(cluster.broker(0), &partition, &["gone"]).await;
        let committer = Committer::Nobody;
        commit(cluster.broker(0), &group(name), committer, &partition, first).await.unwrap();
        produce(cluster.broker(0), &partition, &["left"]).await;
        let trimmed = cluster.broker(0).replicas().trim(
            &partition.topic,
            partition.partition,
            first + 1,
            deadline(),
        );
        trimmed.await.unwrap();
        let join = JoinGroup { auto_offset_reset: reset, ..join_request(name, topics(&["t"])) };
        let mut member = Member::join(cluster.broker(0), join).await;
        await_gap(&mut member).await;
        assert_eq!(polled_values(&member.poll_for(1).await), ["left"]);
        member.leave().await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_commits_and_generations_survive_coordinator_failover() {
    let mut cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 2).await;
    let join = join_request("g", topics(&["t"]));
    let mut one = ClientMember::join(cluster.broker(0), join.clone()).await;
    one.heartbeat_until("one has both", |assignment| assignment.assigned.len() == 2).await;
    let old_coordinator = coordinator(&cluster, 0, "g").await;
    let broker = cluster.broker((old_coordinator + 1) % 3).clone();
    one.broker = broker.clone();
    let committer = ClientMember {
        assignment: one.assignment.clone(),
        id: one.id.clone(),
        ..ClientMember::join(&broker, join_request("other", topics(&["t"]))).await
    };
    let committer = ClientMember { group: group("g"), broker: broker.clone(), ..committer };
    let partition = one.assignment.assigned.first().unwrap().clone();

    // Stop the coordinator during a rebalance and while commits are in flight.
    let mut two = ClientMember::join(&broker, join).await;
    let generation = one.assignment.generation;
    let commits = tokio::spawn(async move {
        for offset in 1..=30 {
            committer.commit(generation, &partition, offset).await.unwrap();
        }
        partition
    });
    cluster.stop_node(old_coordinator).await;
    let partition = commits.await.unwrap();
    assert_eq!(committed(&broker, "g").await[&("t".into(), partition.partition.0)], Some(30));
    one.heartbeat_until("one has its half", |assignment| {
        assignment.assigned.len() == 1 && assignment.revoke.is_empty()
    })
    .await;
    two.heartbeat_until("two has the other", |assignment| assignment.assigned.len() == 1).await;
    assert!(one.assignment.assigned.is_disjoint(&two.assignment.assigned));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_survives_a_restart_of_all_its_brokers() {
    let mut cluster = Cluster::start(3).await;
    create_topic(cluster.broker(0), "t", 2).await;
    produce(cluster.broker(0), &topic_partition("t", 0), &["a", "b"]).await;
    let mut member = Member::join(cluster.broker(0), join_request("g", topics(&["t"]))).await;
    member.poll_for(2).await;
    let before = cluster.broker(0).groups().describe(&group("g")).await.unwrap();
    commit(cluster.broker(0), &group("other"), Committer::Nobody, &topic_partition("t", 1), 0)
        .await
        .unwrap();
    // Drop the broker handle, which would otherwise keep the data directory locked.
    let Member { broker, group: name, id, received } = member;
    drop(broker);
    for node in 0..3 {
        cluster.stop_node(node).await;
    }
    for node in 0..3 {
        cluster.start_node(node).await;
    }
    let broker = cluster.broker(1).clone();
    let after = eventually("the group has a coordinator", async || {
        broker.groups().describe(&group("g")).await.ok()
    })
    .await;
    assert_eq!((after.generation, after.members), (before.generation, before.members));
    assert_eq!(committed(&broker, "other").await[&("t".into(), 1)], Some(0));
    // The member resumes from the committed offsets.
    let mut member = Member { broker: broker.clone(), group: name, id, received };
    produce(&broker, &topic_partition("t", 0), &["c"]).await;
    let records = eventually("the last record arrives", async || {
        let records = member.try_poll(SHORT_TIMEOUT).await.ok()?;
        records.iter().any(|(_, value)| value == "c").then_some(records)
    })
    .await;
    assert!(["a", "b", "c"].ends_with(&polled_values(&records)), "{records:?}");
    cluster.stop().await;
}

/// Returns the first index of each segment of a Raft group's log on a node, in ascending order.
fn segment_starts(cluster: &Cluster, node: usize, raft_group: u64) -> Vec<u64> {
    let dir = cluster.data_dir(node).join("segments").join(raft_group.to_string());
    let files = std::fs::read_dir(dir).into_iter().flatten();
    let first_index = |file: std::io::Result<std::fs::DirEntry>| {
        file.ok()?.path().file_stem()?.to_str()?.parse().ok()
    };
    let mut starts: Vec<u64> = files.filter_map(first_index).collect();
    starts.sort_unstable();
    starts
}

/// Alters many settings of a topic `times` times. Each change writes a metadata command of about
/// 500 bytes.
async fn alter_repeatedly(broker: &Broker, name: &str, times: u64) {
    for round in 1..=times {
        let number = (u64::MAX / 4 + round).to_string();
        let settings = [
            ("cleanup.policy", "compact,delete"),
            ("compression.type", "uncompressed"),
            ("delete.retention.ms", &number),
            ("flush.messages", "1000000000"),
            ("flush.ms", "3600000"),
            ("flush.policy", "always"),
            ("max.message.bytes", "8388608"),
            ("message.timestamp.type", "LogAppendTime"),
            ("min.cleanable.dirty.ratio", "0.5"),
            ("retention.bytes", &number),
            ("retention.ms", &number),
            ("segment.bytes", "1073741824"),
            ("segment.ms", &number),
        ];
        let changes = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        broker.cluster().alter_topic(&topic(name), changes.into(), deadline()).await.unwrap();
    }
}

/// Commits the offsets from 1 to `last`, each with metadata of the maximum size.
async fn commit_repeatedly(broker: &Broker, name: &str, at: &TopicPartition, last: u64) {
    for offset in 1..=last {
        let at = at.clone();
        let metadata = "m".repeat(4096);
        let offsets = vec![NewOffset { at, offset, metadata, leader_epoch: None }];
        let commit = CommitOffsets { group: group(name), by: Committer::Nobody, offsets };
        broker.groups().commit_offsets(commit, deadline()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_logs_stay_short_and_a_returning_node_catches_up_from_checkpoints() {
    /// The Raft group ids of the metadata and of the only coordinator. Group 1 is the topic's
    /// partition.
    const LOGS: [u64; 2] = [0, 2];
    const COMMITS: u64 = 100;
    const ALTERATIONS: u64 = 400;
    let mut cluster = Cluster::start_with(3, |config| {
        config.segment_bytes = 64 << 10;
        config.coordinators = 1;
    })
    .await;
    create_topic(cluster.broker(0), "t", 1).await;
    let partition = topic_partition("t", 0);
    commit(cluster.broker(0), &group("g"), Committer::Nobody, &partition, 0).await.unwrap();
    let initial_coordinator = coordinator(&cluster, 0, "g").await;
    let lagging = (initial_coordinator + 1) % 3;
    for log in LOGS {
        assert_eq!(segment_starts(&cluster, lagging, log), [0], "log {log} starts at index 0");
    }
    cluster.stop_node(lagging).await;

    let broker = cluster.broker(initial_coordinator);
    tokio::join!(
        commit_repeatedly(broker, "g", &partition, COMMITS),
        alter_repeatedly(broker, "t", ALTERATIONS)
    );
    for (node, log) in [initial_coordinator, (initial_coordinator + 2) % 3]
        .into_iter()
        .flat_map(|node| LOGS.map(|log| (node, log)))
    {
        eventually("all but the last segments are purged", async || {
            let starts = segment_starts(&cluster, node, log);
            (starts[0] > 0 && starts.len() <= 3).then_some(())
        })
        .await;
    }

    cluster.start_node(lagging).await;
    for log in LOGS {
        eventually("the restarted node's log starts at a checkpoint", async || {
            (*segment_starts(&cluster, lagging, log).first()? > 0).then_some(())
        })
        .await;
    }
    // Restart all nodes, so that they recover their state from disk.
    for node in 0..3 {
        cluster.stop_node(node).await;
    }
    for node in 0..3 {
        cluster.start_node(node).await;
    }
    let number = (u64::MAX / 4 + ALTERATIONS).to_string();
    for node in 0..3 {
        let broker = cluster.broker(node);
        eventually("every node has the last change", async || {
            let settings = broker.cluster().settings(&topic("t")).ok()?;
            settings.iter().find(|row| row.name == "retention.ms" && row.value == number)?;
            Some(())
        })
        .await;
    }
    // Restart the coordinator until the node that was down takes over.
    loop {
        let leader = eventually("the group has a coordinator", async || {
            let view = cluster.broker(lagging).groups().describe(&group("g")).await.ok()?;
            usize::try_from(view.coordinator - 1).ok()
        })
        .await;
        let rows =
            cluster.broker(lagging).groups().committed_offsets(&group("g"), None).await.unwrap();
        assert_eq!(
            (rows[0].offset, rows[0].metadata.as_str()),
            (Some(COMMITS), "m".repeat(4096).as_str())
        );
        if leader == lagging {
            break;
        }
        cluster.stop_node(leader).await;
        cluster.start_node(leader).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_group_can_be_listed_reset_and_deleted() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(0);
    create_topic(broker, "t", 2).await;
    produce(broker, &topic_partition("t", 0), &["a", "b", "c", "d"]).await;
    commit(broker, &group("g"), Committer::Nobody, &topic_partition("t", 0), 3).await.unwrap();
    let view = cluster.broker(1).groups().describe(&group("g")).await.unwrap();
    assert_eq!((view.state.as_str(), view.lag, view.offsets.len()), ("empty", 1, 2));
    assert_eq!((view.offsets[0].committed, view.offsets[0].log_end), (Some(3), Some(4)));
    assert_eq!((view.offsets[1].committed, view.offsets[1].lag), (None, Some(0)));

    let reset = |to, dry_run| ResetOffsets {
        group: group("g"),
        topics: vec![topic("t")],
        partitions: Vec::new(),
        to,
        dry_run,
    };
    for (to, expected) in [
        (ResetTo::Earliest, [0, 0]),
        (ResetTo::Latest, [4, 0]),
        (ResetTo::Offset(2), [2, 0]),
        (ResetTo::Shift(-2), [1, 0]),
        (ResetTo::Timestamp(0), [0, 0]),
        (ResetTo::Duration(Duration::ZERO), [4, 0]),
    ] {
        let rows = broker.groups().reset_offsets(reset(to, true), deadline()).await.unwrap();
        assert_eq!(rows.iter().map(|row| row.from).collect::<Vec<_>>(), [Some(3), None], "{to:?}");
        assert_eq!(rows.iter().map(|row| row.to).collect::<Vec<_>>(), expected, "{to:?}");
    }
    assert_eq!(committed(broker, "g").await.len(), 1, "a dry run changes nothing");
    broker.groups().reset_offsets(reset(ResetTo::Offset(1), false), deadline()).await.unwrap();
    assert_eq!(committed(cluster.broker(2), "g").await[&("t".into(), 0)], Some(1));

    let mut member = Member::join(broker, join_request("g", topics(&["t"]))).await;
    assert_eq!(polled_values(&member.poll_for(3).await), ["b", "c", "d"]);
    let error =
        broker.groups().reset_offsets(reset(ResetTo::Latest, false), deadline()).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::GroupNotEmpty, "{error}");
    let error = broker.groups().delete(&group("g"), deadline()).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::GroupNotEmpty, "{error}");
    member.leave().await;
    broker
        .groups()
        .delete_offsets(&group("g"), vec![topic_partition("t", 1)], deadline())
        .await
        .unwrap();
    assert_eq!(committed(broker, "g").await.len(), 1);
    broker.groups().delete(&group("g"), deadline()).await.unwrap();
    let error = broker.groups().describe(&group("g")).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::UnknownGroup, "{error}");
    assert!(broker.groups().list().await.unwrap().is_empty());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_can_seek_and_resets_its_offset_when_records_are_gone() {
    let cluster = Cluster::start(3).await;
    let broker = cluster.broker(0);
    create_topic(broker, "t", 2).await;
    for partition in 0..2 {
        produce(broker, &topic_partition("t", partition), &["a", "b", "c"]).await;
    }
    // Assign one partition manually.
    let manual = Subscription::Manual([topic_partition("t", 0)].into());
    let join = JoinGroup { auto_commit: false, ..join_request("g", manual) };
    let mut member = Member::join(broker, join.clone()).await;
    assert_eq!(polled_values(&member.poll_for(3).await), ["a", "b", "c"]);
    let id = member.id.clone();
    let seek = async |to: SeekTo| {
        broker.groups().seek(&group("g"), &id, vec![(topic_partition("t", 0), to)]).await.unwrap();
        broker.groups().positions(&group("g"), &id).await.unwrap()
    };
    assert_eq!(seek(SeekTo::End).await, [(topic_partition("t", 0), Some(3))]);
    assert_eq!(seek(SeekTo::Beginning).await, [(topic_partition("t", 0), Some(0))]);
    assert_eq!(seek(SeekTo::Timestamp(0)).await, [(topic_partition("t", 0), Some(0))]);
    assert_eq!(seek(SeekTo::Offset(2)).await, [(topic_partition("t", 0), Some(2))]);
    assert_eq!(polled_values(&member.poll_for(1).await), ["c"]);
    assert_eq!(committed(broker, "g").await[&("t".into(), 0)], Some(0), "only the start");
    broker
        .groups()
        .commit_delivery(&group("g"), &member.id, member.confirmation(), deadline())
        .await
        .unwrap();
    assert_eq!(committed(broker, "g").await[&("t".into(), 0)], Some(3));
    let seeks = vec![(topic_partition("t", 1), SeekTo::Beginning)];
    let error = broker.groups().seek(&group("g"), &member.id, seeks).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotOwner, "{error}");

    broker
        .replicas()
        .trim(&topic("t"), topic_partition("t", 0).partition, 2, deadline())
        .await
        .unwrap();
    assert_eq!(seek(SeekTo::Offset(0)).await, [(topic_partition("t", 0), Some(0))]);
    await_gap(&mut member).await;
    assert_eq!(polled_values(&member.poll_for(1).await), ["c"], "from the log start");
    let strict = JoinGroup {
        auto_offset_reset: OffsetReset::None,
        ..join_request("strict", Subscription::Manual([topic_partition("t", 0)].into()))
    };
    let mut strict = Member::join(broker, strict).await;
    let error = eventually("the poll fails without a start offset", async || {
        strict.try_poll(Duration::from_millis(100)).await.err()
    })
    .await;
    assert_eq!(error.kind, ErrorKind::OffsetOutOfRange, "{error}");
    cluster.stop().await;
}

/// Polls until the error for removed records arrives.
async fn await_gap(member: &mut Member) {
    let error = eventually("the poll fails", async || {
        member
            .try_poll(Duration::from_millis(100))
            .await
            .map(|polled| assert!(polled.is_empty()))
            .err()
    })
    .await;
    assert_eq!(error.kind, ErrorKind::OffsetOutOfRange, "{error}");
}
