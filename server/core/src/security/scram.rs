//! Password verifiers and SCRAM authentication (RFC 5802), with SHA-256 (RFC 7677) and, as in
//! Kafka, SHA-512.
//!
//! ```text
//!   client                                   node, which has salt, iterations, stored key, server key
//!     n,,n=alice,r=N1                    ──►
//!                                        ◄──  r=N1N2,s=salt,i=iterations
//!     c=biws,r=N1N2,p=proof              ──►   H(proof XOR HMAC(stored key, all of the above)) = stored key
//!                                        ◄──  v=HMAC(server key, all of the above)
//! ```
//!
//! As in Kafka, names and passwords are used verbatim, without `SASLprep`. Authentication of an
//! unknown user fails at the last step, like that with a wrong password.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use ring::pbkdf2;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256, Sha512};
use std::fmt;
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;

/// The iteration count for new passwords. It is the minimum that clients accept, because with
/// `PLAIN` the node does the hashing.
const ITERATIONS: u32 = 4096;
/// The maximum iteration count, which bounds the hashing work of a node.
pub const ITERATIONS_MAX: u32 = 16_384;
/// The length of a salt and of the server's nonce, in bytes.
const SALT_BYTES: usize = 18;
/// The maximum length of a SCRAM message, in bytes.
const MESSAGE_BYTES_MAX: usize = 4096;

/// A SCRAM mechanism, identified by its hash function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    /// `SCRAM-SHA-256` of RFC 7677.
    Sha256,
    /// `SCRAM-SHA-512`, which Kafka also supports.
    Sha512,
}

impl Mechanism {
    /// The mechanisms, the shorter hash first.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns the SASL name of the mechanism.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    fn mac(self, key: &[u8], text: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => mac::<Hmac<Sha256>>(key, text),
            Self::Sha512 => mac::<Hmac<Sha512>>(key, text),
        }
    }

    fn hash(self, text: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(text).to_vec(),
            Self::Sha512 => Sha512::digest(text).to_vec(),
        }
    }

    fn salted_password(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        let (algorithm, mut key) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, vec![0; 32]),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, vec![0; 64]),
        };
        // The first iteration is unconditional, so none is the same as one.
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(algorithm, iterations, salt, password.as_bytes(), &mut key);
        key
    }
}

fn mac<M: Mac + KeyInit>(key: &[u8], text: &[u8]) -> Vec<u8> {
    let mut mac = M::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.update(text);
    mac.finalize().into_bytes().to_vec()
}

/// The stored form of a password, which suffices to verify it but not to log in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier {
    iterations: u32,
    salt: Vec<u8>,
    stored_key: Vec<u8>,
    server_key: Vec<u8>,
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Verifier(***)")
    }
}

impl Verifier {
    /// Creates a verifier for a password, with a random salt.
    pub fn of(mechanism: Mechanism, password: &str) -> Self {
        let salt: [u8; SALT_BYTES] = rand::random();
        let salted = mechanism.salted_password(password, &salt, ITERATIONS);
        Self::of_salted(mechanism, salt.to_vec(), ITERATIONS, &salted)
    }

    /// Creates a verifier from a password that the client has already salted and hashed, as Kafka's
    /// tools do.
    pub fn of_salted(mechanism: Mechanism, salt: Vec<u8>, iterations: u32, salted: &[u8]) -> Self {
        let client_key = mechanism.mac(salted, b"Client Key");
        let stored_key = mechanism.hash(&client_key);
        Self { iterations, salt, stored_key, server_key: mechanism.mac(salted, b"Server Key") }
    }

    /// Creates a decoy verifier for an unknown user. Its salt is stable for each name, and no
    /// password matches it.
    pub fn decoy(mechanism: Mechanism, secret: &[u8], name: &str) -> Self {
        let mut salt = mechanism.mac(secret, name.as_bytes());
        salt.truncate(SALT_BYTES);
        let random: [u8; 32] = rand::random();
        let stored_key = mechanism.hash(&random);
        let server_key = mechanism.mac(&random, &salt);
        Self { iterations: ITERATIONS, salt, stored_key, server_key }
    }

