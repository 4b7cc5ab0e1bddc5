//! The dependency graph of the operations in a history.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};

use crate::history::Outcome;
use crate::index::{Index, Log, Op, OpId, Reading};

/// A dependency between two operations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Edge {
    pub(super) from: u32,
    pub(super) to: u32,
    pub(super) kind: u8,
}

impl Edge {
    pub(super) const WW: u8 = 1;
    pub(super) const WR: u8 = 2;
    pub(super) const PROCESS: u8 = 4;
    pub(super) const REALTIME: u8 = 8;
    pub(super) const ALL: u8 = 15;

    pub(super) fn kind_name(self) -> &'static str {
        match self.kind {
            Edge::WW => "ww",
            Edge::WR => "wr",
            Edge::PROCESS => "process",
            _ => "realtime",
        }
    }
}

/// A directed graph, stored as edges sorted by source node.
pub(super) struct Graph {
    edges: Vec<Edge>,
    /// The index in `edges` of each node's first edge, followed by one entry for the end.
    starts: Vec<usize>,
}

impl Graph {
    pub(super) fn new(mut edges: Vec<Edge>, nodes: usize) -> Graph {
        edges.retain(|edge| edge.from != edge.to);
        edges.sort_unstable();
        edges.dedup();
        let mut starts = Vec::with_capacity(nodes + 1);
        let mut position = 0;
        for node in 0..=nodes {
            while edges.get(position).is_some_and(|edge| OpId(edge.from).index() < node) {
                position += 1;
            }
            starts.push(position);
        }
        Graph { edges, starts }
    }

    /// Builds the graph of all dependencies in a history.
    pub(super) fn build(index: &Index) -> Graph {
        let mut edges = Vec::new();
        if index.header.ww_deps {
            index.logs().for_each(|(_, log)| add_ww_edges(log, &mut edges));
        }
        add_wr_edges(index, &mut edges);
        add_process_edges(index, &mut edges);
        add_realtime_edges(index, &mut edges);
        Graph::new(edges, index.ops.len())
    }

    /// Returns the subgraph induced by `nodes`.
    pub(super) fn subgraph(self, nodes: &BTreeSet<u32>) -> Graph {
        let count = self.node_count();
        let inside = |edge: &Edge| nodes.contains(&edge.from) && nodes.contains(&edge.to);
        Graph::new(self.edges.into_iter().filter(inside).collect(), count)
    }

    pub(super) fn node_count(&self) -> usize {
        self.starts.len() - 1
    }

    pub(super) fn edges(&self) -> &[Edge] {
        &self.edges
    }

    pub(super) fn edges_of(&self, node: u32) -> &[Edge] {
        let index = OpId(node).index();
        match (self.starts.get(index), self.starts.get(index + 1)) {
            (Some(from), Some(to)) => self.edges.get(*from..*to).unwrap_or_default(),
            _ => &[],
        }
    }

    /// Returns the mask of the edge kinds in `allowed` that occur within a component.
    pub(super) fn kinds_within(&self, nodes: &BTreeSet<u32>, allowed: u8) -> u8 {
        let inside = nodes.iter().flat_map(|node| self.edges_of(*node));
        inside
            .filter(|edge| edge.kind & allowed != 0 && nodes.contains(&edge.to))
            .fold(0, |kinds, edge| kinds | edge.kind)
    }

    /// Returns a short cycle in a component that includes an edge of a kind in `required`.
    pub(super) fn find_cycle(&self, nodes: &BTreeSet<u32>, allowed: u8, required: u8) -> Vec<Edge> {
        let inside = nodes.iter().flat_map(|node| self.edges_of(*node));
        let inside = inside.filter(|edge| nodes.contains(&edge.to) && edge.kind & allowed != 0);
        let Some(first) = inside
            .filter(|edge| edge.kind & required != 0)
            .min_by_key(|edge| std::cmp::Reverse(edge.kind))
        else {
            return Vec::new();
        };
        let mut parent_edges: BTreeMap<u32, Edge> = BTreeMap::new();
        let mut queue = VecDeque::from([first.to]);
        while let Some(node) = queue.pop_front().filter(|node| *node != first.from) {
            for edge in self.edges_of(node).iter().filter(|edge| edge.kind & allowed != 0) {
                if nodes.contains(&edge.to)
                    && edge.to != first.to
                    && !parent_edges.contains_key(&edge.to)
                {
                    parent_edges.insert(edge.to, *edge);
                    queue.push_back(edge.to);
                }
            }
        }
        let mut cycle = vec![*first];
        let mut path = Vec::new();
        let mut node = first.from;
        while let Some(edge) = parent_edges.get(&node) {
            path.push(*edge);
            node = edge.from;
        }
        cycle.extend(path.into_iter().rev());
        cycle
    }
}

