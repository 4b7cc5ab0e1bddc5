//! A transactional Kafka producer that commits most of its transactions, and ends the others in
//! every other way.

use std::sync::Arc;
use std::time::Duration;

use protocol::batch::Decision;
use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use tokio::time::sleep;

use super::Transaction;
use crate::client::{DelayedEnd, Failure, Session, TransactionClient};
use crate::history::transaction::Step;
use crate::recorder::Recorder;
use crate::timeouts::scaled_by_load;

/// The transaction timeout on an idle machine.
const TIMEOUT: Duration = Duration::from_millis(1500);
/// The transaction timeout on a busy machine. It is well below the time after which a transaction
/// counts as stuck.
const TIMEOUT_MAX: Duration = Duration::from_secs(6);
/// How many transactions back a transaction that never commits looks for record keys to reuse.
const KEY_DISTANCE_MAX: u64 = 20;

/// What happens to a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plan {
    Commit,
    Abort,
    /// The producer disappears with its transactional id, so only the timeout ends the transaction.
    Abandon,
    /// The producer pauses halfway for longer than the timeout, and then tries to finish.
    Stall,
    /// A successor takes over the transactional id halfway, and the producer tries to finish.
    Fence,
    /// The commit request is sent again on a new connection. The original arrives during the next
    /// transaction.
    DelayCommit,
}

impl Plan {
    fn random(rng: &mut ChaCha8Rng, is_copier: bool) -> Self {
        match rng.random_range(0..50) {
            // A copier keeps its transactional id, which is all that fences its earlier
            // transactions.
            0 if !is_copier => Self::Abandon,
            1 => Self::Stall,
            2..6 => Self::Fence,
            6..10 => Self::DelayCommit,
            10..20 => Self::Abort,
            _ => Self::Commit,
        }
    }
}

pub(super) struct KafkaProducer {
    pub(super) client: TransactionClient,
    name: &'static str,
    /// The number of transactional ids that the producer has abandoned.
    abandoned: u32,
    timeout: Duration,
    /// The session, unless a failure has ended it.
    session: Option<Session>,
    delayed: Option<DelayedEnd>,
    recorder: Arc<Recorder>,
}

impl KafkaProducer {
    pub(super) fn new(
        client: TransactionClient,
        name: &'static str,
        recorder: Arc<Recorder>,
    ) -> Self {
        let timeout = scaled_by_load(TIMEOUT).min(TIMEOUT_MAX);
        Self { client, name, abandoned: 0, timeout, session: None, delayed: None, recorder }
    }

    fn transactional_id(&self) -> String {
        format!("{}-{}", self.name, self.abandoned)
    }

    /// Returns the transactional id and the protocol version, for the history.
    pub(super) fn label(&self) -> String {
        let is_v2 = self.session.as_ref().is_some_and(|session| session.is_v2);
        format!("{} v{}", self.transactional_id(), 1 + u8::from(is_v2))
    }

    /// Starts a session with either protocol version, unless there is one.
    pub(super) async fn init(&mut self, rng: &mut ChaCha8Rng) -> Result<(), Failure> {
        if self.session.is_none() {
            let id = self.transactional_id();
            let is_v2 = rng.random();
            self.session = Some(self.client.init(&id, self.timeout, is_v2).await?);
        }
        Ok(())
    }

    /// Runs a transaction and records its outcome, if that is known.
    pub(super) async fn run(&mut self, mut transaction: Transaction, rng: &mut ChaCha8Rng) {
        let id = transaction.id;
        let plan = Plan::random(rng, transaction.offset.is_some());
        let Some(mut session) = self.session.take() else { return };
        if matches!(plan, Plan::Abort | Plan::Abandon) {
            for record in &mut transaction.records {
                record.key.0 = id.saturating_sub(rng.random_range(1..=KEY_DISTANCE_MAX));
            }
        }
        let written = self.write(&mut session, &transaction, plan, rng).await;
        if written.is_err() || matches!(plan, Plan::Abort | Plan::Abandon) {
            self.recorder.record_step(Step::Aborted(id));
            if plan == Plan::Abandon {
                self.abandoned += 1;
            } else if written.is_ok()
                && self.client.end(&mut session, Decision::Abort).await.is_ok()
            {
                self.session = Some(session);
            }
            return;
        }
        if plan == Plan::DelayCommit && !session.is_v2 {
            self.delayed = self.client.delay_commit(&session).await;
        }
        self.recorder.record_step(Step::Committing(id));
        match self.client.end(&mut session, Decision::Commit).await {
            Ok(()) => {
                self.recorder.record_step(Step::Committed(id));
                self.session.get_or_insert(session);
            }
            Err(Failure::Fail(_)) => self.recorder.record_step(Step::Aborted(id)),
            Err(_) => self.delayed = None,
        }
    }

    /// Sends the records and the offset, with the plan's disruption halfway.
    async fn write(
        &mut self,
        session: &mut Session,
        Transaction { id, records, offset }: &Transaction,
        plan: Plan,
        rng: &mut ChaCha8Rng,
    ) -> Result<(), Failure> {
        let delayed = self.delayed.take();
        let (first, second) = records.split_at(records.len().div_ceil(2));
        for record in first {
            self.client.send(session, record).await?;
        }
        if let Some(delayed) = delayed {
            delayed.deliver().await;
        }
        if plan == Plan::Stall {
            sleep(self.timeout * 2).await;
        }
        if plan == Plan::Fence {
            self.init(rng).await?;
            self.recorder.record_step(Step::Aborted(*id));
        }
        for record in second {
            self.client.send(session, record).await?;
        }
        match offset {
            Some((input, offset)) => self.client.send_offset(session, *input, *offset).await,
            None => Ok(()),
        }
    }
}
