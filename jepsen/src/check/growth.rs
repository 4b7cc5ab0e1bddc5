//! A request with an idempotency key stores each record once, at the acknowledged offset.

use super::anomaly::{Evidence, Findings, Name};
use crate::history::growth::Growth;
use crate::index::Index;
use std::collections::BTreeSet;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    for (event, growth) in &index.growths {
        if let Some(violation) = first_violation(growth) {
            let events = [Some(*event)];
            let describe = || format!("in a topic that grew between attempts, {violation}");
            findings.add(
                index,
                Name::IdempotenceBroken,
                None,
                &Evidence::events(&events),
                describe,
            );
        }
    }
    findings
}

fn first_violation(Growth { acknowledged, refused, stored }: &Growth) -> Option<String> {
    let mut values = BTreeSet::new();
    if let Some((value, ..)) = stored.iter().find(|(value, ..)| !values.insert(*value)) {
        return Some(format!("{value} is stored twice"));
    }
    if let Some((value, partition, offset)) = acknowledged.iter().find(|it| !stored.contains(it)) {
        return Some(format!("{value} is not at {partition}:{offset}"));
    }
    let value = refused.iter().find(|value| values.contains(value))?;
    Some(format!("{value} is stored, but was refused"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_record_is_stored_once_where_it_was_acknowledged() {
        for (stored, expected) in [
            (vec![(1, 0, 0), (3, 1, 0)], None),
            (vec![(1, 0, 0), (1, 2, 0)], Some("1 is stored twice")),
            (vec![(3, 0, 0)], Some("1 is not at 0:0")),
            (vec![(1, 0, 0), (2, 1, 0)], Some("2 is stored, but was refused")),
        ] {
            let growth = Growth { acknowledged: vec![(1, 0, 0)], refused: vec![2], stored };
            assert_eq!(first_violation(&growth).as_deref(), expected);
        }
    }
}
