//! Tests that the checker accepts the model's histories and detects every mutation of them.

use jepsen::check::{Anomaly, Summary, Verdict, check};
use jepsen::history::{Event, Header, Tail};
use jepsen::index::Builder;
use jepsen::model::mutation::MUTATIONS;
use jepsen::model::{ModelConfig, Workload, events, header};
use proptest::prelude::*;

fn check_events(header: &Header, events: &[Event]) -> Summary {
    let mut builder = Builder::new(header.clone());
    for event in events {
        builder.event(event);
    }
    check(&builder.finish(Tail::Whole))
}

fn shape(seed: u64, workload: Workload) -> ModelConfig {
    ModelConfig {
        seed,
        operations: 1_500,
        keys: 4,
        clients: 6,
        workload,
        fault_every: 400,
        replicas: 3,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, ..ProptestConfig::default() })]

    #[test]
    fn histories_of_the_model_never_fail(seed: u64, workload in prop_oneof![
        Just(Workload::Log), Just(Workload::Idempotent), Just(Workload::Group), Just(Workload::Compacted)
    ]) {
        let shape = shape(seed, workload);
        let summary = check_events(&header(&shape), &events(&shape));
        let anomalies = summary.shown.iter().filter(|anomaly| summary.anomalies.contains_key(&anomaly.name));
        prop_assert_eq!(anomalies.collect::<Vec<_>>(), Vec::<&Anomaly>::new());
        prop_assert_eq!(summary.verdict, Verdict::Valid, "{:?}", summary.reasons);
        prop_assert!(summary.acknowledged > 500);
    }
}

/// Applies each mutation to the first three histories, across workloads, that it is applicable to.
#[test]
fn each_mutation_is_found_under_its_name() {
    let workloads = [Workload::Log, Workload::Idempotent, Workload::Group];
    let clean: Vec<(Header, Vec<Event>)> = workloads
        .into_iter()
        .flat_map(|workload| (1..4).map(move |seed| shape(seed, workload)))
        .map(|shape| (header(&shape), events(&shape)))
        .collect();
    let mut missed = Vec::new();
    for mutation in MUTATIONS {
        let mut applied = 0;
        for (header, events) in &clean {
            let mut events = events.clone();
            if applied < 3 && mutation.apply(&mut events) {
                applied += 1;
                let summary = check_events(header, &events);
                if !summary.has(mutation.name) {
                    let found = summary.anomalies.keys().map(|name| name.word());
                    let found: Vec<_> =
                        found.chain(summary.allowed.keys().map(|name| name.word())).collect();
                    let name = mutation.name;
                    let seed = header.seed;
                    missed.push(format!(
                        "{} ({}, {seed}): expected {name}, found {found:?}",
                        mutation.what, header.workload
                    ));
                }
            }
        }
        if applied == 0 {
            missed.push(format!("{}: not applicable to any history", mutation.what));
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}
