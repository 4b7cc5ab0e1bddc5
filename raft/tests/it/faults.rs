//! Tests that reported outcomes stay correct under disk failures, damaged logs and combined faults.

use crate::harness::{Cluster, soon, until};
use raft::{
    FlushPolicy, Group, GroupHealth, GroupId, NodeId, NotAppended, Outcome, ProposalProgress,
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
    let during = group.propose(records(&["during"]), soon()).await;
    let why = until("the group reports that it is broken", async || match group.health() {
        GroupHealth::Broken(why) => Some(why),
        GroupHealth::Running => None,
    })
    .await;
    assert_eq!(cluster.node(failing).broken(), [(GroupId::new(1), why.clone())]);
    let after = group.propose(records(&["after"]), soon()).await;
    assert_eq!(after, Outcome::NotAppended(NotAppended::Broken(why)));

    let others = [NodeId(1), NodeId(3)];
    let next = cluster.leader_among(1, &others).await;
    let outcome = cluster.group(next, 1).propose(records(&["elsewhere"]), soon()).await;
    assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
    let said = [("during", during), ("after", after), ("elsewhere", outcome)];
    let said: Vec<_> = said.map(|(value, outcome)| (value.to_owned(), outcome)).into();
    invariants::acknowledged::check(&said, &cluster.values(next, 1).await);
}

