//! Sends HTTP requests, and takes their responses apart.

use super::records::numbered_records;
use super::{DEADLINE, eventually};
use flate2::Compression;
use flate2::write::GzEncoder;
use reqwest::{ClientBuilder, Method, RequestBuilder, Response, StatusCode};
use serde_json::Value;
use std::io::Write as _;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// Returns a builder without the machine's root certificates, which are slow to load.
pub fn client_builder() -> ClientBuilder {
    client::prepare_tls();
    reqwest::Client::builder().tls_certs_only([]).timeout(DEADLINE)
}

/// An HTTP client for one node, whether it is a process or runs in the test.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    base: String,
}

impl Client {
    /// Creates a client that does not follow redirects.
    pub fn new(address: SocketAddr) -> Self {
        let http = client_builder().redirect(reqwest::redirect::Policy::none()).build().unwrap();
        Self::with_base(http, format!("http://{address}"))
    }

    pub fn with_base(http: reqwest::Client, base: String) -> Self {
        Self { http, base }
    }

    /// Builds the request for a line such as `PUT /v1/topics/t`. A null `body` is left out.
    pub fn line(&self, line: &str, body: &Value) -> RequestBuilder {
        let (method, path) = line.split_once(' ').unwrap();
        let request = self.request(method.parse().unwrap(), path);
        if body.is_null() { request } else { request.json(body) }
    }

    /// Sends a request that must succeed, and returns its JSON body, or null if it has none.
    pub async fn call(&self, line: &str, body: &Value) -> Value {
        let response = self.line(line, body).send().await.unwrap();
        let status = response.status();
        let text = response.text().await.unwrap();
        assert!(status.is_success(), "{line}: {status} {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.base))
    }

    pub fn get(&self, path: &str) -> RequestBuilder {
        self.request(Method::GET, path)
    }

    pub fn post(
        &self,
        path: &str,
        media_type: &str,
        body: impl Into<reqwest::Body>,
    ) -> RequestBuilder {
        self.request(Method::POST, path).header("content-type", media_type).body(body)
    }

    /// Returns the JSON at `path`, and retries while the node responds with 503 or 504.
    pub async fn json(&self, path: &str) -> Value {
        let response = eventually("the node responds", async || {
            let response = self.get(path).send().await.unwrap();
            let transient = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];
            (!transient.contains(&response.status())).then_some(response)
        })
        .await;
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        response.json().await.unwrap()
    }

    /// Creates a topic. Its partitions have leaders when this returns.
    pub async fn create_topic(&self, name: &str, settings: Value) {
        let request = self.request(Method::PUT, &format!("/v1/topics/{name}"));
        let response = request.json(&settings).send().await.unwrap();
        let status = response.status();
        let body = response.text().await.unwrap();
        assert_eq!(status, StatusCode::CREATED, "{name}: {body}");
    }

    pub async fn metrics(&self) -> String {
        self.get("/metrics").send().await.unwrap().text().await.unwrap()
    }

    /// Waits until the metrics include all of `lines`, and returns them.
    pub async fn wait_for_metrics(&self, lines: &[&str]) -> String {
        eventually(&format!("the metrics include {lines:?}"), async || {
            let text = self.metrics().await;
            lines.iter().all(|line| text.lines().any(|found| found == *line)).then_some(text)
        })
        .await
    }

    /// Appends JSON records, which the node must accept.
    pub async fn produce_records(&self, topic: &str, records: &[Value]) {
        let request = self.request(Method::POST, &format!("/v1/topics/{topic}/records"));
        let response =
            request.json(&serde_json::json!({ "records": records })).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
    }

    /// Appends [`numbered_records`].
    pub async fn produce_numbers(&self, topic: &str, partitions: u64, numbers: Range<u64>) {
        self.produce_records(topic, &numbered_records(partitions, numbers)).await;
    }

    /// Appends values to partition 0.
    pub async fn produce(&self, topic: &str, values: &[&str]) -> Response {
        let records: Vec<Value> =
            values.iter().map(|value| serde_json::json!({ "value": value })).collect();
        let path = format!("/v1/topics/{topic}/partitions/0/records");
        let body = serde_json::json!({ "records": records });
        self.request(Method::POST, &path).json(&body).send().await.unwrap()
    }
}

pub fn header(response: &Response, name: &str) -> String {
    let value = response.headers().get(name).unwrap_or_else(|| panic!("no header {name}"));
    value.to_str().unwrap().to_owned()
}

/// Sends a request, and returns the status and the JSON body, or null if the body is not JSON.
pub async fn send(request: RequestBuilder) -> (u16, Value) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap_or_default())
}

/// Returns the value of the first sample whose line starts with `name`.
pub fn metric_value(metrics: &str, name: &str) -> u64 {
    let line = metrics.lines().find(|line| line.starts_with(name));
    let line = line.unwrap_or_else(|| panic!("no metric {name}"));
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

/// Returns the values of the records in a page.
pub fn values(page: &Value) -> Vec<&str> {
    let records = page["records"].as_array().unwrap_or_else(|| panic!("no records: {page}"));
    records.iter().map(|record| record["value"].as_str().unwrap()).collect()
}

/// Returns the offsets of the records in a page, or in a plain array.
pub fn offsets(page: &Value) -> Vec<u64> {
    let records = page.as_array().or_else(|| page["records"].as_array()).unwrap();
    records.iter().map(|record| record["offset"].as_u64().unwrap()).collect()
}

/// Compresses a request body or a file.
pub fn gzip(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes.as_ref()).unwrap();
    encoder.finish().unwrap()
}

/// Polls for a group member, and confirms each response with the next request.
pub struct Poller {
    /// The path of the member.
    pub path: String,
    delivery: AtomicU64,
}

impl Poller {
    pub fn new(path: impl Into<String>) -> Self {
        Self { path: path.into(), delivery: AtomicU64::new(0) }
    }

    /// Returns the path of the next poll.
    pub fn next(&self, query: &str) -> String {
        format!("{}/records?delivery={}&{query}", self.path, self.delivery())
    }

    /// Returns the number of the last delivery.
    pub fn delivery(&self) -> u64 {
        self.delivery.load(Ordering::Relaxed)
    }

    pub async fn poll(&self, client: &Client, query: &str) -> Value {
        let page = client.json(&self.next(query)).await;
        self.delivery.store(page["delivery"].as_u64().unwrap(), Ordering::Relaxed);
        page
    }
}
