//! Tests of ordered proposals and the notifications that their observers receive.

#![allow(clippy::disallowed_methods, reason = "a test awaits the tasks that it spawns")]

use crate::harness::{Cluster, soon, until};
use futures::FutureExt;
use raft::{NotAppended, Offset, Ordered, Outcome, ProposalObserver, Role, Term};
use raft_testkit::workload::records;
use std::sync::{Arc, Mutex};

/// A notification that an observer received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Told {
    Handed,
    Placed(u64),
    Gone,
}

/// An observer that records its notifications and its own drop.
struct Notes(Arc<Mutex<Vec<Told>>>);

impl ProposalObserver for Notes {
    fn submitted(&self) {
        self.0.lock().unwrap().push(Told::Handed);
    }
    fn placed(&self, base_offset: Offset) {
        self.0.lock().unwrap().push(Told::Placed(base_offset.get()));
    }
}

impl Drop for Notes {
    fn drop(&mut self) {
        self.0.lock().unwrap().push(Told::Gone);
    }
}

fn ordered(term: Term) -> (Ordered, Arc<Mutex<Vec<Told>>>) {
    let told = Arc::default();
    (Ordered { term, observer: Arc::new(Notes(Arc::clone(&told))) }, told)
}

async fn all_of(told: &Mutex<Vec<Told>>) -> Vec<Told> {
    until("the observer is dropped", async || {
        let told = told.lock().unwrap().clone();
        (told.last() == Some(&Told::Gone)).then_some(told)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_observer_is_notified_of_submission_offset_and_completion() {
    let cluster = Cluster::three().await;
    cluster.produce(1, &["a"]).await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    let term = leader.leading(soon()).await.unwrap();
    let (order, told) = ordered(term);
    let outcome = leader.propose_ordered(records(&["b"]), order, soon()).await;
    let Outcome::Appended(appended) = outcome else { panic!("{outcome:?}") };
    assert_eq!((appended.base_offset.get(), appended.position.term), (1, term));
    assert_eq!(all_of(&told).await, [Told::Handed, Told::Placed(1), Told::Gone]);
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_for_another_term_is_rejected_without_being_submitted() {
    let cluster = Cluster::three().await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    let term = leader.leading(soon()).await.unwrap();
    for other in [Term::new(term.get() - 1), term.next()] {
        let (order, told) = ordered(other);
        let outcome = leader.propose_ordered(records(&["x"]), order, soon()).await;
        let expected = NotAppended::NotLeader { leader: None };
        assert_eq!(outcome, Outcome::NotAppended(expected));
        assert_eq!(all_of(&told).await, [Told::Gone]);
    }
    cluster.settle(1).await;
    assert!(cluster.values(leader_of(&cluster).await, 1).await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_observer_outlives_a_cancelled_proposer() {
    let cluster = Cluster::three().await;
    let leader = cluster.group(cluster.leader(1).await, 1);
    let term = leader.leading(soon()).await.unwrap();
    let (order, told) = ordered(term);
    // Poll once, so that the proposal can reach the core, then drop it.
    let proposing = leader.propose_ordered(records(&["kept"]), order, soon());
    let early = Box::pin(proposing).now_or_never();
    assert!(early.is_none(), "{early:?}");
    let told = all_of(&told).await;
    // The proposal was either dropped before it reached the core or fully appended.
    cluster.settle(1).await;
    let values = cluster.values(leader_of(&cluster).await, 1).await;
    match told.as_slice() {
        [Told::Gone] => assert!(values.is_empty(), "{values:?}"),
        [Told::Handed, Told::Placed(0), Told::Gone] => assert_eq!(values, ["kept"]),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entry_appended_by_a_deposed_leader_may_be_discarded() {
    let mut cluster = Cluster::three_on_wires().await;
    cluster.produce(1, &["a"]).await;
    let old = cluster.leader(1).await;
    let group = cluster.group(old, 1);
    let term = group.leading(soon()).await.unwrap();
    cluster.isolate(old, true);
    let (order, told) = ordered(term);
    let proposing = tokio::spawn({
        let group = group.clone();
        async move { group.propose_ordered(records(&["lost"]), order, soon()).await }
    });
    until("it is placed", async || (told.lock().unwrap().len() == 2).then_some(())).await;
    let others: Vec<_> = cluster.ids().into_iter().filter(|node| *node != old).collect();
    let new = cluster.leader_among(1, &others).await;
    let taken = cluster.group(new, 1).propose(records(&["b"]), soon()).await;
    assert!(matches!(taken, Outcome::Appended(_)), "{taken:?}");
    cluster.isolate(old, false);
    let outcome = proposing.await.unwrap();
    assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
    assert_eq!(all_of(&told).await, [Told::Handed, Told::Placed(1), Told::Gone]);
    until("the old one follows", async || {
        matches!(group.role(), Role::Following { .. }).then_some(())
    })
    .await;
    cluster.settle(1).await;
    assert_eq!(cluster.values(old, 1).await, ["a", "b"]);
    drop(group);
    cluster.stop_all().await;
}

async fn leader_of(cluster: &Cluster) -> raft::NodeId {
    cluster.leader(1).await
}
