//! The identity provider whose signed tokens are taken (`OpenID` Connect Discovery 1.0): its published keys, fetched again each
//! hour, and at once when a token names one that is not known. While it cannot be reached the last ones count.

use crate::security::signed::{self, Expected, Invalid, KeySet, Signed};
use crate::security::tls::https_client;
use jiff::Timestamp;
use parking_lot::RwLock;
use reqwest::{Client, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// How old the keys become.
const FETCH_EVERY: Duration = Duration::from_hours(1);
/// Between two fetches because of unknown keys: anybody can name one.
const FETCH_AGAIN_AFTER: Duration = Duration::from_secs(10);
/// How long the provider may take.
const PATIENCE: Duration = Duration::from_secs(10);
/// The longest answer that is taken.
const BYTES_MAX: usize = 1 << 20;

/// The provider, and what it has published.
#[derive(Clone)]
pub(super) struct Provider {
    expected: Expected,
    http: Client,
    keys: Arc<RwLock<KeySet>>,
    /// When they were asked for last.
    asked: Arc<Mutex<Option<Instant>>>,
}

/// What a provider says of itself, as far as it is needed.
#[derive(Deserialize)]
struct Description {
    issuer: String,
    jwks_uri: String,
}

/// Whether what comes from there is what the provider sent: it came encrypted, or from this machine.
pub(crate) fn is_private(address: &str) -> bool {
    let Ok(url) = Url::parse(address) else { return false };
    let is_here = ["localhost", "127.0.0.1", "[::1]"].contains(&url.host_str().unwrap_or_default());
    url.scheme() == "https" || (url.scheme() == "http" && is_here)
}

impl Provider {
    pub(super) fn new(expected: Expected) -> Self {
        let http = https_client(PATIENCE);
        Self { expected, http, keys: Arc::default(), asked: Arc::default() }
    }

    /// Who a token is of.
    pub(super) async fn check(&self, token: &str) -> Result<Signed, String> {
        let check = || {
            let now = Timestamp::now().as_second();
            signed::check(token, &self.keys.read(), &self.expected, now)
        };
        let checked = match check() {
            Err(Invalid::UnknownKey) if self.fetch_if_due().await => check(),
            checked => checked,
        };
        checked.map_err(|invalid| match invalid {
            Invalid::UnknownKey => "it is signed with an unknown key".to_owned(),
            Invalid::Refused(why) => why,
        })
    }

    /// Whether the keys are new now.
    async fn fetch_if_due(&self) -> bool {
        let before = Instant::now();
        let mut asked = self.asked.lock().await;
        // Somebody else has asked meanwhile.
        if asked.is_some_and(|asked| asked >= before) {
            return true;
        }
        if asked.is_some_and(|asked| asked.elapsed() < FETCH_AGAIN_AFTER) {
            return false;
        }
        *asked = Some(Instant::now());
        match self.fetch().await {
            Ok(keys) => {
                *self.keys.write() = keys;
                true
            }
            Err(why) => {
                let issuer = &self.expected.issuer;
                tracing::warn!(
                    "the keys of the identity provider {issuer} stay as they were: {why}"
                );
                false
            }
        }
    }

    async fn fetch(&self) -> Result<KeySet, String> {
        let issuer = &self.expected.issuer;
        let place = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let description: Description = self.get(&place).await?;
        if description.issuer != *issuer {
            return Err(format!("it calls itself {:?}", description.issuer));
        }
        if !is_private(&description.jwks_uri) {
            return Err(format!("its keys are at {:?}, which is not https", description.jwks_uri));
        }
        self.get(&description.jwks_uri).await
    }

    async fn get<T: DeserializeOwned>(&self, address: &str) -> Result<T, String> {
        let wrong = |error: reqwest::Error| format!("{address}: {}", error.without_url());
        let answer = self.http.get(address).send().await.map_err(wrong)?;
        let mut answer = answer.error_for_status().map_err(wrong)?;
        let mut body = Vec::new();
        while let Some(part) = answer.chunk().await.map_err(wrong)? {
            body.extend_from_slice(&part);
            if body.len() > BYTES_MAX {
                return Err(format!("{address}: more than {BYTES_MAX} bytes"));
            }
        }
        serde_json::from_slice(&body).map_err(|error| format!("{address}: {error}"))
    }

    /// Fetches the keys again and again. Runs as long as the broker.
    pub(super) async fn keep_fresh(self) {
        let mut rounds = interval(FETCH_EVERY);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            self.fetch_if_due().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_is_reached_where_nobody_else_answers() {
        for address in ["https://id.example/a", "http://127.0.0.1:8/", "http://localhost/x"] {
            assert!(is_private(address), "{address}");
        }
        for address in ["http://id.example", "ftp://localhost", "id.example", ""] {
            assert!(!is_private(address), "{address}");
        }
    }
}
