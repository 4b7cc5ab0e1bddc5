//! Access to the members of Kafka share groups. As for classic groups, requests are never
//! forwarded.

use super::ConsumerGroups;
use super::classic_requests::ClassicError;
use server_core::coordinator::GroupName;
use server_core::coordinator::share::ShareGroups;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Queue;
use std::sync::Arc;
use tokio::time::Instant;

impl ConsumerGroups {
    /// Runs `work` with the share groups and the session time of the coordinator of `name`, which
    /// this node must lead.
    pub async fn with_share_groups<T>(
        &self,
        name: &GroupName,
        work: impl FnOnce(&mut ShareGroups, std::time::Instant) -> T,
    ) -> Result<T, ClassicError> {
        let context = Box::pin(self.classic_context(name)).await?;
        let mut leadership = context.coordinator.leadership(context.term);
        let now = leadership.clock().read(Instant::now().into_std());
        let result = work(&mut leadership.share_groups, now);
        context.coordinator.share_changed.notify_one();
        Ok(result)
    }

    /// Returns the queues that this node coordinates, each with whether it has members. Until the
    /// coordinators exist, every node returns all queues.
    pub fn coordinated_queues(&self) -> Vec<(GroupName, bool)> {
        let image = self.router.image();
        let row = |queue: &Arc<Queue>| {
            let name = GroupName::new(&queue.name).ok()?;
            let Some((_, placement)) = image.coordinator_of(&queue.name) else {
                return Some((name, false));
            };
            let coordinator = self.coordinator(placement.group).ok()?;
            let has_members =
                coordinator.leadership(coordinator.term()?).share_groups.get(&name).is_some();
            Some((name, has_members))
        };
        image.queues().filter_map(row).collect()
    }

    /// Rejects the name of a queue for a consumer group, since both kinds share their names and
    /// ACLs.
    pub(super) fn check_not_queue(&self, name: &GroupName) -> Result<(), Error> {
        if !self.router.image().has_queue(name.as_str()) {
            return Ok(());
        }
        let message =
            format!("{name} is a queue (share group); choose another name for the consumer group");
        Err(Error::new(ErrorKind::WrongGroupType, message))
    }
}