    /// Returns whether `password` matches this verifier.
    pub fn verify(&self, mechanism: Mechanism, password: &str) -> bool {
        let salted = mechanism.salted_password(password, &self.salt, self.iterations);
        let client_key = mechanism.mac(&salted, b"Client Key");
        mechanism.hash(&client_key).ct_eq(&self.stored_key).into()
    }

    /// Returns the PBKDF2 iteration count.
    pub fn iterations(&self) -> u32 {
        self.iterations
    }

    /// Returns an upper bound on the encoded size of the verifier.
    pub fn bytes(&self) -> usize {
        self.salt.len() + self.stored_key.len() + self.server_key.len() + 4 * 9
    }
}

/// The verifiers of a user's password, one per mechanism, because Kafka clients choose the
/// mechanism.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    sha_256: Option<Verifier>,
    sha_512: Option<Verifier>,
}

impl Password {
    /// Creates the verifiers of a password for both mechanisms.
    pub fn of(password: &str) -> Self {
        let verifier = |mechanism| Some(Verifier::of(mechanism, password));
        Self { sha_256: verifier(Mechanism::Sha256), sha_512: verifier(Mechanism::Sha512) }
    }

    /// Returns the verifier for a mechanism, if one is set.
    pub fn verifier(&self, mechanism: Mechanism) -> Option<&Verifier> {
        match mechanism {
            Mechanism::Sha256 => self.sha_256.as_ref(),
            Mechanism::Sha512 => self.sha_512.as_ref(),
        }
    }

    /// Returns a value that changes whenever a password is set with a new salt. It may be
    /// published, whereas a digest of the keys would let its reader test guesses of the password.
    pub fn salt_digest(&self) -> [u8; 32] {
        let salts = [&self.sha_256, &self.sha_512]
            .map(|verifier| verifier.as_ref().map(|verifier| &verifier.salt));
        Sha256::digest(storage::codec::encode(&salts)).into()
    }

    /// Sets or removes the verifier for a mechanism.
    pub fn set(&mut self, mechanism: Mechanism, verifier: Option<Verifier>) {
        match mechanism {
            Mechanism::Sha256 => self.sha_256 = verifier,
            Mechanism::Sha512 => self.sha_512 = verifier,
        }
    }

    /// Returns the verifiers in the form of RFC 5803:
    /// `MECHANISM$ITERATIONS:SALT$STOREDKEY:SERVERKEY`.
    pub fn export(&self) -> Vec<String> {
        let export = |mechanism: Mechanism| {
            let Verifier { iterations, salt, stored_key, server_key } = self.verifier(mechanism)?;
            let [salt, stored, server] =
                [salt, stored_key, server_key].map(|bytes| BASE64.encode(bytes));
            Some(format!("{}${iterations}:{salt}${stored}:{server}", mechanism.name()))
        };
        Mechanism::ALL.into_iter().filter_map(export).collect()
    }

    /// Parses the result of [`Password::export`]. The error does not quote a verifier.
    pub fn import(verifiers: &[String]) -> Result<Self, InvalidVerifier> {
        let parse = |text: &str| {
            let parts: Vec<&str> = text.splitn(5, ['$', ':']).collect();
            let [name, iterations, salt, stored, server] = parts.as_slice() else { return None };
            let mechanism =
                Mechanism::ALL.into_iter().find(|mechanism| mechanism.name() == *name)?;
            let [salt, stored, server] =
                [salt, stored, server].map(|text| BASE64.decode(text).ok());
            let iterations = iterations.parse().ok()?;
            let salt = salt?;
            let stored_key = stored?;
            let server_key = server?;
            let key_bytes = mechanism.hash(b"").len();
            let is_valid = text.len() <= MESSAGE_BYTES_MAX
                && (ITERATIONS..=ITERATIONS_MAX).contains(&iterations)
                && [stored_key.len(), server_key.len()] == [key_bytes; 2];
            is_valid.then_some((mechanism, Verifier { iterations, salt, stored_key, server_key }))
        };
        let mut password = Self::default();
        for text in verifiers {
            let (mechanism, verifier) = parse(text).ok_or(InvalidVerifier)?;
            password.set(mechanism, Some(verifier));
        }
        Ok(password)
    }

