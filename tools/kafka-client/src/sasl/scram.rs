//! The client side of SCRAM (RFC 5802), without I/O. Like Kafka, it does not normalize names or
//! passwords.

use super::Login;
use crate::{Error, ErrorKind};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use ring::{digest, hmac, pbkdf2, rand};
use std::num::NonZeroU32;

/// The fewest iterations that a server may request (RFC 7677 §4). Fewer would make the proof cheap
/// to attack.
const ITERATIONS_MIN: u32 = 4096;
/// The most iterations that a server may request, which bounds the CPU time of a login.
const ITERATIONS_MAX: u32 = 1_000_000;
const NONCE_BYTES: usize = 24;
/// The header of a client that has neither channel binding nor an authorization id.
const GS2_HEADER: &str = "n,,";

#[derive(Clone, Copy)]
pub(crate) enum Hash {
    Sha256,
    Sha512,
}

/// An exchange that waits for the server's challenge.
pub(super) struct Exchange {
    hash: Hash,
    login: Login,
    nonce: String,
}

/// An exchange that waits for the server's signature.
pub(super) struct Proof {
    /// The final message of the client.
    pub(super) message: String,
    server_key: hmac::Key,
    transcript: String,
}

impl Exchange {
    pub(super) fn new(hash: Hash, login: Login) -> Self {
        let nonce: [u8; NONCE_BYTES] = rand::generate(&rand::SystemRandom::new())
            .expect("the operating system provides random bytes")
            .expose();
        Self { hash, login, nonce: BASE64_URL_SAFE_NO_PAD.encode(nonce) }
    }

    pub(super) fn first_message(&self) -> String {
        format!("{GS2_HEADER}{}", self.first_message_bare())
    }

    fn first_message_bare(&self) -> String {
        let name = self.login.username.replace('=', "=3D").replace(',', "=2C");
        let extension = if self.login.is_delegation_token { ",tokenauth=true" } else { "" };
        format!("n={name},r={}{extension}", self.nonce)
    }

    pub(super) fn prove(&self, challenge: &[u8]) -> Result<Proof, Error> {
        let challenge = str::from_utf8(challenge).unwrap_or_default();
        let (nonce, salt, iterations) = parse_challenge(challenge)
            .filter(|(nonce, ..)| nonce.len() > self.nonce.len() && nonce.starts_with(&self.nonce))
            .ok_or_else(|| Error::new(ErrorKind::Protocol, "the SCRAM challenge is malformed"))?;
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations.get()) {
            let message = format!(
                "the broker asks for {iterations} SCRAM iterations; the limits are \
                 {ITERATIONS_MIN} and {ITERATIONS_MAX}"
            );
            return Err(Error::new(ErrorKind::Authentication, message));
        }
        let (derivation, mac) = match self.hash {
            Hash::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
            Hash::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
        };
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes());
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(derivation, iterations, &salt, self.login.password.as_bytes(), &mut salted);

        let without_proof = format!("c={},r={nonce}", BASE64_STANDARD.encode(GS2_HEADER));
        let transcript = format!("{},{challenge},{without_proof}", self.first_message_bare());
        let client_key = sign(&salted, "Client Key");
        let stored_key = digest::digest(mac.digest_algorithm(), client_key.as_ref());
        let signature = sign(stored_key.as_ref(), &transcript);
        let proof: Vec<u8> =
            client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        Ok(Proof {
            message: format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)),
            server_key: hmac::Key::new(mac, sign(&salted, "Server Key").as_ref()),
            transcript,
        })
    }
}

impl Proof {
    /// Checks that the server knows the password too.
    pub(super) fn verify_server(&self, message: &[u8]) -> Result<(), Error> {
        let first = message.split(|byte| *byte == b',').next().unwrap_or_default();
        let signature =
            first.strip_prefix(b"v=").and_then(|text| BASE64_STANDARD.decode(text).ok());
        hmac::verify(&self.server_key, self.transcript.as_bytes(), &signature.unwrap_or_default())
            .map_err(|_mismatch| {
                let message = "authentication failed: the broker sent no valid SCRAM signature";
                Error::new(ErrorKind::Authentication, message)
                    .with_hint("check the password, and that the address belongs to your cluster")
            })
    }
}

/// Returns the nonce, the salt and the number of iterations.
fn parse_challenge(challenge: &str) -> Option<(&str, Vec<u8>, NonZeroU32)> {
    let mut attributes = challenge.split(',');
    let mut next = |prefix| attributes.next()?.strip_prefix(prefix);
    Some((next("r=")?, BASE64_STANDARD.decode(next("s=")?).ok()?, next("i=")?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHALLENGE: &[u8] = b"r=clientserver,s=c2FsdA==,i=4096";

    fn exchange(hash: Hash, username: &str, is_delegation_token: bool) -> Exchange {
        let login =
            Login { username: username.into(), password: "pä55".into(), is_delegation_token };
        Exchange { hash, login, nonce: "client".into() }
    }

    /// The expected values come from Python's `hashlib` and `hmac`.
    #[test]
    fn proofs_and_signatures_match_an_independent_calculation() {
        for (hash, expected, signature) in [
            (
                Hash::Sha256,
                "2U1Lz5wt5Vy9XV7Litor5Qv8wvz24+U9hzCnIKlPLp4=",
                "v=3nChLL2swNlm6lESU59pCmPffLj4UGfU2gNYstGOZGY=",
            ),
            (
                Hash::Sha512,
                "MSPMdwSeAEnipwaTmHVk5UMUJ2glkwx/nsIaiHOHf6AAUTmxymmOoG3pC8h1tKGfsRS+7fkbe2NpU3swhy4ddg==",
                "v=w21d9VslCzKL16K2d/OVP9I6x1XuZaqVo2lswXtdv3ybblhXwCdrEZITbBDMIRqRweGh1F31KEA0ImMiATzOag==",
            ),
        ] {
            let proof = exchange(hash, "ada", false).prove(CHALLENGE).unwrap();
            assert_eq!(proof.message, format!("c=biws,r=clientserver,p={expected}"));
            proof.verify_server(signature.as_bytes()).unwrap();
            for wrong in ["", "v=", "e=invalid-proof", &format!("v={expected}")] {
                assert!(proof.verify_server(wrong.as_bytes()).is_err(), "{wrong}");
            }
        }
    }

    #[test]
    fn names_are_escaped_and_delegation_tokens_are_marked() {
        let message = exchange(Hash::Sha256, "a=b,c", true).first_message();
        assert_eq!(message, "n,,n=a=3Db=2Cc,r=client,tokenauth=true");
    }

    #[test]
    fn an_unsafe_challenge_gets_no_proof() {
        for challenge in [
            "r=anotherserver,s=c2FsdA==,i=4096",
            "r=client,s=c2FsdA==,i=4096",
            "r=clientserver,s=c2FsdA==,i=4095",
            "r=clientserver,s=c2FsdA==,i=1000001",
            "m=mandatory,r=clientserver,s=c2FsdA==,i=4096",
            "",
        ] {
            let result = exchange(Hash::Sha256, "ada", false).prove(challenge.as_bytes());
            assert!(result.is_err(), "{challenge}");
        }
    }
}
