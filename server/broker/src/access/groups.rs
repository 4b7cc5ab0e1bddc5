//! Authorization within consumer groups: the topics that a member may subscribe to and read, and
//! the topics that the description of a group reveals.

use super::principal::Principal;
use protocol::api::{GroupView, MemberView};
use server_core::coordinator::Subscription;
use server_core::error::Error;
use server_core::metadata::{Image, Queue};
use server_core::security::{Operation, ResourceKind};

impl Principal {
    /// Checks that the client may read the topics that a subscription names.
    ///
    /// The coordinator limits a pattern to the topics that the member's user may describe.
    pub fn check_subscription(&self, subscription: &Subscription) -> Result<(), Error> {
        if let Subscription::Manual(partitions) = subscription {
            return self.check_partitions(Operation::Read, partitions);
        }
        self.check_topics(Operation::Read, subscription.named().into_iter().flatten())
    }

    /// Checks that the client may read the topics that are assigned to a member. The error does not
    /// name a topic that the client may not describe.
    pub fn check_assigned<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a str>,
    ) -> Result<(), Error> {
        topics.into_iter().try_for_each(|topic| {
            self.check_topic(Operation::Read, topic).map_err(|error| {
                if self.sees(ResourceKind::Topic, topic) {
                    return error;
                }
                self.denied(Operation::Read, "a topic that is assigned to this member")
            })
        })
    }

    /// Checks that the client may read all topics of a queue. The error does not name a topic that
    /// the client may not describe.
    pub fn check_queue_topics(&self, image: &Image, queue: &Queue) -> Result<(), Error> {
        queue.topics.keys().filter_map(|id| image.topic_of(*id)).try_for_each(|(topic, _)| {
            self.check_topic(Operation::Read, topic.as_str()).map_err(|error| {
                if self.sees(ResourceKind::Topic, topic.as_str()) {
                    return error;
                }
                self.denied(Operation::Read, &format!("a topic of queue {:?}", queue.name))
            })
        })
    }

    /// Removes the topics that the client may not describe from the description of a member.
    pub fn visible(&self, mut member: MemberView) -> MemberView {
        member.topics.retain(|topic| self.sees(ResourceKind::Topic, topic));
        for partitions in [&mut member.manual, &mut member.assigned, &mut member.target] {
            partitions.retain(|partition| self.sees(ResourceKind::Topic, &partition.topic));
        }
        member
    }

    /// Removes the topics that the client may not describe from the description of a group,
    /// including their lag.
    pub fn visible_group(&self, mut view: GroupView) -> GroupView {
        view.offsets.retain(|row| self.sees(ResourceKind::Topic, &row.topic));
        view.members = view.members.into_iter().map(|member| self.visible(member)).collect();
        view.with_totals()
    }
}
