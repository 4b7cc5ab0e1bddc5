//! The `--acks` flag, which selects when a batch is acknowledged.

use clap::ValueEnum;
use client::Acks;

/// The values of `--acks`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum AcksArg {
    /// Wait until a quorum of the replicas has stored the batch
    #[value(aliases = ["all", "-1"])]
    Quorum,
    /// Wait until the leader has stored the batch
    #[value(alias = "1")]
    Leader,
    /// Do not wait; a batch may be lost without an error
    #[value(alias = "0")]
    None,
}

impl AcksArg {
    /// Returns the corresponding acknowledgement policy of the client.
    pub const fn acks(self) -> Acks {
        match self {
            Self::Quorum => Acks::Quorum,
            Self::Leader => Acks::Leader,
            Self::None => Acks::None,
        }
    }
}
