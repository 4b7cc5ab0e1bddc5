//! The reason with which a replica rejects a Raft request.
//!
//! On the wire, a refusal is its text. The texts of the variants without a field are therefore
//! their tags, and must not change.

use std::fmt::Display;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// A follower has no space for records.
    #[error("this node's disk is full and accepts no more records")]
    DiskFull,
    /// A learner has no space for a whole replica.
    #[error("this node's disk is too low on space for a new replica")]
    DiskLow,
    /// The sender can only retry later, and log this explanation.
    #[error("{0}")]
    Declined(String),
}

impl Refusal {
    pub(crate) fn declined(explanation: impl Display) -> Self {
        Self::Declined(explanation.to_string())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        self.to_string().into_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        let tagged =
            [Self::DiskFull, Self::DiskLow].into_iter().find(|refusal| refusal.encode() == bytes);
        tagged.unwrap_or_else(|| Self::declined(String::from_utf8_lossy(bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_keep_the_bytes_of_release_0_6() {
        for (refusal, bytes) in [
            (Refusal::DiskFull, "this node's disk is full and accepts no more records"),
            (Refusal::DiskLow, "this node's disk is too low on space for a new replica"),
            (Refusal::declined("group 7 is not open"), "group 7 is not open"),
        ] {
            assert_eq!(refusal.encode(), bytes.as_bytes());
            assert_eq!(Refusal::decode(bytes.as_bytes()), refusal);
        }
    }
}
