//! `redelivered` (L14): a member may receive a record again only after an event that can move its
//! position: a poll whose response may have been lost, a rebalance of that partition, or a reset.
//! Delivery of one record to two different members is allowed, because it implies a rebalance.

use std::collections::HashMap;

use super::anomaly::{Evidence, Findings, Name};
use crate::history::{Key, Outcome};
use crate::index::{GroupBody, Index, OpId};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let mut positions: HashMap<(u32, u32, Key), (OpId, u64)> = HashMap::new();
    let mut resets = position_resets(index).into_iter().peekable();
    for (id, group, member) in index.group_polls() {
        let op = index.op(*id);
        while resets.peek().is_some_and(|(reset, _)| reset < id) {
            if let Some((_, owner_group)) = resets.next() {
                positions.retain(|(group, _, _), _| *group != owner_group);
            }
        }
        if op.outcome != Outcome::Ok {
            positions
                .retain(|(owner_group, owner, _), _| (*owner_group, *owner) != (*group, *member));
            continue;
        }
        for key in index.keys_of(*id) {
            positions.remove(&(*group, *member, *key));
        }
        for reading in index.readings(op) {
            let position_key = (*group, *member, reading.key());
            let previous = positions.insert(position_key, (*id, reading.last() + 1));
            if let Some((earlier, floor)) = previous.filter(|(_, floor)| reading.first() < *floor) {
                let ops = [earlier, *id];
                findings.add(index, Name::Redelivered, Some(reading.key()), &Evidence::ops(&ops), || {
                    let member = index.names.name(*member);
                    let first = reading.first();
                    format!(
                        "{member} received offset {first} after it had already received offset {}",
                        floor - 1
                    )
                });
            }
        }
    }
    findings
}

/// Returns the operations that may have moved a group's positions: resets, joins and leaves.
fn position_resets(index: &Index) -> Vec<(OpId, u32)> {
    let moves = index.groups.iter().filter(|act| match &act.body {
        GroupBody::Commit { reset, .. } => *reset,
        // A member that joins starts at the committed offset.
        GroupBody::Hold { .. } => act.said.is_none(),
        GroupBody::Leave => true,
        GroupBody::View { .. } | GroupBody::Committed { .. } => false,
    });
    moves.map(|act| (act.op, act.group)).collect()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::Kind::{Info, Ok};
    use crate::model::builder::{HistoryBuilder, X, poll};

    fn base() -> HistoryBuilder {
        HistoryBuilder::new().group_poll(0, Ok, "a", &[(X, 0, 10), (X, 1, 11)])
    }

    #[test]
    fn record_may_not_be_redelivered_to_a_member_without_cause() {
        assert_eq!(
            base().group_poll(0, Ok, "a", &[(X, 1, 11)]).run_check(check),
            ["redelivered 0: a received offset 1 after it had already received offset 1"]
        );
        assert!(base().group_poll(0, Ok, "a", &[(X, 2, 12)]).run_check(check).is_empty());
    }

    #[test]
    fn redelivery_is_allowed_after_a_lost_response_or_rebalance() {
        let lost = base().group_poll(0, Info, "a", &[]);
        assert!(lost.group_poll(0, Ok, "a", &[(X, 0, 10)]).run_check(check).is_empty());
        let moved = base().op_with(0, poll(&[(X, 0, 10)]), |detail| {
            detail.group = Some("g".into());
            detail.member = Some("a".into());
            detail.rebalanced = vec![X];
        });
        assert!(moved.run_check(check).is_empty());
    }

    #[test]
    fn redelivery_to_another_member_is_allowed() {
        assert!(base().group_poll(1, Ok, "b", &[(X, 1, 11)]).run_check(check).is_empty());
    }
}