/// Truncates the last entry from the log of a stopped node.
fn shorten(cluster: &Cluster, node: NodeId) {
    let store = cluster.store(node);
    let log = store.log(GroupId::new(1)).unwrap();
    let last = log.state().last.unwrap();
    log.truncate_after(last.index.previous()).unwrap();
    drop(log);
    store.close().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replica_reports_missing_committed_entries_until_recovered() {
    let mut cluster = Cluster::three().await;
    cluster.produce(1, &["one", "two"]).await;
    cluster.settle(1).await;
    cluster.stop_all().await;
    let unlucky = NodeId(1);
    shorten(&cluster, unlucky);

    cluster.start(unlucky).await;
    let group = cluster.group(unlucky, 1);
    let why = group.loss().unwrap();
    assert!(why.contains("waiting to recover them from another replica"), "{why}");
    cluster.start(NodeId(2)).await;
    cluster.start(NodeId(3)).await;
    until("it has all entries again", async || group.loss().is_none().then_some(())).await;
    assert_eq!(cluster.values(unlucky, 1).await, ["one", "two"]);
}

/// Simulates a follower whose disk was restored from an older copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_that_lost_acked_entries_is_reported_and_catches_up() {
    let mut cluster = Cluster::three().await;
    cluster.produce(1, &["one", "two"]).await;
    cluster.settle(1).await;
    let leader = cluster.leader(1).await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let had = cluster.group(follower, 1).log().state().last.unwrap();
    cluster.stop(follower).await;
    shorten(&cluster, follower);
    cluster.start(follower).await;
    cluster.produce(1, &["three"]).await;
    cluster.settle(1).await;
    assert_eq!(cluster.values(follower, 1).await, ["one", "two", "three"]);
    invariants::log_matching::check(&cluster.replicas(1));
    let leads = cluster.group(leader, 1);
    assert_eq!(leads.setback(), Some((follower, had.index)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overwritten_committed_entries_are_reported_as_permanently_lost() {
    let mut cluster = Cluster::new(1);
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.produce(1, &["lost"]).await;
    cluster.stop_all().await;
    shorten(&cluster, NodeId(1));

    cluster.start(NodeId(1)).await;
    cluster.produce(1, &["later"]).await;
    let group = cluster.group(NodeId(1), 1);
    let why = until("the loss is reported", async || {
        group.loss().filter(|why| why.contains("replaced by other entries"))
    })
    .await;
    assert!(why.contains("are lost"), "{why}");
}

/// With the `os` flush policy, a follower can lose its unflushed tail in a power failure. It must recover those entries
/// from the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_recovers_its_lost_unflushed_tail() {
    let mut cluster = Cluster::new(3);
    let disk = FaultyDisk::new(11);
    // Never preferred as leader of group 1.
    let unlucky = NodeId(1);
    cluster.disks.insert(unlucky, Arc::new(disk.clone()));
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Os).await;
    for number in 0..30 {
        cluster.produce(1, &[&format!("value {number}")]).await;
    }
    cluster.settle(1).await;
    let had = cluster.group(unlucky, 1).log().state().last;
    let disk = disk.power_cut();
    cluster.kill(unlucky).await;
    cluster.disks.insert(unlucky, Arc::new(disk));
    cluster.start(unlucky).await;
    cluster.settle(1).await;
    assert!(cluster.group(unlucky, 1).log().state().last >= had);
    assert_eq!(cluster.values(unlucky, 1).await.len(), 30);
    invariants::log_matching::check(&cluster.replicas(1));
}

/// Returns the path of a group's first segment within a data directory.
fn segment_of(dir: &Path, group: &str) -> PathBuf {
    let mut found = Vec::new();
    let mut left = vec![dir.to_owned()];
    while let Some(dir) = left.pop() {
        for entry in std::fs::read_dir(dir).unwrap().map(Result::unwrap) {
            let path = entry.path();
            if path.is_dir() {
                left.push(path);
            } else if path.extension().is_some_and(|extension| extension == "log")
                && path.to_string_lossy().contains(group)
            {
                found.push(path);
            }
        }
    }
    found.sort();
    found.first().unwrap_or_else(|| panic!("no segment of group {group}")).clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_log_is_refused_and_other_groups_open() {
    let mut cluster = Cluster::three().await;
    cluster.open(2, FlushPolicy::Always).await;
    let filling = "x".repeat(1000);
    for _ in 0..20 {
        cluster.produce(1, &[&filling]).await;
        cluster.produce(2, &[&filling]).await;
    }
    cluster.settle(1).await;
    cluster.leave_closed(1);
    cluster.stop(NodeId(1)).await;

    let path = segment_of(cluster.dir(NodeId(1)), "1/");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[5000] ^= 0xff;
    std::fs::write(&path, bytes).unwrap();
    // The journal holds a copy of the same bytes and would repair the segment.
    std::fs::remove_file(cluster.dir(NodeId(1)).join("journal")).unwrap();

    cluster.start(NodeId(1)).await;
    let error = cluster.try_open(NodeId(1), 1).await.err().expect("a damaged log");
    let broken = cluster.node(NodeId(1)).broken();
    assert_eq!(broken, [(GroupId::new(1), error.to_string())]);
    cluster.settle(2).await;
    assert_eq!(cluster.values(NodeId(1), 2).await.len(), 20);
}

/// Sends proposals to random nodes with random timeouts, and returns their outcomes.
async fn propose_on(
    groups: Arc<Mutex<Vec<Group>>>,
    name: usize,
    ending: CancellationToken,
) -> Vec<(String, Outcome)> {
    let mut random = StdRng::seed_from_u64(u64::try_from(name).unwrap());
    let mut said = Vec::new();
    while !ending.is_cancelled() {
        let group = {
            let groups = groups.lock().unwrap();
            let at = random.random_range(0..groups.len());
            groups[at].clone()
        };
        let value = format!("{name} {}", said.len());
        let patience = Duration::from_millis(random.random_range(1..400));
        let outcome = group.propose(records(&[&value]), Instant::now() + patience).await;
        said.push((value, outcome));
        drop(group);
        sleep(Duration::from_millis(random.random_range(0..5))).await;
    }
    said
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_outcomes_are_accurate_under_random_faults() {
    const PRODUCERS: usize = 4;
    const FAULTS: usize = 10;
    // To use a different seed, set `OTTLA_TEST_SEED=7`.
    let seed = std::env::var("OTTLA_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::new(3);
    cluster.wire().await;
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.leader(1).await;
    let ending = CancellationToken::new();
    let groups = Arc::new(Mutex::new(cluster.replicas(1)));
    let mut producers = JoinSet::new();
    for name in 0..PRODUCERS {
        producers.spawn(propose_on(Arc::clone(&groups), name, ending.clone()));
    }
    for _ in 0..FAULTS {
        let node = NodeId(random.random_range(1..=3));
        let pause = Duration::from_millis(random.random_range(100..1500));
        match random.random_range(0..3) {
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
                let to = NodeId(random.random_range(1..=3));
                // The transfer is rejected if this node is not the leader, which is fine.
                drop(cluster.group(node, 1).transfer_leader(to).await);
                sleep(pause / 4).await;
            }
        }
    }
    // Wait for a leader, then compare all reported outcomes with the log.
    cluster.produce(1, &["the last but one"]).await;
    ending.cancel();
    let mut said = Vec::new();
    while let Some(more) = producers.join_next().await {
        said.extend(more.unwrap());
    }
    drop(groups);
    cluster.produce(1, &["the end"]).await;
    cluster.settle(1).await;
    let count = |of: fn(&Outcome) -> bool| said.iter().filter(|(_, outcome)| of(outcome)).count();
    let appended = count(|outcome| matches!(outcome, Outcome::Appended(_)));
    let unknown = count(|outcome| matches!(outcome, Outcome::Unknown(_)));
    println!("seed {seed}: {} proposals, {appended} appended, {unknown} unknown", said.len());
    assert!(appended > 0);
    for node in cluster.ids() {
        invariants::acknowledged::check(&said, &cluster.values(node, 1).await);
    }
    cluster.check_invariants(1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proposal_timeline_reports_the_disk_wait() {
    let mut cluster = Cluster::new(1);
    let disk = FaultyDisk::new(7);
    let alone = NodeId(1);
    cluster.disks.insert(alone, Arc::new(disk.clone()));
    cluster.start_all().await;
    cluster.open(1, FlushPolicy::Always).await;
    cluster.produce(1, &["before"]).await;

    let delay = Duration::from_millis(50);
    disk.delay_syncs(delay);
    let group = cluster.group(alone, 1);
    let progress = ProposalProgress::default();
    let outcome = group.propose_followed(records(&["slow"]), None, soon(), &progress).await;
    let timeline = progress.timeline();
    assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
    let (submitted, flushed) = (timeline.submitted.unwrap(), timeline.flushed.unwrap());
    assert!(flushed - submitted >= delay, "{timeline:?}");
    assert!(timeline.committed.unwrap() >= flushed, "a single node is the quorum: {timeline:?}");
}
