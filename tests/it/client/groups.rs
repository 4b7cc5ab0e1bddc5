//! Consumer group membership in the client library, against in-process clusters.

use crate::harness::broker::topic_partition;
use crate::harness::embedded::{Cluster, DEADLINE, start_one_node};
use client::consumer::{AutoOffsetReset, Commits, ConsumerBuilder, OnRebalance, Rebalance, Record};
use client::{Commit, Consumer, Producer};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::timeout;

const PARTITIONS: u32 = 4;
/// A short poll timeout. Reading all available records may take several polls.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);

/// The rebalance events that a consumer's listener has received.
type RebalanceEvents = Arc<Mutex<Vec<Rebalance>>>;

fn member_builder(cluster: &Cluster) -> ConsumerBuilder {
    let builder = Consumer::builder([cluster.address(0).to_string()]);
    builder.group("g").topics(["t"]).begin(AutoOffsetReset::Earliest)
}

fn build_with_listener(builder: ConsumerBuilder) -> (Consumer, RebalanceEvents) {
    let events = RebalanceEvents::default();
    let sink = Arc::clone(&events);
    let listener = move |event: &Rebalance| sink.lock().unwrap().push(event.clone());
    (builder.on_rebalance(listener).build().unwrap(), events)
}

async fn produce_keyed_numbers(cluster: &Cluster, numbers: std::ops::Range<u32>) {
    let producer = Producer::builder([cluster.address(0).to_string()]).build().unwrap();
    for number in numbers {
        producer.send("t", number.to_string(), number.to_string()).await.unwrap();
    }
    producer.close().await.unwrap();
}

/// Polls all consumers round-robin until `done` returns true, and returns the records received.
async fn poll_until(
    consumers: &mut [&mut Consumer],
    mut done: impl FnMut(&[&mut Consumer], &[Record]) -> bool,
) -> Vec<Record> {
    let polling = async {
        let mut records = Vec::new();
        while !done(consumers, &records) {
            for consumer in &mut *consumers {
                records.extend(consumer.poll(POLL_TIMEOUT).await.unwrap());
            }
        }
        records
    };
    timeout(DEADLINE, polling).await.unwrap()
}

fn numbers(records: &[Record]) -> Vec<u32> {
    let mut numbers: Vec<u32> = records.iter().map(|r| r.text().parse().unwrap()).collect();
    numbers.sort_unstable();
    numbers
}

fn assigned(consumer: &Consumer) -> BTreeSet<u32> {
    consumer.partitions().iter().map(|assignment| assignment.partition.0).collect()
}

