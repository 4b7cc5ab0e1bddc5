//! The combined model test: each seed switches on a random subset of the product's features, and
//! uses them together.
//!
//! A [model](model) records every write and decision, and predicts what users can see. Retention
//! and compaction run in the background, so it distinguishes the records that a reader must find
//! from those that it may find. The seed fixes the features and the random choices, but not the
//! timing of the processes.
//!
//! `COMBINED_SEEDS=FIRST..END` chooses the seeds, and `COMBINED_FEATURES=queues,trims` the
//! features. Seed 0 has all of them. `COMBINED_TRACE=1` prints each step as it happens.
//!
//! To add a feature, give it a [`Feature`], a row in [`STEPS`], and a prediction in the model.
//! If it rewrites or relocates a log, also add it to [`rewrites`] and [`crossings`].

mod archive;
mod checks;
mod consumers;
mod copier;
mod copies;
mod crossings;
mod damage;
mod disasters;
mod keyed;
mod model;
mod operations;
mod queue;
mod readers;
mod rewrites;
mod scheduled;
mod schemas;
mod world;
mod writers;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rewrites::Coverage;
use std::collections::BTreeSet;
use world::{ARCHIVE, World};

const STEPS_PER_SEED: usize = 110;
/// Enough transactions for their headers and markers to exceed the bound on the size of a compacted
/// log.
const RESIDUE_TRANSACTIONS: usize = 400;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Feature {
    Transactions,
    Idempotence,
    Groups,
    Queues,
    OrderByKey,
    Schedules,
    Compaction,
    RetentionBySize,
    RetentionByTime,
    Trims,
    AddedPartitions,
    RecreatedTopics,
    Moves,
    Restarts,
    Backups,
    Mirrors,
    Schemas,
    Migrations,
    Tiering,
    Pacing,
    Damage,
}

const FEATURES: [Feature; 21] = [
    Feature::Transactions,
    Feature::Idempotence,
    Feature::Groups,
    Feature::Queues,
    Feature::OrderByKey,
    Feature::Schedules,
    Feature::Compaction,
    Feature::RetentionBySize,
    Feature::RetentionByTime,
    Feature::Trims,
    Feature::AddedPartitions,
    Feature::RecreatedTopics,
    Feature::Moves,
    Feature::Restarts,
    Feature::Backups,
    Feature::Mirrors,
    Feature::Schemas,
    Feature::Migrations,
    Feature::Tiering,
    Feature::Pacing,
    Feature::Damage,
];

#[derive(Debug, Clone, Copy)]
enum Step {
    Produce,
    RepeatRequest,
    WriteInTransaction,
    EndTransaction,
    Churn,
    CommitOffset,
    Copy,
    ReplaceCopier,
    StopCopiersNode,
    Receive,
    Settle,
    Redrive,
    ResetQueue,
    ChangeJobs,
    Trim,
    Repack,
    Discard,
    AddPartition,
    Recreate,
    Move,
    Restart,
    Damage,
    RestoreDisk,
    BackUp,
    Mirror,
    Migrate,
    RegisterSchema,
    ProduceWithoutSchema,
    Check,
}

/// Each step with its weight and the features that it needs.
const STEPS: &[(Step, u32, &[Feature])] = &[
    (Step::Produce, 20, &[]),
    (Step::RepeatRequest, 4, &[Feature::Idempotence]),
    (Step::WriteInTransaction, 16, &[Feature::Transactions]),
    (Step::EndTransaction, 10, &[Feature::Transactions]),
    (Step::Churn, 2, &[Feature::Transactions, Feature::Compaction]),
    (Step::CommitOffset, 4, &[Feature::Groups]),
    (Step::Copy, 10, &[Feature::Groups, Feature::Transactions]),
    (Step::ReplaceCopier, 3, &[Feature::Groups, Feature::Transactions]),
    (Step::StopCopiersNode, 2, &[Feature::Groups, Feature::Transactions, Feature::Restarts]),
    (Step::Receive, 8, &[Feature::Queues]),
    (Step::Settle, 8, &[Feature::Queues]),
    (Step::Redrive, 2, &[Feature::Queues]),
    (Step::ResetQueue, 1, &[Feature::Queues]),
    (Step::ChangeJobs, 6, &[Feature::Queues, Feature::Schedules]),
    (Step::Trim, 4, &[Feature::Trims]),
    (Step::Repack, 2, &[Feature::Queues, Feature::Transactions]),
    (Step::Discard, 1, &[Feature::Tiering]),
    (Step::AddPartition, 1, &[Feature::AddedPartitions]),
    (Step::Recreate, 1, &[Feature::RecreatedTopics]),
    (Step::Move, 3, &[Feature::Moves]),
    (Step::Restart, 3, &[Feature::Restarts]),
    (Step::Damage, 1, &[Feature::Damage]),
    (Step::RestoreDisk, 1, &[Feature::Damage, Feature::Restarts]),
    (Step::BackUp, 3, &[Feature::Backups]),
    (Step::Mirror, 3, &[Feature::Mirrors]),
    (Step::Migrate, 3, &[Feature::Migrations]),
    (Step::RegisterSchema, 4, &[Feature::Schemas]),
    (Step::ProduceWithoutSchema, 2, &[Feature::Schemas]),
    (Step::Check, 8, &[]),
];

