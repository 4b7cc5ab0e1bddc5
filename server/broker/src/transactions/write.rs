//! Records and offsets in a transaction, on the leader of the partition or of the group's
//! coordinator.

use super::calls::{AppendInTransaction, CommitInTransaction, Enlist};
use super::producer::{REQUEST_TIMEOUT, check_not_reserved};
use super::{Transactions, unexpected};
use crate::groups::{ClassicError, ClassicSession, NewOffset, TransactionOffsets};
use crate::replicas::{
    Conditional, LocalAppendResult, LocalPartition, LocalProduce, Produced, StartedAppend,
};
use crate::routing::{NotServed, Serve, Target};
use futures::FutureExt;
use protocol::batch::Sequenced;
use raft::{Acks, GroupId};
use server_core::coordinator::GroupName;
use server_core::coordinator::transactions::Reply;
use server_core::error::{Error, ErrorKind};
use server_core::partition::{Enlistment, KeyCheck};
use server_core::tasks::boxed;
use server_core::transaction::{ProducerEpoch, Protocol, Ticket, TransactionalId};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// The batches of one produce request in a transaction. They share one request to the coordinator.
pub struct TransactionalWrite {
    id: TransactionalId,
    producer: ProducerEpoch,
    protocol: Protocol,
    /// The ticket of each partition that this node led when the request arrived.
    tickets: BTreeMap<GroupId, Arc<Ticket>>,
    serial: OnceCell<Result<u64, Error>>,
    /// The conditions of its only batch.
    check: Option<Arc<KeyCheck>>,
}

impl Transactions {
    /// Prepares the batches that one request appends to `partitions`.
    pub fn prepare_write(
        &self,
        id: TransactionalId,
        producer: ProducerEpoch,
        protocol: Protocol,
        partitions: &[LocalPartition],
    ) -> TransactionalWrite {
        self.prepare(id, producer, protocol, partitions.iter().map(LocalPartition::target))
    }

    /// Starts to append a batch of a prepared write to a partition that this node leads. The caller
    /// starts its next batch only after this has returned.
    #[boxed]
    pub async fn start_local(
        &self,
        write: &TransactionalWrite,
        partition: &LocalPartition,
        produce: LocalProduce,
    ) -> Result<StartedAppend, NotServed> {
        check_not_reserved(&write.id)?;
        self.start(write, partition.target(), produce, true).await
    }

    /// Stores offsets that take effect if the producer's transaction commits. This node must
    /// coordinate the group. If the session names a member, it must be current.
    pub async fn commit_offsets(
        &self,
        id: &TransactionalId,
        producer: ProducerEpoch,
        protocol: Protocol,
        group: &GroupName,
        session: ClassicSession<'_>,
        offsets: Vec<NewOffset>,
    ) -> Result<(), ClassicError> {
        check_not_reserved(id).map_err(ClassicError::Failed)?;
        let (target, by) = self.groups.transactional_committer(group, session).await?;
        let offsets = self.groups.transaction_offsets(group.clone(), by, offsets);
        let offsets = offsets.map_err(ClassicError::Failed)?;
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        Ok(self.store_offsets(&target, id, producer, protocol, offsets, deadline).await?)
    }

