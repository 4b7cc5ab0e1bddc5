//! The identity provider whose signed tokens are accepted (`OpenID` Connect Discovery 1.0). Its
//! published keys are refreshed every hour, and immediately when a token names an unknown key.
//! While the provider is unreachable, the last fetched keys stay valid.

use jiff::Timestamp;
use parking_lot::RwLock;
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use server_core::error::with_causes;
use server_core::security::jwt::{self, ExpectedClaims, InvalidToken, KeySet, VerifiedToken};
use server_core::security::tls::{NoRootCertificates, client_for};
use server_core::tasks::blocking;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

/// The interval between key refreshes.
const REFRESH_INTERVAL: Duration = Duration::from_hours(1);
/// The interval between refreshes while the provider is unavailable.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The least time between two fetches that unknown keys trigger, because any client can name an
/// unknown key.
const UNKNOWN_KEY_COOLDOWN: Duration = Duration::from_secs(10);
/// The least time between a failed fetch and one that a login triggers. The login waits for it.
const LOGIN_RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The timeout for a request to the provider.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a response from the provider.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// An identity provider and its published keys.
#[derive(Clone)]
pub(super) struct Provider {
    expected: ExpectedClaims,
    keys: Arc<RwLock<KeySet>>,
    /// Locked during a fetch, so that concurrent logins share one.
    fetches: Arc<Mutex<KeyFetchAttempts>>,
}

/// The recent attempts to fetch the keys.
#[derive(Default)]
struct KeyFetchAttempts {
    /// When the last fetch ended.
    finished_at: Option<Instant>,
    /// Why the last fetch failed, if it did.
    failure: Option<String>,
    /// When a token with an unknown key last triggered a fetch.
    triggered_at: Option<Instant>,
}

/// Why a token was not accepted.
pub(super) enum TokenError {
    /// The token is invalid, for this reason.
    Invalid(String),
    /// The token's key is unknown and the provider is unavailable, so the token may be valid.
    ProviderUnavailable,
}

/// An error in fetching the provider's signing keys.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    NoRoots(#[from] NoRootCertificates),
    #[error(transparent)]
    Interrupted(#[from] tokio::task::JoinError),
    #[error("{address}: {}", with_causes(.cause))]
    Request { address: String, cause: reqwest::Error },
    #[error("{address}: more than {RESPONSE_BYTES_MAX} bytes")]
    TooLarge { address: String },
    #[error("{address}: {cause}")]
    Malformed { address: String, cause: serde_json::Error },
    #[error("its discovery document names the issuer {0:?}")]
    OtherIssuer(String),
    #[error("its jwks_uri {0:?} is not https")]
    InsecureKeys(String),
}

/// The required fields of the provider's discovery document.
#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
}

/// Returns whether responses from `address` can be trusted: it uses HTTPS, or HTTP on the loopback
/// interface.
pub fn is_secure_url(address: &str) -> bool {
    let Ok(url) = Url::parse(address) else { return false };
    let is_loopback =
        ["localhost", "127.0.0.1", "[::1]"].contains(&url.host_str().unwrap_or_default());
    url.scheme() == "https" || (url.scheme() == "http" && is_loopback)
}

impl Provider {
    pub(super) fn new(expected: ExpectedClaims) -> Self {
        Self { expected, keys: Arc::default(), fetches: Arc::default() }
    }

    /// Verifies a token, and fetches the keys again if it names an unknown one.
    pub(super) async fn check(&self, token: &str) -> Result<VerifiedToken, TokenError> {
        let check = || {
            let now = Timestamp::now().as_second();
            jwt::check(token, &self.keys.read(), &self.expected, now)
        };
        let mut result = check();
        if result == Err(InvalidToken::UnknownKey) {
            self.refresh_for_login().await?;
            result = check();
        }
        result.map_err(|invalid| match invalid {
            InvalidToken::UnknownKey => {
                TokenError::Invalid("it is signed with an unknown key".into())
            }
            InvalidToken::Refused(reason) => TokenError::Invalid(reason),
        })
    }

