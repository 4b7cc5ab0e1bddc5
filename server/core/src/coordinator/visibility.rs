//! Restricts a member's pattern to the topics that its user may describe.
//!
//! ACLs are not part of a coordinator's state. The leader consults them when it computes a target
//! assignment, and replicas apply that target as it is.

use super::member::MemberSpec;
use super::target::Topics;
use protocol::TopicName;
use std::collections::BTreeSet;

/// Decides which topics a member may describe.
pub trait Visibility: Sync {
    /// Returns those of `topics` that the user who added `member` may not describe.
    fn hidden(&self, member: &MemberSpec, topics: &BTreeSet<TopicName>) -> BTreeSet<TopicName>;
}

/// The topics of the cluster, and which of them each member may describe.
#[derive(Clone, Copy)]
pub struct Catalog<'a> {
    /// The topics that exist.
    pub topics: &'a Topics,
    /// The ACLs as of the same metadata revision, or a later one.
    pub visibility: &'a dyn Visibility,
}

impl<'a> Catalog<'a> {
    /// Returns a catalog in which every member may describe every topic.
    pub fn unrestricted(topics: &'a Topics) -> Self {
        Self { topics, visibility: &AllVisible }
    }
}

/// The [`Visibility`] of a cluster without ACLs.
struct AllVisible;

impl Visibility for AllVisible {
    fn hidden(&self, _: &MemberSpec, _: &BTreeSet<TopicName>) -> BTreeSet<TopicName> {
        BTreeSet::new()
    }
}

/// Removes from `topics` those that only the member's pattern selects and that it may not describe,
/// and returns them.
///
/// A topic that the member names stays, so that reading it fails with an authorization error
/// instead of silently stopping.
pub(super) fn remove_hidden(
    visibility: &dyn Visibility,
    member: &MemberSpec,
    topics: &mut BTreeSet<TopicName>,
) -> BTreeSet<TopicName> {
    if member.subscription.pattern().is_none() {
        return BTreeSet::new();
    }
    let mut hidden = visibility.hidden(member, topics);
    if let Some(named) = member.subscription.named() {
        hidden.retain(|topic| !named.contains(topic));
    }
    topics.retain(|topic| !hidden.contains(topic));
    hidden
}
