//! The requests of transactional producers to their coordinator. Kafka clients locate the
//! coordinator themselves, so any other broker responds that it is not the leader.

use super::calls::{EndParticipant, Enlist};
use super::coordinator::{Connection, Leader};
use super::{Transactions, unexpected};
use crate::replicas::LocalPartition;
use crate::routing::{LeaderRequirement, NotServed, Serve, Target};
use protocol::batch::Decision;
use raft::{GroupId, NodeId};
use server_core::coordinator::GroupName;
use server_core::coordinator::transactions::{Action, Reply, fenced};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Placement;
use server_core::tasks::boxed;
use server_core::transaction::{ProducerEpoch, Protocol, TransactionalId};
use std::time::Duration;
use storage::planted;
use tokio::time::Instant;

/// The timeout of a request to a coordinator.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The sender of a request within a transaction.
#[derive(Debug, Clone, Copy)]
pub struct ProducerRequest<'a> {
    /// The producer's transactional id.
    pub id: &'a TransactionalId,
    /// The epoch that the producer has.
    pub producer: ProducerEpoch,
    /// The connection on which the request arrived.
    pub connection: Connection,
}

impl Transactions {
    /// Returns the broker that currently coordinates a transactional id, if known. Creates the
    /// coordinators if there are none, and waits briefly for an election in progress.
    #[boxed]
    pub async fn find_coordinator(&self, id: &TransactionalId) -> Result<Option<NodeId>, Error> {
        let target = self.coordinator_of(id, Instant::now() + REQUEST_TIMEOUT).await?;
        let placement = Placement::new(target.group, target.candidates);
        let leaders = self.router.leaders(&[&placement], LeaderRequirement::Any).await;
        Ok(leaders.get(&placement.group).map(|(leader, _)| *leader))
    }

    /// Gives a transactional id to a producer, which fences the previous one. Returns once the id's
    /// earlier transactions have ended in all their participants.
    #[boxed]
    pub async fn init_producer(
        &self,
        id: &TransactionalId,
        timeout_ms: i32,
        current: Option<ProducerEpoch>,
    ) -> Result<ProducerEpoch, NotServed> {
        let limit_ms = self.live.current().transaction_timeout_max.as_millis();
        let valid =
            u32::try_from(timeout_ms).ok().filter(|ms| (1..=limit_ms).contains(&u128::from(*ms)));
        let timeout_ms = valid.ok_or_else(|| {
            let message = format!(
                "a transaction timeout of {timeout_ms} ms; transaction-timeout-max-ms is {limit_ms}"
            );
            Error::new(ErrorKind::InvalidTransactionTimeout, message)
        })?;
        let leader = self.producer_leader(id).await?;
        // Waiting first keeps the retries from using up epochs while a participant is unavailable.
        leader.await_markers(id).await?;
        let reply = leader.execute(Action::Init { id: id.clone(), timeout_ms, current }).await;
        if let Err(NotServed::Failed(error)) = &reply
            && error.kind == ErrorKind::PolicyViolation
        {
            // Log the reason, because the Kafka response has no field for it.
            tracing::warn!(%error, "rejected a transactional producer");
        }
        let producer = producer_of(&reply?)?;
        leader.await_markers(id).await?;
        Ok(producer)
    }

    /// Adds partitions to the producer's transaction, and begins one if none is open.
    pub async fn add_partitions(
        &self,
        request: ProducerRequest<'_>,
        partitions: &[LocalPartition],
    ) -> Result<(), NotServed> {
        self.add(request, groups_of(partitions)).await
    }

    /// Checks that the producer's open transaction includes the partitions.
    pub async fn verify_partitions(
        &self,
        request: ProducerRequest<'_>,
        partitions: &[LocalPartition],
    ) -> Result<(), NotServed> {
        let leader = self.producer_leader(request.id).await?;
        leader.verify(request.id, request.producer, &groups_of(partitions)).await.map(drop)
    }

    /// Adds a group's offsets to the producer's transaction, and begins one if none is open.
    pub async fn add_offsets(
        &self,
        request: ProducerRequest<'_>,
        group: &GroupName,
    ) -> Result<(), NotServed> {
        let target =
            self.groups.coordinator_for(group.as_str(), Instant::now() + REQUEST_TIMEOUT).await?;
        self.add(request, vec![target.group]).await
    }

