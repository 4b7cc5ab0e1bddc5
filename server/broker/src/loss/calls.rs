//! The calls of a discard.

use super::refusal::Refusal;
use crate::routing::{Call, Lateness, RetrySafety, plain_messages};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The result of a discard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedLoss {
    /// The offsets that readers skip from now on, in order.
    pub offsets: Vec<Range<u64>>,
    /// The other consequences.
    pub notes: Vec<String>,
}

/// Replaces the lost entries at an offset on the called broker, which need not lead.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct DiscardEntries {
    pub(super) offset: u64,
    /// Whether to go on although a replica or the tier does not respond.
    pub(super) ignores_silence: bool,
    /// Whether to abort the transactions whose outcome is unknown.
    pub(super) accepts_doubts: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Discard {
    Done(AcceptedLoss),
    /// The replica has no hole there.
    Intact,
    /// The replica has changed nothing, for this reason.
    Refused(Refusal),
}

impl Call for DiscardEntries {
    type Reply = Discard;
    const KIND: u8 = 235;

    /// The client can repeat it, but a retry on another replica could write other stand-ins.
    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::NonIdempotent
    }
}

/// Makes a replica look for damage at an offset, and repair it now.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct HealAt(pub(super) u64);

impl Call for HealAt {
    type Reply = ();
    const KIND: u8 = 236;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }
}

/// Makes the leader record these discarded offsets, and replicate its state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SettleLoss(pub(super) Vec<Range<u64>>);

impl Call for SettleLoss {
    type Reply = ();
    const KIND: u8 = 237;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }

    /// The leader takes its state when the call arrives, and offsets stay discarded.
    fn lateness(&self) -> Lateness<Self::Reply> {
        Lateness::Harmless
    }
}

plain_messages!(DiscardEntries, Discard, HealAt, SettleLoss);