    fn prepare<'a>(
        &self,
        id: TransactionalId,
        producer: ProducerEpoch,
        protocol: Protocol,
        partitions: impl Iterator<Item = &'a Target>,
    ) -> TransactionalWrite {
        let ticket =
            |target: &Target| Some((target.group, self.replicas.ticket(target, producer.id)?));
        let tickets = partitions.filter_map(ticket).collect();
        TransactionalWrite { id, producer, protocol, tickets, serial: OnceCell::new(), check: None }
    }

    async fn append(
        &self,
        write: &TransactionalWrite,
        target: &Target,
        produce: LocalProduce,
    ) -> Result<LocalAppendResult, NotServed> {
        let deadline = produce.deadline;
        let started = self.start(write, target, produce, false).await?;
        self.replicas.await_append(target, started, deadline).await
    }

    async fn start(
        &self,
        write: &TransactionalWrite,
        target: &Target,
        produce: LocalProduce,
        is_in_order: bool,
    ) -> Result<StartedAppend, NotServed> {
        let TransactionalWrite { id, producer, protocol, tickets, serial, check } = write;
        let writer = Sequenced::of(&produce.records)
            .map(|batch| ProducerEpoch { id: batch.producer_id, epoch: batch.epoch });
        if writer != Some(*producer) {
            let message = format!(
                "{}: all batches of a transactional request must have the same producer and epoch",
                target.name
            );
            return Err(Error::new(ErrorKind::InvalidRecord, message).into());
        }
        let Some(ticket) = tickets.get(&target.group) else {
            return Err(self
                .router
                .not_leader(self.router.leader_of(target.group).map(|(leader, _)| leader)));
        };
        let deadline = produce.deadline;
        let enlist = move || {
            self.enlist(id, *producer, *protocol, tickets.keys().copied().collect(), deadline)
        };
        let serial = async move { serial.get_or_init(enlist).await.clone() }.boxed();
        let enlistment = Enlistment {
            id,
            protocol: *protocol,
            ticket,
            serial,
            now_ms: self.cluster.liveness().now_ms(),
            check: check.clone(),
        };
        self.replicas.start_produce(target, produce, is_in_order, Some(Box::new(enlistment))).await
    }

    async fn store_offsets(
        &self,
        target: &Target,
        id: &TransactionalId,
        producer: ProducerEpoch,
        protocol: Protocol,
        offsets: TransactionOffsets,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let serial = self.enlist(id, producer, protocol, vec![target.group], deadline).boxed();
        self.groups.commit_pending(target, id, producer.id, offsets, serial, deadline).await
    }

    /// Asks the coordinator whether the producer may write to `participants`, and returns the
    /// transaction's serial.
    async fn enlist(
        &self,
        id: &TransactionalId,
        producer: ProducerEpoch,
        protocol: Protocol,
        participants: Vec<GroupId>,
        deadline: Instant,
    ) -> Result<u64, Error> {
        let call = Enlist { id: id.clone(), producer, protocol, participants };
        let deadline = deadline.min(Instant::now() + REQUEST_TIMEOUT);
        match self.call_coordinator(id, call, deadline).await {
            Ok(Reply::Serial(serial)) => Ok(serial),
            Ok(reply) => Err(unexpected(&reply)),
            // Map retriable coordinator errors to one kind, because the write itself has not
            // happened and the partition's leader has not changed.
            Err(error) if error.row().retriable => {
                Err(Error::new(ErrorKind::ConcurrentTransactions, error.message))
            }
            Err(error) => Err(error),
        }
    }
}

impl Serve<AppendInTransaction> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: AppendInTransaction,
        deadline: Instant,
    ) -> Result<Produced, NotServed> {
        let AppendInTransaction { id, batch, check } = call;
        let producer = ProducerEpoch { id: batch.producer_id(), epoch: batch.producer_epoch() };
        // The request has added all its participants at the start.
        let write = self.prepare(id, producer, Protocol::V1, std::iter::once(target));
        let write = TransactionalWrite { check, ..write };
        let produce = LocalProduce {
            records: batch.into_bytes(),
            acks: Acks::Quorum,
            deadline,
            observer: None,
        };
        Ok(self.append(&write, target, produce).await?.produced)
    }
}

impl Serve<Conditional<AppendInTransaction>> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: Conditional<AppendInTransaction>,
        deadline: Instant,
    ) -> Result<Produced, NotServed> {
        Box::pin(self.replicas.append_if(self, target, call, deadline)).await
    }
}

impl Serve<CommitInTransaction> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: CommitInTransaction,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let CommitInTransaction { id, producer, offsets } = call;
        self.store_offsets(target, &id, producer, Protocol::V1, offsets, deadline).await
    }
}
