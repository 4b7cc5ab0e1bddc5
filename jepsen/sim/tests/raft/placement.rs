//! The current and target placement of a group's replicas according to the metadata, and the
//! replica that each node actually hosts. A node learns of placement changes with a delay, and
//! keeps running its current replica until then.

use raft::{FlushPolicy, GroupId, GroupSpec, Member, Membership, NodeId, Roll};
use std::collections::{BTreeMap, BTreeSet};

/// The replicas of one group.
#[derive(Debug, Clone)]
pub struct Placement {
    /// The spec with which the initial members open the group.
    initial_spec: GroupSpec,
    /// The current replicas.
    replicas: BTreeSet<Member>,
    /// The target replicas during a reassignment.
    target: Option<BTreeSet<Member>>,
    /// Replicas from a superseded reassignment. The group may already have added them.
    superseded: BTreeSet<Member>,
    /// The latest replica assigned to each node.
    newest: BTreeMap<NodeId, Member>,
    /// The replica that each node hosts.
    hosted: BTreeMap<NodeId, Member>,
    /// Whether a reassignment was ever started.
    was_reassigned: bool,
    /// The minimum number of voters that the group must keep during a reassignment.
    pub voters_min: usize,
}

/// The action that a node must take to match the placement.
#[derive(Debug)]
pub enum Change {
    /// Open the newly assigned replica.
    Open(GroupSpec),
    /// Remove the replica that the node hosts.
    Remove,
}

impl Placement {
    pub fn new(id: u64, voters: Vec<NodeId>) -> Self {
        let initial_members = voters.iter().map(|node| (*node, Member::initial(*node)));
        let initial_members: BTreeMap<NodeId, Member> = initial_members.collect();
        let voters_min = voters.len();
        let initial_spec = GroupSpec {
            id: GroupId::new(id),
            name: format!("group {id}"),
            incarnation: 0,
            takes_over: false,
            voters,
            voters_are_common: true,
            flush: FlushPolicy::Always,
            roll: Roll::default(),
        };
        Self {
            initial_spec,
            replicas: initial_members.values().copied().collect(),
            target: None,
            superseded: BTreeSet::new(),
            newest: initial_members.clone(),
            hosted: initial_members,
            was_reassigned: false,
            voters_min,
        }
    }

    pub fn id(&self) -> GroupId {
        self.initial_spec.id
    }

    /// Returns the spec for opening the replica that `node` hosts.
    pub fn hosted_spec(&self, node: NodeId) -> Option<GroupSpec> {
        self.hosted.get(&node).map(|member| self.spec(*member))
    }

    fn spec(&self, member: Member) -> GroupSpec {
        let mut spec = GroupSpec { incarnation: member.incarnation, ..self.initial_spec.clone() };
        if self.was_reassigned {
            // The group already has members, so none of its replicas may bootstrap it again.
            spec.voters.clear();
        }
        spec
    }

    /// Returns the replica assigned to `node`.
    fn assigned(&self, node: NodeId) -> Option<Member> {
        let all = self.replicas.iter().chain(self.target.iter().flatten()).chain(&self.superseded);
        all.copied().find(|member| member.node == node)
    }

    /// Returns the action that `node` must take to match the placement, if any.
    pub fn pending_change(&self, node: NodeId) -> Option<Change> {
        let hosted = self.hosted.get(&node).copied();
        let assigned = self.assigned(node);
        match (hosted, assigned) {
            (Some(hosted), assigned) if assigned != Some(hosted) => Some(Change::Remove),
            (None, Some(assigned)) => Some(Change::Open(self.spec(assigned))),
            (Some(_), _) | (None, None) => None,
        }
    }

    /// Records the replica that `node` now hosts, if any.
    pub fn set_hosted(&mut self, node: NodeId, incarnation: Option<u32>) {
        match incarnation {
            Some(incarnation) => self.hosted.insert(node, Member { node, incarnation }),
            None => self.hosted.remove(&node),
        };
    }

    /// Returns the target membership during a reassignment.
    pub fn target_membership(&self) -> Option<Membership> {
        Some(Membership::of_voters(self.target.as_ref()?.iter().copied()))
    }

    /// Starts a reassignment to `nodes`, superseding any reassignment in progress.
    pub fn start_reassignment(&mut self, nodes: &[NodeId]) {
        self.was_reassigned = true;
        let mut target = BTreeSet::new();
        for node in nodes {
            let newest = self.newest.get(node).copied().unwrap_or(Member::initial(*node));
            let member = self.assigned(*node).unwrap_or_else(|| newest.successor());
            self.newest.insert(*node, member);
            target.insert(member);
        }
        self.superseded.extend(self.target.take().into_iter().flatten());
        self.superseded
            .retain(|member| !self.replicas.contains(member) && !target.contains(member));
        self.voters_min = self.voters_min.min(target.len());
        self.target = Some(target);
    }

    /// Completes the reassignment once the group has its target membership.
    pub fn finish_reassignment(&mut self) {
        if let Some(target) = self.target.take() {
            self.voters_min = target.len();
            self.replicas = target;
            self.superseded.clear();
        }
    }

    /// Returns whether no reassignment is in progress and every node hosts its assigned replica.
    pub fn is_settled(&self) -> bool {
        self.target.is_none()
            && self.hosted.values().copied().collect::<BTreeSet<_>>() == self.replicas
    }

    /// Returns the nodes of the current replicas.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.replicas.iter().map(|member| member.node).collect()
    }
}
