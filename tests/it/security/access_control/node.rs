//! A secured node with the topic `t`, and its clients.

use crate::harness::{Cluster, eventually};
use crate::kafka::{Connection, FETCH, fetch_request};
use crate::security::certificates::{connect, tls_config};
use crate::security::secured::{client, run_with_credentials, start_secured_with};
use protocol::kafka::{self as api, ErrorCode};
use reqwest::{Certificate, Client, Identity, Response};
use serde_json::{Value, json};
use server_core::security::UserName;
use server_core::security::folder::ClusterFolder;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Output;

pub const PASSWORD: &str = "a-test-password";
pub const RECORDS: &str = "/v1/topics/t/partitions/0/records";

pub struct Node {
    pub cluster: Cluster,
    /// The directory that `ottla security init` creates.
    pub security_dir: PathBuf,
}

impl Node {
    pub async fn start(flags: &[&str]) -> Self {
        let (cluster, security_dir) = start_secured_with(1, flags).await;
        cluster.create_default_topic("t").await;
        Self { cluster, security_dir }
    }

    pub fn url(&self, path: &str) -> String {
        self.cluster.url(0, path)
    }

    /// Sends a request such as `GET /v1/topics`. A null `body` is not sent.
    pub async fn send(&self, client: &Client, line: &str, body: Value) -> Response {
        self.cluster.http_as(0, client).line(line, &body).send().await.unwrap()
    }

    pub async fn status(&self, client: &Client, path: &str) -> u16 {
        client.get(self.url(path)).send().await.unwrap().status().as_u16()
    }

    /// Sends a request as the administrator, and requires it to succeed.
    pub async fn send_as_admin(&self, line: &str, body: Value) -> Value {
        self.cluster.http(0).call(line, &body).await
    }

    /// Runs a command as the administrator. Its arguments are separated by spaces.
    pub async fn try_run(&self, command: &str) -> Output {
        let args: Vec<&str> = command.split(' ').collect();
        run_with_credentials(
            &self.cluster,
            &self.security_dir,
            &self.security_dir.join("admin.password"),
            &args,
        )
        .await
    }

    /// Runs a command as the administrator, requires it to succeed, and returns its JSON result.
    pub async fn run(&self, command: &str) -> Value {
        let output = self.try_run(command).await;
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Creates a user with [`PASSWORD`], and returns its HTTP client.
    pub async fn add_user(&self, name: &str) -> Client {
        self.send_as_admin(&format!("PUT /v1/users/{name}"), json!({"password": PASSWORD})).await;
        client(&self.security_dir, Some((name, PASSWORD)))
    }

    pub async fn produce_as_admin(&self, value: &str) {
        self.send_as_admin(&format!("POST {RECORDS}"), json!({"records": [{"value": value}]}))
            .await;
    }

    /// Issues a client certificate, and returns its path.
    pub fn issue_certificate(&self, user: &str) -> PathBuf {
        let folder = ClusterFolder::open(&self.security_dir).unwrap();
        folder.issue_user(&UserName::external(user).unwrap()).unwrap().0
    }

    pub fn with_certificate(&self, certificate: &Path) -> Client {
        let pem =
            [certificate, &certificate.with_extension("key")].map(|path| fs::read(path).unwrap());
        self.builder().identity(Identity::from_pem(&pem.concat()).unwrap()).build().unwrap()
    }

    pub fn with_token(&self, token: &str) -> Client {
        let header = (reqwest::header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
        self.builder().default_headers([header].into_iter().collect()).build().unwrap()
    }

    pub fn builder(&self) -> reqwest::ClientBuilder {
        let ca = Certificate::from_pem(&fs::read(self.security_dir.join("ca.crt")).unwrap());
        Client::builder().tls_certs_only([ca.unwrap()])
    }

    pub async fn kafka(&self, certificate: Option<&Path>) -> Connection {
        let config = tls_config(&self.security_dir, certificate);
        Connection::from_stream(
            connect(config, "localhost", &self.cluster.nodes[0].kafka).await.unwrap(),
        )
    }

    /// Waits until at least `count` other HTTP requests are in flight.
    pub async fn wait_for_in_flight(&self, count: usize) {
        eventually("the requests wait", async || {
            let metrics = self.send(&self.cluster.client, "GET /metrics", Value::Null).await;
            let metrics = metrics.text().await.unwrap();
            let gauge =
                metrics.lines().find_map(|it| it.strip_prefix("ottla_http_requests_in_flight "));
            (gauge?.parse::<usize>().unwrap() > count).then_some(())
        })
        .await;
    }
}

async fn log_in(
    connection: &mut Connection,
    mechanism: &str,
    message: String,
) -> api::sasl_authenticate::Response {
    let handshake = api::sasl_handshake::Request { mechanism: mechanism.to_owned() };
    assert_eq!(connection.call(1, &handshake).await.error_code, 0);
    connection.call(1, &api::sasl_authenticate::Request { auth_bytes: message.into() }).await
}

pub async fn log_in_plain(connection: &mut Connection, user: &str, password: &str) -> ErrorCode {
    ErrorCode(log_in(connection, "PLAIN", format!("\0{user}\0{password}")).await.error_code)
}

pub async fn log_in_bearer(
    connection: &mut Connection,
    token: &str,
) -> api::sasl_authenticate::Response {
    log_in(connection, "OAUTHBEARER", format!("n,,\x01auth=Bearer {token}\x01\x01")).await
}

/// Returns the error code of a fetch from `t` that does not wait.
pub async fn fetch(connection: &mut Connection) -> ErrorCode {
    ErrorCode(
        connection.call(FETCH, &fetch_request(0, 0)).await.responses[0].partitions[0].error_code,
    )
}
