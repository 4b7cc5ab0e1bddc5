//! Gets access tokens with the client credentials grant (RFC 6749 §4.4), for `OAUTHBEARER` (RFC
//! 7628).
//!
//! Errors show only the origin of the endpoint, the status and a standard error code. The rest of
//! the URL and of the response may contain secrets.

use crate::{Error, ErrorKind};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{StatusCode, Url};
use rustls::ClientConfig;
use serde_json::Value;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The maximum size of a response of the token endpoint.
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// The assumed lifetime of a token that does not state one.
const LIFETIME_DEFAULT: Duration = Duration::from_mins(1);
/// The error codes of RFC 6749 §5.2.
const ERROR_CODES: &[&str] = &[
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

pub(crate) struct ClientCredentials {
    pub(crate) endpoint: Url,
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) scope: Option<String>,
    /// The `name=value` pairs that the broker gets with the token (KIP-342).
    pub(crate) extensions: Vec<String>,
}

/// A token endpoint, and the token that all connections share.
pub(crate) struct TokenSource {
    credentials: ClientCredentials,
    http: reqwest::Client,
    /// Stays locked during a request, so that many new connections cause only one.
    cached: Mutex<Option<Token>>,
}

struct Token {
    value: String,
    requested_at: Instant,
    lifetime: Duration,
}

impl TokenSource {
    pub(crate) fn new(credentials: ClientCredentials, tls: ClientConfig) -> Result<Self, Error> {
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .redirect(reqwest::redirect::Policy::none())
            // The timeout is divided among the host's addresses, so that a silent one leaves time
            // for the others.
            .connect_timeout(crate::transport::CONNECT_TIMEOUT_MAX)
            .pool_max_idle_per_host(0)
            .build()
            .map_err(|error| Error::config(format!("cannot set up the OAuth client: {error}")))?;
        Ok(Self { credentials, http, cached: Mutex::default() })
    }

    /// Returns the first SASL message, with a current token.
    pub(super) async fn message(&self, timeout: Duration) -> Result<String, Error> {
        let timed_out =
            || Error::new(ErrorKind::Unavailable, format!("no response in {timeout:?}"));
        let result = tokio::time::timeout(timeout, self.token()).await;
        let token = result.unwrap_or_else(|_| Err(timed_out())).map_err(|error| {
            let origin = self.credentials.endpoint.origin().ascii_serialization();
            error.about(format!("cannot get an OAuth token from {origin}"))
        })?;
        let mut pairs = vec![format!("auth=Bearer {token}")];
        pairs.extend_from_slice(&self.credentials.extensions);
        Ok(format!("n,,\x01{}\x01\x01", pairs.join("\x01")))
    }

    /// Discards the token after a broker has rejected it.
    pub(super) async fn forget(&self) {
        *self.cached.lock().await = None;
    }

    async fn token(&self) -> Result<String, Error> {
        let mut cached = self.cached.lock().await;
        let token = match cached.take() {
            Some(token) if token.requested_at.elapsed() < super::usable(token.lifetime) => token,
            _ => self.request().await?,
        };
        Ok(cached.insert(token).value.clone())
    }

    async fn request(&self) -> Result<Token, Error> {
        let ClientCredentials { endpoint, id, secret, scope, .. } = &self.credentials;
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .extend_pairs(scope.iter().map(|scope| ("scope", scope)))
            .finish();
        let requested_at = Instant::now();
        let request = self
            .http
            .post(endpoint.clone())
            .basic_auth(id, Some(secret))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(form);
        let mut response = request.send().await.map_err(request_failed)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(request_failed)? {
            if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
                let limit = RESPONSE_BYTES_MAX >> 10;
                let message = format!("the response exceeds the limit of {limit} KiB");
                return Err(Error::new(ErrorKind::Protocol, message));
            }
            body.extend_from_slice(&chunk);
        }
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        if !response.status().is_success() {
            return Err(refusal(response.status(), &body));
        }
        let value = body
            .get("access_token")
            .and_then(Value::as_str)
            .filter(|token| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()))
            .ok_or_else(|| {
                Error::new(ErrorKind::Protocol, "the response has no valid access_token")
                    .with_hint("check sasl.oauthbearer.token.endpoint.url")
            })?;
        let seconds = stated_lifetime(&body).into_iter().chain(jwt_lifetime(value)).min();
        let lifetime = seconds.map_or(LIFETIME_DEFAULT, Duration::from_secs);
        Ok(Token { value: value.to_owned(), requested_at, lifetime })
    }
}

/// Returns `expires_in`, which some providers send as a string.
fn stated_lifetime(response: &Value) -> Option<u64> {
    let seconds = response.get("expires_in")?;
    seconds.as_u64().or_else(|| seconds.as_str()?.parse().ok())
}

/// Returns the seconds from the issue of a JWT to its expiry, which do not depend on this machine's
/// clock.
fn jwt_lifetime(token: &str) -> Option<u64> {
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    claims.get("exp")?.as_u64()?.checked_sub(claims.get("iat")?.as_u64()?)
}

fn refusal(status: StatusCode, body: &Value) -> Error {
    let code = body.get("error").and_then(Value::as_str).filter(|code| ERROR_CODES.contains(code));
    let code = code.map_or_default(|code| format!(" ({code})"));
    let message = format!("the endpoint responded with {status}{code}");
    match status.as_u16() {
        400 | 401 | 403 => Error::new(ErrorKind::Authentication, message)
            .with_hint("check the client id, the client secret and the scope"),
        408 | 429 | 500.. => Error::new(ErrorKind::Unavailable, message),
        _ => Error::config(message)
            .with_hint("check sasl.oauthbearer.token.endpoint.url; redirects are not followed"),
    }
}

fn request_failed(error: reqwest::Error) -> Error {
    let error = error.without_url();
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    Error::new(ErrorKind::Unavailable, cause.to_string()).with_hint(
        "check sasl.oauthbearer.token.endpoint.url; for a private CA, set https.ca.location",
    )
}