    /// Returns whether no verifier is set.
    pub fn is_empty(&self) -> bool {
        self.sha_256.is_none() && self.sha_512.is_none()
    }
}

/// A text is not an exported verifier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a verifier of the form SCRAM-SHA-256$ITERATIONS:SALT$STOREDKEY:SERVERKEY with \
     {ITERATIONS} to {ITERATIONS_MAX} iterations"
)]
pub struct InvalidVerifier;

/// The SCRAM `client-first-message`, which starts an exchange.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstMessage {
    /// The name of the user to authenticate.
    pub name: String,
    /// The GS2 header as sent, which declares that channel binding is not used.
    header: String,
    /// The message as sent, without the GS2 header.
    bare: String,
    nonce: String,
}

impl FirstMessage {
    /// Parses the message. Returns `None` if it is malformed or requests an unsupported feature.
    pub fn read(message: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(message).ok()?;
        if text.len() > MESSAGE_BYTES_MAX {
            return None;
        }
        let (binding, rest) = text.split_once(',')?;
        let (authzid, bare) = rest.split_once(',')?;
        let mut fields = bare.split(',');
        let name = unescape_name(fields.next()?.strip_prefix("n=")?)?;
        let nonce = fields.next()?.strip_prefix("r=")?;
        // Acting as another user and authenticating with a delegation token are not supported.
        let is_same_user = authzid.is_empty()
            || authzid.strip_prefix("a=").and_then(unescape_name).as_ref() == Some(&name);
        let has_no_token = fields.all(|field| !field.starts_with("tokenauth=true"));
        if binding != "n" || nonce.is_empty() || !is_same_user || !has_no_token {
            return None;
        }
        let header = format!("{binding},{authzid},");
        Some(Self { name, header, bare: bare.to_owned(), nonce: nonce.to_owned() })
    }
}

/// Unescapes a SCRAM user name, in which a comma is sent as `=2C` and an equals sign as `=3D`.
fn unescape_name(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (character, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (None, Some(rest)) => ('=', rest),
            (None, None) => return None,
        };
        text.push(character);
        text.push_str(rest);
    }
    Some(text)
}

/// A SCRAM exchange in progress.
#[derive(Debug)]
pub struct Exchange {
    mechanism: Mechanism,
    first: FirstMessage,
    nonce: String,
    challenge: String,
    verifier: Verifier,
}

impl Exchange {
    /// Starts an exchange from the client's first message and the user's verifier.
    pub fn begin(mechanism: Mechanism, first: FirstMessage, verifier: Verifier) -> Self {
        let server_nonce: [u8; SALT_BYTES] = rand::random();
        Self::with_nonce(mechanism, first, verifier, &BASE64.encode(server_nonce))
    }

    fn with_nonce(
        mechanism: Mechanism,
        first: FirstMessage,
        verifier: Verifier,
        server_nonce: &str,
    ) -> Self {
        let nonce = format!("{}{server_nonce}", first.nonce);
        let salt = BASE64.encode(&verifier.salt);
        let challenge = format!("r={nonce},s={salt},i={}", verifier.iterations);
        Self { mechanism, first, nonce, challenge, verifier }
    }

    /// Returns the challenge to send to the client.
    pub fn challenge(&self) -> &str {
        &self.challenge
    }

    /// Returns the user name that the client sent.
    pub fn name(&self) -> &str {
        &self.first.name
    }

