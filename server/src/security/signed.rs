//! Signed tokens of another identity provider (JWT, RFC 7519), checked with its published keys (RFC 7517).
//!
//! Only signatures of public keys count, and only where the key is of the kind that the algorithm needs: a token cannot choose
//! how it is checked. Whatever is malformed is refused, never left out.

use super::user::UserName;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, EcdsaVerificationAlgorithm,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512,
    RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters,
    RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Deserialize;
use serde_json::{Map, Value};

/// The longest token.
const BYTES_MAX: usize = 16 << 10;
/// How much the clock of the provider may differ, in seconds.
const SKEW_MAX: i64 = 30;

/// What a token has to say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expected {
    /// Who signs: the claim `iss`.
    pub issuer: String,
    /// For whom: one of the claim `aud`.
    pub audience: String,
    /// The claim that has the name of the user.
    pub user_claim: String,
}

/// Who a token is of, and until when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signed {
    /// The user that the token was issued to.
    pub user: UserName,
    /// The last second in which it counts, from 1970 on.
    pub until: i64,
}

/// The published keys of a provider.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct KeySet {
    keys: Vec<Key>,
}

/// One key. Members that are not named here say nothing that counts.
#[derive(Debug, Clone, Deserialize)]
struct Key {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that have to be understood: none is.
    crit: Option<Value>,
}

/// Why a token does not count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invalid {
    /// It is signed with a key that is not among the known ones: there may be newer ones.
    UnknownKey,
    /// It never counts.
    Refused(String),
}

fn refuse<T>(why: impl Into<String>) -> Result<T, Invalid> {
    Err(Invalid::Refused(why.into()))
}

/// Checks a token at a second.
pub fn check(text: &str, keys: &KeySet, expected: &Expected, now: i64) -> Result<Signed, Invalid> {
    if text.len() > BYTES_MAX {
        return refuse(format!("it is longer than {BYTES_MAX} bytes"));
    }
    let mut parts = text.split('.');
    let (Some(header), Some(claims), Some(signature), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return refuse("it has not three parts");
    };
    let message = text.get(..header.len() + 1 + claims.len()).unwrap_or_default();
    let header: Header = decoded(header)?;
    if header.crit.is_some() {
        return refuse("it needs extensions");
    }
    let signature = bytes(signature)?;
    let mut of_name = keys.keys.iter().filter(|key| key.fits(&header)).peekable();
    if of_name.peek().is_none() {
        return Err(Invalid::UnknownKey);
    }
    if !of_name.any(|key| key.has_signed(&header.alg, message.as_bytes(), &signature)) {
        return refuse("the signature is wrong");
    }
    claimed(&decoded(claims)?, expected, now)
}

fn bytes(text: &str) -> Result<Vec<u8>, Invalid> {
    BASE64.decode(text).or_else(|error| refuse(error.to_string()))
}

fn decoded<T: for<'a> Deserialize<'a>>(text: &str) -> Result<T, Invalid> {
    serde_json::from_slice(&bytes(text)?).or_else(|error| refuse(error.to_string()))
}

/// Reads what a token says whose signature is right.
fn claimed(claims: &Map<String, Value>, expected: &Expected, now: i64) -> Result<Signed, Invalid> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    if text("iss") != Some(&expected.issuer) {
        return refuse("another issuer has signed it");
    }
    let is_for_us = match claims.get("aud") {
        Some(Value::String(audience)) => *audience == expected.audience,
        Some(Value::Array(all)) => all.iter().any(|it| it.as_str() == Some(&expected.audience)),
        Some(_) | None => false,
    };
    if !is_for_us {
        return refuse("it is for others");
    }
    let second = |name: &str| match claims.get(name) {
        None => Ok(None),
        // Fractions are allowed (RFC 7519, section 2).
        Some(value) => match value.as_i64().or_else(|| whole(value.as_f64()?)) {
            Some(second) => Ok(Some(second)),
            None => refuse(format!("{name} is no time")),
        },
    };
    let Some(until) = second("exp")? else { return refuse("it has no end") };
    if now > until.saturating_add(SKEW_MAX) {
        return refuse("it has ended");
    }
    if second("nbf")?.is_some_and(|from| now.saturating_add(SKEW_MAX) < from) {
        return refuse("it does not count yet");
    }
    let claim = &expected.user_claim;
    let Some(user) = text(claim) else { return refuse(format!("it has no {claim}")) };
    let user = UserName::new(user).or_else(|error| refuse(error.message))?;
    Ok(Signed { user, until })
}

