//! Ends transactions that are open in a participant although their coordinator no longer drives
//! them.
//!
//! The protocol never leaves such a transaction. It takes a loss of committed entries: a forced
//! recovery, or a power loss under a relaxed flush policy.

use super::Transactions;
use super::calls::{EndParticipant, GetOrphanDecision};
use crate::routing::{NotServed, Serve, Target};
use futures::{StreamExt, stream};
use protocol::batch::Decision;
use raft::GroupId;
use server_core::error::Error;
use server_core::fan_out::FanOut;
use server_core::tasks::blocking;
use server_core::transaction::{TransactionKey, TransactionalId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The interval between sweeps. A sweep asks about the transactions that the previous one also
/// found open.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of transactions that are checked concurrently.
const CHECKS_IN_FLIGHT_MAX: usize = 16;
/// The number of sweeps between two prunings of the indexes of aborts.
const SWEEPS_PER_PRUNING: u64 = 12;

/// The participants that this node leads, for each transaction that is open in them.
type Open = BTreeMap<(TransactionalId, TransactionKey), Vec<GroupId>>;

impl Transactions {
    /// Looks for orphaned transactions, and prunes the indexes of aborts, for the lifetime of the
    /// broker.
    pub async fn sweep(self: Arc<Self>) {
        let mut previous = Open::new();
        for sweep in 1..=u64::MAX {
            sleep(SWEEP_INTERVAL).await;
            let open = self.open_here();
            let old: Vec<_> =
                open.clone().into_iter().filter(|(it, _)| previous.contains_key(it)).collect();
            let checks =
                stream::iter(old).map(|((id, key), groups)| self.end_if_orphaned(id, key, groups));
            let mut checks = checks.in_any_order(CHECKS_IN_FLIGHT_MAX);
            while let Some(result) = checks.next().await {
                if let Err(error) = result {
                    tracing::debug!(%error, "cannot check an open transaction");
                }
            }
            previous = open;
            if sweep % SWEEPS_PER_PRUNING == 0 {
                let replicas = Arc::clone(&self.replicas);
                if let Ok(Err(error)) = blocking(move || replicas.prune_aborts()).await {
                    tracing::warn!(%error, "cannot prune the index of aborted transactions");
                }
            }
        }
    }

    fn open_here(&self) -> Open {
        let mut open = Open::new();
        for partition in self.replicas.open_transactions() {
            for transaction in partition.open {
                let key = TransactionKey {
                    producer_id: transaction.producer.id,
                    serial: transaction.serial,
                };
                open.entry((transaction.id, key)).or_default().push(partition.group);
            }
        }
        for (group, id, key) in self.groups.pending_transactions() {
            open.entry((id, key)).or_default().push(group);
        }
        open
    }

    async fn end_if_orphaned(
        &self,
        id: TransactionalId,
        key: TransactionKey,
        groups: Vec<GroupId>,
    ) -> Result<(), Error> {
        let call = GetOrphanDecision { id: id.clone(), key };
        let decision = self.call_coordinator(&id, call, Instant::now() + SWEEP_INTERVAL).await?;
        // If the transaction has just completed normally, the participants no longer have it open
        // and do nothing.
        let Some(decision) = decision else { return Ok(()) };
        tracing::debug!(transactional_id = %id, ?decision, "ending a transaction that its coordinator no longer drives");
        for group in groups {
            self.end_participant(group, EndParticipant { key, decision }).await?;
        }
        Ok(())
    }
}

impl Serve<GetOrphanDecision> for Transactions {
    async fn serve(
        &self,
        target: &Target,
        call: GetOrphanDecision,
        deadline: Instant,
    ) -> Result<Option<Decision>, NotServed> {
        let leader = self.leader(target, deadline)?;
        leader.confirm().await?;
        Ok(leader.coordinator.state.with(|state| state.orphan_decision(&call.id, call.key)))
    }
}
