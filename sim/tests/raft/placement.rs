//! The current and target placement of a group's replicas according to the metadata, and the replica that each node
//! actually hosts. A node learns of placement changes with a delay, and keeps running its current replica until then.

use raft::{FlushPolicy, GroupId, GroupSpec, Member, Membership, NodeId, Roll};
use std::collections::{BTreeMap, BTreeSet};

/// The replicas of one group.
#[derive(Debug, Clone)]
pub struct Placement {
    /// The spec with which the initial members open the group.
    founding: GroupSpec,
    /// The current replicas.
    replicas: BTreeSet<Member>,
    /// The target replicas during a reassignment.
    target: Option<BTreeSet<Member>>,
    /// Replicas from a superseded reassignment. The group may already have added them.
    given_up: BTreeSet<Member>,
    /// The latest replica assigned to each node.
    newest: BTreeMap<NodeId, Member>,
    /// The replica that each node hosts.
    held: BTreeMap<NodeId, Member>,
    /// Whether a reassignment was ever started.
    has_moved: bool,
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
        let founders = voters.iter().map(|node| (*node, Member::founder(*node)));
        let founders: BTreeMap<NodeId, Member> = founders.collect();
        let voters_min = voters.len();
        let founding = GroupSpec {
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
            founding,
            replicas: founders.values().copied().collect(),
            target: None,
            given_up: BTreeSet::new(),
            newest: founders.clone(),
            held: founders,
            has_moved: false,
            voters_min,
        }
    }

    pub fn id(&self) -> GroupId {
        self.founding.id
    }

    /// Returns the spec for opening the replica that `node` hosts.
    pub fn on(&self, node: NodeId) -> Option<GroupSpec> {
        self.held.get(&node).map(|member| self.spec(*member))
    }

    fn spec(&self, member: Member) -> GroupSpec {
        let mut spec = GroupSpec { incarnation: member.incarnation, ..self.founding.clone() };
        if self.has_moved {
            // The group already has members, so none of its replicas may bootstrap it again.
            spec.voters.clear();
        }
        spec
    }

    /// Returns the replica assigned to `node`.
    fn placed(&self, node: NodeId) -> Option<Member> {
        let all = self.replicas.iter().chain(self.target.iter().flatten()).chain(&self.given_up);
        all.copied().find(|member| member.node == node)
    }

    /// Returns the action that `node` must take to match the placement, if any.
    pub fn change_of(&self, node: NodeId) -> Option<Change> {
        let (has, placed) = (self.held.get(&node).copied(), self.placed(node));
        match (has, placed) {
            (Some(has), placed) if placed != Some(has) => Some(Change::Remove),
            (None, Some(placed)) => Some(Change::Open(self.spec(placed))),
            (Some(_), _) | (None, None) => None,
        }
    }

    /// Records the replica that `node` now hosts, if any.
    pub fn note(&mut self, node: NodeId, incarnation: Option<u32>) {
        match incarnation {
            Some(incarnation) => self.held.insert(node, Member { node, incarnation }),
            None => self.held.remove(&node),
        };
    }

    /// Returns the target membership during a reassignment.
    pub fn wanted(&self) -> Option<Membership> {
        Some(Membership::of_voters(self.target.as_ref()?.iter().copied()))
    }

    /// Starts a reassignment to `nodes`, superseding any reassignment in progress.
    pub fn begin_move(&mut self, nodes: &[NodeId]) {
        self.has_moved = true;
        let mut target = BTreeSet::new();
        for node in nodes {
            let newest = self.newest.get(node).copied().unwrap_or(Member::founder(*node));
            let member = self.placed(*node).unwrap_or_else(|| newest.successor());
            self.newest.insert(*node, member);
            target.insert(member);
        }
        self.given_up.extend(self.target.take().into_iter().flatten());
        self.given_up.retain(|member| !self.replicas.contains(member) && !target.contains(member));
        self.voters_min = self.voters_min.min(target.len());
        self.target = Some(target);
    }

    /// Completes the reassignment once the group has its target membership.
    pub fn end_move(&mut self) {
        if let Some(target) = self.target.take() {
            self.voters_min = target.len();
            self.replicas = target;
            self.given_up.clear();
        }
    }

    /// Returns whether no reassignment is in progress and every node hosts its assigned replica.
    pub fn is_settled(&self) -> bool {
        self.target.is_none()
            && self.held.values().copied().collect::<BTreeSet<_>>() == self.replicas
    }

    /// Returns the nodes of the current replicas.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        self.replicas.iter().map(|member| member.node).collect()
    }
}
