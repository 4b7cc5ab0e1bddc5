//! `ottla bench suite`: runs a fixed set of loads, so that machines and versions can be compared.

use super::plan::{Plan, Step};
use super::run::{Job, WorkloadKind};
use crate::bench::options::{DurationArgs, Load, SuiteArgs, WritePath};
use crate::cli::failure::Failure;
use crate::cli::size::counted;
use std::time::Duration;

/// The warm-up time before each measurement.
const WARM_UP: Duration = Duration::from_secs(2);
/// The partition counts at which each load is measured.
const PARTITIONS: [u32; 5] = [1, 16, 64, 256, 1000];
/// The partition count at which each load is also measured at `SHARE_PERCENT` of its throughput.
const SHARED_PARTITIONS: u32 = 16;
const SHARE_PERCENT: u32 = 50;
const CALLERS: u32 = 64;
const BATCH_PRODUCERS: u32 = 16;
const BATCH_BYTES: usize = 64 << 10;
const SUBSCRIBERS: [u32; 2] = [50, 200];
const SUBSCRIBED_PER_SECOND: u64 = 1000;

/// Builds the plan with every load of the suite, in the order of measurement.
pub(in crate::bench) fn plan(args: &SuiteArgs) -> Result<Plan, Failure> {
    let span = DurationArgs { duration: args.duration, warm_up: WARM_UP };
    span.check()?;
    let step = |name: String, label: String, kind, load, readers| {
        let job = Job { kind, load, readers, span, baseline: false };
        Step { name, label, job, percent: None }
    };
    let produce = WorkloadKind::Produce { keep: None };
    let (name, label) = ("one record after the other", "1 producer, single records");
    let mut steps = vec![step(name.to_owned(), label.to_owned(), produce, alone(), 0)];
    let batched = format!("{BATCH_PRODUCERS} producers, batches of 64 KiB");
    for (name, label, load) in [
        (
            format!("{CALLERS} callers, a record each"),
            format!("{CALLERS} producers, single records"),
            callers(),
        ),
        (batched.clone(), batched, batches()),
    ] {
        for partitions in PARTITIONS {
            let count = counted(partitions, "partition");
            let load = Load { partitions, ..load.clone() };
            let full =
                step(format!("{name}, {count}"), format!("{label}, {count}"), produce, load, 0);
            let half = (partitions == SHARED_PARTITIONS).then(|| full.at(SHARE_PERCENT));
            steps.push(full);
            steps.extend(half);
        }
    }
    for subscribers in SUBSCRIBERS {
        let name = format!("{SUBSCRIBED_PER_SECOND} records/s to {subscribers} subscribers");
        let rate = Some(SUBSCRIBED_PER_SECOND);
        let load = Load { partitions: 1, records_per_second: rate, ..callers() };
        steps.push(step(name.clone(), name, WorkloadKind::Subscribe, load, subscribers));
    }
    if let Some(first) = steps.first_mut() {
        first.job.baseline = true;
    }
    Ok(Plan { bench: "suite", nodes: args.nodes.clone(), steps, is_series: true, html: None })
}

/// Returns a load of sequential single records, each of which takes its own Raft replication round.
fn alone() -> Load {
    Load::one_record()
}

/// Returns a load of many concurrent single-record requests.
fn callers() -> Load {
    Load { path: WritePath::Single, producers: CALLERS, ..alone() }
}

/// Returns a load of records that the producers have already batched.
fn batches() -> Load {
    let records_per_request = BATCH_BYTES / alone().record_bytes;
    Load { records_per_request, producers: BATCH_PRODUCERS, ..alone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use std::collections::BTreeSet;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: SuiteArgs,
    }

    #[test]
    fn step_names_are_unique_and_a_partial_load_follows_its_full_load() {
        let Line { args } = Line::try_parse_from(["suite", "--demo"]).unwrap();
        let Plan { steps, is_series, .. } = plan(&args).unwrap();
        let names: BTreeSet<&str> = steps.iter().map(|step| step.name.as_str()).collect();
        assert_eq!((names.len(), is_series), (steps.len(), true));
        let shares = steps.windows(2).filter(|pair| pair[1].percent.is_some());
        let whole =
            |pair: &[Step]| pair[1].name == format!("{}, at {SHARE_PERCENT} %", pair[0].name);
        assert_eq!(shares.map(whole).collect::<Vec<_>>(), [true, true]);
    }
}