    /// Commits or aborts the producer's transaction, and returns its next epoch. The decision is
    /// durable on return, and the markers follow in the background.
    pub async fn end(
        &self,
        request: ProducerRequest<'_>,
        decision: Decision,
        protocol: Protocol,
    ) -> Result<ProducerEpoch, NotServed> {
        let ProducerRequest { id, producer, connection } = request;
        let leader = self.producer_leader(id).await?;
        let serial = leader.coordinator.state.with(|state| {
            let open = state.get(id).ok().filter(|it| it.current == producer)?.open()?;
            Some(open.key.serial)
        });
        let mut may_be_late = protocol == Protocol::V1
            && serial
                .is_some_and(|serial| !leader.leadership().observe(serial).accepts_end(connection));
        if planted!(LateEndTaken) {
            may_be_late = false;
        }
        if may_be_late {
            let message =
                format!("the request may be meant for an earlier transaction of {id}; retry");
            return Err(Error::new(ErrorKind::NotReady, message).into());
        }
        if planted!(MarkersBeforeDecision) {
            let open = leader.coordinator.state.with(|state| {
                let open = state.get(id).ok().filter(|it| it.current == producer)?.open()?;
                Some((open.key, open.participants.iter().copied().collect()))
            });
            if let Some((key, participants)) = open {
                self.end_everywhere(EndParticipant { key, decision }, participants).await;
            }
        }
        let action = Action::End { id: id.clone(), producer, decision, protocol, serial };
        let next = producer_of(&leader.execute(action).await?)?;
        // A timeout or an operator has aborted the transaction. Protocol V1 cannot return the
        // raised epoch, so tell the producer now that it is fenced, and not in its next
        // transaction.
        if protocol == Protocol::V1 && decision == Decision::Abort && next != producer {
            return Err(fenced(id, producer).into());
        }
        Ok(next)
    }

    async fn add(
        &self,
        request: ProducerRequest<'_>,
        participants: Vec<GroupId>,
    ) -> Result<(), NotServed> {
        let leader = self.producer_leader(request.id).await?;
        let serial = leader.add(request.id, request.producer, participants).await?;
        leader.leadership().observe(serial).adder = Some(request.connection);
        Ok(())
    }

    /// Returns the coordinator of a Kafka producer's id, which this node must lead.
    async fn producer_leader(&self, id: &TransactionalId) -> Result<Leader<'_>, NotServed> {
        check_not_reserved(id)?;
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        self.leader(&self.coordinator_of(id, deadline).await?, deadline)
    }
}

impl Leader<'_> {
    /// Adds participants once the previous transaction has ended, and returns the serial of the
    /// open one.
    async fn add(
        &self,
        id: &TransactionalId,
        producer: ProducerEpoch,
        participants: Vec<GroupId>,
    ) -> Result<u64, NotServed> {
        if self.coordinator.state.with(|state| state.get(id).is_ok_and(|it| it.current == producer))
        {
            self.await_markers(id).await?;
        }
        let reply = self.execute(Action::Add { id: id.clone(), producer, participants }).await?;
        let Reply::Serial(serial) = reply else { return Err(unexpected(&reply).into()) };
        self.leadership().observe(serial);
        Ok(serial)
    }

    async fn verify(
        &self,
        id: &TransactionalId,
        producer: ProducerEpoch,
        participants: &[GroupId],
    ) -> Result<u64, NotServed> {
        self.confirm().await?;
        Ok(self.coordinator.state.with(|state| state.verify(id, producer, participants))?)
    }
}

impl Serve<Enlist> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: Enlist,
        deadline: Instant,
    ) -> Result<Reply, NotServed> {
        let Enlist { id, producer, protocol, participants } = call;
        let leader = self.leader(target, deadline)?;
        let serial = match protocol {
            Protocol::V1 => leader.verify(&id, producer, &participants).await?,
            Protocol::V2 => leader.add(&id, producer, participants).await?,
        };
        Ok(Reply::Serial(serial))
    }
}

/// Rejects the ids of HTTP transactions, which a Kafka producer must not take over.
pub(super) fn check_not_reserved(id: &TransactionalId) -> Result<(), Error> {
    if !id.is_internal() {
        return Ok(());
    }
    let message = format!("the transactional id {id} is reserved for HTTP transactions");
    Err(Error::new(ErrorKind::InvalidRequest, message))
}

fn groups_of(partitions: &[LocalPartition]) -> Vec<GroupId> {
    partitions.iter().map(|partition| partition.placement().group).collect()
}

fn producer_of(reply: &Reply) -> Result<ProducerEpoch, Error> {
    if let Reply::Producer(producer) = reply { Ok(*producer) } else { Err(unexpected(reply)) }
}
