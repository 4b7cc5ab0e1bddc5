//! Decides whether a group needs a new target assignment, and computes it.
//!
//! | condition | new target |
//! |---|---|
//! | the group has no members | no |
//! | the current target is based on newer metadata than this node has | no |
//! | there is no target yet, or members or subscriptions changed | yes |
//! | a subscribed topic was created, deleted, recreated or given more partitions | yes |
//! | an ACL change affects which topics a member's pattern may match | yes |
//! | otherwise | no |

use super::assignor::{self, Assignment, AssignorInput};
use super::group::Group;
use super::member::Member;
use super::name::{InstanceId, MemberId};
use super::subscription::{Resolver, Subscription};
use super::target::{Target, TargetPartitions, TopicShape, Topics};
use super::visibility::{Catalog, Visibility, remove_hidden};
use crate::maps::CollectMap;
use protocol::{Assignor, PartitionId, TopicName, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Returns a new target assignment if the group needs one, for a cluster without ACLs.
pub fn due(group: &Group, topics: &Topics) -> Option<Target> {
    Planner::default().due(group, Catalog::unrestricted(topics))
}

/// For each member, the topics of its group that ACLs hide from it. A static member is keyed by its
/// instance id, which survives restarts.
type Exclusions = BTreeMap<String, BTreeSet<TopicName>>;

/// Plans the targets of one group during one leader's term.
#[derive(Debug, Default)]
pub(super) struct Planner {
    /// The exclusions as of the previous call.
    exclusions: Option<Exclusions>,
    /// The metadata revision at which the exclusions last changed. A target from an earlier one is
    /// out of date.
    changed_at: u64,
}

impl Planner {
    /// Returns a new target assignment if the group needs one.
    pub(super) fn due(
        &mut self,
        group: &Group,
        Catalog { topics, visibility }: Catalog<'_>,
    ) -> Option<Target> {
        if group.members().len() == 0 {
            return None;
        }
        let subscriptions = ResolvedSubscriptions::resolve(group, topics, visibility);
        let relevant = subscriptions.relevant_topics(topics);
        let exclusions = subscriptions.exclusions(&relevant);
        if self.exclusions.as_ref().is_some_and(|previous| *previous != exclusions) {
            self.changed_at = topics.revision;
        }
        self.exclusions = Some(exclusions);
        if let Some(basis) = group.basis() {
            let is_behind = topics.revision < basis.topics.revision;
            let is_up_to_date = basis.revision == group.revision()
                && basis.topics.shapes == relevant.shapes
                && basis.topics.revision >= self.changed_at
                && !subscriptions.has_hidden_target();
            if is_behind || is_up_to_date {
                return None;
            }
        }
        let assignor = assignor::elect_assignor(
            group.members().filter_map(|(_, member)| member.spec().assignor),
        );
        let assignment = subscriptions.assign(assignor, group, &relevant);
        let members = assignment
            .into_iter()
            .map(|(member, set)| (member, TargetPartitions(set)))
            .collect_map();
        Some(Target { based_on: group.revision(), assignor, topics: relevant, members })
    }
}

/// The subscriptions of a group's members, resolved against the existing topics.
struct ResolvedSubscriptions<'a> {
    subscribed: BTreeMap<MemberId, BTreeSet<TopicName>>,
    /// The manually assigned partitions, each with the members that claim it.
    claimed: BTreeMap<&'a TopicPartition, Vec<&'a Member>>,
    /// Members whose patterns match topics that they may not describe, with those topics.
    hidden: Vec<(&'a Member, BTreeSet<TopicName>)>,
}

impl<'a> ResolvedSubscriptions<'a> {
    fn resolve(group: &'a Group, topics: &'a Topics, visibility: &dyn Visibility) -> Self {
        let mut resolver = Resolver::new(&topics.shapes);
        let mut subscriptions =
            Self { subscribed: BTreeMap::new(), claimed: BTreeMap::new(), hidden: Vec::new() };
        for (id, member) in group.members() {
            let mut subscribed = resolver.resolve(&member.spec().subscription);
            let hidden = remove_hidden(visibility, member.spec(), &mut subscribed);
            if !hidden.is_empty() {
                subscriptions.hidden.push((member, hidden));
            }
            subscriptions.subscribed.insert(id.clone(), subscribed);
            if let Subscription::Manual(claims) = &member.spec().subscription {
                for claim in claims.iter().filter(|claim| topics.contains(claim)) {
                    subscriptions.claimed.entry(claim).or_default().push(member);
                }
            }
        }
        subscriptions
    }

    /// Returns the topics that any member subscribes to or claims.
    fn relevant_topics(&self, topics: &Topics) -> Topics {
        let names =
            self.subscribed.values().flatten().chain(self.claimed.keys().map(|tp| &tp.topic));
        // Most names are duplicates, so deduplicate the references before cloning.
        let names: BTreeSet<&TopicName> = names.collect();
        let shape = |name: &TopicName| topics.shapes.get(name).map(|it| (name.clone(), *it));
        Topics {
            revision: topics.revision,
            shapes: names.into_iter().filter_map(shape).collect_map(),
        }
    }

    fn exclusions(&self, relevant: &Topics) -> Exclusions {
        let entries = self.hidden.iter().filter_map(|(member, hidden)| {
            let spec = member.spec();
            let key = spec.instance.as_ref().map_or(spec.id.as_str(), InstanceId::as_str);
            let topics = hidden.iter().filter(|topic| relevant.shapes.contains_key(topic));
            let topics: BTreeSet<TopicName> = topics.cloned().collect();
            (!topics.is_empty()).then(|| (key.to_owned(), topics))
        });
        entries.collect_map()
    }

    /// Returns whether the current target gives some member a topic that is hidden from it.
    fn has_hidden_target(&self) -> bool {
        self.hidden.iter().any(|(member, hidden)| {
            member.target().iter().any(|partition| hidden.contains(&partition.topic))
        })
    }

    fn assign(&self, assignor: Assignor, group: &Group, relevant: &Topics) -> Assignment {
        let prior = prior_owners(group);
        let unclaimed = |(name, shape): (&TopicName, &TopicShape)| {
            let numbers = (0..shape.partitions).map(PartitionId).filter(|number| {
                self.claimed.is_empty()
                    || !self.claimed.contains_key(&TopicPartition::new(name.clone(), *number))
            });
            (name.clone(), numbers.collect::<Vec<_>>())
        };
        let topics = relevant.shapes.iter().map(unclaimed).collect_map();
        let demand = AssignorInput { members: &self.subscribed, topics: &topics, prior: &prior };
        let mut assignment = assignor::assign(assignor, demand);
        for (claim, claimants) in &self.claimed {
            // The current owner keeps the partition. Otherwise it goes to the claimant that joined
            // first.
            let is_owner = |member: &&&Member| prior.get(*claim) == Some(&member.spec().id);
            let earliest_joined =
                || claimants.iter().min_by_key(|it| (it.joined_at_ms(), &it.spec().id));
            if let Some(member) = claimants.iter().find(is_owner).or_else(earliest_joined) {
                assignment
                    .entry(member.spec().id.clone())
                    .or_default()
                    .insert(TopicPartition::clone(claim));
            }
        }
        assignment
    }
}

/// Returns the current owner of each partition, or else its target owner. Keeping these owners
/// minimizes moves.
fn prior_owners(group: &Group) -> BTreeMap<TopicPartition, MemberId> {
    let mut prior = BTreeMap::new();
    for (id, member) in group.members() {
        for partition in member.target() {
            prior.insert(partition.clone(), id.clone());
        }
    }
    for (partition, owner) in group.owners() {
        prior.insert(partition.clone(), owner.clone());
    }
    prior
}