fn may_have_happened(op: &Op) -> bool {
    op.act.is_micro() && op.outcome != Outcome::Fail
}

/// Returns the operation that sent `value`. A failed send counts too, because the value is in the
/// log.
fn writer(log: &Log, value: u64) -> Option<OpId> {
    log.value_info(value)?.writer
}

fn add_ww_edges(log: &Log, edges: &mut Vec<Edge>) {
    let mut previous: Option<OpId> = None;
    for slot in log.slots() {
        let is_valid = !log.is_suspect(slot.offset, slot.offset)
            || log.position(slot.value) == Some(slot.rank);
        let writer = writer(log, slot.value);
        if let (Some(from), Some(to), true) = (previous, writer, is_valid) {
            edges.push(Edge { from: from.0, to: to.0, kind: Edge::WW });
        }
        previous = writer;
    }
}

/// Adds the write-read edges. With `ww_deps`, a run of consecutive offsets needs an edge only from
/// its last writer, because the earlier writers reach that one through write-write edges.
fn add_wr_edges(index: &Index, edges: &mut Vec<Edge>) {
    for (id, op) in index.numbered().filter(|(_, op)| op.outcome == Outcome::Ok) {
        for reading in index.readings(op) {
            let Some(log) = index.log(reading.key()) else { continue };
            let mut add_edge = |value: u64| {
                if let Some(writer) = writer(log, value) {
                    edges.push(Edge { from: writer.0, to: id.0, kind: Edge::WR });
                }
            };
            match *reading {
                Reading::Odd { value, .. } => add_edge(value),
                Reading::Run { .. } => {
                    let first = reading.first();
                    let last = reading.last();
                    let needs_all = !index.header.ww_deps || log.is_suspect(first, last);
                    let first = if needs_all { first } else { last };
                    (first..=last).filter_map(|offset| log.primary(offset)).for_each(&mut add_edge);
                }
            }
        }
    }
}

fn add_process_edges(index: &Index, edges: &mut Vec<Edge>) {
    let mut last: HashMap<u32, OpId> = HashMap::new();
    for (id, op) in index.numbered().filter(|(_, op)| may_have_happened(op)) {
        if let Some(previous) = last.insert(op.process, id) {
            edges.push(Edge { from: previous.0, to: id.0, kind: Edge::PROCESS });
        }
    }
}

/// Adds the real-time edges in one sweep over time. An operation depends on those that completed
/// before it began, omitting edges implied by transitivity. This frontier is never larger than the
/// number of concurrent operations.
fn add_realtime_edges(index: &Index, edges: &mut Vec<Edge>) {
    let mut timeline: Vec<(u32, bool, OpId)> = Vec::new();
    for (id, op) in index.numbered().filter(|(_, op)| op.act.is_micro()) {
        timeline.push((op.invoked, true, id));
        if let (Some(completed), Outcome::Ok) = (op.completed, op.outcome) {
            timeline.push((completed, false, id));
        }
    }
    // An operation without an invocation event begins at its completion event.
    timeline.sort_unstable_by_key(|(event, is_invocation, _)| (*event, !is_invocation));
    let mut frontier: Vec<OpId> = Vec::new();
    let mut predecessors: HashMap<OpId, Vec<OpId>> = HashMap::new();
    for (_, is_invocation, id) in timeline {
        if is_invocation {
            edges.extend(frontier.iter().map(|from| Edge {
                from: from.0,
                to: id.0,
                kind: Edge::REALTIME,
            }));
            if index.op(id).outcome == Outcome::Ok {
                predecessors.insert(id, frontier.clone());
            }
        } else {
            let covered = predecessors.remove(&id).unwrap_or_default();
            frontier.retain(|op| !covered.contains(op));
            frontier.push(id);
        }
    }
}
