//! The members of Kafka share groups (KIP-932), and their assignments.
//!
//! Only the coordinator's leader knows the members. Record locks keep consumers apart, so an
//! assignment merely spreads them over the partitions: it needs no replication, and nothing is
//! revoked before it changes.

use super::limits::{MEMBERS_MAX, SHARE_MEMBERS_BYTES_MAX};
use super::name::{GroupName, MemberId};
use crate::error::{Error, ErrorKind};
use protocol::TopicName;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

/// The least number of members that read a partition, so that it does not wait for one that is slow
/// or has crashed.
const MEMBERS_PER_PARTITION_MIN: usize = 2;
/// The estimated memory of a member with its names, but without its subscription.
const MEMBER_BYTES: usize = 1024;
/// The estimated memory of a subscribed topic without its name.
const SUBSCRIPTION_BYTES: usize = 96;

/// The share groups that have members on one coordinator.
#[derive(Debug, Default)]
pub struct ShareGroups {
    groups: BTreeMap<GroupName, ShareGroup>,
    bytes: usize,
    /// When this leader took over from another one. Members of the previous leader are unknown
    /// until their next heartbeats.
    pub taken_over_at: Option<Instant>,
}

/// The members of one share group.
#[derive(Debug, Clone, Default)]
pub struct ShareGroup {
    /// Rises with each change of the members or their subscriptions.
    pub epoch: i32,
    pub members: BTreeMap<MemberId, ShareMember>,
    /// The sorted members of each topic.
    subscribers: BTreeMap<TopicName, Vec<MemberId>>,
}

/// A member as of its last heartbeat.
#[derive(Debug, Clone)]
pub struct ShareMember {
    pub epoch: i32,
    pub client_id: String,
    pub host: IpAddr,
    pub rack: Option<String>,
    pub topics: Arc<BTreeSet<TopicName>>,
    /// The end of the member's session, on the session clock.
    pub expires_at: Instant,
}

impl ShareMember {
    fn bytes(&self) -> usize {
        let topics = self.topics.iter().map(|topic| SUBSCRIPTION_BYTES + topic.as_str().len());
        MEMBER_BYTES + topics.sum::<usize>()
    }
}

impl ShareGroups {
    /// Returns a group, if it has members.
    pub fn get(&self, name: &GroupName) -> Option<&ShareGroup> {
        self.groups.get(name)
    }

    pub fn member(&self, name: &GroupName, id: &MemberId) -> Option<&ShareMember> {
        self.get(name)?.members.get(id)
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns the estimated memory of all members.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds or updates a member, and moves it to the epoch of its group. An unknown member may have
    /// any epoch, because it may have joined under the previous leader.
    pub fn heartbeat(
        &mut self,
        name: &GroupName,
        id: &MemberId,
        member: ShareMember,
    ) -> Result<&ShareGroup, Error> {
        let previous = self.member(name, id);
        if previous.is_some_and(|previous| member.epoch > previous.epoch) {
            let message =
                format!("member {id} of share group {name} has not reached epoch {}", member.epoch);
            return Err(Error::new(ErrorKind::StaleGeneration, message));
        }
        if previous.is_none()
            && self.get(name).is_some_and(|group| group.members.len() >= MEMBERS_MAX)
        {
            let message =
                format!("share group {name} has reached the limit of {MEMBERS_MAX} members");
            return Err(Error::new(ErrorKind::GroupFull, message));
        }
        let bytes = self.bytes - previous.map_or(0, ShareMember::bytes) + member.bytes();
        if bytes > SHARE_MEMBERS_BYTES_MAX {
            let message = format!(
                "the coordinator of share group {name} has reached the limit of \
                 {SHARE_MEMBERS_BYTES_MAX} bytes for members"
            );
            return Err(Error::new(ErrorKind::GroupFull, message));
        }
        self.bytes = bytes;
        let group = self.groups.entry(name.clone()).or_default();
        group.insert(id, member);
        Ok(group)
    }

    /// Removes a member, if it is in the group.
    pub fn leave(&mut self, name: &GroupName, id: &MemberId) {
        let Some(group) = self.groups.get_mut(name) else { return };
        self.bytes -= group.remove(id).map_or(0, |member| member.bytes());
        if group.members.is_empty() {
            self.groups.remove(name);
        }
    }

    /// Removes the members whose sessions have ended.
    pub fn expire(&mut self, now: Instant) {
        let mut expired = Vec::new();
        for (name, group) in &self.groups {
            let members = group.members.iter().filter(|(_, member)| member.expires_at <= now);
            expired.extend(members.map(|(id, _)| (name.clone(), id.clone())));
        }
        for (name, id) in expired {
            self.leave(&name, &id);
        }
    }
}

impl ShareGroup {
    /// Returns the sorted partitions that a member reads in a topic with `count` partitions. The
    /// topic is cut into one equal slice per subscriber, and a member reads the partitions that
    /// overlap its own slice or the next one.
    pub fn assignment(&self, id: &MemberId, topic: &TopicName, count: usize) -> Vec<i32> {
        let Some(members) = self.subscribers.get(topic) else { return Vec::new() };
        let Ok(rank) = members.binary_search(id) else { return Vec::new() };
        let first = rank * count / members.len();
        let end = ((rank + MEMBERS_PER_PARTITION_MIN) * count).div_ceil(members.len());
        let mut partitions: Vec<i32> = (first..end)
            .take(count)
            .filter_map(|index| i32::try_from(index % count).ok())
            .collect();
        partitions.sort_unstable();
        partitions
    }

