//! Tests of token validation.

use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use proptest::prelude::*;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _,
};
use serde_json::json;

const NOW: i64 = 1_700_000_000;

fn expected() -> ExpectedClaims {
    let text = |text: &str| text.to_owned();
    ExpectedClaims {
        issuer: text("https://id.example"),
        audience: text("ottla"),
        user_claim: text("sub"),
    }
}

/// A test identity provider with an ECDSA key and an Ed25519 key.
struct Provider {
    ecdsa: EcdsaKeyPair,
    ed25519: Ed25519KeyPair,
}

impl Provider {
    fn new() -> Self {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let ecdsa = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let ed25519 = Ed25519KeyPair::generate_pkcs8(&random).unwrap();
        Self {
            ecdsa: EcdsaKeyPair::from_pkcs8(algorithm, ecdsa.as_ref(), &random).unwrap(),
            ed25519: Ed25519KeyPair::from_pkcs8(ed25519.as_ref()).unwrap(),
        }
    }

    fn keys(&self) -> KeySet {
        key_set(self.jwks())
    }

    fn jwks(&self) -> Value {
        let point = self.ecdsa.public_key().as_ref();
        let edwards = BASE64.encode(self.ed25519.public_key());
        json!({ "keys": [
            { "kty": "EC", "crv": "P-256", "kid": "e", "use": "sig",
              "x": BASE64.encode(&point[1..33]), "y": BASE64.encode(&point[33..]) },
            { "kty": "OKP", "crv": "Ed25519", "kid": "o", "x": edwards, "alg": "EdDSA" },
        ] })
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let part = |value: &Value| BASE64.encode(value.to_string());
        let message = format!("{}.{}", part(header), part(claims));
        let signature = if header["kid"] == "o" {
            self.ed25519.sign(message.as_bytes()).as_ref().to_vec()
        } else {
            let signed = self.ecdsa.sign(&SystemRandom::new(), message.as_bytes());
            signed.unwrap().as_ref().to_vec()
        };
        format!("{message}.{}", BASE64.encode(signature))
    }
}

fn key_set(jwks: Value) -> KeySet {
    serde_json::from_value(jwks).unwrap()
}

fn reason(checked: Result<VerifiedToken, InvalidToken>) -> String {
    match checked {
        Err(InvalidToken::Refused(reason)) => reason,
        other => panic!("expected a rejection, got {other:?}"),
    }
}

fn claims() -> Value {
    json!({ "iss": "https://id.example", "aud": ["x", "ottla"], "sub": "alice", "exp": NOW + 60 })
}

#[test]
fn a_token_signed_by_the_provider_for_our_audience_is_accepted() {
    let provider = Provider::new();
    let keys = provider.keys();
    for header in [json!({ "alg": "ES256", "kid": "e" }), json!({ "alg": "EdDSA", "kid": "o" })] {
        let signed = check(&provider.sign(&header, &claims()), &keys, &expected(), NOW).unwrap();
        assert_eq!((signed.user.as_str(), signed.until), ("alice", NOW + 60));
    }
}

#[test]
fn an_id_token_for_a_client_that_is_named_like_the_audience_is_rejected() {
    let provider = Provider::new();
    let check_with = |claim: &str, kind: &str| {
        let mut claims = claims();
        claims[claim] = kind.into();
        let token = provider.sign(&json!({ "alg": "ES256", "typ": "JWT" }), &claims);
        check(&token, &provider.keys(), &expected(), NOW)
    };
    for (claim, kind) in [("typ", "ID"), ("typ", "Serialized-ID"), ("token_use", "id")] {
        let expected = format!("it is not an access token: its {claim} claim is {kind}");
        assert_eq!(reason(check_with(claim, kind)), expected);
    }
    assert!(check_with("typ", "Bearer").is_ok() && check_with("token_use", "access").is_ok());
}

#[test]
fn access_token_types_and_padded_keys_are_accepted() {
    let provider = Provider::new();
    let mut jwks = provider.jwks();
    let key = &mut jwks["keys"][0];
    let x = BASE64.decode(key["x"].as_str().unwrap()).unwrap();
    key["x"] = BASE64.encode([&[0][..], &x].concat()).into();
    key["y"] = format!("{}=", key["y"].as_str().unwrap()).into();
    let keys = key_set(jwks);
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
    let keys = provider.keys();
    let valid_header = json!({ "alg": "ES256", "kid": "e" });
    let rejection = |header: &Value, claims: &Value| {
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
        assert!(matches!(rejection(&header, &claims()), InvalidToken::Refused(_)), "{header}");
    }
    for unknown in [json!({ "alg": "ES256", "kid": "x" }), json!({ "alg": "ES256", "kid": "o" })] {
        assert_eq!(rejection(&unknown, &claims()), InvalidToken::UnknownKey, "{unknown}");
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
        assert!(matches!(rejection(&valid_header, &claims), InvalidToken::Refused(_)), "{claims}");
    }
    let mut tampered = provider.sign(&valid_header, &claims());
    tampered.replace_range(40..41, if &tampered[40..41] == "A" { "B" } else { "A" });
    assert!(check(&tampered, &keys, &expected(), NOW).is_err());
}

