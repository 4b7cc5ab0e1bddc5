//! The four objects of the Kubernetes API that a pod uses, with its service account.

use super::refusal;
use cli::exit::Exit;
use cli::failure::Failure;
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, RequestBuilder, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt};
use tokio::time::{Instant, sleep};

/// The directory in which the kubelet provides the service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for which a start repeats its requests while the API is unavailable.
const OUTAGE_MAX: Duration = Duration::from_mins(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The maximum size of a response. The API server accepts no larger object.
const RESPONSE_BYTES_MAX: usize = 3 << 20;

/// The reason why a request gave no usable object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ApiError {
    /// The object, or a required part of it, does not exist.
    Missing(String),
    /// The service account, its token or its permission does not exist.
    Denied(String),
    /// Nothing is known about the object.
    Unavailable(String),
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(reason) => f.write_str(reason),
            Self::Denied(reason) => write!(f, "the Kubernetes API denies a request: {reason}"),
            Self::Unavailable(reason) => write!(f, "the Kubernetes API is unavailable: {reason}"),
        }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        match error {
            ApiError::Missing(_) | ApiError::Denied(_) => refusal(error.to_string()),
            ApiError::Unavailable(_) => Self::new(Exit::Unavailable, error.to_string()),
        }
    }
}

/// A series of failed attempts. The API server sheds load with 429, and expects a retry.
#[derive(Debug, Default)]
pub(super) struct Outage {
    since: Option<Instant>,
}

impl Outage {
    /// Waits until the next attempt is due, or returns `error` if there is none.
    pub(super) async fn wait(&mut self, error: ApiError) -> Result<(), ApiError> {
        if !self.allows_retry(&error, Instant::now()) {
            return Err(error);
        }
        tracing::warn!("retrying: {error}");
        sleep(RETRY_DELAY).await;
        Ok(())
    }

    fn allows_retry(&mut self, error: &ApiError, now: Instant) -> bool {
        let since = *self.since.get_or_insert(now);
        matches!(error, ApiError::Unavailable(_)) && now < since + OUTAGE_MAX
    }
}

/// A client of the API server.
pub(super) struct Api {
    client: Client,
    url: String,
    namespace: String,
}

impl Api {
    /// Creates the client from the files and variables that the kubelet gives every pod.
    pub(super) fn of_pod() -> Result<Self, Failure> {
        let create = || -> Result<Self, Box<dyn Error>> {
            let host = env::var("KUBERNETES_SERVICE_HOST")?;
            let port = env::var("KUBERNETES_SERVICE_PORT")?.parse()?;
            let namespace = protocol::text::read(format!("{ACCOUNT}/namespace"))?.trim().to_owned();
            let authorities = protocol::text::read_pem(format!("{ACCOUNT}/ca.crt"))?;
            // This fails only if a provider is installed already.
            drop(Arc::unwrap_or_clone(server_core::security::tls::provider()).install_default());
            let client = Client::builder()
                .timeout(REQUEST_TIMEOUT)
                .redirect(Policy::none())
                .no_proxy()
                .tls_certs_only(Certificate::from_pem_bundle(authorities.as_bytes())?)
                .build()?;
            Ok(Self { client, url: format!("https://{}", address(&host, port)), namespace })
        };
        create().map_err(|error| {
            refusal(format!("this pod needs its service account in {ACCOUNT}: {error}"))
        })
    }

    /// Returns the number of pods that a `StatefulSet` should have.
    pub(super) async fn size(&self, set: &str) -> Result<u64, ApiError> {
        #[derive(Deserialize)]
        struct Scale {
            spec: Spec,
        }
        #[derive(Deserialize)]
        struct Spec {
            // The Kubernetes API omits this field if it is zero.
            #[serde(default)]
            replicas: u64,
        }
        let Self { client, url, namespace } = self;
        let url = format!("{url}/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}/scale");
        Ok(send::<Scale>(client.get(url)).await?.spec.replicas)
    }

    /// Returns the entries of a `ConfigMap`.
    pub(super) async fn entries(&self, name: &str) -> Result<BTreeMap<String, String>, ApiError> {
        #[derive(Deserialize)]
        struct ConfigMap {
            #[serde(default)]
            data: BTreeMap<String, String>,
        }
        Ok(send::<ConfigMap>(self.client.get(self.url_of("configmaps", name))).await?.data)
    }

