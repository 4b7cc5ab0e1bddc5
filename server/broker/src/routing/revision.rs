//! Brings this node's metadata up to the controller's committed revision.

use super::{NotServed, Router, Serve, Target, declare_call, plain_messages};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, METADATA_GROUP};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// Requests the metadata revision with a linearizable read. Unlike a change, it takes no lock.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ConfirmRevision;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ConfirmedRevision(u64);

declare_call!(ConfirmRevision => ConfirmedRevision, 131, Safe);
plain_messages!(ConfirmRevision, ConfirmedRevision);

impl Serve<ConfirmRevision> for Router {
    async fn serve(
        &self,
        target: &Target,
        _: ConfirmRevision,
        deadline: Instant,
    ) -> Result<ConfirmedRevision, NotServed> {
        let group = self.node.group(METADATA_GROUP).ok_or_else(NotServed::no_leader)?;
        group.linearize(deadline).await.map_err(|error| self.confirmation_error(target, error))?;
        Ok(ConfirmedRevision(self.image().revision()))
    }
}

impl Router {
    /// Returns an image with every change that was committed before this call. Concurrent callers
    /// share a round trip.
    pub(crate) async fn linearizable_image(&self, deadline: Instant) -> Result<Arc<Image>, Error> {
        let round = async {
            let controller = Target::metadata(self.image().brokers().map(|it| it.id).collect());
            let confirming = Box::pin(self.route(self, &controller, ConfirmRevision, deadline));
            let ConfirmedRevision(revision) = confirming.await.map_err(|error| error.message)?;
            let mut images = self.images();
            let applied = images.wait_for(|image| image.revision() >= revision);
            let is_applied = matches!(timeout_at(deadline, applied).await, Ok(Ok(_)));
            is_applied.then_some(()).ok_or_else(|| "this node is behind the controller".to_owned())
        };
        self.revision_rounds.confirm(round).await.map_err(|reason| {
            Error::new(ErrorKind::NotReady, format!("cannot confirm the metadata: {reason}"))
        })?;
        Ok(self.image())
    }
}
