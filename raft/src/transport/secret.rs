//! The secret shared by the nodes of a cluster, and proofs of knowing it. The secret itself is
//! never sent.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::fmt;
use std::sync::Arc;

/// The size of a proof, and of each nonce that it covers.
pub(super) const PROOF_BYTES: usize = 32;

/// A MAC that proves knowledge of the secret and is bound to one handshake.
pub(super) type Proof = [u8; PROOF_BYTES];

/// The secret of a cluster; clones share it.
#[derive(Clone)]
pub struct ClusterSecret(Arc<[u8]>);

impl ClusterSecret {
    /// Creates a secret from `bytes`. Anyone who can guess them can act as a node of the cluster.
    pub fn new(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// Computes the HMAC-SHA-256 of the concatenated `parts`.
    pub(super) fn prove(&self, parts: &[&[u8]]) -> Proof {
        self.mac(parts).finalize().into_bytes().into()
    }

    /// Verifies in constant time that `proof` was computed over `parts` with this secret.
    pub(super) fn verify(&self, parts: &[&[u8]], proof: &Proof) -> bool {
        self.mac(parts).verify_slice(proof).is_ok()
    }

    fn mac(&self, parts: &[&[u8]]) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("HMAC accepts any key");
        for part in parts {
            mac.update(part);
        }
        mac
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(***)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_matches_the_rfc_4231_hmac_test_vector() {
        let proof = ClusterSecret::new(b"Jefe").prove(&[b"what do ya want ", b"for nothing?"]);
        let expected = [
            0x5b, 0xdc, 0xc1, 0x46, 0xbf, 0x60, 0x75, 0x4e, 0x6a, 0x04, 0x24, 0x26, 0x08, 0x95,
            0x75, 0xc7, 0x5a, 0x00, 0x3f, 0x08, 0x9d, 0x27, 0x39, 0x83, 0x9d, 0xec, 0x58, 0xb9,
            0x64, 0xec, 0x38, 0x43,
        ];
        assert_eq!(proof, expected);
    }

    #[test]
    fn proof_verifies_only_with_the_same_secret_and_message() {
        let secret = ClusterSecret::new(b"one");
        let proof = secret.prove(&[b"text"]);
        assert!(secret.verify(&[b"te", b"xt"], &proof));
        assert!(!secret.verify(&[b"other"], &proof));
        assert!(!ClusterSecret::new(b"two").verify(&[b"text"], &proof));
    }

    #[test]
    fn a_secret_is_not_printed() {
        assert_eq!(format!("{:?}", ClusterSecret::new(b"hunter2")), "ClusterSecret(***)");
    }
}