    fn insert(&mut self, id: &MemberId, member: ShareMember) {
        if self.members.get(id).is_none_or(|previous| previous.topics != member.topics) {
            let epoch = self.epoch.max(member.epoch).saturating_add(1);
            self.remove(id);
            self.epoch = epoch;
            for topic in &*member.topics {
                let members = self.subscribers.entry(topic.clone()).or_default();
                members.insert(members.partition_point(|it| it < id), id.clone());
            }
        }
        self.members.insert(id.clone(), ShareMember { epoch: self.epoch, ..member });
    }

    fn remove(&mut self, id: &MemberId) -> Option<ShareMember> {
        let member = self.members.remove(id)?;
        self.epoch = self.epoch.saturating_add(1);
        for topic in &*member.topics {
            let Some(members) = self.subscribers.get_mut(topic) else { continue };
            members.retain(|it| it != id);
            if members.is_empty() {
                self.subscribers.remove(topic);
            }
        }
        Some(member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn join(
        groups: &mut ShareGroups,
        group: &str,
        id: usize,
        expires_at: Instant,
    ) -> Result<(), ErrorKind> {
        let member = ShareMember {
            epoch: 0,
            client_id: String::new(),
            host: [127, 0, 0, 1].into(),
            rack: None,
            topics: Arc::new([TopicName::new("t").unwrap()].into()),
            expires_at,
        };
        let name = GroupName::new(group).unwrap();
        let id = MemberId::new(&id.to_string()).unwrap();
        groups.heartbeat(&name, &id, member).map(|_| ()).map_err(|error| error.kind)
    }

    #[test]
    fn every_partition_has_two_members_and_the_load_is_even() {
        let mut groups = ShareGroups::default();
        let topic = TopicName::new("t").unwrap();
        for members in 1..=20 {
            join(&mut groups, "g", members, Instant::now()).unwrap();
            let group = groups.get(&GroupName::new("g").unwrap()).unwrap();
            for count in 1..=20 {
                let mut readers = vec![0; count];
                for id in group.members.keys() {
                    let assigned = group.assignment(id, &topic, count);
                    assert!((1..=2 * count / members + 2).contains(&assigned.len()));
                    assert!(assigned.is_sorted_by(|a, b| a < b));
                    for partition in assigned {
                        readers[usize::try_from(partition).unwrap()] += 1;
                    }
                }
                readers.sort_unstable();
                assert!(readers[0] >= members.min(2), "{members}: {readers:?}");
                assert!(readers[count - 1] <= readers[0] + 1, "{members}: {readers:?}");
            }
        }
    }

    #[test]
    fn members_are_limited_and_expiry_frees_their_places() {
        let mut groups = ShareGroups::default();
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        for id in 0..MEMBERS_MAX {
            join(&mut groups, "g", id, now).unwrap();
        }
        assert_eq!(join(&mut groups, "g", MEMBERS_MAX, now), Err(ErrorKind::GroupFull));
        let others = (0..SHARE_MEMBERS_BYTES_MAX / MEMBER_BYTES)
            .try_for_each(|id| join(&mut groups, &id.to_string(), id, now));
        assert_eq!(others, Err(ErrorKind::GroupFull));

        join(&mut groups, "g", 0, later).unwrap();
        groups.expire(now);
        assert_eq!(groups.get(&GroupName::new("g").unwrap()).unwrap().members.len(), 1);
        groups.expire(later);
        assert_eq!((groups.is_empty(), groups.bytes()), (true, 0));
    }
}
