//! A coordinator for the unit tests of transactions.

use super::capacity::MEMORY_FACTOR;
use super::*;
use protocol::api::AppendedBatch;

pub(super) const PARTITION: GroupId = GroupId::new(20);

/// A coordinator whose log index, clock and spare producer ids advance with each command.
#[derive(Clone, Default)]
pub(super) struct Log {
    pub(super) state: Transactions,
    index: u64,
    pub(super) now_ms: i64,
}

pub(super) fn id() -> TransactionalId {
    TransactionalId::new("t").unwrap()
}

impl Log {
    /// Applies an action. All decided transactions complete first.
    pub(super) fn run(&mut self, action: Action) -> Result<Reply, ErrorKind> {
        let completed = self.state.decided().map(|(id, it)| (id.clone(), it.key.serial)).collect();
        self.apply(completed, action)
    }

    pub(super) fn apply(
        &mut self,
        completed: Vec<(TransactionalId, u64)>,
        action: Action,
    ) -> Result<Reply, ErrorKind> {
        self.index += 1;
        let at_ms = self.now_ms;
        let spare_id = self.index.cast_signed() * 2;
        let command = TransactionCommand { completed, at_ms, spare_id, action };
        self.state.apply(self.index, command).map_err(|error| error.kind)
    }

    pub(super) fn producer(&mut self, action: Action) -> Result<ProducerEpoch, ErrorKind> {
        let Reply::Producer(producer) = self.run(action)? else { panic!("not a producer") };
        Ok(producer)
    }

    pub(super) fn init_as(
        &mut self,
        id: TransactionalId,
        current: Option<ProducerEpoch>,
    ) -> Result<ProducerEpoch, ErrorKind> {
        self.producer(Action::Init { id, timeout_ms: 1000, current })
    }

    pub(super) fn init(&mut self) -> ProducerEpoch {
        self.init_as(id(), None).unwrap()
    }

    pub(super) fn add(&mut self, producer: ProducerEpoch) -> Result<u64, ErrorKind> {
        let reply = self.run(Action::Add { id: id(), producer, participants: vec![PARTITION] })?;
        let Reply::Serial(serial) = reply else { panic!("not a serial") };
        Ok(serial)
    }

    pub(super) fn end(
        &mut self,
        producer: ProducerEpoch,
        decision: Decision,
        protocol: Protocol,
    ) -> Result<ProducerEpoch, ErrorKind> {
        let serial = self.state.get(&id()).unwrap().open().map(|open| open.key.serial);
        self.producer(Action::End { id: id(), producer, decision, protocol, serial })
    }

    pub(super) fn begin(
        &mut self,
        attempt: u64,
        key: Option<IdempotencyKey>,
    ) -> Result<Reply, ErrorKind> {
        let participants = vec![PARTITION];
        self.run(Action::BeginRequest(BeginRequest {
            coordinator: 0,
            attempt,
            key,
            timeout_ms: 1000,
            participants,
        }))
    }

    pub(super) fn lease(&mut self, attempt: u64, key: Option<IdempotencyKey>) -> Lease {
        let Ok(Reply::Leased(lease)) = self.begin(attempt, key) else { panic!("not a lease") };
        lease
    }

    pub(super) fn commit(
        &mut self,
        lease: &Lease,
        key: Option<IdempotencyKey>,
    ) -> Result<Reply, ErrorKind> {
        self.run(Action::CommitRequest(CommitRequest {
            lease: lease.clone(),
            key,
            batches: batches(),
        }))
    }

    /// Checks that a checkpoint restores the same state, within the size that the limits assume.
    pub(super) fn check_checkpoint(&self) {
        let bytes = storage::codec::encode(&self.state);
        assert!(bytes.len() <= self.state.memory_bytes() / MEMORY_FACTOR + 64);
        let mut restored: Transactions = storage::codec::decode(&bytes).unwrap();
        restored.rebuild_derived();
        assert!(restored == self.state);
    }
}

pub(super) fn batches() -> Vec<AppendedBatch> {
    vec![AppendedBatch { topic: "x".repeat(100), partition: 0, offset: 5, records: 1 }]
}