fn partition_numbers() -> BTreeSet<u32> {
    (0..PARTITIONS).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebalance_notifies_consumers_and_commits_before_partitions_move() {
    let cluster = start_one_node("t", PARTITIONS.into()).await.0;
    let (mut first, first_events) = build_with_listener(member_builder(&cluster));
    produce_keyed_numbers(&cluster, 0..200).await;
    let before = poll_until(&mut [&mut first], |_, records| records.len() == 200).await;
    assert_eq!(assigned(&first), partition_numbers());

    let (mut second, second_events) = build_with_listener(member_builder(&cluster));
    poll_until(&mut [&mut first, &mut second], |consumers, records| {
        assert!(records.is_empty(), "delivered records were not committed: {records:?}");
        assigned(consumers[0]).len() == 2 && assigned(consumers[1]).len() == 2
    })
    .await;
    assert!(assigned(&first).is_disjoint(&assigned(&second)));
    let moved = match &first_events.lock().unwrap()[..] {
        [Rebalance::Assigned(all), Rebalance::Revoked(moved)] => {
            assert_eq!(all.len(), PARTITIONS as usize);
            moved.iter().map(|revoked| revoked.partition.0).collect::<BTreeSet<_>>()
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(moved, assigned(&second), "only the reassigned partitions are revoked");
    assert!(second_events.lock().unwrap().iter().all(|e| matches!(e, Rebalance::Assigned(_))));

    produce_keyed_numbers(&cluster, 200..400).await;
    let after = poll_until(&mut [&mut first, &mut second], |_, r| r.len() == 200).await;
    assert_eq!(numbers(&[before, after].concat()), (0..400).collect::<Vec<_>>());

    // When a member leaves, its partitions return to the remaining member.
    second.close().await.unwrap();
    poll_until(&mut [&mut first], |consumers, _| assigned(consumers[0]) == partition_numbers())
        .await;
    first.close().await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_consumer_resumes_at_the_committed_offset() {
    let cluster = start_one_node("t", PARTITIONS.into()).await.0;
    produce_keyed_numbers(&cluster, 0..100).await;
    let mut first = member_builder(&cluster).manual_commit().build().unwrap();
    poll_until(&mut [&mut first], |_, records| records.len() == 100).await;
    first.commit().await.unwrap();
    let position = first.position(&topic_partition("t", 0)).unwrap();
    let mut with_metadata = Commit::new(topic_partition("t", 0), position);
    with_metadata.metadata = "half".to_owned();
    first.commit_offsets(vec![with_metadata]).await.unwrap();
    let committed = first.committed(&[topic_partition("t", 0)]).await.unwrap();
    assert_eq!((committed[0].offset, &*committed[0].metadata), (Some(position), "half"));

    produce_keyed_numbers(&cluster, 100..120).await;
    let uncommitted = poll_until(&mut [&mut first], |_, records| records.len() == 20).await;
    assert_eq!(numbers(&uncommitted), (100..120).collect::<Vec<_>>());
    // These 20 records are not committed, so they are redelivered.
    first.close().await.unwrap();
    let mut second = member_builder(&cluster).build().unwrap();
    let redelivered = poll_until(&mut [&mut second], |_, records| records.len() >= 20).await;
    assert_eq!(numbers(&redelivered), (100..120).collect::<Vec<_>>());
    // Closing commits the records that a later poll has confirmed, but not those of that poll.
    produce_keyed_numbers(&cluster, 120..121).await;
    poll_until(&mut [&mut second], |_, records| !records.is_empty()).await;
    second.close().await.unwrap();
    let mut third = member_builder(&cluster).build().unwrap();
    let last = poll_until(&mut [&mut third], |_, records| !records.is_empty()).await;
    assert_eq!(numbers(&last), [120]);
    let committing = third.commit_async().await.unwrap();
    committing.await.unwrap();
    third.close().await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicted_member_is_notified_of_lost_partitions_and_rejoins() {
    let cluster = start_one_node("t", PARTITIONS.into()).await.0;
    produce_keyed_numbers(&cluster, 0..40).await;
    let (mut consumer, events) = build_with_listener(member_builder(&cluster).manual_commit());
    poll_until(&mut [&mut consumer], |_, records| records.len() == 40).await;
    let group = cluster.client(0).json("/v1/groups/g").await;
    let member = group["members"][0]["member_id"].as_str().unwrap_or_else(|| panic!("{group}"));
    let path = format!("/v1/groups/g/members/{member}");
    let response = cluster.client(0).request(reqwest::Method::DELETE, &path).send().await.unwrap();
    assert_eq!(response.status(), 204);
    let redelivered = poll_until(&mut [&mut consumer], |_, records| records.len() == 40).await;
    assert_eq!(numbers(&redelivered), (0..40).collect::<Vec<_>>(), "nothing was committed");
    let events = events.lock().unwrap().clone();
    let is_lost = |event: &Rebalance| matches!(event, Rebalance::Lost(lost) if lost.len() == 4);
    assert!(events.iter().any(is_lost), "{events:?}");
    consumer.close().await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_static_member_rejoins_without_a_rebalance() {
    let cluster = start_one_node("t", PARTITIONS.into()).await.0;
    let mut original = member_builder(&cluster).instance_id("one").build().unwrap();
    let (mut other, events) = build_with_listener(member_builder(&cluster).instance_id("two"));
    poll_until(&mut [&mut original, &mut other], |consumers, _| {
        consumers.iter().all(|consumer| assigned(consumer).len() == 2)
    })
    .await;
    let assignment = assigned(&original);
    let event_count = events.lock().unwrap().len();
    original.close().await.unwrap();
    let mut rejoined = member_builder(&cluster).instance_id("one").build().unwrap();
    poll_until(&mut [&mut rejoined, &mut other], |consumers, _| {
        assigned(consumers[0]) == assignment
    })
    .await;
    assert_eq!(events.lock().unwrap().len(), event_count, "the other member saw no rebalance");
    rejoined.close().await.unwrap();
    other.close().await.unwrap();
    cluster.stop().await;
}

/// A rebalance listener that commits offsets for revoked partitions.
struct CommitOnRevoke {
    result: Arc<Mutex<Option<Result<(), client::Error>>>>,
}

impl OnRebalance for CommitOnRevoke {
    fn rebalance<'a>(
        &'a mut self,
        event: &'a Rebalance,
        commits: &'a Commits,
    ) -> BoxFuture<'a, ()> {
        async move {
            if let Rebalance::Revoked(partitions) = event {
                let offsets =
                    partitions.iter().map(|partition| Commit::new((**partition).clone(), 1));
                let result = commits.commit(offsets.collect()).await;
                *self.result.lock().unwrap() = Some(result);
            }
        }
        .boxed()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_can_commit_partitions_during_revocation() {
    let cluster = start_one_node("t", PARTITIONS.into()).await.0;
    produce_keyed_numbers(&cluster, 0..40).await;
    let result = Arc::default();
    let listener = CommitOnRevoke { result: Arc::clone(&result) };
    let mut first =
        member_builder(&cluster).manual_commit().on_rebalance(listener).build().unwrap();
    poll_until(&mut [&mut first], |_, records| records.len() == 40).await;
    let mut second = member_builder(&cluster).manual_commit().build().unwrap();
    let records = poll_until(&mut [&mut first, &mut second], |consumers, records| {
        assigned(consumers[1]).len() == 2 && !records.is_empty()
    })
    .await;
    assert_eq!(*result.lock().unwrap(), Some(Ok(())));
    let first_offset =
        |partition| records.iter().find(|r| r.partition().0 == partition).unwrap().offset;
    let partition = records[0].partition().0;
    assert_eq!(first_offset(partition), 1, "reading starts at the listener's committed offset");
    first.close().await.unwrap();
    second.close().await.unwrap();
    cluster.stop().await;
}
