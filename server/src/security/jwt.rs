//! Validates JWTs (RFC 7519) from an external identity provider against its published keys (RFC 7517).
//!
//! Only public-key signatures are accepted, and only with a key of the type that the algorithm requires, so a token
//! cannot choose how it is verified. Malformed input is rejected, never ignored.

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

/// The maximum length of a token, in bytes.
const BYTES_MAX: usize = 16 << 10;
/// The maximum clock skew between the provider and this node, in seconds.
const SKEW_MAX: i64 = 30;
/// The values of the `typ` header that an access token may have (RFC 7519 section 5.1, RFC 9068 section 2.1).
const ACCESS_TOKEN_TYPES: [&str; 3] = ["jwt", "at+jwt", "jose"];
/// The values of the `typ` claim by which Keycloak marks tokens that grant no access.
const OTHER_KEYCLOAK_TYPES: [&str; 3] = ["Refresh", "Offline", "Logout"];

/// The claims that a token must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expected {
    /// The required value of the `iss` claim.
    pub issuer: String,
    /// The value that the `aud` claim must contain.
    pub audience: String,
    /// The name of the claim that holds the user name.
    pub user_claim: String,
}

/// The user and expiry of a validated token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signed {
    /// The user that the token was issued to.
    pub user: UserName,
    /// The last second in which the token is valid, in seconds since the Unix epoch.
    pub until: i64,
}

/// The published keys of a provider (a JWK set).
#[derive(Debug, Clone, Default, Deserialize)]
pub struct KeySet {
    keys: Vec<JsonWebKey>,
}

/// A JSON Web Key. Members that are not listed here are ignored.
#[derive(Debug, Clone, Deserialize)]
struct JsonWebKey {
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
struct JwtHeader {
    alg: String,
    kid: Option<String>,
    typ: Option<String>,
    /// Critical extensions. None is supported, so a token with this header is rejected.
    crit: Option<Value>,
}

/// The reason why a token is not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invalid {
    /// No known key matches the token. The provider may have published newer keys.
    UnknownKey,
    /// The token is invalid for this reason, and refreshing the keys will not help.
    Refused(String),
}

fn refuse<T>(why: impl Into<String>) -> Result<T, Invalid> {
    Err(Invalid::Refused(why.into()))
}

/// Validates a token at time `now`, in seconds since the Unix epoch.
pub fn check(text: &str, keys: &KeySet, expected: &Expected, now: i64) -> Result<Signed, Invalid> {
    if text.len() > BYTES_MAX {
        return refuse(format!("it is longer than {BYTES_MAX} bytes"));
    }
    let mut parts = text.split('.');
    let (Some(header), Some(claims), Some(signature), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return refuse("it is not a JWT");
    };
    let message = text.get(..header.len() + 1 + claims.len()).unwrap_or_default();
    let header: JwtHeader = decoded(header)?;
    if header.crit.is_some() {
        return refuse("its crit header requires unsupported extensions");
    }
    if let Some(kind) = &header.typ {
        let media_type = kind.to_ascii_lowercase();
        if !ACCESS_TOKEN_TYPES.contains(&media_type.trim_start_matches("application/")) {
            return refuse("its typ header is not that of an access token (JWT or at+jwt)");
        }
    }
    let signature = bytes(signature)?;
    let mut of_name = keys.keys.iter().filter(|key| key.fits(&header)).peekable();
    if of_name.peek().is_none() {
        return Err(Invalid::UnknownKey);
    }
    if !of_name.any(|key| key.has_signed(&header.alg, message.as_bytes(), &signature)) {
        return refuse("its signature is invalid");
    }
    claimed(&decoded(claims)?, expected, now)
}

fn bytes(text: &str) -> Result<Vec<u8>, Invalid> {
    BASE64.decode(text).or_else(|error| refuse(error.to_string()))
}

fn decoded<T: for<'a> Deserialize<'a>>(text: &str) -> Result<T, Invalid> {
    serde_json::from_slice(&bytes(text)?).or_else(|error| refuse(error.to_string()))
}

