//! The faults and checks of pipelined replication, which needs long links and more load than the
//! regular clients offer.

use super::Cluster;
use crate::clients::Client;
use crate::member::SimNode;
use raft::{Group, GroupId, NodeId, Outcome, PipelineCounters};
use raft_testkit::workload::records;
use rand::RngExt;
use rand::seq::IndexedRandom;
use simulation::{Propagation, Repair, RepairAction, Termination, links_of};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The one-way delay of a long link, in milliseconds.
const LATENCY_MS: Range<u64> = 5..30;
/// Long enough for a leader to notice a longer round trip and open its windows.
const WARM_UP: Duration = Duration::from_millis(2300);
/// The interval between proposals that only provide samples of the round trip.
const WARM_UP_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between the proposals of a burst.
const BURST_INTERVAL: Duration = Duration::from_millis(2);
/// The time in which a subscribed follower must learn of a commit. Without a subscription, it takes
/// up to 100 ms.
const PROMPT_COMMIT_TIME: Duration = Duration::from_millis(60);
/// The number of commits that must be prompt. A single one could be carried by a heartbeat.
const PROMPT_COMMITS: usize = 5;

impl Cluster {
    /// Returns the sum of a counter over all past and present processes.
    pub fn pipeline_total(&self, counter: fn(PipelineCounters) -> u64) -> u64 {
        self.members.values().flat_map(SimNode::pipeline_counters).map(counter).sum()
    }

    /// Delays, reorders and drops the requests and responses of a leader under load.
    pub(super) fn disturb_messages(&mut self) {
        let Some((node, group)) = self.pick_leader() else { return };
        let latency = Duration::from_millis(self.rng.random_range(LATENCY_MS));
        let links = self.links_of(node);
        // The directions differ, so that responses are also disturbed while all requests arrive in
        // order.
        for direction in &links {
            let (late_permille, lost_permille) =
                *[(0, 0), (50, 0), (300, 0), (50, 20)].choose(&mut self.rng).unwrap();
            self.lengthen(direction, Propagation { latency, late_permille, lost_permille });
        }
        self.offer_load(node, group, Duration::ZERO..WARM_UP, WARM_UP_INTERVAL);
        self.offer_load(node, group, WARM_UP..WARM_UP + latency * 20, latency / 4);
        self.schedule(Repair::Mend(RepairAction::Speed(links.concat())), 3000..6000);
    }

    /// Cuts a leader's links in one direction during a burst, so that its windows fill, and then
    /// replaces the leader.
    pub(super) async fn fail_with_full_window(&mut self) {
        let Some((node, group)) = self.pick_leader() else { return };
        let latency = Duration::from_millis(self.rng.random_range(LATENCY_MS));
        let links = self.links_of(node);
        self.lengthen(&links.concat(), Propagation { latency, ..Propagation::default() });
        let before_cut = WARM_UP + latency * 3;
        let after_cut = latency * 6;
        self.offer_load(node, group, Duration::ZERO..WARM_UP, WARM_UP_INTERVAL);
        self.offer_load(node, group, WARM_UP..before_cut + after_cut, BURST_INTERVAL);
        sleep(before_cut).await;
        // Usually the head of the window is acknowledged and its tail never arrives. Otherwise,
        // only responses are lost.
        let [outgoing, incoming] = links.clone();
        let cut = if self.rng.random_ratio(3, 4) { outgoing } else { incoming };
        for (from, to) in &cut {
            self.env.wires.cut(*from, *to, true);
        }
        sleep(after_cut).await;
        // If the leader survives, the data that was held back arrives after the election.
        let ends = [Some(Termination::Killed), Some(Termination::PowerCut), None];
        if let Some(end) = *ends.choose(&mut self.rng).unwrap() {
            self.terminate(node, end);
        }
        self.schedule(Repair::Mend(RepairAction::Join(cut)), 1500..5000);
        self.schedule(Repair::Mend(RepairAction::Speed(links.concat())), 0..5000);
    }

    /// Checks that the followers of a healthy group learn of commits promptly once they have asked
    /// for it.
    pub async fn check_prompt_commits(&self) {
        let id = self.groups[0].id();
        let leader = self.leader(id).unwrap();
        let replicas = self.replicas(id);
        replicas.iter().for_each(Group::request_prompt_commits);
        for _ in 0..PROMPT_COMMITS {
            sleep(PROMPT_COMMIT_TIME).await;
            let deadline = Instant::now() + Duration::from_secs(5);
            let outcome = leader.propose(records(&["prompt"]), deadline).await;
            assert!(matches!(outcome, Outcome::Appended(_)), "group {id}: {outcome:?}");
            sleep(PROMPT_COMMIT_TIME).await;
            for replica in &replicas {
                assert_eq!(
                    replica.watermark(),
                    leader.watermark(),
                    "group {id}: a subscribed follower lags {PROMPT_COMMIT_TIME:?} after a commit"
                );
            }
        }
    }

    /// Returns the node and the group of a random leader.
    fn pick_leader(&mut self) -> Option<(NodeId, GroupId)> {
        let mut leaders = Vec::new();
        for node in &self.env.nodes {
            let led = self.replicas_of(*node).into_iter().filter(super::is_leader);
            leaders.extend(led.map(|group| (*node, group.id())));
        }
        leaders.choose(&mut self.rng).copied()
    }

    /// Returns the outgoing and the incoming links of a node.
    fn links_of(&self, node: NodeId) -> [Vec<(NodeId, NodeId)>; 2] {
        let others: Vec<_> = self.env.nodes.iter().copied().filter(|it| *it != node).collect();
        links_of(node, &others)
    }

    fn lengthen(&self, links: &[(NodeId, NodeId)], propagation: Propagation) {
        for (from, to) in links {
            self.env.wires.set_propagation(*from, *to, Some(propagation));
        }
    }

    /// Proposes at a fixed interval, without waiting for outcomes, during a period that is measured
    /// from now.
    fn offer_load(
        &mut self,
        node: NodeId,
        group: GroupId,
        period: Range<Duration>,
        interval: Duration,
    ) {
        let load: u64 = self.rng.random();
        let delays = (0..).map(|index| period.start + interval * index);
        for (index, delay) in delays.take_while(|delay| *delay < period.end).enumerate() {
            let name = format!("l{load:x}c{index}");
            let client = Client::new(name, Arc::clone(&self.context), self.rng.random());
            self.clients.spawn(client.propose_after(delay, node, group));
        }
    }
}
