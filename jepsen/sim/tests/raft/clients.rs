//! Simulated clients. They propose, read from any replica, query the linearizable end offset, and
//! trim records that have been read.

use crate::ledger::{self, ClientHistory};
use raft::{Group, GroupId, Node, NodeId, NotAppended, Offset, Outcome, Proposal};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use simulation::Trace;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// The longest value that is proposed.
const VALUE_BYTES_MAX: usize = 1500;
/// The maximum number of values per batch.
const BATCH_MAX: usize = 3;
/// The minimum number of records that a trim keeps.
const RETAINED_RECORDS_MIN: u64 = 20;

/// The state shared by all clients.
pub struct ClientContext {
    /// The running processes, each with the token that is cancelled when it dies.
    pub nodes: Mutex<BTreeMap<NodeId, (Node, CancellationToken)>>,
    pub ledgers: BTreeMap<GroupId, Mutex<ClientHistory>>,
    /// Whether logs are trimmed. An untrimmed log is sent to a new replica in chunks.
    pub trims: bool,
    pub counts: Mutex<OperationCounts>,
    pub trace: Arc<Trace>,
}

/// Counts of client operations by outcome.
#[derive(Debug, Clone, Copy, Default)]
pub struct OperationCounts {
    pub appended: u64,
    pub refused: u64,
    pub unknown: u64,
    pub read: u64,
    pub linearized: u64,
    pub trimmed: u64,
}

impl ClientContext {
    /// Returns the node `preferred` if it is running, and otherwise a random running node.
    fn node(
        &self,
        preferred: Option<NodeId>,
        rng: &mut StdRng,
    ) -> Option<(Node, CancellationToken)> {
        let nodes = self.nodes.lock().unwrap();
        if let Some(found) = preferred.and_then(|preferred| nodes.get(&preferred)) {
            return Some(found.clone());
        }
        let index = rng.random_range(0..nodes.len().max(1));
        nodes.values().nth(index).cloned()
    }

    fn with_history<T>(&self, group: GroupId, action: impl FnOnce(&mut ClientHistory) -> T) -> T {
        action(&mut self.ledgers[&group].lock().unwrap())
    }

    fn count(&self, update: impl FnOnce(&mut OperationCounts)) {
        update(&mut self.counts.lock().unwrap());
    }
}

/// A client that sends requests to the simulated cluster.
pub struct Client {
    name: String,
    context: Arc<ClientContext>,
    rng: StdRng,
    /// The last known leader of each group.
    leaders: BTreeMap<GroupId, NodeId>,
    sequence: u64,
}

impl Client {
    pub fn new(name: String, context: Arc<ClientContext>, seed: u64) -> Self {
        let rng = StdRng::seed_from_u64(seed);
        Self { name, context, rng, leaders: BTreeMap::new(), sequence: 0 }
    }

    /// Sends random requests until `stop` is cancelled.
    pub async fn run(mut self, pause_ms_max: u64, stop: CancellationToken) {
        let groups: Vec<GroupId> = self.context.ledgers.keys().copied().collect();
        while !stop.is_cancelled() {
            let pause = Duration::from_millis(self.rng.random_range(0..pause_ms_max));
            stop.run_until_cancelled(sleep(pause)).await;
            let id = groups[self.rng.random_range(0..groups.len())];
            // Occasionally ignore the known leader and pick a random node.
            let ignores_leader = self.rng.random_range(0..10) == 0;
            let preferred = self.leaders.get(&id).copied().filter(|_| !ignores_leader);
            let Some((node, killed)) = self.context.node(preferred, &mut self.rng) else {
                continue;
            };
            let Some(group) = node.group(id) else {
                self.leaders.remove(&id);
                continue;
            };
            match self.rng.random_range(0..100) {
                0..=69 => self.propose(&group, &killed, node.id()).await,
                70..=76 => self.linearize(&group, &killed).await,
                77..=79 => self.command(&group, &killed).await,
                99 if self.context.trims => self.trim(&group, &killed).await,
                _ => self.read(&group, &killed).await,
            }
        }
    }

    /// Makes a single proposal after `delay`, if the replica on `node` is open then.
    pub async fn propose_after(mut self, delay: Duration, node: NodeId, group: GroupId) {
        sleep(delay).await;
        let running = self.context.nodes.lock().unwrap().get(&node).cloned();
        if let Some((process, killed)) = running
            && let Some(group) = process.group(group)
        {
            self.propose(&group, &killed, node).await;
        }
    }

