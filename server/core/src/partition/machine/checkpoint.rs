//! The versions of a partition's checkpoint.
//!
//! Each version appends fields to the previous one. A replica writes the lowest version that holds
//! its state. The state of a feature exists only at that feature's level, so every node of the
//! cluster can read the checkpoint, also after a rollback.

use crate::compaction::Compactions;
use crate::idempotency_archive::Runs;
use crate::partition::copied::CopiedTransactions;
use crate::partition::losses::AcceptedLosses;
use crate::partition::transactions::TransactionsCheckpoint;
use crate::producers::{ProducerCheckpoint, Stamp};
use crate::queue::{Extensions, JobsByCursor, ParkedByCursor, QueuesCheckpoint};
use crate::tier::{Tier, TierExtension};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use storage::codec::{decode, encode, encode_versioned, version_of};

const VERSION_MAX: u8 = 7;

/// The replicated state of a partition, independent of the version that stores it.
pub(super) struct Checkpoint {
    pub(super) producers: ProducerCheckpoint,
    pub(super) compactions: Compactions,
    pub(super) transactions: TransactionsCheckpoint,
    pub(super) queues: QueuesCheckpoint,
    pub(super) copied: CopiedTransactions,
    pub(super) tier: Arc<Tier>,
    pub(super) losses: AcceptedLosses,
    pub(super) runs: Runs,
}

#[derive(Default, Serialize, Deserialize)]
struct CheckpointV1 {
    producers: ProducerCheckpoint,
    compactions: Compactions,
}

#[derive(Default, Serialize, Deserialize)]
struct CheckpointV2 {
    v1: CheckpointV1,
    transactions: TransactionsCheckpoint,
}

#[derive(Default, Serialize, Deserialize)]
struct CheckpointV3 {
    v2: CheckpointV2,
    queues: QueuesCheckpoint,
}

#[derive(Default, Serialize, Deserialize)]
struct CheckpointV4 {
    v3: CheckpointV3,
    copied: CopiedTransactions,
    queue_extensions: Extensions,
}

#[derive(Default, Serialize, Deserialize)]
struct CheckpointV5 {
    v4: CheckpointV4,
    tier: Arc<Tier>,
}

#[derive(Default, Serialize, Deserialize)]
struct CheckpointV6 {
    v5: CheckpointV5,
    tier_extension: TierExtension,
    queue_jobs: JobsByCursor,
}

/// The state that version 7 adds, as a list. Later state becomes another variant, at the end.
#[derive(Serialize, Deserialize)]
enum Section {
    KeyStamps(Vec<Option<Stamp>>),
    Losses(AcceptedLosses),
    /// Requires feature level 8.
    Archive {
        runs: Runs,
        archived: (usize, usize),
    },
    /// Requires feature level 9.
    ParkedJobs(ParkedByCursor),
}

impl Checkpoint {
    pub(super) fn encode(self) -> Vec<u8> {
        let Self {
            mut producers,
            compactions,
            transactions,
            mut queues,
            copied,
            tier,
            losses,
            runs,
        } = self;
        let mut sections = Vec::new();
        if !producers.stamps.is_empty() {
            sections.push(Section::KeyStamps(std::mem::take(&mut producers.stamps)));
        }
        if losses != AcceptedLosses::default() {
            sections.push(Section::Losses(losses));
        }
        if runs != Runs::default() || producers.archived != (0, 0) {
            sections.push(Section::Archive { runs, archived: producers.archived });
        }
        let parked = queues.take_parked();
        if !parked.is_empty() {
            sections.push(Section::ParkedJobs(parked));
        }
        let queue_extensions = queues.take_extensions();
        let queue_jobs = queues.take_jobs();
        let needs_v2 = transactions != TransactionsCheckpoint::default();
        let needs_v3 = queues != QueuesCheckpoint::default();
        let needs_v4 = copied != CopiedTransactions::default() || !queue_extensions.is_empty();
        let needs_v5 = tier.revision > 0;
        let tier_extension = tier.extension();
        let needs_v6 = tier_extension != TierExtension::default() || !queue_jobs.is_empty();

        let v1 = CheckpointV1 { producers, compactions };
        let v2 = CheckpointV2 { v1, transactions };
        let v3 = CheckpointV3 { v2, queues };
        let v4 = CheckpointV4 { v3, copied, queue_extensions };
        if needs_v6 || !sections.is_empty() {
            let v6 = CheckpointV6 { v5: CheckpointV5 { v4, tier }, tier_extension, queue_jobs };
            if sections.is_empty() {
                encode_versioned(6, &v6)
            } else {
                encode_versioned(7, &(v6, sections))
            }
        } else if needs_v5 {
            encode_versioned(5, &CheckpointV5 { v4, tier })
        } else if needs_v4 {
            encode_versioned(4, &v4)
        } else if needs_v3 {
            encode_versioned(3, &v4.v3)
        } else if needs_v2 {
            encode_versioned(2, &v4.v3.v2)
        } else {
            encode(&v4.v3.v2.v1)
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> io::Result<Self> {
        // The fields that an earlier version lacks stay empty.
        let mut v6 = CheckpointV6::default();
        let mut sections = Vec::new();
        match version_of(bytes) {
            // The checkpoint predates partition state.
            _ if bytes.is_empty() => {}
            1 => v6.v5.v4.v3.v2.v1 = decode(bytes)?,
            2 => v6.v5.v4.v3.v2 = decode(bytes)?,
            3 => v6.v5.v4.v3 = decode(bytes)?,
            4 => v6.v5.v4 = decode(bytes)?,
            5 => v6.v5 = decode(bytes)?,
            6 => v6 = decode(bytes)?,
            7 => (v6, sections) = decode(bytes)?,
            version => {
                let message = format!(
                    "the partition checkpoint has format {version}; this version supports formats \
                     up to {VERSION_MAX}"
                );
                return Err(io::Error::new(io::ErrorKind::Unsupported, message));
            }
        }
        let CheckpointV6 { v5, tier_extension, queue_jobs } = v6;
        let CheckpointV5 { v4, mut tier } = v5;
        Arc::make_mut(&mut tier).set_extension(tier_extension);
        let CheckpointV4 { v3, copied, queue_extensions } = v4;
        let CheckpointV3 { v2, mut queues } = v3;
        let CheckpointV2 { v1, transactions } = v2;
        let CheckpointV1 { mut producers, compactions } = v1;
        let mut losses = AcceptedLosses::default();
        let mut runs = Runs::default();
        for section in sections {
            match section {
                Section::KeyStamps(stamps) => producers.stamps = stamps,
                Section::Losses(stored) => losses = stored,
                Section::ParkedJobs(parked) => queues.set_parked(parked),
                Section::Archive { runs: stored, archived } => {
                    (runs, producers.archived) = (stored, archived);
                }
            }
        }
        queues.set_extensions(queue_extensions);
        queues.set_jobs(queue_jobs);
        Ok(Self { producers, compactions, transactions, queues, copied, tier, losses, runs })
    }
}
