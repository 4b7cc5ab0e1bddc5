//! Simulated clients. They propose, read from any replica, query the linearizable end offset, and trim records that
//! have been read.

use crate::ledger::{self, Ledger};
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
const KEPT_MIN: u64 = 20;

/// The state shared by all clients.
pub struct Service {
    /// The running processes, each with the token that is cancelled when it dies.
    pub nodes: Mutex<BTreeMap<NodeId, (Node, CancellationToken)>>,
    pub ledgers: BTreeMap<GroupId, Mutex<Ledger>>,
    /// Whether logs are trimmed. An untrimmed log is sent to a new replica in pieces.
    pub trims: bool,
    pub counts: Mutex<Counts>,
    pub trace: Arc<Trace>,
}

/// Counts of client operations by outcome.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    pub appended: u64,
    pub refused: u64,
    pub unknown: u64,
    pub read: u64,
    pub linearized: u64,
    pub trimmed: u64,
}

impl Service {
    /// Returns the node `wanted` if it is running, and otherwise a random running node.
    fn node(
        &self,
        wanted: Option<NodeId>,
        chance: &mut StdRng,
    ) -> Option<(Node, CancellationToken)> {
        let nodes = self.nodes.lock().unwrap();
        if let Some(found) = wanted.and_then(|wanted| nodes.get(&wanted)) {
            return Some(found.clone());
        }
        let at = chance.random_range(0..nodes.len().max(1));
        nodes.values().nth(at).cloned()
    }

    fn ledger<T>(&self, group: GroupId, act: impl FnOnce(&mut Ledger) -> T) -> T {
        act(&mut self.ledgers[&group].lock().unwrap())
    }

    fn count(&self, act: impl FnOnce(&mut Counts)) {
        act(&mut self.counts.lock().unwrap());
    }
}

/// A client that sends requests to the simulated cluster.
pub struct Client {
    name: String,
    service: Arc<Service>,
    chance: StdRng,
    /// The last known leader of each group.
    leaders: BTreeMap<GroupId, NodeId>,
    number: u64,
}

impl Client {
    pub fn new(name: String, service: Arc<Service>, seed: u64) -> Self {
        let chance = StdRng::seed_from_u64(seed);
        Self { name, service, chance, leaders: BTreeMap::new(), number: 0 }
    }

    /// Sends random requests until `ending` is cancelled.
    pub async fn run(mut self, pause_ms_max: u64, ending: CancellationToken) {
        let groups: Vec<GroupId> = self.service.ledgers.keys().copied().collect();
        while !ending.is_cancelled() {
            let pause = Duration::from_millis(self.chance.random_range(0..pause_ms_max));
            ending.run_until_cancelled(sleep(pause)).await;
            let id = groups[self.chance.random_range(0..groups.len())];
            // Occasionally ignore the known leader and pick a random node.
            let is_lost = self.chance.random_range(0..10) == 0;
            let wanted = self.leaders.get(&id).copied().filter(|_| !is_lost);
            let Some((node, death)) = self.service.node(wanted, &mut self.chance) else { continue };
            let Some(group) = node.group(id) else {
                self.leaders.remove(&id);
                continue;
            };
            match self.chance.random_range(0..100) {
                0..=69 => self.propose(&group, &death, node.id()).await,
                70..=76 => self.linearize(&group, &death).await,
                77..=79 => self.command(&group, &death).await,
                99 if self.service.trims => self.trim(&group, &death).await,
                _ => self.read(&group, &death).await,
            }
        }
    }

