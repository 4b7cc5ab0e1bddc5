//! `ottla bench suite`: runs a fixed set of loads, so that machines and versions can be compared.

use super::plan::{Plan, Step};
use super::run::{Job, WorkloadKind};
use crate::options::{DurationArgs, Load, SuiteArgs, WritePath};
use cli::failure::Failure;
use cli::size::pluralize;
use std::time::Duration;

/// The warm-up time before each measurement.
const WARM_UP: Duration = Duration::from_secs(2);
/// The partition counts at which each load is measured.
const PARTITIONS: [u32; 5] = [1, 16, 64, 256, 1000];
/// The partition count at which each load is also measured at `PARTIAL_LOAD_PERCENT` of its
/// throughput.
const PARTIAL_LOAD_PARTITIONS: u32 = 16;
const PARTIAL_LOAD_PERCENT: u32 = 50;
const CONCURRENT_PRODUCERS: u32 = 64;
const BATCH_PRODUCERS: u32 = 16;
const BATCH_BYTES: usize = 64 << 10;
const SUBSCRIBERS: [u32; 2] = [50, 200];
const SUBSCRIBER_RATE: u64 = 1000;

/// Builds the plan with every load of the suite, in the order of measurement.
pub(crate) fn plan(args: &SuiteArgs) -> Result<Plan, Failure> {
    let timing = DurationArgs { duration: args.duration, warm_up: WARM_UP };
    timing.check()?;
    let step = |name: String, label: String, kind, load, readers| {
        let job = Job { kind, load, readers, timing, baseline: false };
        Step { name, label, job, percent: None }
    };
    let produce = WorkloadKind::Produce { keep: None };
    let name = "one record after the other";
    let label = "1 producer, single records";
    let mut steps = vec![step(name.to_owned(), label.to_owned(), produce, sequential_load(), 0)];
    let batched = format!("{BATCH_PRODUCERS} producers, batches of 64 KiB");
    for (name, label, load) in [
        (
            format!("{CONCURRENT_PRODUCERS} callers, a record each"),
            format!("{CONCURRENT_PRODUCERS} producers, single records"),
            concurrent_load(),
        ),
        (batched.clone(), batched, batched_load()),
    ] {
        for partitions in PARTITIONS {
            let count = pluralize(partitions, "partition");
            let load = Load { partitions, ..load.clone() };
            let full =
                step(format!("{name}, {count}"), format!("{label}, {count}"), produce, load, 0);
            let half = (partitions == PARTIAL_LOAD_PARTITIONS)
                .then(|| full.at_percent(PARTIAL_LOAD_PERCENT));
            steps.push(full);
            steps.extend(half);
        }
    }
    for subscribers in SUBSCRIBERS {
        let name = format!("{SUBSCRIBER_RATE} records/s to {subscribers} subscribers");
        let rate = Some(SUBSCRIBER_RATE);
        let load = Load { partitions: 1, records_per_second: rate, ..concurrent_load() };
        steps.push(step(name.clone(), name, WorkloadKind::Subscribe, load, subscribers));
    }
    if let Some(first) = steps.first_mut() {
        first.job.baseline = true;
    }
    Ok(Plan { bench: "suite", nodes: args.nodes.clone(), steps, is_series: true, html: None })
}

/// Returns a load of sequential single records, each of which takes its own Raft replication round.
fn sequential_load() -> Load {
    Load::one_record()
}

/// Returns a load of many concurrent single-record requests.
fn concurrent_load() -> Load {
    Load { path: WritePath::Single, producers: CONCURRENT_PRODUCERS, ..sequential_load() }
}

/// Returns a load of records that the producers have already batched.
fn batched_load() -> Load {
    let records_per_request = BATCH_BYTES / sequential_load().record_bytes;
    Load { records_per_request, producers: BATCH_PRODUCERS, ..sequential_load() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use std::collections::BTreeSet;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: SuiteArgs,
    }

    #[test]
    fn step_names_are_unique_and_a_partial_load_follows_its_full_load() {
        let TestCli { args } = TestCli::try_parse_from(["suite", "--demo"]).unwrap();
        let Plan { steps, is_series, .. } = plan(&args).unwrap();
        let names: BTreeSet<&str> = steps.iter().map(|step| step.name.as_str()).collect();
        assert_eq!((names.len(), is_series), (steps.len(), true));
        let partial_pairs = steps.windows(2).filter(|pair| pair[1].percent.is_some());
        let follows_full_load = |pair: &[Step]| {
            pair[1].name == format!("{}, at {PARTIAL_LOAD_PERCENT} %", pair[0].name)
        };
        assert_eq!(partial_pairs.map(follows_full_load).collect::<Vec<_>>(), [true, true]);
    }
}
