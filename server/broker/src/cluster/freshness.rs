//! Checks with the controller that a missing topic is not an effect of stale metadata.

use super::Cluster;
use crate::routing::METADATA_TIMEOUT;
use protocol::TopicName;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Image;
use server_core::tasks::boxed;
use tokio::time::Instant;
use uuid::Uuid;

/// A topic's id and partition count, if it exists.
type Shape = Option<(Uuid, u32)>;

/// Returns whether a topic or partition that was missing in `seen` is missing in `current` too.
fn is_still_missing(seen: Shape, current: Shape) -> bool {
    current.is_none() || current == seen
}

impl Cluster {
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
        let current = self.router.confirm_image(deadline).await;
        let current = current.map_err(|error| not_ready(&error.message))?;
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