    async fn propose(&mut self, group: &Group, death: &CancellationToken, at: NodeId) {
        let count = self.chance.random_range(1..=BATCH_MAX);
        let names: Vec<String> = (0..count)
            .map(|_| {
                self.number += 1;
                format!("{}-{}", self.name, self.number)
            })
            .collect();
        let filled: Vec<String> = names
            .iter()
            .map(|name| {
                format!("{name} {}", "x".repeat(self.chance.random_range(0..VALUE_BYTES_MAX)))
            })
            .collect();
        let values: Vec<&str> = filled.iter().map(String::as_str).collect();
        let patience = match self.chance.random_range(0..4) {
            0 => self.chance.random_range(1..50),
            _ => self.chance.random_range(200..3000),
        };
        let deadline = Instant::now() + Duration::from_millis(patience);
        // Occasionally make the append conditional on the last acknowledged end offset.
        let expected_end = (self.chance.random_range(0..10) == 0)
            .then(|| Offset::new(self.service.ledger(group.id(), |ledger| ledger.acknowledged())));
        let records = raft_testkit::workload::records(&values);
        let proposal = Proposal { expected_end, merged_bytes_max: usize::MAX, ..records };
        let proposing = group.propose(proposal, deadline);
        let outcome = death.run_until_cancelled(proposing).await;
        let outcome = outcome.unwrap_or_else(|| Outcome::Unknown("the node has died".to_owned()));
        self.service.trace.note(format_args!(
            "{} at {at}, group {}: {outcome:?}",
            names[0],
            group.id()
        ));
        self.service.count(|counts| match &outcome {
            Outcome::Appended(_) => counts.appended += 1,
            Outcome::NotAppended(_) => counts.refused += 1,
            Outcome::Unknown(_) => counts.unknown += 1,
        });
        match &outcome {
            Outcome::Appended(appended) => {
                let is_there = expected_end.is_none_or(|end| end == appended.base_offset);
                assert!(is_there, "{appended:?}, but the expected offset was {expected_end:?}");
                self.leaders.insert(group.id(), at);
            }
            Outcome::NotAppended(NotAppended::NotLeader { leader: Some(leader) }) => {
                self.leaders.insert(group.id(), *leader);
            }
            Outcome::NotAppended(_) | Outcome::Unknown(_) => {
                self.leaders.remove(&group.id());
            }
        }
        self.service.ledger(group.id(), |ledger| ledger.say(names, &outcome));
    }

    /// Performs a linearizable read of the end offset and checks that it covers all earlier acknowledgements.
    async fn linearize(&mut self, group: &Group, death: &CancellationToken) {
        let acknowledged = self.service.ledger(group.id(), |ledger| ledger.acknowledged());
        let deadline = Instant::now() + Duration::from_secs(1);
        if let Some(Ok(watermark)) = death.run_until_cancelled(group.linearize(deadline)).await {
            let end = watermark.high_watermark.get();
            assert!(
                end >= acknowledged,
                "group {}: a linearizable read ends at {end}, below {acknowledged}",
                group.id()
            );
            self.service.count(|counts| counts.linearized += 1);
        }
    }

    /// Proposes a counting command and checks that the count includes all earlier commands, regardless of the leader.
    async fn command(&mut self, group: &Group, death: &CancellationToken) {
        let before = self.service.ledger(group.id(), |ledger| ledger.commands);
        let deadline = Instant::now() + Duration::from_secs(1);
        let proposing = group.propose(raft_testkit::workload::command("count"), deadline);
        if let Some(Outcome::Appended(appended)) = death.run_until_cancelled(proposing).await {
            let count: u64 = String::from_utf8(appended.answer).unwrap().parse().unwrap();
            assert!(
                count > before,
                "group {}: command {count} follows command {before}",
                group.id()
            );
            self.service.ledger(group.id(), |ledger| ledger.commands = ledger.commands.max(count));
        }
    }

    /// Reads a page from any replica, usually starting at the first unread offset.
    async fn read(&mut self, group: &Group, death: &CancellationToken) {
        let complete = self.service.ledger(group.id(), |ledger| ledger.complete());
        let back =
            if self.chance.random_range(0..3) == 0 { self.chance.random_range(0..500) } else { 0 };
        let from = complete.saturating_sub(back);
        // A disk may fail.
        if let Some(Ok(page)) = death.run_until_cancelled(ledger::read(group, from)).await {
            self.service.ledger(group.id(), |ledger| {
                for (offset, value) in page {
                    ledger.see(offset, value);
                }
            });
            self.service.count(|counts| counts.read += 1);
        }
    }

    /// Trims only records that have been read, because unread ones could no longer be checked.
    async fn trim(&mut self, group: &Group, death: &CancellationToken) {
        let complete = self.service.ledger(group.id(), |ledger| ledger.complete());
        let Some(most) = complete.checked_sub(KEPT_MIN) else { return };
        let to = most - self.chance.random_range(0..=most.min(200));
        let deadline = Instant::now() + Duration::from_secs(1);
        let trimming = group.trim(Offset::new(to), deadline);
        if let Some(Outcome::Appended(_)) = death.run_until_cancelled(trimming).await {
            self.service.count(|counts| counts.trimmed += 1);
        }
    }
}
