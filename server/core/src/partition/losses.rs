//! The replicated state and the commands that follow from a discard of log entries.
//!
//! One replica may have applied the lost entries, while another replays their
//! [stand-ins](super::stand_ins). The leader therefore appends its whole state, as an [`Adoption`].
//!
//! Invariants:
//! - After an adoption that takes effect, all replicas have the same state.
//! - From a [`Bridge`] to the next adoption, no queue command is applied and no queue is served. A
//!   queue update lists only changes, so after a lost one, unfinished jobs would count as finished.
//! - The discarded ranges are ordered, and do not touch.

use super::transactions::OpenTransaction;
use crate::loss::merged;
use crate::tier::{Tier, TierExtension};
use raft::Index;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The number of discarded ranges that are remembered; the lowest are dropped. It decides how a
/// command is applied, so **a change needs a new feature level**.
const RANGES_MAX: usize = 1000;

/// The accepted losses of a partition's log. This is also their checkpoint format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedLosses {
    /// The offsets whose records were given up.
    pub discarded: Vec<Range<u64>>,
    /// Whether the replica has missed commands since the last adoption.
    pub awaits_adoption: bool,
}

/// The stand-in for the commands of a hole.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Bridge {
    /// The transactions that were admitted in the hole, and continue after it.
    pub(super) opened: Vec<OpenTransaction>,
    /// The object list of the location's manifest. It replaces an older one, because no command of
    /// the tier takes effect after a lost one.
    pub(super) tier: Option<(Tier, TierExtension)>,
}

/// The leader's state, which replaces that of every replica.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Adoption {
    /// The only index at which the state is current, and the command takes effect.
    pub(super) index: Index,
    pub(super) next_offset: u64,
    pub(super) state: Vec<u8>,
    pub(super) discarded: Vec<Range<u64>>,
}

impl AcceptedLosses {
    pub(super) fn adopt(&mut self, discarded: Vec<Range<u64>>) {
        let mut all = merged(self.discarded.drain(..).chain(discarded));
        self.discarded = all.split_off(all.len().saturating_sub(RANGES_MAX));
        self.awaits_adoption = false;
    }
}
