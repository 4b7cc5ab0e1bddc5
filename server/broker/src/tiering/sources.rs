//! Tells the healer where the copies of a damaged log may be.

use super::Tiering;
use crate::healing::{Manifest, Sources};
use futures::future::BoxFuture;
use raft::GroupId;
use server_core::metadata::Image;
use std::sync::Arc;

impl Sources for Tiering {
    fn current_image(&self) -> BoxFuture<'_, Option<Arc<Image>>> {
        Box::pin(self.cluster.confirmed_image())
    }

    fn manifest(&self, group: GroupId) -> BoxFuture<'_, Manifest> {
        Box::pin(async move {
            match self.stored_list(group).await {
                Ok(Some(objects)) if objects.is_active => Manifest::Lists(objects),
                Ok(_) => Manifest::Absent,
                Err(reason) => {
                    tracing::debug!(%group, %reason, "cannot read the manifest of a damaged log");
                    Manifest::Unreadable
                }
            }
        })
    }
}
