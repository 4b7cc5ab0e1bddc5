//! The public keys of an identity provider (RFC 7517).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, PublicKeyUse};
use jsonwebtoken::{DecodingKey, Header};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

/// The members of a JWK that verification uses. The others are dropped, so that a malformed one
/// does not disable a key.
const USED_MEMBERS: [&str; 9] = ["kty", "kid", "use", "alg", "crv", "n", "e", "x", "y"];
/// The supported ECDSA curves, with the size of a coordinate in bytes.
const CURVES: [(EllipticCurve, usize); 2] = [(EllipticCurve::P256, 32), (EllipticCurve::P384, 48)];

/// The published keys of a provider (a JWK set).
///
/// Keys that are malformed, symmetric, of an unsupported type or not meant for signatures are
/// ignored (RFC 7517 section 5).
#[derive(Debug, Clone, Default, Deserialize)]
pub struct KeySet {
    #[serde(deserialize_with = "usable_keys")]
    keys: Vec<VerificationKey>,
}

/// A public key that can verify signatures.
#[derive(Debug, Clone)]
struct VerificationKey {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the provider restricts it.
    algorithm: Option<KeyAlgorithm>,
    key: DecodingKey,
}

impl KeySet {
    /// Returns the keys that may have signed a token with this header. A header without `kid`
    /// matches any key ID.
    pub(super) fn candidates(&self, header: &Header) -> impl Iterator<Item = &DecodingKey> {
        self.keys
            .iter()
            .filter(|key| header.kid.is_none() || key.id == header.kid)
            .filter(|key| key.algorithm.is_none_or(|algorithm| algorithm == header.alg.into()))
            .map(|key| &key.key)
    }
}

fn usable_keys<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<VerificationKey>, D::Error> {
    let entries = Vec::<Map<String, Value>>::deserialize(from)?;
    Ok(entries.into_iter().filter_map(VerificationKey::parse).collect())
}

impl VerificationKey {
    fn parse(mut members: Map<String, Value>) -> Option<Self> {
        members.retain(|name, _| USED_MEMBERS.contains(&name.as_str()));
        let Jwk { common, algorithm } = serde_json::from_value(Value::Object(members)).ok()?;
        if common.public_key_use.is_some_and(|usage| usage != PublicKeyUse::Signature) {
            return None;
        }
        Some(Self {
            id: common.key_id,
            algorithm: common.key_algorithm,
            key: public_key(&algorithm)?,
        })
    }
}

/// Converts the parameters of a JWK to a key.
///
/// `DecodingKey::from_jwk` is not suitable: it accepts symmetric keys, ignores the curve, and
/// requires the exact encodings of RFC 7518, whereas providers add Base64 padding or a sign byte,
/// or drop leading zeros.
fn public_key(parameters: &AlgorithmParameters) -> Option<DecodingKey> {
    if let AlgorithmParameters::RSA(key) = parameters {
        Some(DecodingKey::from_rsa_raw_components(&integer(&key.n)?, &integer(&key.e)?))
    } else if let AlgorithmParameters::EllipticCurve(key) = parameters {
        let (_, width) = CURVES.into_iter().find(|(curve, _)| *curve == key.curve)?;
        let x = coordinate(&key.x, width)?;
        let y = coordinate(&key.y, width)?;
        DecodingKey::from_ec_components(&x, &y).ok()
    } else if let AlgorithmParameters::OctetKeyPair(key) = parameters
        && key.curve == EllipticCurve::Ed25519
    {
        DecodingKey::from_ed_components(key.x.trim_end_matches('=')).ok()
    } else {
        None
    }
}

/// Decodes a big-endian integer, without its leading zeros.
fn integer(encoded: &str) -> Option<Vec<u8>> {
    let bytes = BASE64.decode(encoded.trim_end_matches('=')).ok()?;
    Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

/// Re-encodes a coordinate of a curve point with exactly `width` bytes.
fn coordinate(encoded: &str, width: usize) -> Option<String> {
    let digits = integer(encoded)?;
    Some(BASE64.encode([vec![0; width.checked_sub(digits.len())?], digits].concat()))
}
