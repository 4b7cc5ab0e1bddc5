//! `--acks`: what an acknowledgement means.

use clap::ValueEnum;
use client::Acks;

/// The values of `--acks`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum AcksArg {
    /// A majority of the replicas has it
    Quorum,
    /// The leader has it
    Leader,
    /// Nothing; a batch may be lost without a word
    None,
}

impl AcksArg {
    /// The policy of the client.
    pub(super) const fn acks(self) -> Acks {
        match self {
            Self::Quorum => Acks::Quorum,
            Self::Leader => Acks::Leader,
            Self::None => Acks::None,
        }
    }
}
