//! Validates JWTs (RFC 7519) from an external identity provider against its published keys (RFC
//! 7517).
//!
//! `jsonwebtoken` parses a token and verifies its signature, issuer and audience. This module adds
//! the rules for access tokens, and checks `exp` and `nbf` itself because the library can only read
//! the system clock.
//!
//! Only public-key signatures are accepted, and only with a key of the type that the algorithm
//! requires, so a token cannot choose how it is verified. A malformed token is rejected.

mod keys;
mod signatures;

use super::user::UserName;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use serde_json::{Map, Value};

pub use keys::KeySet;

/// The maximum length of a token, in bytes.
const BYTES_MAX: usize = 16 << 10;
/// The maximum clock skew between the provider and this node, in seconds.
const SKEW_MAX: i64 = 30;
/// The values of the `typ` header that an access token may have (RFC 7519 section 5.1, RFC 9068
/// section 2.1).
const ACCESS_TOKEN_TYPES: [&str; 3] = ["jwt", "at+jwt", "jose"];
/// The values of the `typ` claim by which Keycloak marks tokens that grant no access.
const OTHER_KEYCLOAK_TYPES: [&str; 7] = [
    "ID",
    "Serialized-ID",
    "Refresh",
    "Offline",
    "Logout",
    "InitialAccessToken",
    "RegistrationAccessToken",
];

type Claims = Map<String, Value>;

/// The claims that a token must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpectedClaims {
    /// The required value of the `iss` claim.
    pub issuer: String,
    /// The value that the `aud` claim must contain.
    pub audience: String,
    /// The name of the claim that holds the user name.
    pub user_claim: String,
}

/// The user and expiry of a validated token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifiedToken {
    /// The user that the token was issued to.
    pub user: UserName,
    /// The last second in which the token is valid, in seconds since the Unix epoch.
    pub until: i64,
}

/// The reason why a token is not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InvalidToken {
    /// No known key matches the token. The provider may have published newer keys.
    UnknownKey,
    /// The token is invalid for this reason, and refreshing the keys will not help.
    Refused(String),
}

fn reject<T>(reason: impl Into<String>) -> Result<T, InvalidToken> {
    Err(InvalidToken::Refused(reason.into()))
}

/// Validates a token at time `now`, in seconds since the Unix epoch.
pub fn check(
    text: &str,
    keys: &KeySet,
    expected: &ExpectedClaims,
    now: i64,
) -> Result<VerifiedToken, InvalidToken> {
    let header = access_token_header(text)?;
    let claims = verify(text, &header, keys, expected)?;
    let string = |name: &str| claims.get(name).and_then(Value::as_str);
    // The library also accepts an array of issuers, which RFC 7519 section 4.1.1 does not allow.
    if string("iss").is_none() {
        return Err(wrong_issuer(expected));
    }
    check_purpose(&claims)?;
    let until = valid_until(&claims, now)?;
    let claim = &expected.user_claim;
    let Some(user) = string(claim) else { return reject(format!("it has no {claim} claim")) };
    let user = UserName::external(user).or_else(|error| reject(error.message))?;
    if user.is_anonymous() {
        return reject(format!("the name {user} is reserved for unauthenticated clients"));
    }
    Ok(VerifiedToken { user, until })
}

/// Rejects a token whose claims say that it is not an access token. An ID token has its client as
/// the audience, so the check of `aud` alone would accept it from a client that is named like the
/// audience.
fn check_purpose(claims: &Claims) -> Result<(), InvalidToken> {
    // Logout tokens and other security events need no `typ` header, but they have `events` (RFC
    // 8417).
    if claims.contains_key("events") {
        return reject("it is not an access token");
    }
    // Amazon Cognito uses `token_use`.
    for (claim, others) in [("typ", &OTHER_KEYCLOAK_TYPES[..]), ("token_use", &["id"])] {
        let kind = claims.get(claim).and_then(Value::as_str).unwrap_or_default();
        if others.iter().any(|other| other.eq_ignore_ascii_case(kind)) {
            return reject(format!("it is not an access token: its {claim} claim is {kind}"));
        }
    }
    Ok(())
}

