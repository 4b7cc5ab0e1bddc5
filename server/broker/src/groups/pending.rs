//! Offsets in transactions. A group's coordinator takes part in a transaction like a partition,
//! behind a [gate](server_core::transaction) of its own.

use super::calls::GetOffsetsWithStability;
use super::coordinator::{Coordinator, CoordinatorContext, now_ms};
use super::{CommitOffsets, ConsumerGroups, NewOffset, committed_offset};
use crate::replicas::READ_TIMEOUT;
use crate::routing::{NotServed, Target};
use protocol::TopicPartition;
use protocol::api::CommittedOffset;
use protocol::batch::Decision;
use raft::{GroupId, Ordered, Term};
use serde::{Deserialize, Serialize};
use server_core::coordinator::fencing::{FencingCommand, KafkaMember};
use server_core::coordinator::{Command, Committer, GroupName, OffsetCommit, PendingCommit};
use server_core::error::{Error, ErrorKind};
use server_core::tasks::boxed;
use server_core::transaction::{Ticket, TransactionKey, TransactionalId};
use std::sync::Arc;
use tokio::time::Instant;

/// The offsets that a transaction commits for one group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TransactionOffsets {
    pub group: GroupName,
    /// The committer to check against the group's members, if any.
    by: Option<Committer>,
    offsets: Vec<OffsetCommit>,
    metadata_revision: u64,
    /// The Kafka consumer that `by` stands for. Kafka requests are never forwarded, so it is not
    /// sent.
    #[serde(skip)]
    member: Option<KafkaMember>,
}

impl ConsumerGroups {
    /// Returns a group's commits for Kafka clients, without waiting for transactions. Each comes
    /// with whether an open transaction has committed another offset for its partition. Negative
    /// offsets are included, in the form of [`NewOffset::offset`].
    #[boxed]
    pub async fn offsets_with_stability(
        &self,
        group: &GroupName,
        partitions: Option<Vec<TopicPartition>>,
    ) -> Result<Vec<(CommittedOffset, bool)>, Error> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let request = GetOffsetsWithStability { group: group.clone(), partitions };
        let mut rows = self.call_coordinator(group, request, deadline).await?;
        let missing = self.missing_partitions(rows.iter().map(|(at, ..)| at)).await;
        rows.retain(|(at, ..)| !missing.contains(at));
        let image = self.router.image();
        let rows = rows.into_iter().map(|(tp, stored, is_pending)| {
            let stored = stored.filter(|stored| {
                image.topic(&tp.topic).is_ok_and(|topic| stored.is_about(topic.id))
            });
            (committed_offset(&tp, stored.as_ref()), is_pending)
        });
        Ok(rows.collect())
    }

    /// Validates the offsets that a Kafka producer sends to its transaction, and binds them to the
    /// current IDs of their topics.
    pub(crate) fn transaction_offsets(
        &self,
        group: GroupName,
        member: Option<KafkaMember>,
        offsets: Vec<NewOffset>,
    ) -> Result<TransactionOffsets, Error> {
        self.check_not_queue(&group)?;
        let (offsets, metadata_revision) = self.bind_offsets(offsets)?;
        let by = member.as_ref().map(KafkaMember::committer);
        Ok(TransactionOffsets { group, by, offsets, metadata_revision, member })
    }

    /// Validates the offsets of an HTTP transaction, which follow the rules of a plain commit.
    pub(crate) fn request_offsets(
        &self,
        commit: CommitOffsets,
    ) -> Result<TransactionOffsets, Error> {
        let offsets = self.transaction_offsets(commit.group, None, commit.offsets)?;
        Ok(TransactionOffsets { by: Some(commit.by), ..offsets })
    }

    /// Stores pending offsets on a coordinator that this node leads. `serial` asks the
    /// transaction's coordinator whether the producer may write.
    pub(crate) async fn commit_pending(
        &self,
        target: &Target,
        id: &TransactionalId,
        producer_id: i64,
        offsets: TransactionOffsets,
        serial: impl Future<Output = Result<u64, Error>>,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let TransactionOffsets { group, by, offsets, metadata_revision, member } = offsets;
        server_core::coordinator::offsets::check(&offsets)?;
        let coordinator = self.coordinator(target.group)?;
        let context =
            CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline };
        if let Some(by) = &by {
            context.check_same_topics(&group, by, &offsets)?;
        }
        let ticket = context.ticket(producer_id)?;
        let key = TransactionKey { producer_id, serial: serial.await? };
        let turn = ticket.turn(deadline).await.filter(|_| ticket.admits(key.serial));
        let turn = turn.ok_or_else(|| server_core::coordinator::transactions::concurrent(id))?;
        let commit = PendingCommit { id: id.clone(), key, group, offsets, metadata_revision };
        let ordered = Ordered { term: ticket.term(), observer: turn.into_observer(None, None) };
        let at_ms = now_ms();
        if let Some(member) = member {
            let command = FencingCommand::CommitPending { commit, member, at_ms };
            return context.propose_entry(command.encode(), Some(ordered)).await.map(drop);
        }
        let command = Command::CommitPending { commit, by, at_ms };
        context.propose_ordered(&command, Some(ordered)).await?;
        if let Command::CommitPending { commit, by: Some(by), .. } = &command {
            context.confirm_deliveries(ticket.term().get(), &commit.group, by, &commit.offsets);
        }
        Ok(())
    }

    /// Ends a transaction on a coordinator that this node leads.
    pub(crate) async fn end_transaction(
        &self,
        target: &Target,
        key: TransactionKey,
        decision: Decision,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        let coordinator = self.coordinator(target.group)?;
        let context =
            CoordinatorContext { groups: self, coordinator: &coordinator, target, deadline };
        let ticket = context.ticket(key.producer_id)?;
        ticket.mark_ended(key.serial);
        let turn = ticket.turn(deadline).await.ok_or_else(NotServed::no_leader)?;
        let command = Command::ResolvePending { key, decision, at_ms: now_ms() };
        let ordered = Ordered { term: ticket.term(), observer: turn.into_observer(None, None) };
        context.propose_ordered(&command, Some(ordered)).await.map(drop)
    }

    /// Returns the transactions with pending offsets on the coordinators that this node leads.
    pub(crate) fn pending_transactions(&self) -> Vec<(GroupId, TransactionalId, TransactionKey)> {
        let coordinators: Vec<Arc<Coordinator>> =
            self.coordinators.lock().values().cloned().collect();
        let mut pending = Vec::new();
        for coordinator in coordinators.iter().filter(|it| it.term().is_some()) {
            let group = coordinator.group.id();
            coordinator.groups.with_groups(|groups| {
                pending.extend(
                    groups.pending_transactions().map(|(key, id)| (group, id.clone(), *key)),
                );
            });
        }
        pending
    }
}

impl CoordinatorContext<'_> {
    fn ticket(&self, producer_id: i64) -> Result<Arc<Ticket>, NotServed> {
        let term = Term::new(self.leader_term()?);
        self.coordinator.gate.ticket(term, producer_id).ok_or_else(NotServed::no_leader)
    }
}

/// Returns the error for a read of an offset that an open transaction is about to replace.
pub(super) fn unstable_offset(group: &GroupName, partition: &TopicPartition) -> Error {
    let message = format!(
        "group {group}: an open transaction has committed an offset for {partition}; retry"
    );
    Error::new(ErrorKind::UnstableOffsets, message)
}
