//! Tests of ordered proposals and the notifications that their observers receive.

#![allow(clippy::disallowed_methods, reason = "a test awaits the tasks that it spawns")]

use crate::harness::{Cluster, test_deadline, wait_until};
use futures::FutureExt;
use raft::{NotAppended, Offset, Ordered, Outcome, ProposalObserver, Role, Term};
use raft_testkit::workload::records;
use std::sync::{Arc, Mutex};

/// A notification that an observer received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Notification {
    Submitted,
    Appended(u64),
    Dropped,
}

/// An observer that records its notifications and its own drop.
struct RecordingObserver(Arc<Mutex<Vec<Notification>>>);

impl ProposalObserver for RecordingObserver {
    fn submitted(&self) {
        self.0.lock().unwrap().push(Notification::Submitted);
    }
    fn placed(&self, base_offset: Offset) {
        self.0.lock().unwrap().push(Notification::Appended(base_offset.get()));
    }
}

impl Drop for RecordingObserver {
    fn drop(&mut self) {
        self.0.lock().unwrap().push(Notification::Dropped);
    }
}

fn ordered(term: Term) -> (Ordered, Arc<Mutex<Vec<Notification>>>) {
    let events = Arc::default();
    (Ordered { term, observer: Arc::new(RecordingObserver(Arc::clone(&events))) }, events)
}

async fn final_events(events: &Mutex<Vec<Notification>>) -> Vec<Notification> {
    wait_until("the observer is dropped", async || {
        let events = events.lock().unwrap().clone();
        (events.last() == Some(&Notification::Dropped)).then_some(events)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_observer_is_notified_of_submission_offset_and_completion() {
    let cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["a"]).await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    let term = leader.leading(test_deadline()).await.unwrap();
    let (order, events) = ordered(term);
    let outcome = leader.propose_ordered(records(&["b"]), order, test_deadline()).await;
    let Outcome::Appended(appended) = outcome else { panic!("{outcome:?}") };
    assert_eq!((appended.base_offset.get(), appended.position.term), (1, term));
    assert_eq!(
        final_events(&events).await,
        [Notification::Submitted, Notification::Appended(1), Notification::Dropped]
    );
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_for_another_term_is_rejected_without_being_submitted() {
    let cluster = Cluster::three_nodes().await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    let term = leader.leading(test_deadline()).await.unwrap();
    for other in [Term::new(term.get() - 1), term.next()] {
        let (order, events) = ordered(other);
        let outcome = leader.propose_ordered(records(&["x"]), order, test_deadline()).await;
        let expected = NotAppended::NotLeader { leader: None };
        assert_eq!(outcome, Outcome::NotAppended(expected));
        assert_eq!(final_events(&events).await, [Notification::Dropped]);
    }
    cluster.wait_replicated(1).await;
    assert!(cluster.values(leader_of(&cluster).await, 1).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_observer_outlives_a_cancelled_proposer() {
    let cluster = Cluster::three_nodes().await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    let term = leader.leading(test_deadline()).await.unwrap();
    let (order, events) = ordered(term);
    // Poll once, so that the proposal can reach the core, then drop it.
    let proposing = leader.propose_ordered(records(&["kept"]), order, test_deadline());
    let early = Box::pin(proposing).now_or_never();
    assert!(early.is_none(), "{early:?}");
    let events = final_events(&events).await;
    // The proposal was either dropped before it reached the core or fully appended.
    cluster.wait_replicated(1).await;
    let values = cluster.values(leader_of(&cluster).await, 1).await;
    match events.as_slice() {
        [Notification::Dropped] => assert!(values.is_empty(), "{values:?}"),
        [Notification::Submitted, Notification::Appended(0), Notification::Dropped] => {
            assert_eq!(values, ["kept"]);
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entry_appended_by_a_deposed_leader_may_be_discarded() {
    let mut cluster = Cluster::three_nodes_proxied().await;
    cluster.produce(1, &["a"]).await;
    let old = cluster.leader(1).await;
    let group = cluster.group(old, 1);
    let term = group.leading(test_deadline()).await.unwrap();
    cluster.isolate(old, true);
    let (order, events) = ordered(term);
    let proposing = tokio::spawn({
        let group = group.clone();
        async move { group.propose_ordered(records(&["lost"]), order, test_deadline()).await }
    });
    wait_until("it is placed", async || (events.lock().unwrap().len() == 2).then_some(())).await;
    let others: Vec<_> = cluster.ids().into_iter().filter(|node| *node != old).collect();
    let new = cluster.leader_among(1, &others).await;
    let accepted = cluster.group(new, 1).propose(records(&["b"]), test_deadline()).await;
    assert!(matches!(accepted, Outcome::Appended(_)), "{accepted:?}");
    cluster.isolate(old, false);
    let outcome = proposing.await.unwrap();
    assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
    assert_eq!(
        final_events(&events).await,
        [Notification::Submitted, Notification::Appended(1), Notification::Dropped]
    );
    wait_until("the old one follows", async || {
        matches!(group.role(), Role::Following { .. }).then_some(())
    })
    .await;
    cluster.wait_replicated(1).await;
    assert_eq!(cluster.values(old, 1).await, ["a", "b"]);
    drop(group);
    cluster.stop_all().await;
}

async fn leader_of(cluster: &Cluster) -> raft::NodeId {
    cluster.leader(1).await
}
