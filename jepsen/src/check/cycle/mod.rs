//! Dependency cycles between operations, with Adya's names: `G0`, `G1c`, and their variants with
//! per-process order or real-time order.
//!
//! | edge | from | to |
//! |---|---|---|
//! | ww | the send of a value | the send of the next value in the log; only if the run sets `ww_deps` |
//! | wr | the send of a value | an `ok` operation that read the value |
//! | process | an operation | the next operation of the same process |
//! | realtime | an operation | the operations that began after it completed, omitting transitive edges |
//!
//! One search over all edges decides whether there is a cycle. Only the strongly connected
//! components that it finds are classified. Each is reported under the first class that fits,
//! because adding edge kinds would only report the same cycle under another name. As in
//! `jepsen.tests.kafka`, the graph has no read-write anti-dependencies.

mod components;
mod graph;

use std::collections::BTreeSet;

use graph::{Edge, Graph};

use super::anomaly::{Evidence, Findings, Name};
use crate::index::{Index, OpId};

/// The cycle classes: the anomaly, the edge kinds that its cycles may contain, and the kinds that
/// they must contain.
const CLASSES: &[(Name, u8, u8)] = &[
    (Name::G0, Edge::WW, 0),
    (Name::G1c, Edge::WW | Edge::WR, Edge::WR),
    (Name::G0Process, Edge::WW | Edge::PROCESS, Edge::PROCESS),
    (Name::G1cProcess, Edge::WW | Edge::WR | Edge::PROCESS, Edge::WR | Edge::PROCESS),
    (Name::G0Realtime, Edge::WW | Edge::PROCESS | Edge::REALTIME, Edge::REALTIME),
    (Name::G1cRealtime, Edge::ALL, Edge::WR | Edge::REALTIME),
];

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let graph = Graph::build(index);
    let cyclic: BTreeSet<u32> =
        components::components(&graph, Edge::ALL).into_iter().flatten().collect();
    if cyclic.is_empty() {
        return findings;
    }
    let graph = graph.subgraph(&cyclic);
    let mut reported = BTreeSet::new();
    for (kind, allowed, required) in CLASSES {
        for component in components::components(&graph, *allowed) {
            let nodes: BTreeSet<u32> = component.into_iter().collect();
            let present = graph.kinds_within(&nodes, *allowed);
            if present & required != *required || nodes.iter().any(|node| reported.contains(node)) {
                continue;
            }
            let preferred = if *required == 0 { Edge::WW } else { *required };
            let cycle = graph.find_cycle(&nodes, *allowed, preferred);
            let ops: Vec<OpId> = cycle.iter().map(|edge| OpId(edge.from)).collect();
            findings.add(index, *kind, None, &Evidence::ops(&ops), || format_cycle(index, &cycle));
            reported.extend(nodes);
        }
    }
    findings
}

fn format_cycle(index: &Index, cycle: &[Edge]) -> String {
    let event = |node: u32| {
        let op = index.op(OpId(node));
        op.completed.unwrap_or(op.invoked)
    };
    let steps: Vec<String> =
        cycle.iter().map(|edge| format!("{} -{}->", event(edge.from), edge.kind_name())).collect();
    let first = cycle.first().map_or(0, |edge| event(edge.from));
    format!("events {} {first}", steps.join(" "))
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Fail, Info, Ok};
    use crate::history::Operation;
    use crate::model::builder::{HistoryBuilder, X, Y, none, poll, polled, send, sent};

    #[test]
    fn two_sends_in_opposite_orders_are_g0() {
        let history = HistoryBuilder::new()
            .begin(0, send(&[(X, 0, 1), (Y, 0, 1)]))
            .begin(1, send(&[(X, 0, 2), (Y, 0, 2)]))
            .end(0, Ok, send(&[(X, 0, 1), (Y, 1, 1)]))
            .end(1, Ok, send(&[(X, 1, 2), (Y, 0, 2)]));
        assert_eq!(history.run_check(check), ["G0: events 2 -ww-> 3 -ww-> 2"]);
    }

    fn mutual_reads() -> HistoryBuilder {
        let first = Operation::Txn(vec![sent(X, 0, 1), polled(&[(Y, 0, 2)])]);
        let second = Operation::Txn(vec![sent(Y, 0, 2), polled(&[(X, 0, 1)])]);
        HistoryBuilder::new()
            .begin(0, first.clone())
            .begin(1, second.clone())
            .end(0, Ok, first)
            .end(1, Ok, second)
    }

    #[test]
    fn two_transactions_that_read_each_other_are_g1c() {
        assert_eq!(mutual_reads().run_check(check), ["G1c: events 2 -wr-> 3 -wr-> 2"]);
    }

    #[test]
    fn g1c_is_detected_without_write_write_dependencies() {
        let mut history = mutual_reads();
        history.header.ww_deps = false;
        assert_eq!(history.run_check(check).len(), 1);
    }

    #[test]
    fn write_and_read_dependencies_can_form_a_cycle() {
        let first = Operation::Txn(vec![sent(X, 0, 1), sent(Y, 2, 3)]);
        let second = Operation::Txn(vec![polled(&[(X, 0, 1)]), sent(Y, 1, 2)]);
        let history = HistoryBuilder::new()
            .begin(0, first.clone())
            .begin(1, second.clone())
            .end(0, Ok, first)
            .end(1, Ok, second);
        assert_eq!(history.run_check(check), ["G1c: events 2 -wr-> 3 -ww-> 2"]);
    }

    #[test]
    fn read_before_send_forms_a_realtime_cycle() {
        let history = HistoryBuilder::new().poll(0, Ok, &[(X, 0, 1)]).send(1, Ok, &[(X, 0, 1)]);
        assert_eq!(history.run_check(check), ["G1c-realtime: events 1 -realtime-> 3 -wr-> 1"]);
    }

    #[test]
    fn read_before_a_failed_send_forms_a_realtime_cycle() {
        let history =
            HistoryBuilder::new().poll(0, Ok, &[(X, 0, 1)]).send(1, Fail, &[(X, none(), 1)]);
        assert_eq!(history.run_check(check), ["G1c-realtime: events 1 -realtime-> 3 -wr-> 1"]);
    }

    #[test]
    fn process_reading_its_own_later_send_forms_a_process_cycle() {
        let history = HistoryBuilder::new()
            .begin(0, poll(&[(X, 0, 1)]))
            .end(0, Ok, poll(&[(X, 0, 1)]))
            .send(0, Ok, &[(X, 0, 1)]);
        assert_eq!(history.run_check(check), ["G1c-process: events 1 -process-> 3 -wr-> 1"]);
    }

    #[test]
    fn ordered_sends_and_reads_form_no_cycle() {
        let history = HistoryBuilder::new()
            .send(0, Ok, &[(X, 0, 1)])
            .send(1, Info, &[(X, 1, 2)])
            .poll(2, Ok, &[(X, 0, 1), (X, 1, 2)])
            .send(0, Ok, &[(X, 2, 3)]);
        assert!(history.run_check(check).is_empty());
    }
}
