//! Tests that reported outcomes stay correct under disk failures, damaged logs and combined faults.

use crate::harness::{Cluster, test_deadline, wait_until};
use raft::{
    Finding, FlushPolicy, Group, GroupHealth, GroupId, NodeId, NotAppended, Outcome,
    ProposalProgress,
};
use raft_testkit::invariants;
use raft_testkit::workload::records;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage::disk::FaultyDisk;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_failure_stops_the_local_replica_and_the_others_continue() {
    let mut cluster = Cluster::new(3);
    let disk = FaultyDisk::new(7);
    // The preferred leader of group 1.
    let failing = NodeId(2);
    cluster.disks.insert(failing, Arc::new(disk.clone()));
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.produce(1, &["before"]).await;
    assert_eq!(cluster.leader(1).await, failing);

    disk.fail_syncs(u32::MAX);
    let group = cluster.group(failing, 1);
    let during = group.propose(records(&["during"]), test_deadline()).await;
    let reason = wait_until("the group reports that it is broken", async || match group.health() {
        GroupHealth::Broken(reason) => Some(reason),
        GroupHealth::Running => None,
    })
    .await;
    assert_eq!(cluster.node(failing).broken(), [(GroupId::new(1), reason.clone())]);
    let after = group.propose(records(&["after"]), test_deadline()).await;
    assert_eq!(after, Outcome::NotAppended(NotAppended::Broken(reason)));

    let others = [NodeId(1), NodeId(3)];
    let next = cluster.leader_among(1, &others).await;
    let outcome = cluster.group(next, 1).propose(records(&["elsewhere"]), test_deadline()).await;
    assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
    let outcomes = [("during", during), ("after", after), ("elsewhere", outcome)];
    let outcomes: Vec<_> = outcomes.map(|(value, outcome)| (value.to_owned(), outcome)).into();
    invariants::acknowledged::check(&outcomes, &cluster.values(next, 1).await);
}

