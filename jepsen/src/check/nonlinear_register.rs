//! `nonlinear-register`: the existence of each topic and the value of each setting must behave as
//! linearizable registers. Creating a topic is a compare-and-set from absent to present, deleting
//! it is the reverse, and describing it is a read.

use std::collections::{BTreeMap, BTreeSet};

use super::anomaly::{Evidence, Findings, Name};
use super::register::{Access, LinearizationResult, RegisterOperation, State, linearize};
use crate::history::Outcome;
use crate::index::{Index, MetadataBody, MetadataOp};

const PRESENT: State = Some(1);

/// Adds a description of each register that could not be decided to `undecided`.
pub(super) fn check(index: &Index, undecided: &mut Vec<String>) -> Findings {
    let mut findings = Findings::default();
    let mut registers: BTreeMap<u32, Vec<RegisterOperation>> = BTreeMap::new();
    for act in &index.metadata {
        if let Some((name, access)) = register_access(index, act) {
            registers.entry(name).or_default().push(RegisterOperation { op: act.op, access });
        }
    }
    for (name, operations) in registers {
        // The state before the run is unknown, so any state that an operation expects may be the
        // initial one.
        let mut initial: BTreeSet<State> = operations.iter().filter_map(expected_state).collect();
        initial.insert(None);
        let initial: Vec<State> = initial.into_iter().collect();
        let result = linearize(index, &initial, operations);
        if result == LinearizationResult::Inconclusive {
            undecided.push(format!("the operations on {}", index.names.name(name)));
        }
        if let LinearizationResult::NotLinearizable { op, states } = result {
            findings.add(index, Name::NonlinearRegister, None, &Evidence::ops(&[op]), || {
                let name = index.names.name(name);
                format!(
                    "no order of the operations on {name} explains this result; possible states: {}",
                    super::format_states(&states)
                )
            });
        }
    }
    findings
}

fn expected_state(operation: &RegisterOperation) -> Option<State> {
    match operation.access {
        Access::Read(state) | Access::CompareAndSet(state, _) => Some(state),
        Access::Write(_) => None,
    }
}

fn register_access(index: &Index, act: &MetadataOp) -> Option<(u32, Access)> {
    Some(match act.body {
        MetadataBody::Exists { topic, exists: true } => {
            (topic, Access::CompareAndSet(None, PRESENT))
        }
        MetadataBody::Exists { topic, exists: false } => {
            (topic, Access::CompareAndSet(PRESENT, None))
        }
        MetadataBody::Described { topic, exists } => {
            let known = exists.filter(|_| index.op(act.op).outcome == Outcome::Ok)?;
            (topic, Access::Read(if known { PRESENT } else { None }))
        }
        MetadataBody::Set { setting, value } => (setting, Access::Write(value)),
        MetadataBody::Got { setting, value } => (setting, Access::Read(value)),
        MetadataBody::Trimmed { .. } => return None,
    })
}

#[cfg(test)]
mod tests {
    use crate::history::Kind::{Info, Ok};
    use crate::history::{Operation, Setting, Topic};
    use crate::model::builder::HistoryBuilder;

    fn check(index: &crate::index::Index) -> super::Findings {
        super::check(index, &mut Vec::new())
    }

    fn topic(exists: Option<bool>) -> Topic {
        Topic { topic: "t".into(), exists }
    }

    fn setting(value: u64) -> Setting {
        Setting { topic: "t".into(), name: "retention.ms".into(), value: Some(value) }
    }

    #[test]
    fn an_abandoned_search_makes_the_run_inconclusive() {
        let write = |process: u32| Operation::SetConfig(setting(process.into()));
        let invoked = (0..20).fold(HistoryBuilder::new(), |history, n| history.begin(n, write(n)));
        let reasons =
            (0..20).fold(invoked, |history, n| history.end(n, Ok, write(n))).summary().reasons;
        assert!(reasons.iter().any(|it| it.contains("too concurrent")), "{reasons:?}");
    }

    #[test]
    fn a_topic_cannot_be_created_twice() {
        let history = HistoryBuilder::new().op(0, Ok, Operation::CreateTopic(topic(None))).op(
            0,
            Ok,
            Operation::CreateTopic(topic(None)),
        );
        assert_eq!(
            history.run_check(check),
            [
                "nonlinear-register: no order of the operations on t explains this result; possible states: 1"
            ]
        );
    }

    #[test]
    fn a_created_topic_exists_until_it_is_deleted() {
        let history = HistoryBuilder::new()
            .op(0, Ok, Operation::CreateTopic(topic(None)))
            .op(1, Ok, Operation::DescribeTopic(topic(Some(true))))
            .op(0, Info, Operation::DeleteTopic(topic(None)))
            .op(1, Ok, Operation::DescribeTopic(topic(Some(false))));
        assert!(history.clone().run_check(check).is_empty());
        assert_eq!(
            history.op(1, Ok, Operation::DescribeTopic(topic(Some(true)))).run_check(check).len(),
            1
        );
    }

    #[test]
    fn config_read_returns_the_last_written_value() {
        let history = HistoryBuilder::new().op(0, Ok, Operation::SetConfig(setting(5))).op(
            1,
            Ok,
            Operation::GetConfig(setting(5)),
        );
        assert!(history.clone().run_check(check).is_empty());
        assert_eq!(history.op(1, Ok, Operation::GetConfig(setting(4))).run_check(check).len(), 1);
    }
}
