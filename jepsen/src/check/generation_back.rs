//! `generation-back` (L11): a group's generation must not decrease. The coordinator must not report
//! a lower generation than it reported before the request began, and a member must not receive a
//! lower one than it received earlier.

use super::anomaly::{Evidence, Findings, Name};
use super::running_maxima::RunningMaxima;
use crate::history::Outcome;
use crate::index::{GroupBody, GroupOp, Index};

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let mut floors = RunningMaxima::<(u32, Option<u32>)>::new();
    let acts = || index.groups.iter().filter(|act| index.op(act.op).outcome == Outcome::Ok);
    for act in acts() {
        if let (Some((scope, generation)), Some(event)) =
            (reported_generation(act), index.op(act.op).completed)
        {
            floors.record(scope, event, generation, act.op);
            // The coordinator knows every generation that it has reported to a member.
            floors.record((act.group, None), event, generation, act.op);
        }
    }
    let floors = floors.finish();
    for act in acts() {
        let Some((scope, generation)) = reported_generation(act) else { continue };
        let previous = floors.max_before(&scope, index.op(act.op).invoked);
        if let Some((floor, earlier)) = previous.filter(|(floor, _)| *floor > generation) {
            let ops = [earlier, act.op];
            findings.add(index, Name::GenerationBack, None, &Evidence::ops(&ops), || {
                let group = index.names.name(act.group);
                format!("the generation of {group} was {floor}, then {generation}")
            });
        }
    }
    findings
}

/// Returns the generation in a response and its scope, which is one member or the whole group.
fn reported_generation(act: &GroupOp) -> Option<((u32, Option<u32>), u64)> {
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
        let history = HistoryBuilder::new().hold(0, "a", 5, &[X]).view(4, &[("a", &[X])], &[X]);
        assert_eq!(
            history.run_check(check),
            ["generation-back: the generation of g was 5, then 4"]
        );
    }

    #[test]
    fn member_generation_may_lag_other_members_but_not_decrease() {
        let history = HistoryBuilder::new().hold(0, "a", 5, &[]).hold(1, "b", 4, &[]);
        assert!(history.run_check(check).is_empty());
        assert_eq!(history.hold(0, "a", 4, &[]).run_check(check).len(), 1);
    }
}