    /// Fetches the keys if the rate limits allow it. Fails if the latest fetch failed.
    async fn refresh_for_login(&self) -> Result<(), TokenError> {
        let started_at = Instant::now();
        let mut fetches = self.fetches.lock().await;
        match fetches.finished_at {
            // A fetch ended while this login waited for the lock.
            Some(finished_at) if finished_at >= started_at => {}
            Some(finished_at) if fetches.failure.is_some() => {
                sleep_until(finished_at + LOGIN_RETRY_BACKOFF).await;
                self.refresh(&mut fetches).await;
            }
            _ if fetches.triggered_at.is_some_and(|at| at.elapsed() < UNKNOWN_KEY_COOLDOWN) => {}
            _ => {
                fetches.triggered_at = Some(Instant::now());
                self.refresh(&mut fetches).await;
            }
        }
        if fetches.failure.is_some() { Err(TokenError::ProviderUnavailable) } else { Ok(()) }
    }

    async fn refresh(&self, fetches: &mut KeyFetchAttempts) {
        let failure = self.fetch().await.map(|keys| *self.keys.write() = keys).err();
        let failure = failure.map(|error| error.to_string());
        let issuer = &self.expected.issuer;
        match &failure {
            _ if failure == fetches.failure => {}
            Some(reason) => {
                tracing::warn!("cannot fetch the keys of the identity provider {issuer}: {reason}");
            }
            None => tracing::info!("fetched the keys of the identity provider {issuer}"),
        }
        (fetches.finished_at, fetches.failure) = (Some(Instant::now()), failure);
    }

    async fn fetch(&self) -> Result<KeySet, FetchError> {
        let issuer = &self.expected.issuer;
        let discovery_url =
            format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let discovery: DiscoveryDocument = self.get(&discovery_url).await?;
        if discovery.issuer != *issuer {
            return Err(FetchError::OtherIssuer(discovery.issuer));
        }
        if !is_secure_url(&discovery.jwks_uri) {
            return Err(FetchError::InsecureKeys(discovery.jwks_uri));
        }
        self.get(&discovery.jwks_uri).await
    }

    async fn get<T: DeserializeOwned>(&self, address: &str) -> Result<T, FetchError> {
        let failed = |error: reqwest::Error| FetchError::Request {
            address: address.to_owned(),
            cause: error.without_url(),
        };
        // Fetches are rare, and a new client picks up root certificates that were installed since
        // the last one.
        let url = address.to_owned();
        let http = blocking(move || client_for(&url, REQUEST_TIMEOUT)).await??;
        let response = http.get(address).send().await.map_err(failed)?;
        let mut response = response.error_for_status().map_err(failed)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            body.extend_from_slice(&chunk);
            if body.len() > RESPONSE_BYTES_MAX {
                return Err(FetchError::TooLarge { address: address.to_owned() });
            }
        }
        serde_json::from_slice(&body)
            .map_err(|cause| FetchError::Malformed { address: address.to_owned(), cause })
    }

    /// Refreshes the keys periodically for the lifetime of the broker.
    pub(super) async fn refresh_periodically(self) {
        loop {
            let mut fetches = self.fetches.lock().await;
            self.refresh(&mut fetches).await;
            let interval =
                if fetches.failure.is_some() { RETRY_INTERVAL } else { REFRESH_INTERVAL };
            drop(fetches);
            sleep(interval).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provider_url_must_be_https_or_loopback() {
        for address in ["https://id.example/a", "http://127.0.0.1:8/", "http://localhost/x"] {
            assert!(is_secure_url(address), "{address}");
        }
        for address in ["http://id.example", "ftp://localhost", "id.example", ""] {
            assert!(!is_secure_url(address), "{address}");
        }
    }
}
