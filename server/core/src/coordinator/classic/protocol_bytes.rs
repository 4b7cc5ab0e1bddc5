//! Serializes the metadata of a member's protocols as byte strings. By default, serde makes one
//! call for each byte, and a large group has megabytes of them. bincode encodes both forms alike.

use serde::{Deserialize, Deserializer, Serializer};
use serde_bytes::{ByteBuf, Bytes};

pub(super) fn serialize<S: Serializer>(
    protocols: &[(String, Vec<u8>)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(protocols.iter().map(|(name, metadata)| (name, Bytes::new(metadata))))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<(String, Vec<u8>)>, D::Error> {
    let protocols = Vec::<(String, ByteBuf)>::deserialize(deserializer)?;
    Ok(protocols.into_iter().map(|(name, metadata)| (name, metadata.into_vec())).collect())
}

#[cfg(test)]
mod tests {
    use crate::coordinator::ClassicMember;
    use storage::codec::{decode, encode};

    #[test]
    fn a_member_has_the_encoding_of_plain_byte_vectors() {
        // These lengths cover each width of bincode's length prefix.
        for length in [0, 250, 251, 65_536] {
            let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(length).collect();
            let protocols = vec![("range".to_owned(), bytes.clone())];
            let stored = encode(&(None::<String>, "", "", 0_u32, 0_u32, &protocols, &bytes));
            let member = ClassicMember { protocols, assignment: bytes, ..ClassicMember::default() };
            assert_eq!(encode(&member), stored);
            assert_eq!(decode::<ClassicMember>(&stored).unwrap(), member);
        }
    }
}
