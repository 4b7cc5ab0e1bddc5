//! Finishes discards: the leader records their offsets, and all replicas adopt its state.

use super::calls::SettleLoss;
use super::receipts::Receipt;
use crate::repair::{Repairs, on_disk};
use raft::Role;
use server_broker::routing::{NotServed, Serve, Target};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::Store;
use tokio::time::{Instant, sleep};

/// The interval between searches for unfinished discards, and the timeout for finishing one.
const SETTLE_INTERVAL: Duration = Duration::from_secs(5);

impl Repairs {
    /// Finishes the discards that were interrupted.
    pub(in crate::repair) async fn keep_settling(self: Arc<Self>) {
        loop {
            sleep(SETTLE_INTERVAL).await;
            if let Err(error) = self.settle_all().await {
                tracing::warn!(%error, "cannot read the receipts of discards");
            }
        }
    }

    /// Settles all unfinished discards. A failed attempt is repeated in the next round.
    async fn settle_all(&self) -> io::Result<()> {
        let deadline = || Instant::now() + SETTLE_INTERVAL;
        // Settle as the leader even without a receipt, because the broker that has the receipt may
        // be gone, and the queues are waiting for the adoption.
        for group in self.router.node().groups() {
            if matches!(group.role(), Role::Leading { .. })
                && self.replicas.replicated(group.id()).is_some_and(|state| state.awaits_adoption())
                && let Some(leader) = self.replicas.local_replica(group.id())
            {
                leader.settle_loss(&[], deadline()).await;
            }
        }
        // Wait for a running discard. It stores its receipt before it fills the holes, so that
        // receipt would look void.
        let no_discard = self.named.lock().await;
        let receipts = on_disk(self.replicas.store(), unsettled).await?;
        drop(no_discard);
        for receipt in receipts {
            drop(self.settle(receipt, deadline()).await);
        }
        Ok(())
    }

    pub(super) async fn settle(&self, mut receipt: Receipt, deadline: Instant) -> io::Result<()> {
        let Some(offsets) = receipt.unsettled.take() else { return Ok(()) };
        let image = self.router.image();
        if !image.is_deleted(receipt.group) {
            let placement = image.placement(receipt.group).ok_or(io::ErrorKind::NotFound)?;
            let target = Target::from_placement(image.name_of(receipt.group), placement);
            let settled = self.router.route(self, &target, SettleLoss(offsets), deadline);
            Box::pin(settled).await.map_err(io::Error::other)?;
        }
        // The receipt is updated last, so that a failure or a crash repeats the settlement.
        on_disk(self.replicas.store(), move |store| receipt.store(store.state())).await
    }
}

fn unsettled(store: &Store) -> io::Result<Vec<Receipt>> {
    let mut receipts = Vec::new();
    for receipt in Receipt::all(store.state())? {
        if receipt.unsettled.is_some() && !receipt.remove_if_void(store)? {
            receipts.push(receipt);
        }
    }
    Ok(receipts)
}

impl Serve<SettleLoss> for Repairs {
    async fn serve(
        &self,
        target: &Target,
        SettleLoss(offsets): SettleLoss,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        // Report a closed replica as `no_leader`, so that the caller retries while it is being
        // reopened.
        let replica = self.replicas.local_replica(target.group);
        let replica = replica.filter(|_| self.is_running(target.group));
        let replica = replica.ok_or_else(NotServed::no_leader)?;
        self.router.check_appended(target, replica.settle_loss(&offsets, deadline).await)?;
        Ok(Box::pin(self.replicas.reload_schemas(target.group, deadline)).await?)
    }
}
