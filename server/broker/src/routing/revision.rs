//! Confirms with the controller that this node's metadata is current.
//!
//! A node that was paused or cut off has an old image, and cannot tell that from its own state.
//! Whatever deletes data or admits a loss therefore takes a [`ConfirmedImage`], which only this
//! module creates.
//!
//! A deletion reads its facts, including the time, *before* it confirms the image. It is then what
//! the settings in force demanded at the moment of the confirmation, however long the node pauses
//! between any two steps.

use super::{NotServed, Router, Serve, Target, declare_call, plain_messages};
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, METADATA_GROUP, Settings};
use server_core::tasks::boxed;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time that the controller has to confirm the metadata, unless a request has its own.
pub const METADATA_TIMEOUT: Duration = Duration::from_secs(2);
/// The age from which a confirmation allows no more deletions.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_secs(30);
/// The kind under which release 0.7.0 also sends [`ConfirmRevision`].
pub(crate) const GET_REVISION_KIND: u8 = 140;

/// An image with every change that was committed before it was requested.
#[derive(Debug, Clone)]
pub struct ConfirmedImage {
    image: Arc<Image>,
    requested_at: Instant,
}

impl ConfirmedImage {
    /// Returns whether a deletion in `group` that was decided by `settings` may go ahead.
    pub fn confirms(&self, group: GroupId, settings: &Settings) -> bool {
        let current = self.image.group(group).map(|(_, _, topic, _)| &topic.settings);
        self.requested_at.elapsed() < CONFIRMATION_AGE_MAX && current == Some(settings)
    }

    pub fn into_image(self) -> Arc<Image> {
        self.image
    }
}

impl Deref for ConfirmedImage {
    type Target = Image;

    fn deref(&self) -> &Image {
        &self.image
    }
}

/// Requests the metadata revision with a linearizable read. Unlike a change, it takes no lock.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ConfirmRevision;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ConfirmedRevision(u64);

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
    /// Brings this node's metadata up to date. Concurrent callers share a round trip.
    #[boxed]
    pub async fn confirm_image(&self, deadline: Instant) -> Result<ConfirmedImage, Error> {
        let requested_at = Instant::now();
        let round = async {
            let controller = Target::metadata(self.image().brokers().map(|it| it.id).collect());
            let confirming = self.route(self, &controller, ConfirmRevision, deadline);
            let ConfirmedRevision(revision) = confirming.await.map_err(|error| error.message)?;
            let mut images = self.images();
            let applied = images.wait_for(|image| image.revision() >= revision).await;
            applied.map(drop).map_err(|_closed| "this broker is shutting down".to_owned())
        };
        let reason = match timeout_at(deadline, self.revision_rounds.confirm(round)).await {
            Ok(Ok(())) => return Ok(ConfirmedImage { image: self.image(), requested_at }),
            Ok(Err(reason)) => reason,
            Err(_elapsed) => "the controller is unreachable, or this node is behind it".to_owned(),
        };
        Err(Error::new(ErrorKind::NotReady, format!("cannot confirm the metadata: {reason}")))
    }
}
