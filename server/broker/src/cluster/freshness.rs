//! Checks with the controller that the local metadata is not stale.

use super::Cluster;
use super::calls::Change;
use crate::planner::requests::MoveRequest;
use protocol::TopicName;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::{Image, MoveCause};
use server_core::tasks::boxed;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// The time the controller has to confirm that this node's metadata is current.
pub(crate) const METADATA_TIMEOUT: Duration = Duration::from_secs(2);

/// A topic's id and partition count, if it exists.
type Shape = Option<(Uuid, u32)>;

/// Returns whether a topic or partition that was missing in `seen` is missing in `current` too.
fn is_still_missing(seen: Shape, current: Shape) -> bool {
    current.is_none() || current == seen
}

impl Cluster {
    /// Returns an image that contains every change that was committed before this call.
    pub(crate) async fn current_image(&self, deadline: Instant) -> Result<Arc<Image>, Error> {
        // An empty change returns the controller's current revision.
        let noop = MoveRequest::Groups { moves: Vec::new(), cause: MoveCause::Operator };
        let latest = self.change(Change::Move(noop), deadline).await?;
        let mut images = self.router.images();
        match timeout_at(deadline, images.wait_for(|image| image.revision() >= latest.revision))
            .await
        {
            Ok(Ok(image)) => Ok(Arc::clone(&image)),
            Ok(Err(_)) | Err(_) => {
                Err(Error::new(ErrorKind::NotReady, "this node is behind the controller; retry"))
            }
        }
    }

    /// Returns a [current image](Self::current_image), unless the controller takes too long.
    pub(crate) async fn confirmed_image(&self) -> Option<Arc<Image>> {
        self.current_image(Instant::now() + METADATA_TIMEOUT).await.ok()
    }

    /// Verifies an unknown-topic or unknown-partition error against the controller's metadata.
    /// `seen` is the metadata at the start of the request. Returns a retriable error if stale
    /// metadata may have caused the error.
    #[boxed]
    pub async fn confirm_missing(&self, name: &TopicName, seen: &Image) -> Result<(), Error> {
        let not_ready = |reason: &str| {
            let message = format!("this node's metadata of topic {name} may be stale: {reason}");
            Error::new(ErrorKind::NotReady, message)
        };
        let deadline = Instant::now() + METADATA_TIMEOUT;
        let _permit = timeout_at(deadline, self.membership.confirmation_lock.acquire())
            .await
            .map_err(|_elapsed| not_ready("other requests are waiting for the controller"))?;
        let current =
            self.current_image(deadline).await.map_err(|error| not_ready(&error.message))?;
        let shape =
            |image: &Image| image.topic(name).ok().map(|topic| (topic.id, topic.partition_count()));
        if is_still_missing(shape(seen), shape(&current)) {
            Ok(())
        } else {
            Err(not_ready("the topic has just changed; retry"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_stands_unless_the_topic_was_created_or_has_grown() {
        let topic = |id, partitions| Some((Uuid::from_u128(id), partitions));
        for (seen, current, expected) in [
            (None, None, true),
            (topic(1, 2), None, true),
            (topic(1, 2), topic(1, 2), true),
            (None, topic(1, 2), false),
            (topic(1, 2), topic(1, 3), false),
            (topic(1, 2), topic(2, 2), false),
        ] {
            assert_eq!(is_still_missing(seen, current), expected, "{seen:?}, {current:?}");
        }
    }
}
