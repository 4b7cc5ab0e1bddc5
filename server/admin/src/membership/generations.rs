//! Lets the other brokers remember the state of this node's directory, so that they can tell if it
//! is restored from an older copy.

use super::Membership;
use protocol::levels::GENERATIONS_LEVEL;
use server_broker::routing::METADATA_TIMEOUT;
use std::sync::Arc;
use tokio::time::Instant;

impl Membership {
    /// Runs for the lifetime of the broker.
    pub(crate) async fn keep_generations(self: Arc<Self>) {
        let (node, mut images) = (self.router.node(), self.router.images());
        while images.wait_for(|image| image.has_level(GENERATIONS_LEVEL)).await.is_ok() {
            let brokers: Vec<_> = self.router.image().brokers().map(|broker| broker.id).collect();
            node.advance_generations(brokers.into_iter().filter(|id| *id != node.id()).collect())
                .await;
            // The copy may lack whole logs, which only current metadata lists.
            if node.is_stale()
                && let Ok(image) =
                    self.router.confirm_image(Instant::now() + METADATA_TIMEOUT).await
                && self.replicas.hosted().reconciliation_backlog(&image).is_none()
            {
                node.end_staleness();
            }
        }
    }
}
