//! `generation-back` (L11): a group's generation must not decrease. The coordinator must not report a lower generation
//! than it reported before the request began, and a member must not receive a lower one than it received earlier.

use super::anomaly::{Found, Name, Proof};
use super::running_maxima::RunningMaxima;
use crate::history::Outcome;
use crate::index::{GroupAct, GroupBody, Index};

pub(super) fn check(index: &Index) -> Found {
    let mut found = Found::default();
    let mut floors = RunningMaxima::<(u32, Option<u32>)>::new();
    let acts = || index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok);
    for act in acts() {
        if let (Some((scope, generation)), Some(event)) = (told(act), index.op(act.op).completed) {
            floors.tell(scope, event, generation, act.op);
            // The coordinator knows every generation that it has reported to a member.
            floors.tell((act.group, None), event, generation, act.op);
        }
    }
    let floors = floors.settle();
    for act in acts() {
        let Some((scope, generation)) = told(act) else { continue };
        let before = floors.before(&scope, index.op(act.op).invoked);
        if let Some((floor, by)) = before.filter(|(floor, _)| *floor > generation) {
            let ops = [by, act.op];
            found.add(index, Name::GenerationBack, None, &Proof::ops(&ops), || {
                let group = index.names.name(act.group);
                format!("the generation of {group} was {floor}, then {generation}")
            });
        }
    }
    found
}

/// Returns the generation in a response and its scope, which is one member or the whole group.
fn told(act: &GroupAct) -> Option<((u32, Option<u32>), u64)> {
    match &act.body {
        GroupBody::Hold { generation, .. } => Some(((act.group, act.member), (*generation)?)),
        GroupBody::View { generation, .. } => Some(((act.group, None), (*generation)?)),
        GroupBody::Leave | GroupBody::Commit { .. } | GroupBody::Committed { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::model::builder::{HistoryBuilder, X};

    #[test]
    fn coordinator_generation_may_not_decrease() {
        let tale = HistoryBuilder::new().hold(0, "a", 5, &[X]).view(4, &[("a", &[X])], &[X]);
        assert_eq!(tale.found(check), ["generation-back: the generation of g was 5, then 4"]);
    }

    #[test]
    fn member_generation_may_lag_other_members_but_not_decrease() {
        let tale = HistoryBuilder::new().hold(0, "a", 5, &[]).hold(1, "b", 4, &[]);
        assert!(tale.found(check).is_empty());
        assert_eq!(tale.hold(0, "a", 4, &[]).found(check).len(), 1);
    }
}