    async fn propose(&mut self, group: &Group, killed: &CancellationToken, node: NodeId) {
        let count = self.rng.random_range(1..=BATCH_MAX);
        let names: Vec<String> = (0..count)
            .map(|_| {
                self.sequence += 1;
                format!("{}-{}", self.name, self.sequence)
            })
            .collect();
        let padded: Vec<String> = names
            .iter()
            .map(|name| format!("{name} {}", "x".repeat(self.rng.random_range(0..VALUE_BYTES_MAX))))
            .collect();
        let values: Vec<&str> = padded.iter().map(String::as_str).collect();
        let timeout_ms = match self.rng.random_range(0..4) {
            0 => self.rng.random_range(1..50),
            _ => self.rng.random_range(200..3000),
        };
        let deadline = Instant::now() + Duration::from_millis(timeout_ms);
        // Occasionally make the append conditional on the last acknowledged end offset.
        let expected_end = (self.rng.random_range(0..10) == 0).then(|| {
            Offset::new(self.context.with_history(group.id(), |history| history.acknowledged()))
        });
        let records = raft_testkit::workload::records(&values);
        let proposal = Proposal { expected_end, merged_bytes_max: usize::MAX, ..records };
        let proposing = group.propose(proposal, deadline);
        let outcome = killed.run_until_cancelled(proposing).await;
        let outcome = outcome.unwrap_or_else(|| Outcome::Unknown("the node has died".to_owned()));
        self.context.trace.record(format_args!(
            "{} at {node}, group {}: {outcome:?}",
            names[0],
            group.id()
        ));
        self.context.count(|counts| match &outcome {
            Outcome::Appended(_) => counts.appended += 1,
            Outcome::NotAppended(_) => counts.refused += 1,
            Outcome::Unknown(_) => counts.unknown += 1,
        });
        match &outcome {
            Outcome::Appended(appended) => {
                let is_at_expected = expected_end.is_none_or(|end| end == appended.base_offset);
                assert!(
                    is_at_expected,
                    "{appended:?}, but the expected offset was {expected_end:?}"
                );
                self.leaders.insert(group.id(), node);
            }
            Outcome::NotAppended(NotAppended::NotLeader { leader: Some(leader) }) => {
                self.leaders.insert(group.id(), *leader);
            }
            Outcome::NotAppended(_) | Outcome::Unknown(_) => {
                self.leaders.remove(&group.id());
            }
        }
        self.context.with_history(group.id(), |history| history.record_outcome(names, &outcome));
    }

    /// Performs a linearizable read of the end offset and checks that it covers all earlier
    /// acknowledgements.
    async fn linearize(&mut self, group: &Group, killed: &CancellationToken) {
        let acknowledged = self.context.with_history(group.id(), |history| history.acknowledged());
        let deadline = Instant::now() + Duration::from_secs(1);
        if let Some(Ok(watermark)) = killed.run_until_cancelled(group.linearize(deadline)).await {
            let end = watermark.high_watermark.get();
            assert!(
                end >= acknowledged,
                "group {}: a linearizable read ends at {end}, below {acknowledged}",
                group.id()
            );
            self.context.count(|counts| counts.linearized += 1);
        }
    }

    /// Proposes a counting command and checks that the count includes all earlier commands,
    /// regardless of the leader.
    async fn command(&mut self, group: &Group, killed: &CancellationToken) {
        let before = self.context.with_history(group.id(), |history| history.commands);
        let deadline = Instant::now() + Duration::from_secs(1);
        let proposing = group.propose(raft_testkit::workload::command("count"), deadline);
        if let Some(Outcome::Appended(appended)) = killed.run_until_cancelled(proposing).await {
            let count: u64 = String::from_utf8(appended.answer).unwrap().parse().unwrap();
            assert!(
                count > before,
                "group {}: command {count} follows command {before}",
                group.id()
            );
            self.context
                .with_history(group.id(), |history| history.commands = history.commands.max(count));
        }
    }

    /// Reads a page from any replica, usually starting at the first unread offset.
    async fn read(&mut self, group: &Group, killed: &CancellationToken) {
        let first_unread = self.context.with_history(group.id(), |history| history.first_unread());
        let rewind =
            if self.rng.random_range(0..3) == 0 { self.rng.random_range(0..500) } else { 0 };
        let from = first_unread.saturating_sub(rewind);
        // Request prompt commits in half of the groups, to cover both ways in which a follower
        // learns of commits.
        if group.id().get().is_multiple_of(2) {
            group.request_prompt_commits();
        }
        // Ignore a read error, because a disk may have failed.
        if let Some(Ok(page)) = killed.run_until_cancelled(ledger::read(group, from)).await {
            self.context.with_history(group.id(), |history| {
                for (offset, value) in page {
                    history.record_read(offset, value);
                }
            });
            self.context.count(|counts| counts.read += 1);
        }
    }

    /// Trims only records that have been read, because unread ones could no longer be checked.
    async fn trim(&mut self, group: &Group, killed: &CancellationToken) {
        let first_unread = self.context.with_history(group.id(), |history| history.first_unread());
        let Some(trim_max) = first_unread.checked_sub(RETAINED_RECORDS_MIN) else { return };
        let to = trim_max - self.rng.random_range(0..=trim_max.min(200));
        let deadline = Instant::now() + Duration::from_secs(1);
        let trimming = group.trim(Offset::new(to), deadline);
        if let Some(Outcome::Appended(_)) = killed.run_until_cancelled(trimming).await {
            self.context.count(|counts| counts.trimmed += 1);
        }
    }
}
