//! The replica of a transaction coordinator on this node, and the unreplicated state of its leader.

use super::Transactions;
use super::gate::CommitGate;
use crate::routing::{NotServed, Target};
use parking_lot::{Mutex, MutexGuard};
use raft::{Group, Proposal, Role};
use server_core::coordinator::transactions::{
    Action, Producer, Reply, TransactionCommand, TransactionResult, concurrent,
};
use server_core::coordinator::{Command, TransactionsReader};
use server_core::error::{Error, ErrorKind};
use server_core::producers::ProducerId;
use server_core::stages::{self, Stage, propose};
use server_core::transaction::TransactionalId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// How long a request waits for the markers of its id's previous transaction. It is below the
/// timeout of a call.
const MARKER_WAIT_MAX: Duration = Duration::from_millis(1500);
/// The maximum number of completed transactions in one command.
const COMPLETED_MAX: usize = 1024;

/// The connection of a Kafka client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connection {
    number: u64,
    accepted_at: Instant,
}

impl Connection {
    /// Identifies a connection that was accepted just now.
    pub fn accepted() -> Self {
        Self { number: rand::random(), accepted_at: Instant::now() }
    }
}

/// The replica of one coordinator.
pub struct Coordinator {
    pub group: Group,
    pub state: TransactionsReader,
    leadership: Mutex<Leadership>,
    /// Notified when the markers of a transaction are all committed.
    pub(super) finished: watch::Sender<()>,
    pub gate: CommitGate,
}

/// What the leader knows in addition to the replicated state. It is valid for one term.
#[derive(Default)]
pub(super) struct Leadership {
    term: u64,
    /// The serial of each decided transaction whose markers are all committed, until the state
    /// records that.
    pub(super) finished: BTreeMap<TransactionalId, u64>,
    /// The open transactions, by serial.
    pub open: BTreeMap<u64, Observed>,
}

/// The leader's knowledge of an open transaction.
pub(super) struct Observed {
    /// When this leader first saw the transaction open.
    pub(super) seen_at: Instant,
    /// When the transaction times out. The driver sets it.
    pub deadline: Option<Instant>,
    /// The connection that last added a participant.
    pub(super) adder: Option<Connection>,
    /// The connection whose request to end the transaction was last refused.
    challenged: Option<Connection>,
}

impl Leadership {
    pub(super) fn observe(&mut self, serial: u64) -> &mut Observed {
        let new =
            || Observed { seen_at: Instant::now(), deadline: None, adder: None, challenged: None };
        self.open.entry(serial).or_insert_with(new)
    }
}

impl Observed {
    /// Returns whether a request to end a transaction is meant for this one.
    ///
    /// With one epoch for many transactions, a delayed request for the previous transaction looks
    /// like a current one. It can only arrive on a connection that is older than this transaction
    /// and that the client has given up. A client that still uses such a connection shows that by
    /// repeating the request.
    pub(super) fn accepts_end(&mut self, connection: Connection) -> bool {
        self.adder == Some(connection)
            || connection.accepted_at > self.seen_at
            || self.challenged.replace(connection) == Some(connection)
    }
}

impl Coordinator {
    pub fn new(group: Group, state: TransactionsReader) -> Self {
        let (leadership, gate) = Default::default();
        Self { group, state, leadership, finished: watch::Sender::new(()), gate }
    }

    /// Returns the current term if this replica is the leader.
    pub fn term(&self) -> Option<u64> {
        match self.group.role() {
            Role::Leading { term } => Some(term.get()),
            Role::Following { .. } | Role::Electing { .. } | Role::Taking { .. } => None,
        }
    }

    /// Returns the unreplicated state that the leader keeps for `term`.
    pub(super) fn leadership(&self, term: u64) -> MutexGuard<'_, Leadership> {
        let mut leadership = self.leadership.lock();
        if leadership.term < term {
            *leadership = Leadership { term, ..Leadership::default() };
        }
        leadership
    }
}

/// The context of one request or one timer on a coordinator that this node leads.
pub struct Leader<'a> {
    pub transactions: &'a Transactions,
    pub coordinator: Arc<Coordinator>,
    pub target: Target,
    pub term: u64,
    pub deadline: Instant,
}

