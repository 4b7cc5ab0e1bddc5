//! Decodes the subscriptions and assignments of classic consumer groups, which are otherwise opaque
//! to the coordinator.

use super::{CONSUMER, ClassicGroup, ClassicMember};
use bytes::Bytes;
use protocol::kafka::consumer::{assigned_partitions, subscribed_topics};
use protocol::kafka::{Field, Input, Malformed};
use std::collections::{BTreeMap, BTreeSet};

/// Kafka's assignors whose members give up all partitions before they join, and so never need a
/// second rebalance.
const EAGER_ASSIGNORS: [&str; 3] = ["range", "roundrobin", "sticky"];

/// Partition numbers by topic name.
type Partitions = BTreeMap<String, BTreeSet<i32>>;

impl ClassicGroup {
    /// Returns the topics that any member subscribes to or is assigned, or `None` if the member
    /// metadata cannot be decoded as consumer subscriptions.
    pub(in crate::coordinator) fn topics_in_use(&self) -> Option<BTreeSet<String>> {
        if self.protocol_type != CONSUMER {
            return None;
        }
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(self.topics_of(member)?);
            topics.extend(assigned(member).into_iter().map(|(topic, _)| topic));
        }
        Some(topics)
    }

    /// Returns whether `successor`, the restarted process of the static member `id`, can continue
    /// with its assignment.
    pub(super) fn can_inherit(&self, id: &str, successor: &ClassicMember) -> bool {
        let Some(member) = self.members.get(id) else { return false };
        self.protocol_type != CONSUMER
            || (self.topics_of(member) == self.topics_of(successor) && !self.needs_rejoin(member))
    }

    fn topics_of(&self, member: &ClassicMember) -> Option<BTreeSet<String>> {
        let metadata = Bytes::copy_from_slice(member.metadata(&self.protocol));
        subscribed_topics(metadata).ok().map(BTreeSet::from_iter)
    }

    /// Returns whether the member was asked to revoke partitions that have no next owner yet.
    ///
    /// A cooperative member triggers the rebalance that assigns them (KIP-429). Its restarted
    /// process would not.
    fn needs_rejoin(&self, member: &ClassicMember) -> bool {
        // An assignment in another format does not tell which partitions have an owner.
        let is_readable = |member: &ClassicMember| {
            assigned_partitions(Bytes::copy_from_slice(&member.assignment)).is_ok()
        };
        if EAGER_ASSIGNORS.contains(&self.protocol.as_str())
            || !self.members.values().all(is_readable)
        {
            return false;
        }
        let subscribed: BTreeSet<String> =
            self.members.values().filter_map(|it| self.topics_of(it)).flatten().collect();
        let mut orphaned = owned(member.metadata(&self.protocol)).unwrap_or_default();
        orphaned.retain(|topic, _| subscribed.contains(topic));
        for (topic, numbers) in self.members.values().flat_map(assigned) {
            if let Some(orphaned) = orphaned.get_mut(&topic) {
                for number in &numbers {
                    orphaned.remove(number);
                }
            }
        }
        orphaned.values().any(|numbers| !numbers.is_empty())
    }
}

fn assigned(member: &ClassicMember) -> Vec<(String, Vec<i32>)> {
    assigned_partitions(Bytes::copy_from_slice(&member.assignment)).unwrap_or_default()
}

/// Returns the partitions that a member owned when it joined. Subscriptions list them from version
/// 1 on.
fn owned(metadata: &[u8]) -> Result<Partitions, Malformed> {
    let mut input = Input::new(Bytes::copy_from_slice(metadata), 0, false);
    let mut owned = Partitions::new();
    if i16::read(&mut input)? < 1 {
        return Ok(owned);
    }
    let _topics = Vec::<String>::read(&mut input)?;
    let _user_data = Option::<Bytes>::read(&mut input)?;
    for _ in 0..i32::read(&mut input)? {
        let topic = String::read(&mut input)?;
        owned.entry(topic).or_default().extend(Vec::<i32>::read(&mut input)?);
    }
    Ok(owned)
}
