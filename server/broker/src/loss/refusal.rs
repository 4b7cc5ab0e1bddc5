//! The reasons to refuse a discard.

use serde::{Deserialize, Serialize};

const FORCE: &str = "; to go on anyway, force the discard";
const UNCONFIRMED: &str =
    "the damaged entries may be intact on a replica or in a tier that could not be read";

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

#[cfg(test)]
mod tests {
    use super::*;
    use storage::codec::{decode, encode};

    #[test]
    fn refusals_keep_the_bytes_of_release_0_6() {
        for (refusal, text) in [
            (
                Refusal::Unconfirmed,
                "the damaged entries may be intact on a replica or in a tier that could not be \
                 read; to go on anyway, force the discard",
            ),
            (Refusal::Risky("doubt".to_owned()), "doubt; to go on anyway, force the discard"),
            (Refusal::Impossible("overfull".to_owned()), "overfull"),
        ] {
            assert_eq!(encode(&refusal), encode(&text));
            assert_eq!(decode::<Refusal>(&encode(&text)).unwrap(), refusal);
        }
    }
}