/// Truncates the last entry from the log of a stopped node.
fn truncate_last_entry(cluster: &Cluster, node: NodeId) {
    let store = cluster.store(node);
    let log = store.log(GroupId::new(1)).unwrap();
    let last = log.state().last.unwrap();
    log.truncate_after(last.index.previous()).unwrap();
    drop(log);
    store.close().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_reports_missing_committed_entries_until_recovered() {
    let mut cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["one", "two"]).await;
    cluster.wait_replicated(1).await;
    cluster.stop_all().await;
    let victim = NodeId(1);
    truncate_last_entry(&cluster, victim);

    cluster.start(victim).await;
    let group = cluster.group(victim, 1);
    let awaits = async |nodes: &[NodeId]| {
        matches!(group.loss()?, Finding::Doubtful { silent, .. } if silent == nodes).then_some(())
    };
    let others = [NodeId(2), NodeId(3)];
    wait_until("it names the voters that it waits for", async || awaits(&others).await).await;
    cluster.start(NodeId(2)).await;
    cluster.start(NodeId(3)).await;
    wait_until("it has all entries again", async || group.loss().is_none().then_some(())).await;
    assert_eq!(cluster.values(victim, 1).await, ["one", "two"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_that_lacks_a_committed_entry_elects_the_replica_that_has_it() {
    for holder in 1..=3 {
        let mut cluster = Cluster::three_nodes().await;
        cluster.produce(1, &["kept"]).await;
        cluster.wait_replicated(1).await;
        cluster.stop_all().await;
        for victim in (1..=3).filter(|node| *node != holder).map(NodeId) {
            truncate_last_entry(&cluster, victim);
            cluster.start(victim).await;
        }
        cluster.start(NodeId(holder)).await;
        cluster.produce(1, &["later"]).await;
        cluster.wait_replicated(1).await;
        assert_eq!(cluster.values(NodeId(holder), 1).await, ["kept", "later"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_keeps_and_reports_a_committed_entry_that_the_leader_has_lost() {
    let mut cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["lost"]).await;
    cluster.wait_replicated(1).await;
    let lost_in = cluster.group(NodeId(3), 1).role().term();
    cluster.stop_all().await;
    let majority = [NodeId(1), NodeId(2)];
    for victim in majority {
        truncate_last_entry(&cluster, victim);
        let store = cluster.store(victim);
        store.log(GroupId::new(1)).unwrap().save_committed(None).unwrap();
        store.close().unwrap();
        drop(store);
        cluster.start(victim).await;
    }
    cluster.leader_among(1, &majority).await;

    cluster.start(NodeId(3)).await;
    let group = cluster.group(NodeId(3), 1);
    let message = wait_until("the loss is reported", async || group.loss()).await.to_string();
    assert!(message.starts_with("the other replicas have lost"), "{message}");
    assert_eq!(cluster.values(NodeId(3), 1).await, ["lost"]);
    let known_leader = async || group.leader().filter(|_| group.role().term() > lost_in);
    wait_until("it can direct clients to the new leader", known_leader).await;
}

/// Simulates a follower whose disk was restored from an older copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_that_lost_acked_entries_is_reported_and_catches_up() {
    let mut cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["one", "two"]).await;
    cluster.wait_replicated(1).await;
    let leader = cluster.leader(1).await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let previous_last = cluster.group(follower, 1).log().state().last.unwrap();
    // The other two replicas can commit an entry before this follower has acknowledged it.
    wait_until("the leader has all acknowledgements", async || {
        let replicas = cluster.group(leader, 1).replicas()?;
        replicas.iter().all(|it| it.matching == Some(previous_last.index)).then_some(())
    })
    .await;
    cluster.stop(follower).await;
    truncate_last_entry(&cluster, follower);
    cluster.start(follower).await;
    cluster.produce(1, &["three"]).await;
    cluster.wait_replicated(1).await;
    assert_eq!(cluster.values(follower, 1).await, ["one", "two", "three"]);
    invariants::log_matching::check(&cluster.replicas(1));
    let leader_group = cluster.group(leader, 1);
    assert_eq!(leader_group.last_follower_loss(), Some((follower, previous_last.index)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overwritten_committed_entries_are_reported_as_permanently_lost() {
    let mut cluster = Cluster::new(1);
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.produce(1, &["lost"]).await;
    cluster.stop_all().await;
    truncate_last_entry(&cluster, NodeId(1));

    cluster.start(NodeId(1)).await;
    cluster.produce(1, &["later"]).await;
    let group = cluster.group(NodeId(1), 1);
    let message = wait_until("the loss is reported", async || {
        Some(group.loss()?.to_string()).filter(|text| text.contains("replaced by other entries"))
    })
    .await;
    assert!(message.contains("are lost"), "{message}");
}

/// With the `os` flush policy, a follower can lose its unflushed tail in a power failure. It must
/// recover those entries from the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_recovers_its_lost_unflushed_tail() {
    let mut cluster = Cluster::new(3);
    let disk = FaultyDisk::new(11);
    // Never preferred as leader of group 1.
    let victim = NodeId(1);
    cluster.disks.insert(victim, Arc::new(disk.clone()));
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Os).await;
    for number in 0..30 {
        cluster.produce(1, &[&format!("value {number}")]).await;
    }
    cluster.wait_replicated(1).await;
    let previous_last = cluster.group(victim, 1).log().state().last;
    let disk = disk.power_cut();
    cluster.kill(victim).await;
    cluster.disks.insert(victim, Arc::new(disk));
    cluster.start(victim).await;
    cluster.wait_replicated(1).await;
    assert!(cluster.group(victim, 1).log().state().last >= previous_last);
    assert_eq!(cluster.values(victim, 1).await.len(), 30);
    invariants::log_matching::check(&cluster.replicas(1));
}

/// Returns the path of a group's first segment within a data directory.
fn first_segment_path(dir: &Path, group: &str) -> PathBuf {
    let mut segments = Vec::new();
    let mut pending = vec![dir.to_owned()];
    while let Some(dir) = pending.pop() {
        for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
            let path = entry.path();
            if path.is_dir() {
                pending.push(path);
            } else if path.extension().is_some_and(|extension| extension == "log")
                && path.to_string_lossy().contains(group)
            {
                segments.push(path);
            }
        }
    }
    segments.sort();
    segments.first().unwrap_or_else(|| panic!("no segment of group {group}")).clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_log_fails_to_open_but_other_groups_open() {
    let mut cluster = Cluster::three_nodes().await;
    cluster.open(2, FlushPolicy::Always).await;
    let padding = "x".repeat(1000);
    for _ in 0..20 {
        cluster.produce(1, &[&padding]).await;
        cluster.produce(2, &[&padding]).await;
    }
    cluster.wait_replicated(1).await;
    cluster.skip_at_startup(1);
    cluster.stop(NodeId(1)).await;

    let path = first_segment_path(cluster.dir(NodeId(1)), "1/");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[5000] ^= 0xff;
    std::fs::write(&path, bytes).unwrap();

    cluster.start(NodeId(1)).await;
    let error = cluster.try_open(NodeId(1), 1).await.err().expect("a damaged log");
    let broken = cluster.node(NodeId(1)).broken();
    assert_eq!(broken, [(GroupId::new(1), error.to_string())]);
    cluster.wait_replicated(2).await;
    assert_eq!(cluster.values(NodeId(1), 2).await.len(), 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_whose_vote_is_below_the_term_of_its_log_does_not_open() {
    let mut cluster = Cluster::three_nodes().await;
    cluster.produce(1, &["a"]).await;
    cluster.wait_replicated(1).await;
    cluster.skip_at_startup(1);
    cluster.stop(NodeId(1)).await;
    let store = cluster.store(NodeId(1));
    let log = store.log(GroupId::new(1)).unwrap();
    let term = raft::read_vote(&log).unwrap().unwrap().term.next();
    let position = storage::Position::new(term, log.state().last.unwrap().index.next());
    let entry =
        storage::Entry { position, kind: storage::EntryKind::Blank, payload: Vec::new().into() };
    log.append(vec![entry], Box::new(drop)).unwrap();
    store.close().unwrap();
    drop((log, store));

    cluster.start(NodeId(1)).await;
    let error = cluster.try_open(NodeId(1), 1).await.err().expect("a vote that went back");
    assert!(error.to_string().contains("its vote went back"), "{error}");
}

/// Sends proposals to random nodes with random timeouts, and returns their outcomes.
async fn run_producer(
    groups: Arc<Mutex<Vec<Group>>>,
    producer_id: usize,
    stop: CancellationToken,
) -> Vec<(String, Outcome)> {
    let mut rng = StdRng::seed_from_u64(u64::try_from(producer_id).unwrap());
    let mut outcomes = Vec::new();
    while !stop.is_cancelled() {
        let group = {
            let groups = groups.lock().unwrap();
            let index = rng.random_range(0..groups.len());
            groups[index].clone()
        };
        let value = format!("{producer_id} {}", outcomes.len());
        let timeout = Duration::from_millis(rng.random_range(1..400));
        let outcome = group.propose(records(&[&value]), Instant::now() + timeout).await;
        outcomes.push((value, outcome));
        drop(group);
        sleep(Duration::from_millis(rng.random_range(0..5))).await;
    }
    outcomes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_outcomes_are_accurate_under_random_faults() {
    const PRODUCERS: usize = 4;
    const FAULTS: usize = 10;
    // To use a different seed, set `OTTLA_TEST_SEED=7`.
    let seed = std::env::var("OTTLA_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::new(3);
    cluster.add_proxies();
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.leader(1).await;
    let stop = CancellationToken::new();
    let groups = Arc::new(Mutex::new(cluster.replicas(1)));
    let mut producers = JoinSet::new();
    for producer_id in 0..PRODUCERS {
        producers.spawn(run_producer(Arc::clone(&groups), producer_id, stop.clone()));
    }
    for _ in 0..FAULTS {
        let node = NodeId(rng.random_range(1..=3));
        let pause = Duration::from_millis(rng.random_range(100..1500));
        match rng.random_range(0..3) {
            0 => {
                cluster.isolate(node, true);
                sleep(pause).await;
                cluster.isolate(node, false);
            }
            1 => {
                let others: Vec<Group> = cluster.replicas(1).into_iter().collect();
                *groups.lock().unwrap() = others;
                groups.lock().unwrap().remove(usize::try_from(node.0).unwrap() - 1);
                cluster.kill(node).await;
                sleep(pause).await;
                cluster.start(node).await;
                *groups.lock().unwrap() = cluster.replicas(1);
            }
            _ => {
                let to = NodeId(rng.random_range(1..=3));
                // The transfer is rejected if this node is not the leader, which is fine.
                drop(cluster.group(node, 1).transfer_leader(to).await);
                sleep(pause / 4).await;
            }
        }
    }
    // Wait for a leader, then compare all reported outcomes with the log.
    cluster.produce(1, &["the last but one"]).await;
    stop.cancel();
    let mut outcomes = Vec::new();
    while let Some(joined) = producers.join_next().await {
        outcomes.extend(joined.unwrap());
    }
    drop(groups);
    cluster.produce(1, &["the end"]).await;
    cluster.wait_replicated(1).await;
    let count = |predicate: fn(&Outcome) -> bool| {
        outcomes.iter().filter(|(_, outcome)| predicate(outcome)).count()
    };
    let appended = count(|outcome| matches!(outcome, Outcome::Appended(_)));
    let unknown = count(|outcome| matches!(outcome, Outcome::Unknown(_)));
    println!("seed {seed}: {} proposals, {appended} appended, {unknown} unknown", outcomes.len());
    assert!(appended > 0);
    for node in cluster.ids() {
        invariants::acknowledged::check(&outcomes, &cluster.values(node, 1).await);
    }
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_timeline_reports_the_disk_wait() {
    let mut cluster = Cluster::new(1);
    let disk = FaultyDisk::new(7);
    let node = NodeId(1);
    cluster.disks.insert(node, Arc::new(disk.clone()));
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.produce(1, &["before"]).await;

    let delay = Duration::from_millis(50);
    disk.delay_syncs(delay);
    let group = cluster.group(node, 1);
    let progress = ProposalProgress::default();
    let outcome =
        group.propose_with_progress(records(&["slow"]), None, test_deadline(), &progress).await;
    let timeline = progress.timeline();
    assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
    let submitted = timeline.submitted.unwrap();
    let flushed = timeline.flushed.unwrap();
    assert!(flushed - submitted >= delay, "{timeline:?}");
    assert!(timeline.committed.unwrap() >= flushed, "a single node is the quorum: {timeline:?}");
}