    /// Verifies the client's final message. On success, returns the server's final message, which
    /// proves that the node has the user's verifier.
    ///
    /// Old versions of librdkafka send their client nonce twice. That is harmless on an encrypted
    /// connection, and is accepted only if `is_private` indicates one.
    pub fn finish(&self, message: &[u8], is_private: bool) -> Option<String> {
        let text = std::str::from_utf8(message).ok()?;
        let (without_proof, proof) = text.rsplit_once(",p=")?;
        let mut fields = without_proof.split(',');
        let binding = fields.next()?.strip_prefix("c=")?;
        let nonce = fields.next()?.strip_prefix("r=")?;
        let nonce_matches = nonce == self.nonce || (is_private && nonce.ends_with(&self.nonce));
        if !nonce_matches || BASE64.decode(binding).ok()? != self.first.header.as_bytes() {
            return None;
        }
        let auth_message = format!("{},{},{without_proof}", self.first.bare, self.challenge);
        let signature = self.mechanism.mac(&self.verifier.stored_key, auth_message.as_bytes());
        let proof = BASE64.decode(proof).ok().filter(|proof| proof.len() == signature.len())?;
        let client_key: Vec<u8> = proof.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let is_verified: bool =
            self.mechanism.hash(&client_key).ct_eq(&self.verifier.stored_key).into();
        let server_signature =
            self.mechanism.mac(&self.verifier.server_key, auth_message.as_bytes());
        is_verified.then(|| format!("v={}", BASE64.encode(server_signature)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exchange of RFC 7677, section 3.
    #[test]
    fn the_scram_exchange_matches_the_rfc_example() {
        let first = FirstMessage::read(b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO").unwrap();
        assert_eq!(first.name, "user");
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
        let salted = Mechanism::Sha256.salted_password("pencil", &salt, 4096);
        let verifier = Verifier::of_salted(Mechanism::Sha256, salt, 4096, &salted);
        assert!(verifier.verify(Mechanism::Sha256, "pencil"));
        assert!(!verifier.verify(Mechanism::Sha256, "Pencil"));
        let server_nonce = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let exchange = Exchange::with_nonce(Mechanism::Sha256, first, verifier, server_nonce);
        assert_eq!(
            exchange.challenge(),
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
        );
        let final_message = b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                     p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let response = exchange.finish(final_message, false);
        assert_eq!(response.as_deref(), Some("v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="));
        let mut tampered = final_message.to_vec();
        let index = tampered.len() - 5;
        tampered[index] ^= 1;
        assert_eq!(exchange.finish(&tampered, false), None);
    }

    #[test]
    fn a_client_first_message_with_unsupported_features_is_rejected() {
        let name = |text: &str| FirstMessage::read(text.as_bytes()).map(|first| first.name);
        assert_eq!(name("n,,n=a=2Cb=3Dc,r=x").as_deref(), Some("a,b=c"));
        assert_eq!(name("n,a=u,n=u,r=x").as_deref(), Some("u"));
        for invalid in [
            "",
            "n,,",
            "y,,n=u,r=x",
            "p=tls-unique,,n=u,r=x",
            "n,a=admin,n=u,r=x",
            "n,,n=u,r=",
            "n,,n=u=2c,r=x",
            "n,,n=u,r=x,tokenauth=true",
            "n,,m=1,n=u,r=x",
        ] {
            assert_eq!(name(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn a_repeated_client_nonce_is_accepted_only_on_a_private_connection() {
        let first = || FirstMessage::read(b"n,,n=u,r=abc").unwrap();
        let verifier = Verifier::of(Mechanism::Sha512, "secret");
        let exchange = Exchange::with_nonce(Mechanism::Sha512, first(), verifier.clone(), "def");
        let without_proof = "c=biws,r=abcabcdef";
        let salted = Mechanism::Sha512.salted_password("secret", &verifier.salt, ITERATIONS);
        let client_key = Mechanism::Sha512.mac(&salted, b"Client Key");
        let auth_message = format!("n=u,r=abc,{},{without_proof}", exchange.challenge());
        let signature = Mechanism::Sha512.mac(&verifier.stored_key, auth_message.as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let final_message = format!("{without_proof},p={}", BASE64.encode(proof));
        assert!(exchange.finish(final_message.as_bytes(), true).is_some());
        assert!(exchange.finish(final_message.as_bytes(), false).is_none());
    }

    #[test]
    fn an_unknown_user_gets_a_stable_salt_and_no_valid_password() {
        let decoy = || Verifier::decoy(Mechanism::Sha256, b"key", "eve");
        assert_eq!(decoy().salt, decoy().salt);
        assert!(!decoy().verify(Mechanism::Sha256, ""));
        assert_eq!(format!("{:?}", decoy()), "Verifier(***)");
    }
}