/// Runs the selected seeds. The test itself is in [`crate::undisturbed`].
pub async fn run_seeds() {
    let seeds = std::env::var("COMBINED_SEEDS").unwrap_or_else(|_| "0..1".to_owned());
    let (first, end) = seeds.split_once("..").expect("COMBINED_SEEDS=FIRST..END");
    let coverage = Coverage::default();
    for seed in first.parse().unwrap()..end.parse().unwrap() {
        Box::pin(run_seed(seed, coverage.clone())).await;
    }
    let unmet = coverage.report();
    if first == "0" && std::env::var_os("COMBINED_FEATURES").is_none() {
        assert!(unmet.is_empty(), "no consumer has read a log after {unmet:?}");
    }
}

async fn run_seed(seed: u64, coverage: Coverage) {
    let mut rng = StdRng::seed_from_u64(seed);
    let features = choose_features(seed, &mut rng);
    let is_possible = |needed: &[Feature]| needed.iter().all(|it| features.contains(it));
    let steps: Vec<_> = STEPS.iter().filter(|(_, _, needed)| is_possible(needed)).collect();
    // Every possible step occurs at least once.
    let mut plan: Vec<Step> = steps.iter().map(|step| step.0).collect();
    plan.resize_with(STEPS_PER_SEED, || steps.choose_weighted(&mut rng, |step| step.1).unwrap().0);
    plan.shuffle(&mut rng);
    let mut world = World::start(seed, rng, features, coverage).await;
    world.fill_keyed_topic().await;
    for step in plan {
        Box::pin(world.take(step)).await;
        if world.has(Feature::Damage) {
            world.copy_sealed_files();
        }
    }
    Box::pin(world.finish()).await;
}

fn choose_features(seed: u64, rng: &mut StdRng) -> BTreeSet<Feature> {
    let Ok(names) = std::env::var("COMBINED_FEATURES") else {
        return FEATURES.into_iter().filter(|_| seed == 0 || rng.random_bool(0.65)).collect();
    };
    let find = |name: &str| {
        let is_named =
            |it: &Feature| format!("{it:?}").eq_ignore_ascii_case(&name.replace('-', ""));
        FEATURES
            .into_iter()
            .find(is_named)
            .unwrap_or_else(|| panic!("{name} is not in {FEATURES:?}"))
    };
    names.split(',').map(find).collect()
}

impl World {
    async fn take(&mut self, step: Step) {
        match step {
            Step::Produce => self.produce_anywhere().await,
            Step::RepeatRequest => self.repeat_request().await,
            Step::WriteInTransaction => self.write_in_transaction().await,
            Step::EndTransaction => self.end_transaction().await,
            Step::Churn => self.churn(40).await,
            Step::CommitOffset => self.commit_offset().await,
            Step::Copy => self.copy().await,
            Step::ReplaceCopier => self.replace_copier().await,
            Step::StopCopiersNode => self.stop_copiers_node().await,
            Step::Receive => self.receive().await,
            Step::Settle => self.settle().await,
            Step::Redrive => self.redrive().await,
            Step::ResetQueue => self.reset_queue().await,
            Step::ChangeJobs => self.change_jobs().await,
            Step::Trim => self.trim().await,
            Step::Repack => self.repack().await,
            Step::Discard => self.discard().await,
            Step::AddPartition => self.add_partition().await,
            Step::Recreate => self.recreate().await,
            Step::Move => self.move_replica().await,
            Step::Restart => self.restart().await,
            Step::Damage => self.damage().await,
            Step::RestoreDisk => Box::pin(self.restore_disk()).await,
            Step::BackUp => self.back_up_and_restore().await,
            Step::Mirror => self.mirror().await,
            Step::Migrate => self.migrate().await,
            Step::RegisterSchema => self.register_schema().await,
            Step::ProduceWithoutSchema => self.produce_without_schema().await,
            Step::Check => self.check().await,
        }
    }

    /// Ends all transactions and lets every consumer catch up, so that nothing can have been
    /// skipped.
    async fn finish(&mut self) {
        if self.has(Feature::Pacing) && self.has(Feature::Transactions) {
            self.check_pacing().await;
        }
        // This copies most logs twice, which takes too long for the seed that every commit runs.
        if self.has(Feature::Moves) && self.has(Feature::Restarts) && self.seed() != 0 {
            self.repair_and_balance().await;
        }
        self.end_all_transactions().await;
        if self.has(Feature::Queues) && self.has(Feature::Schedules) {
            self.change_jobs().await;
        }
        if self.has(Feature::Tiering) {
            self.await_eviction().await;
        }
        self.check().await;
        if self.has(Feature::Groups) && self.has(Feature::Transactions) {
            self.drain_copier().await;
        }
        if self.has(Feature::Backups) {
            self.back_up_and_restore().await;
            self.restore(None).await;
        }
        if self.has(Feature::Mirrors) {
            self.promote().await;
        }
        if self.has(Feature::Migrations) {
            self.cut_over().await;
        }
        self.read_copies().await;
        if self.has(Feature::Queues) {
            self.drain_archive_queue().await;
            self.drain_queue().await;
            self.check_letters().await;
        }
        if self.has(Feature::Compaction) && self.has(Feature::Transactions) {
            self.churn(RESIDUE_TRANSACTIONS).await;
        }
        // The random moves and trims may have met only partitions that retention had emptied.
        self.fill_archive().await;
        if self.has(Feature::Moves) {
            self.move_partition(ARCHIVE).await;
        }
        if self.has(Feature::Trims) {
            self.trim_partition(ARCHIVE).await;
        }
        self.relocate_archived_keys().await;
        self.check_sizes().await;
        self.check().await;
        self.read_everything(self.source_subject()).await;
        self.read_every_replica().await;
        if self.has(Feature::Tiering) {
            Box::pin(self.lose_all_disks()).await;
        }
    }
}