impl Transactions {
    /// Returns the context for the coordinator of `target`, or an error that names its leader.
    pub fn leader(&self, target: &Target, deadline: Instant) -> Result<Leader<'_>, NotServed> {
        let coordinator = self.coordinator(target.group)?;
        let term =
            coordinator.term().ok_or_else(|| self.router.not_leader(coordinator.group.leader()))?;
        Ok(Leader { transactions: self, coordinator, target: target.clone(), term, deadline })
    }
}

impl Leader<'_> {
    pub(super) fn leadership(&self) -> MutexGuard<'_, Leadership> {
        self.coordinator.leadership(self.term)
    }

    /// Confirms that this node still leads the coordinator and has applied everything that was
    /// committed before the call.
    pub async fn confirm(&self) -> Result<(), NotServed> {
        let _stage = stages::begin(Stage::Confirm, Some(self.target.group));
        let confirmed = self.coordinator.group.linearize(self.deadline).await;
        confirmed
            .map(drop)
            .map_err(|error| self.transactions.router.confirmation_error(&self.target, error))
    }

    /// Proposes an action and returns its result. The command also records the transactions that
    /// have completed, which saves a round of replication between two transactions.
    pub async fn execute(&self, action: Action) -> Result<Reply, NotServed> {
        let admitted = self.coordinator.gate.admit(&action).await;
        let command = Command::Transaction(TransactionCommand {
            completed: self.completed_for(&action),
            at_ms: self.transactions.cluster.liveness().now_ms(),
            spare_id: ProducerId::random_transactional().get(),
            action,
        });
        let proposal = Proposal::command(storage::codec::encode(&command));
        let outcome = propose(&self.coordinator.group, proposal, None, self.deadline).await;
        let appended = self.transactions.router.check_appended(&self.target, outcome)?;
        if let Some(mut admitted) = admitted {
            admitted.has_result = true;
        }
        let result: TransactionResult =
            storage::codec::decode(&appended.answer).map_err(|error| {
                let message = format!("{}: cannot decode its response: {error}", self.target.name);
                Error::new(ErrorKind::Internal, message)
            })?;
        Ok(result?)
    }

    /// Returns the finished transactions that an action should complete.
    fn completed_for(&self, action: &Action) -> Vec<(TransactionalId, u64)> {
        let leadership = self.leadership();
        let all = leadership.finished.iter().map(|(id, serial)| (id.clone(), *serial));
        match action {
            Action::Init { id, .. } | Action::Add { id, .. } => leadership
                .finished
                .get(id)
                .map(|serial| (id.clone(), *serial))
                .into_iter()
                .collect(),
            Action::BeginRequest(_) => all.filter(|(id, _)| id.is_internal()).collect(),
            Action::Complete => all.take(COMPLETED_MAX).collect(),
            Action::End { .. }
            | Action::Abort { .. }
            | Action::Expire { .. }
            | Action::CommitRequest(_)
            | Action::Archive(_) => Vec::new(),
        }
    }

    /// Waits briefly until the markers of the id's decided transaction, if it has one, are all
    /// committed.
    pub(super) async fn await_markers(&self, id: &TransactionalId) -> Result<(), NotServed> {
        let coordinator = &self.coordinator;
        let decided = || {
            coordinator
                .state
                .with(|state| Some(state.get(id).ok().and_then(Producer::decided)?.key.serial))
        };
        let Some(serial) = decided() else { return Ok(()) };
        let mut finished = coordinator.finished.subscribe();
        let mut roles = coordinator.group.watch_role();
        let wait_until = self.deadline.min(Instant::now() + MARKER_WAIT_MAX);
        let _stage = stages::begin(Stage::Turn, Some(self.target.group));
        loop {
            // The driver forgets a finished transaction only after the state has recorded it.
            let is_finished = self.leadership().finished.get(id) == Some(&serial);
            if is_finished || decided() != Some(serial) {
                return Ok(());
            }
            if coordinator.term() != Some(self.term) {
                return Err(self.transactions.router.not_leader(coordinator.group.leader()));
            }
            tokio::select! {
                _ = finished.changed() => {}
                changed = roles.changed() => if changed.is_err() { return Err(NotServed::no_leader()) },
                () = sleep_until(wait_until) => return Err(concurrent(id).into()),
            }
        }
    }
}
