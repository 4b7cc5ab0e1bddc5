//! The queues of an image.

use super::Image;
use crate::error::{Error, ErrorKind};
use crate::metadata::queue::Queue;
use std::sync::Arc;
use uuid::Uuid;

impl Image {
    /// Returns all queues, sorted by name.
    pub fn queues(&self) -> impl Iterator<Item = &Arc<Queue>> {
        self.queues.values()
    }

    /// Returns whether a queue has this name.
    pub fn has_queue(&self, name: &str) -> bool {
        self.queues.contains_key(name)
    }

    /// Returns the queue with this name, or an `UnknownQueue` error.
    pub fn queue(&self, name: &str) -> Result<&Arc<Queue>, Error> {
        self.queues
            .get(name)
            .ok_or_else(|| Error::new(ErrorKind::UnknownQueue, format!("no queue {name}")))
    }

    pub(super) fn set_queue(&mut self, queue: Queue) -> bool {
        Arc::make_mut(&mut self.queues).insert(queue.name.clone(), Arc::new(queue));
        true
    }

    pub(super) fn delete_queue(&mut self, name: &str) -> bool {
        Arc::make_mut(&mut self.queues).remove(name).is_some()
    }

    /// Removes a deleted topic from all queues.
    pub(super) fn unsubscribe_queues(&mut self, topic: Uuid) {
        let queues = Arc::make_mut(&mut self.queues).values_mut();
        for queue in queues.filter(|queue| queue.topics.contains_key(&topic)) {
            Arc::make_mut(queue).topics.remove(&topic);
        }
    }
}
