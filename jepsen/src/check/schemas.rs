//! The checks of the `schemas` workload. They compare only successful responses, so an unknown
//! outcome demands nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::anomaly::{Evidence, Findings, Name};
use super::outcomes::Outcomes;
use crate::history::schema::{Registration, SCHEMA_IDS_MIN, SchemaRequest, SchemaStep};
use crate::index::Index;
use crate::workload::Workload;

pub(super) fn check(index: &Index) -> Findings {
    let mut findings = Findings::default();
    let mut report = |name, events: [u32; 2], what: String| {
        findings.add(index, name, None, &Evidence::events(&events.map(Some)), || what);
    };
    // Each map keeps the first answer, with its event.
    let mut by_id = BTreeMap::new();
    let mut by_schema = BTreeMap::new();
    let mut by_version = BTreeMap::new();
    for (event, Registration { subject, schema, id, version }) in registrations(index) {
        let (first, known) = *by_id.entry(id).or_insert((event, schema));
        if known != schema {
            let what = format!("id {id} was assigned to {known} and to {schema}");
            report(Name::SharedSchemaId, [first, event], what);
        }
        let (first, known) = *by_schema.entry(schema).or_insert((event, id));
        if known != id {
            let what = format!("{schema} got the ids {known} and {id}");
            report(Name::DuplicateSchema, [first, event], what);
        }
        let (first, known) = *by_version.entry((subject, version)).or_insert((event, schema));
        if known != schema {
            let what =
                format!("version {version} of {subject} was assigned to {known} and to {schema}");
            report(Name::SharedSchemaVersion, [first, event], what);
        }
    }
    for (event, step) in index.schema_steps() {
        if let SchemaStep::LookedUp(id, found) = step
            && let Some(&(first, known)) = by_id.get(id)
            && found.as_ref() != Some(known)
        {
            let found = found.as_deref().unwrap_or("nothing");
            let what = format!("id {id} was assigned to {known}, but a lookup found {found}");
            report(Name::LostSchema, [first, *event], what);
        }
    }
    findings
}

/// Counts the requests by outcome.
pub(super) fn outcomes(index: &Index) -> BTreeMap<&'static str, Outcomes> {
    let [mut register, mut delete, mut look_up] = <[Outcomes; 3]>::default();
    for (_, step) in index.schema_steps() {
        match step {
            SchemaStep::Registered(_) => register.ok += 1,
            SchemaStep::Deleted(..) => delete.ok += 1,
            SchemaStep::LookedUp(..) => look_up.ok += 1,
            SchemaStep::Failed(SchemaRequest::Register, _) => register.info += 1,
            SchemaStep::Failed(SchemaRequest::Delete, _) => delete.info += 1,
            SchemaStep::Failed(SchemaRequest::LookUp, _) => look_up.fail += 1,
            SchemaStep::Final => {}
        }
    }
    let all =
        [("register-schema", register), ("delete-schema", delete), ("look-up-schema", look_up)];
    all.into_iter().filter(|(_, counts)| counts.ok + counts.fail + counts.info > 0).collect()
}

/// Returns why a history of this workload proves too little, if it does.
pub(super) fn inconclusive_reason(index: &Index) -> Option<String> {
    if index.header.workload != Workload::Schemas.to_string() {
        return None;
    }
    let ids = registrations(index)
        .map(|(_, registration)| registration.id)
        .collect::<BTreeSet<_>>()
        .len();
    if ids < SCHEMA_IDS_MIN {
        return Some(format!(
            "only {ids} schemas were registered; a verdict needs {SCHEMA_IDS_MIN}"
        ));
    }
    let has_final = index.schema_steps().iter().any(|(_, step)| *step == SchemaStep::Final);
    (!has_final).then(|| "the schemas were not looked up on every node at the end".to_owned())
}

fn registrations(index: &Index) -> impl Iterator<Item = (u32, &Registration)> {
    index.schema_steps().iter().filter_map(|(event, step)| {
        let SchemaStep::Registered(registration) = step else { return None };
        Some((*event, registration))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Operation, Process};
    use crate::model::builder::HistoryBuilder;

    fn index_of(steps: impl IntoIterator<Item = SchemaStep>) -> Index {
        let history = steps.into_iter().fold(HistoryBuilder::new(), |history, step| {
            history.info_event(Process::Observer, Operation::Schema(step))
        });
        let mut index = history.index();
        Workload::Schemas.describe(&mut index.header);
        index
    }

    fn registered(subject: &str, version: u32, schema: &str, id: u32) -> SchemaStep {
        SchemaStep::Registered(Registration {
            subject: subject.into(),
            schema: schema.into(),
            id,
            version,
        })
    }

    fn deleted() -> SchemaStep {
        SchemaStep::Deleted("s".into(), 1)
    }

    /// Returns the kinds of anomaly in a history in which schema `a` gets id 1 and version 1 of
    /// `s`, followed by `steps`.
    fn anomalies(steps: &[SchemaStep]) -> Vec<Name> {
        let index = index_of([&[registered("s", 1, "a", 1)], steps].concat());
        check(&index).counts.into_keys().collect()
    }

    #[test]
    fn repetitions_gaps_and_failures_are_valid() {
        let steps = [
            registered("s", 1, "a", 1),
            SchemaStep::Failed(SchemaRequest::Register, "timed out".into()),
            registered("t", 1, "b", 3),
            registered("t", 2, "a", 1),
            deleted(),
            SchemaStep::Failed(SchemaRequest::LookUp, "timed out".into()),
            SchemaStep::LookedUp(1, Some("a".into())),
            registered("s", 3, "a", 1),
        ];
        assert_eq!(anomalies(&steps), []);
    }

    #[test]
    fn ids_and_schemas_correspond_across_subjects() {
        assert_eq!(anomalies(&[registered("t", 1, "b", 1)]), [Name::SharedSchemaId]);
        assert_eq!(anomalies(&[registered("t", 1, "a", 2)]), [Name::DuplicateSchema]);
    }

    #[test]
    fn a_version_has_one_schema_even_after_its_deletion() {
        assert_eq!(
            anomalies(&[deleted(), registered("s", 1, "b", 2)]),
            [Name::SharedSchemaVersion]
        );
    }

    #[test]
    fn an_id_resolves_to_its_text_even_after_a_deletion() {
        for found in [None, Some("b".into())] {
            assert_eq!(anomalies(&[deleted(), SchemaStep::LookedUp(1, found)]), [Name::LostSchema]);
        }
    }

    #[test]
    fn a_verdict_needs_enough_ids_and_the_final_lookups() {
        let reason = |ids, last| {
            let steps = (1..).map(|id: u32| registered("s", id, &id.to_string(), id));
            inconclusive_reason(&index_of(steps.take(ids).chain([last])))
        };
        assert_eq!(reason(SCHEMA_IDS_MIN, SchemaStep::Final), None);
        assert!(reason(SCHEMA_IDS_MIN - 1, SchemaStep::Final).is_some());
        assert!(reason(SCHEMA_IDS_MIN, deleted()).is_some());
    }
}