/// Validates the claims of a token whose signature has been verified.
fn claimed(claims: &Map<String, Value>, expected: &Expected, now: i64) -> Result<Signed, Invalid> {
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    if text("iss") != Some(&expected.issuer) {
        return refuse(format!("its iss claim is not {:?}", expected.issuer));
    }
    // Logout tokens and other security events need no `typ` header, but they have `events` (RFC 8417).
    if claims.contains_key("events")
        || text("typ").is_some_and(|kind| OTHER_KEYCLOAK_TYPES.contains(&kind))
    {
        return refuse("it is not an access token");
    }
    let is_for_us = match claims.get("aud") {
        Some(Value::String(audience)) => *audience == expected.audience,
        Some(Value::Array(all)) => all.iter().any(|it| it.as_str() == Some(&expected.audience)),
        Some(_) | None => false,
    };
    if !is_for_us {
        return refuse(format!("its aud claim does not include {:?}", expected.audience));
    }
    let second = |name: &str| match claims.get(name) {
        None => Ok(None),
        // Fractions are allowed (RFC 7519, section 2).
        Some(value) => match value.as_i64().or_else(|| whole(value.as_f64()?)) {
            Some(second) => Ok(Some(second)),
            None => refuse(format!("its {name} claim is not a valid time")),
        },
    };
    let Some(expires) = second("exp")? else { return refuse("it has no exp claim") };
    // A token that is accepted only thanks to the clock skew allowance needs the same allowance for its session.
    let until = if now < expires { expires } else { expires.saturating_add(SKEW_MAX) };
    if now > until {
        return refuse("it has expired");
    }
    if second("nbf")?.is_some_and(|from| now.saturating_add(SKEW_MAX) < from) {
        return refuse("it is not valid yet");
    }
    let claim = &expected.user_claim;
    let Some(user) = text(claim) else { return refuse(format!("it has no {claim} claim")) };
    let user = UserName::external(user).or_else(|error| refuse(error.message))?;
    if user.is_anonymous() {
        return refuse(format!("the name {user} is reserved for unauthenticated clients"));
    }
    Ok(Signed { user, until })
}

/// Rounds a fractional time down to whole seconds.
fn whole(time: f64) -> Option<i64> {
    /// The largest accepted time. Above it, an `f64` cannot represent every integer.
    const MOST: f64 = 9e15;
    let text = (time.abs() < MOST).then(|| format!("{:.0}", time.floor()))?;
    text.parse().ok()
}

impl JsonWebKey {
    /// Returns whether this key may have signed a token with this header.
    fn fits(&self, header: &JwtHeader) -> bool {
        let is_named = header.kid.is_none() || self.kid == header.kid;
        let signs = self.usage.as_deref().is_none_or(|usage| usage == "sig");
        is_named && signs && self.alg.as_ref().is_none_or(|alg| *alg == header.alg)
    }

    fn has_signed(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        let part =
            |text: &Option<String>| BASE64.decode(text.as_deref()?.trim_end_matches('=')).ok();
        // RFC 7518 fixes the length of each number, but providers add a sign byte or drop leading zeros.
        let number = |text: &Option<String>| {
            Some(part(text)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>())
        };
        let rsa = |parameters: &RsaParameters| {
            let (Some(n), Some(e)) = (number(&self.n), number(&self.e)) else { return false };
            let key = RsaPublicKeyComponents { n, e };
            self.kty == "RSA" && key.verify(parameters, message, signature).is_ok()
        };
        let curve = |algorithm: &'static EcdsaVerificationAlgorithm, name: &str, bytes: usize| {
            let coordinate = |text: &Option<String>| {
                let digits = number(text)?;
                Some([vec![0; bytes.checked_sub(digits.len())?], digits].concat())
            };
            let (Some(x), Some(y)) = (coordinate(&self.x), coordinate(&self.y)) else {
                return false;
            };
            // An uncompressed point (SEC 1, section 2.3.3).
            let point = [&[4][..], &x, &y].concat();
            self.kty == "EC"
                && self.crv.as_deref() == Some(name)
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
            // This includes `none` and the symmetric algorithms.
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

    /// A test identity provider with an ECDSA key and an Ed25519 key.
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
    fn a_token_signed_by_the_provider_for_our_audience_is_accepted() {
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
    fn access_token_types_and_padded_keys_are_accepted() {
        let provider = Provider::new();
        let mut keys = provider.keys();
        let x = BASE64.decode(keys.keys[0].x.as_ref().unwrap()).unwrap();
        keys.keys[0].x = Some(BASE64.encode([&[0][..], &x].concat()));
        keys.keys[0].y.as_mut().unwrap().push('=');
        for kind in ["JWT", "at+jwt", "application/at+JWT"] {
            let token = provider.sign(&json!({ "alg": "ES256", "typ": kind }), &claims());
            assert!(check(&token, &keys, &expected(), NOW).is_ok(), "{kind}");
        }
    }

    #[test]
    fn a_token_within_the_allowed_clock_skew_gets_a_session() {
        let provider = Provider::new();
        let token = provider.sign(&json!({ "alg": "ES256" }), &claims());
        let until = |now| check(&token, &provider.keys(), &expected(), now).unwrap().until;
        assert_eq!([until(NOW + 59), until(NOW + 70)], [NOW + 60, NOW + 60 + SKEW_MAX]);
    }

    #[test]
    fn a_token_with_an_invalid_header_or_claims_is_rejected() {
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
            json!({ "alg": "ES256", "kid": "e", "typ": "logout+jwt" }),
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
            ("sub", json!("a\nb")),
            ("sub", json!("ANONYMOUS")),
            ("typ", json!("Refresh")),
            ("events", json!({})),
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
        fn arbitrary_text_is_never_a_valid_token(text in "([A-Za-z0-9_-]{0,40}\\.){0,4}[A-Za-z0-9_-]{0,40}") {
            prop_assert!(check(&text, &KeySet::default(), &expected(), NOW).is_err());
        }
    }
}
