//! The strongly connected components of a dependency graph.

use petgraph::algo::kosaraju_scc;
use petgraph::graph::{DiGraph, NodeIndex};

use super::graph::Graph;
use crate::index::OpId;

/// Returns the components with more than one node, following only the edge kinds in the mask
/// `kinds`.
///
/// The components and their nodes are sorted, so the order of counterexamples does not depend on
/// the order in which the library visits the nodes.
pub(super) fn components(graph: &Graph, kinds: u8) -> Vec<Vec<u32>> {
    let edges = || graph.edges().iter().filter(|edge| edge.kind & kinds != 0);
    let mut filtered = DiGraph::<(), ()>::with_capacity(graph.node_count(), edges().count());
    filtered.extend_with_edges(edges().map(|edge| (edge.from, edge.to)));
    // A path can be as long as the history. `kosaraju_scc` is iterative, whereas `tarjan_scc` would
    // overflow the stack.
    let components = kosaraju_scc(&filtered).into_iter().filter(|nodes| nodes.len() > 1);
    let mut components: Vec<Vec<u32>> = components.map(sorted_ids).collect();
    components.sort_unstable();
    components
}

fn sorted_ids(nodes: Vec<NodeIndex>) -> Vec<u32> {
    let mut ids: Vec<u32> =
        nodes.into_iter().map(|node| OpId::from_index(node.index()).0).collect();
    ids.sort_unstable();
    ids
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::cycle::graph::Edge;

    const MILLION: u32 = 1_000_000;

    fn graph(nodes: u32, edges: impl IntoIterator<Item = (u32, u32, u8)>) -> Graph {
        let edges = edges.into_iter().map(|(from, to, kind)| Edge { from, to, kind });
        Graph::new(edges.collect(), usize::try_from(nodes).unwrap())
    }

    #[test]
    fn a_chain_of_a_million_nodes_has_no_component() {
        let forwards = graph(MILLION, (1..MILLION).map(|node| (node - 1, node, Edge::WW)));
        assert!(components(&forwards, Edge::ALL).is_empty());
        let backwards = graph(MILLION, (1..MILLION).map(|node| (node, node - 1, Edge::WW)));
        assert!(components(&backwards, Edge::ALL).is_empty());
    }

    #[test]
    fn a_cycle_of_a_million_nodes_is_one_component() {
        let cycle = graph(MILLION, (0..MILLION).map(|node| (node, (node + 1) % MILLION, Edge::WW)));
        let components = components(&cycle, Edge::ALL);
        assert_eq!(components.len(), 1);
        assert!(components[0].iter().copied().eq(0..MILLION));
    }

    #[test]
    fn components_are_sorted_and_follow_only_the_given_edge_kinds() {
        let ww = Edge::WW;
        let wr = Edge::WR;
        let graph = graph(6, [(1, 0, ww), (0, 1, wr), (1, 4, ww), (4, 3, ww), (3, 4, ww)]);
        assert_eq!(components(&graph, Edge::ALL), [[0, 1], [3, 4]]);
        assert_eq!(components(&graph, ww), [[3, 4]]);
        assert!(components(&graph, Edge::REALTIME).is_empty());
    }
}