#[test]
fn a_rejection_names_the_claim_at_fault() {
    let provider = Provider::new();
    let keys = provider.keys();
    let header = json!({ "alg": "ES256" });
    let issuer = r#"its iss claim is not "https://id.example""#;
    let audience = r#"its aud claim does not include "ottla""#;
    for (claim, value, message) in [
        ("iss", None, issuer),
        ("iss", Some(json!("https://other.example")), issuer),
        ("iss", Some(json!(["https://id.example"])), issuer),
        ("iss", Some(json!(7)), issuer),
        ("aud", None, audience),
        ("aud", Some(json!([])), audience),
        ("aud", Some(json!(7)), audience),
        ("exp", None, "it has no exp claim"),
        ("exp", Some(json!("never")), "its exp claim is not a valid time"),
        ("exp", Some(json!(-1)), "it has expired"),
        ("exp", Some(json!(NOW - SKEW_MAX - 1)), "it has expired"),
        ("nbf", Some(json!(NOW + SKEW_MAX + 1)), "it is not valid yet"),
        ("nbf", Some(Value::Null), "its nbf claim is not a valid time"),
        ("sub", None, "it has no sub claim"),
    ] {
        let mut claims = claims();
        claims.as_object_mut().unwrap().remove(claim);
        if let Some(value) = value {
            claims[claim] = value;
        }
        let checked = check(&provider.sign(&header, &claims), &keys, &expected(), NOW);
        assert_eq!(reason(checked), message, "{claims}");
    }
}

#[test]
fn a_fractional_expiry_is_rounded_down() {
    let provider = Provider::new();
    let mut claims = claims();
    claims["exp"] = json!(1_700_000_060.9);
    let token = provider.sign(&json!({ "alg": "ES256" }), &claims);
    assert_eq!(check(&token, &provider.keys(), &expected(), NOW).unwrap().until, NOW + 60);
}

#[test]
fn the_critical_extension_that_the_library_supports_is_rejected() {
    let provider = Provider::new();
    let token = provider.sign(&json!({ "alg": "ES256", "crit": ["b64"], "b64": true }), &claims());
    let checked = check(&token, &provider.keys(), &expected(), NOW);
    assert_eq!(reason(checked), "its crit header requires unsupported extensions");
}

#[test]
fn a_token_without_a_key_id_is_verified_despite_unusable_and_other_keys() {
    let provider = Provider::new();
    let other = Provider::new();
    let mut own = provider.jwks()["keys"][0].clone();
    own["kid"] = Value::Null;
    own["x5c"] = json!("not an array");
    let keys = key_set(json!({ "keys": [
        {},
        { "kty": "AKP", "alg": "ML-DSA-44", "pub": "AA" },
        { "kty": "EC", "crv": "secp256k1", "x": "AA", "y": "AA" },
        { "kty": "RSA", "n": "!", "e": "AQAB" },
        { "kty": "RSA", "n": "AQAB", "e": "AQAB" },
        other.jwks()["keys"][0],
        own,
    ] }));
    let token = provider.sign(&json!({ "alg": "ES256" }), &claims());
    assert_eq!(check(&token, &keys, &expected(), NOW).unwrap().user.as_str(), "alice");
}

#[test]
fn a_key_for_encryption_or_on_another_curve_verifies_nothing() {
    let provider = Provider::new();
    for (index, member, value, header) in [
        (0, "use", "enc", json!({ "alg": "ES256", "kid": "e" })),
        (0, "crv", "P-384", json!({ "alg": "ES256", "kid": "e" })),
        (1, "crv", "P-256", json!({ "alg": "EdDSA", "kid": "o" })),
    ] {
        let mut jwks = provider.jwks();
        jwks["keys"][index][member] = value.into();
        let token = provider.sign(&header, &claims());
        assert!(check(&token, &key_set(jwks), &expected(), NOW).is_err(), "{member} {value}");
    }
}

#[test]
fn a_token_signed_with_a_published_symmetric_key_is_rejected() {
    let secret = [7; 32];
    let keys = key_set(json!({ "keys": [{ "kty": "oct", "k": BASE64.encode(secret) }] }));
    let parts = [json!({ "alg": "HS256" }), claims()].map(|part| BASE64.encode(part.to_string()));
    let message = parts.join(".");
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &secret);
    let token = format!("{message}.{}", BASE64.encode(ring::hmac::sign(&key, message.as_bytes())));
    let checked = check(&token, &keys, &expected(), NOW);
    assert_eq!(reason(checked), "its algorithm HS256 is not a public-key algorithm");
}

/// The tokens in `rsa_tokens.json` carry [`claims`] and were signed with OpenSSL, because `ring`
/// cannot generate RSA keys. Each modulus has a leading sign byte.
#[test]
fn every_rsa_algorithm_is_accepted_with_a_key_of_at_least_2048_bits() {
    let fixture: Value = serde_json::from_str(include_str!("rsa_tokens.json")).unwrap();
    let keys = key_set(fixture.clone());
    let checked = |name: &str| check(fixture[name].as_str().unwrap(), &keys, &expected(), NOW);
    for algorithm in ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"] {
        assert_eq!(checked(algorithm).unwrap().user.as_str(), "alice", "{algorithm}");
    }
    assert_eq!(reason(checked("RS256 with 1024 bits")), "its signature is invalid");
}

proptest! {
    #[test]
    fn arbitrary_text_is_never_a_valid_token(text in "([A-Za-z0-9_-]{0,40}\\.){0,4}[A-Za-z0-9_-]{0,40}") {
        prop_assert!(check(&text, &KeySet::default(), &expected(), NOW).is_err());
    }
}
