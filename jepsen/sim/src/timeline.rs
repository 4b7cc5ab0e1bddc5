//! Renders the faults and repairs of a run as a timeline with one column per node.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt::Write as _;

/// A fault or a repair.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TimelineEvent {
    /// The simulated time.
    pub(crate) seconds: f64,
    /// The name of the fault as accepted by `--faults`, or `None` for a repair.
    pub(crate) fault: Option<String>,
    pub(crate) node: u64,
    pub(crate) what: String,
}

/// Renders the timeline with time running downwards: `x` marks a fault and `o` a repair.
pub(crate) fn render(events: &[TimelineEvent]) -> String {
    let nodes: BTreeSet<u64> = events.iter().map(|event| event.node).collect();
    let columns = |cell: &dyn Fn(u64) -> String| {
        nodes.iter().map(|node| format!("{:>5}", cell(*node))).collect::<Vec<_>>().concat()
    };
    let mut text = format!("  seconds  fault{}\n", columns(&|node| format!("n{node}")));
    for TimelineEvent { seconds, fault, node, what: description } in events {
        let (name, marker) = fault.as_deref().map_or(("", "o"), |name| (name, "x"));
        let lines = columns(&|column| if column == *node { marker } else { "|" }.to_owned());
        writeln!(text, "{seconds:>9.3}{name:>7}{lines}  {description}").unwrap();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeline_draws_one_column_per_node() {
        let event = |seconds, fault: Option<&str>, node, description: &str| TimelineEvent {
            seconds,
            fault: fault.map(str::to_owned),
            node,
            what: description.to_owned(),
        };
        let events = [
            event(1.5, Some("1.2"), 3, "kill"),
            event(2.0, Some("1.4"), 1, "isolate"),
            event(12.25, None, 3, "starts"),
        ];
        let expected = [
            "  seconds  fault   n1   n3",
            "    1.500    1.2    |    x  kill",
            "    2.000    1.4    x    |  isolate",
            "   12.250           |    o  starts",
        ];
        assert_eq!(render(&events).lines().collect::<Vec<_>>(), expected);
    }
}
