//! The receipt of a delivery over HTTP.
//!
//! A receipt is not a credential: whoever may read the queue may finish any of its delivered
//! records. Its checksum only keeps a damaged receipt from naming another record.

use crate::error::{Error, ErrorKind};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use protocol::partitioner::murmur2;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The maximum length of an encoded receipt.
const TEXT_BYTES_MAX: usize = 80;
/// The first character of a receipt. Base64 alone could start with `-`, which a command line takes
/// for a flag.
const PREFIX: char = 'r';

/// Identifies one delivery of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryReceipt {
    pub queue: u64,
    pub group: GroupId,
    pub cursor: u64,
    pub offset: u64,
    pub token: u64,
}

impl fmt::Display for DeliveryReceipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = storage::codec::encode(self);
        bytes.extend(murmur2(&bytes).to_le_bytes());
        write!(f, "{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for DeliveryReceipt {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let decode = || {
            let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX)?).ok()?;
            let (fields, checksum) = bytes.split_last_chunk::<4>()?;
            storage::codec::decode(fields)
                .ok()
                .filter(|_| murmur2(fields).to_le_bytes() == *checksum)
        };
        (text.len() <= TEXT_BYTES_MAX).then(decode).flatten().ok_or_else(|| {
            let text = format!("{text:.TEXT_BYTES_MAX$}");
            let message = format!(
                "{text:?} is not a receipt; send the `receipt` of a received record unchanged"
            );
            Error::new(ErrorKind::InvalidReceipt, message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_parses_only_if_it_is_unchanged() {
        let max = u64::MAX;
        let receipt = DeliveryReceipt {
            queue: max,
            group: GroupId::new(max),
            cursor: max,
            offset: max,
            token: max,
        };
        let text = receipt.to_string();
        assert_eq!(text.parse(), Ok(receipt));
        for at in 0..text.len() {
            let mut changed = text.clone();
            changed.replace_range(at..=at, if text[at..].starts_with('g') { "w" } else { "g" });
            assert!(
                changed.parse::<DeliveryReceipt>().is_err()
                    && text[..at].parse::<DeliveryReceipt>().is_err()
            );
        }
    }
}