/// Parses the header of a token, and checks that it describes an access token with a public-key
/// signature.
fn access_token_header(token: &str) -> Result<Header, InvalidToken> {
    if token.len() > BYTES_MAX {
        return reject(format!("it is longer than {BYTES_MAX} bytes"));
    }
    if token.split('.').count() != 3 {
        return reject("it is not a JWT");
    }
    // The library's error would list the HMAC algorithms among the expected ones.
    let Ok(header) = jsonwebtoken::decode_header(token) else {
        return reject("its header is malformed or names an unsupported algorithm");
    };
    if header.alg.family() == AlgorithmFamily::Hmac {
        return reject(format!("its algorithm {:?} is not a public-key algorithm", header.alg));
    }
    if header.crit.is_some() {
        return reject("its crit header requires unsupported extensions");
    }
    if let Some(kind) = &header.typ {
        let media_type = kind.to_ascii_lowercase();
        if !ACCESS_TOKEN_TYPES.contains(&media_type.trim_start_matches("application/")) {
            return reject("its typ header is not that of an access token (JWT or at+jwt)");
        }
    }
    Ok(header)
}

/// Verifies the signature, issuer and audience of a token, and returns its claims.
fn verify(
    token: &str,
    header: &Header,
    keys: &KeySet,
    expected: &ExpectedClaims,
) -> Result<Claims, InvalidToken> {
    signatures::install();
    let mut validation = Validation::new(header.alg);
    validation.set_issuer(&[&expected.issuer]);
    validation.set_audience(&[&expected.audience]);
    // The library skips the check of a claim that is absent, unless the claim is required.
    validation.set_required_spec_claims(&["aud"]);
    validation.validate_exp = false;
    validation.validate_nbf = false;

    let mut failure = InvalidToken::UnknownKey;
    for key in keys.candidates(header) {
        let error = match jsonwebtoken::decode(token, key, &validation) {
            Ok(decoded) => return Ok(decoded.claims),
            Err(error) => error,
        };
        // After a signature mismatch or a key of another type, a later candidate may still verify
        // the token.
        if !matches!(error.kind(), ErrorKind::InvalidSignature | ErrorKind::InvalidKeyFormat) {
            return Err(rejection(&error, expected));
        }
        failure = InvalidToken::Refused("its signature is invalid".to_owned());
    }
    Err(failure)
}

/// Explains why the library rejected a token for a reason other than its signature.
fn rejection(error: &Error, expected: &ExpectedClaims) -> InvalidToken {
    let kind = error.kind();
    if matches!(kind, ErrorKind::InvalidIssuer)
        || matches!(kind, ErrorKind::InvalidClaimFormat(claim) if claim == "iss")
    {
        wrong_issuer(expected)
    } else if matches!(kind, ErrorKind::InvalidAudience | ErrorKind::MissingRequiredClaim(_)) {
        InvalidToken::Refused(format!("its aud claim does not include {:?}", expected.audience))
    } else {
        InvalidToken::Refused(format!("it is malformed: {error}"))
    }
}

fn wrong_issuer(expected: &ExpectedClaims) -> InvalidToken {
    InvalidToken::Refused(format!("its iss claim is not {:?}", expected.issuer))
}

/// Checks `exp` and `nbf` at time `now`, and returns the last second in which the token is valid.
fn valid_until(claims: &Claims, now: i64) -> Result<i64, InvalidToken> {
    let time_claim = |name: &str| match claims.get(name) {
        None => Ok(None),
        // Fractions are allowed (RFC 7519, section 2).
        Some(value) => match value.as_i64().or_else(|| whole_seconds(value.as_f64()?)) {
            Some(time_claim) => Ok(Some(time_claim)),
            None => reject(format!("its {name} claim is not a valid time")),
        },
    };
    let Some(expires) = time_claim("exp")? else { return reject("it has no exp claim") };
    // A token that is accepted only thanks to the clock skew allowance needs the same allowance for
    // its session.
    let until = if now < expires { expires } else { expires.saturating_add(SKEW_MAX) };
    if now > until {
        return reject("it has expired");
    }
    if time_claim("nbf")?.is_some_and(|not_before| now.saturating_add(SKEW_MAX) < not_before) {
        return reject("it is not valid yet");
    }
    Ok(until)
}

/// Rounds a fractional time down to whole seconds.
fn whole_seconds(time: f64) -> Option<i64> {
    /// The largest accepted time. Above it, an `f64` cannot represent every integer.
    const TIME_MAX: f64 = 9e15;
    let text = (time.abs() < TIME_MAX).then(|| format!("{:.0}", time.floor()))?;
    text.parse().ok()
}

#[cfg(test)]
mod tests;