/// The second that a time with a fraction is in.
fn whole(time: f64) -> Option<i64> {
    /// Beyond it a number is no time, and not every whole one can be told.
    const MOST: f64 = 9e15;
    let text = (time.abs() < MOST).then(|| format!("{:.0}", time.floor()))?;
    text.parse().ok()
}

impl Key {
    /// Whether a token may be signed with it.
    fn fits(&self, header: &Header) -> bool {
        let is_named = header.kid.is_none() || self.kid == header.kid;
        let signs = self.usage.as_deref().is_none_or(|usage| usage == "sig");
        is_named && signs && self.alg.as_ref().is_none_or(|alg| *alg == header.alg)
    }

    fn has_signed(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        let part = |text: &Option<String>| text.as_deref().and_then(|it| BASE64.decode(it).ok());
        let rsa = |parameters: &RsaParameters| {
            let (Some(n), Some(e)) = (part(&self.n), part(&self.e)) else { return false };
            let key = RsaPublicKeyComponents { n, e };
            self.kty == "RSA" && key.verify(parameters, message, signature).is_ok()
        };
        let curve = |algorithm: &'static EcdsaVerificationAlgorithm, name: &str, bytes: usize| {
            let (Some(x), Some(y)) = (part(&self.x), part(&self.y)) else { return false };
            // An uncompressed point (SEC 1, section 2.3.3).
            let point = [&[4][..], &x, &y].concat();
            self.kty == "EC"
                && self.crv.as_deref() == Some(name)
                && (x.len(), y.len()) == (bytes, bytes)
                && UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok()
        };
        match algorithm {
            "RS256" => rsa(&RSA_PKCS1_2048_8192_SHA256),
            "RS384" => rsa(&RSA_PKCS1_2048_8192_SHA384),
            "RS512" => rsa(&RSA_PKCS1_2048_8192_SHA512),
            "PS256" => rsa(&RSA_PSS_2048_8192_SHA256),
            "PS384" => rsa(&RSA_PSS_2048_8192_SHA384),
            "PS512" => rsa(&RSA_PSS_2048_8192_SHA512),
            "ES256" => curve(&ECDSA_P256_SHA256_FIXED, "P-256", 32),
            "ES384" => curve(&ECDSA_P384_SHA384_FIXED, "P-384", 48),
            "EdDSA" => {
                let key = part(&self.x).map(|x| UnparsedPublicKey::new(&ED25519, x));
                self.kty == "OKP"
                    && self.crv.as_deref() == Some("Ed25519")
                    && key.is_some_and(|key| key.verify(message, signature).is_ok())
            }
            // Among them `none`, and those whose key both sides know.
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ring::rand::SystemRandom;
    use ring::signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
    };
    use serde_json::json;

    const NOW: i64 = 1_700_000_000;

    fn expected() -> Expected {
        let text = |text: &str| text.to_owned();
        Expected {
            issuer: text("https://id.example"),
            audience: text("ottla"),
            user_claim: text("sub"),
        }
    }

    /// A provider with one key of each kind, and how it signs.
    struct Provider {
        curve: EcdsaKeyPair,
        edwards: Ed25519KeyPair,
    }

    impl Provider {
        fn new() -> Self {
            let random = SystemRandom::new();
            let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
            let curve = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
            let edwards = Ed25519KeyPair::generate_pkcs8(&random).unwrap();
            Self {
                curve: EcdsaKeyPair::from_pkcs8(algorithm, curve.as_ref(), &random).unwrap(),
                edwards: Ed25519KeyPair::from_pkcs8(edwards.as_ref()).unwrap(),
            }
        }