    /// Sets some entries of a `ConfigMap`, and leaves the others.
    pub(super) async fn set_entries(
        &self,
        name: &str,
        entries: &BTreeMap<String, String>,
    ) -> Result<(), ApiError> {
        let url = format!("{}?fieldManager=ottla", self.url_of("configmaps", name));
        let request = self.client.patch(url).header(CONTENT_TYPE, "application/merge-patch+json");
        send::<Value>(request.body(json!({ "data": entries }).to_string())).await.map(drop)
    }

    pub(super) async fn service(&self, name: &str) -> Result<Value, ApiError> {
        send(self.client.get(self.url_of("services", name))).await
    }

    /// Returns a Kubernetes node.
    pub(super) async fn machine(&self, name: &str) -> Result<Value, ApiError> {
        send(self.client.get(format!("{}/api/v1/nodes/{name}", self.url))).await
    }

    fn url_of(&self, kind: &str, name: &str) -> String {
        format!("{}/api/v1/namespaces/{}/{kind}/{name}", self.url, self.namespace)
    }
}

/// Joins a port to a name or an IP address.
pub(super) fn address(host: &str, port: u64) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

async fn send<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, ApiError> {
    // Read the token for every request, because the kubelet rotates it.
    let token =
        protocol::text::read(format!("{ACCOUNT}/token")).map_err(|error| unavailable(&error))?;
    let sent = request.bearer_auth(token.trim()).send().await;
    let mut response = sent.map_err(|error| unavailable(&error))?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| unavailable(&error))? {
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            let reason = format!("a response exceeds {RESPONSE_BYTES_MAX} bytes");
            return Err(ApiError::Unavailable(reason));
        }
        body.extend(chunk);
    }
    if !response.status().is_success() {
        return Err(classify(response.status(), &body));
    }
    serde_json::from_slice(&body).map_err(|error| unavailable(&error))
}

/// Trusts a status code only with the API server's own body, because a proxy may send any code.
fn classify(code: StatusCode, body: &[u8]) -> ApiError {
    #[derive(Deserialize)]
    enum Reason {
        NotFound,
        Unauthorized,
        Forbidden,
        #[serde(other)]
        Other,
    }
    #[derive(Deserialize)]
    struct Status {
        reason: Reason,
        message: String,
    }
    let Ok(Status { reason, message }) = serde_json::from_slice(body) else {
        return ApiError::Unavailable(code.to_string());
    };
    match reason {
        Reason::NotFound => ApiError::Missing(format!(
            "{message}; apply the chart or manifests with the intended replicas"
        )),
        Reason::Unauthorized | Reason::Forbidden => ApiError::Denied(message),
        Reason::Other => ApiError::Unavailable(message),
    }
}

fn unavailable(error: &dyn Error) -> ApiError {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    ApiError::Unavailable(causes.map(ToString::to_string).collect::<Vec<_>>().join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unavailable_api_is_retried_and_only_for_a_minute() {
        let start = Instant::now();
        let mut outage = Outage::default();
        for (seconds, error, expected) in [
            (0, ApiError::Unavailable(String::new()), true),
            (1, ApiError::Denied(String::new()), false),
            (2, ApiError::Missing(String::new()), false),
            (59, ApiError::Unavailable(String::new()), true),
            (60, ApiError::Unavailable(String::new()), false),
        ] {
            let now = start + Duration::from_secs(seconds);
            assert_eq!(outage.allows_retry(&error, now), expected, "{error:?} after {seconds} s");
        }
    }

    #[test]
    fn only_the_api_server_can_say_that_an_object_is_gone() {
        let status = |reason: &str| json!({ "reason": reason, "message": "m" }).to_string();
        let of = |code, body: &str| classify(StatusCode::from_u16(code).unwrap(), body.as_bytes());
        assert!(matches!(of(404, &status("NotFound")), ApiError::Missing(_)));
        assert!(matches!(of(401, &status("Unauthorized")), ApiError::Denied(_)));
        assert!(matches!(of(403, &status("Forbidden")), ApiError::Denied(_)));
        assert!(matches!(of(429, &status("TooManyRequests")), ApiError::Unavailable(_)));
        assert!(matches!(of(404, "<h1>Not Found</h1>"), ApiError::Unavailable(_)));
    }
}
