//! Predefined run profiles.

use std::time::Duration;

use crate::fault::Kind;

/// A predefined set of faults and a run time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Profile {
    /// A sample of the main faults in about three minutes, for every change.
    Ci,
    /// Every fault that this machine supports, one after the other.
    Nightly,
}

impl Profile {
    /// Returns the load duration.
    pub const fn time(self) -> Duration {
        match self {
            Self::Ci => Duration::from_secs(100),
            Self::Nightly => Duration::from_mins(20),
        }
    }

    /// Returns the faults that the profile requires, in no particular order.
    pub const fn required_faults(self) -> &'static [Kind] {
        match self {
            Self::Ci => &[
                Kind::KillLeader,
                Kind::KillLeader,
                Kind::KillLeader,
                Kind::FullWindow,
                Kind::IsolateLeader,
                Kind::PauseLeader,
                Kind::PowerAll,
                Kind::SyncError,
                Kind::SlowLink,
                Kind::RollingRestart,
                Kind::Move,
                Kind::BucketOutage,
            ],
            Self::Nightly => Kind::ALL,
        }
    }
}