        fn keys(&self) -> KeySet {
            let point = self.curve.public_key().as_ref();
            let edwards = BASE64.encode(self.edwards.public_key());
            serde_json::from_value(json!({ "keys": [
                { "kty": "EC", "crv": "P-256", "kid": "e", "use": "sig",
                  "x": BASE64.encode(&point[1..33]), "y": BASE64.encode(&point[33..]) },
                { "kty": "OKP", "crv": "Ed25519", "kid": "o", "x": edwards, "alg": "EdDSA" },
            ] }))
            .unwrap()
        }

        fn sign(&self, header: &Value, claims: &Value) -> String {
            let part = |value: &Value| BASE64.encode(value.to_string());
            let message = format!("{}.{}", part(header), part(claims));
            let signature = if header["kid"] == "o" {
                self.edwards.sign(message.as_bytes()).as_ref().to_vec()
            } else {
                let signed = self.curve.sign(&SystemRandom::new(), message.as_bytes());
                signed.unwrap().as_ref().to_vec()
            };
            format!("{message}.{}", BASE64.encode(signature))
        }
    }

    fn claims() -> Value {
        json!({ "iss": "https://id.example", "aud": ["x", "ottla"], "sub": "alice", "exp": NOW + 60 })
    }

    #[test]
    fn a_token_counts_that_its_provider_signed_for_us() {
        let provider = Provider::new();
        let keys = provider.keys();
        for header in [json!({ "alg": "ES256", "kid": "e" }), json!({ "alg": "EdDSA", "kid": "o" })]
        {
            let signed =
                check(&provider.sign(&header, &claims()), &keys, &expected(), NOW).unwrap();
            assert_eq!((signed.user.as_str(), signed.until), ("alice", NOW + 60));
        }
    }

    #[test]
    fn whatever_else_a_token_says_it_does_not_count() {
        let provider = Provider::new();
        let (keys, right) = (provider.keys(), json!({ "alg": "ES256", "kid": "e" }));
        let refused = |header: &Value, claims: &Value| {
            check(&provider.sign(header, claims), &keys, &expected(), NOW).unwrap_err()
        };
        for header in [
            json!({ "alg": "none", "kid": "e" }),
            json!({ "alg": "HS256", "kid": "e" }),
            json!({ "alg": "ES384", "kid": "e" }),
            json!({ "alg": "RS256", "kid": "e" }),
            json!({ "alg": "ES256", "kid": "e", "crit": ["exp"] }),
        ] {
            assert!(matches!(refused(&header, &claims()), Invalid::Refused(_)), "{header}");
        }
        for unknown in
            [json!({ "alg": "ES256", "kid": "x" }), json!({ "alg": "ES256", "kid": "o" })]
        {
            assert_eq!(refused(&unknown, &claims()), Invalid::UnknownKey, "{unknown}");
        }
        for (claim, value) in [
            ("iss", json!("https://other.example")),
            ("aud", json!("others")),
            ("aud", Value::Null),
            ("exp", Value::Null),
            ("exp", json!("never")),
            ("exp", json!(NOW - SKEW_MAX - 1)),
            ("nbf", json!(NOW + SKEW_MAX + 1)),
            ("nbf", json!("soon")),
            ("sub", Value::Null),
            ("sub", json!("a:b")),
        ] {
            let mut claims = claims();
            claims[claim] = value;
            assert!(matches!(refused(&right, &claims), Invalid::Refused(_)), "{claims}");
        }
        let mut changed = provider.sign(&right, &claims());
        changed.replace_range(40..41, if &changed[40..41] == "A" { "B" } else { "A" });
        assert!(check(&changed, &keys, &expected(), NOW).is_err());
    }

    proptest! {
        #[test]
        fn no_text_is_a_token_by_chance(text in "([A-Za-z0-9_-]{0,40}\\.){0,4}[A-Za-z0-9_-]{0,40}") {
            prop_assert!(check(&text, &KeySet::default(), &expected(), NOW).is_err());
        }
    }
}
