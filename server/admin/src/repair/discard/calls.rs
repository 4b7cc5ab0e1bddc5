//! The calls of a discard.

use serde::{Deserialize, Serialize};
use server_broker::routing::{Call, Lateness, RetrySafety, declare_call, plain_messages};
use std::ops::Range;

const FORCE: &str = "; to go on anyway, force the discard";
const UNCONFIRMED: &str =
    "the damaged entries may be intact on a replica or in a tier that could not be read";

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
    /// Whether to proceed although a replica or the tier is unreachable.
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

/// A replica's refusal of a discard. It has changed nothing.
///
/// Between brokers, a refusal is its text. The constants above are therefore the tags of the
/// variants, and must not change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) enum Refusal {
    /// The replica has not ruled out an intact copy.
    #[error("{UNCONFIRMED}{FORCE}")]
    Unconfirmed,
    /// A forced discard would accept the described risk.
    #[error("{0}{FORCE}")]
    Risky(String),
    /// Even a forced discard would fail, for the described reason.
    #[error("{0}")]
    Impossible(String),
}

impl From<Refusal> for String {
    fn from(refusal: Refusal) -> Self {
        refusal.to_string()
    }
}

impl From<String> for Refusal {
    fn from(encoded: String) -> Self {
        match encoded.strip_suffix(FORCE) {
            Some(UNCONFIRMED) => Self::Unconfirmed,
            Some(risk) => Self::Risky(risk.to_owned()),
            None => Self::Impossible(encoded),
        }
    }
}

// The client can repeat a discard, but an automatic retry on another replica could write different
// stand-ins.
declare_call!(DiscardEntries => Discard, 235, NonIdempotent);

/// Makes a replica look for damage at an offset, and repair it now.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct HealAt(pub(super) u64);

declare_call!(HealAt => (), 236, Safe);

/// Makes the leader record these discarded offsets, and replicate its state.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SettleLoss(pub(super) Vec<Range<u64>>);

impl Call for SettleLoss {
    type Reply = ();
    const KIND: u8 = 237;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Idempotent
    }

    /// A late attempt is harmless, because the leader replicates its state as of the call's
    /// arrival, and discarded offsets stay discarded.
    fn lateness(&self) -> Lateness<Self::Reply> {
        Lateness::Harmless
    }
}

plain_messages!(DiscardEntries, Discard, HealAt, SettleLoss);

#[cfg(test)]
mod tests {
    use super::*;
    use storage::codec::{decode, encode};

    #[test]
    fn refusals_keep_the_bytes_of_release_0_6() {
        let unconfirmed = "the damaged entries may be intact on a replica or in a tier that could \
                           not be read; to go on anyway, force the discard";
        for (refusal, text) in [
            (Refusal::Unconfirmed, unconfirmed),
            (Refusal::Risky("doubt".to_owned()), "doubt; to go on anyway, force the discard"),
            (Refusal::Impossible("overfull".to_owned()), "overfull"),
        ] {
            assert_eq!(encode(&refusal), encode(&text));
            assert_eq!(decode::<Refusal>(&encode(&text)).unwrap(), refusal);
        }
    }
}
