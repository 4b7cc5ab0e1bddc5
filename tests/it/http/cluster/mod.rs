//! An in-process cluster, and additional HTTP servers with custom limits in front of its brokers.
#![allow(dead_code, unreachable_pub, reason = "each test file uses a part of it")]

pub mod deaf;
pub mod events;

use reqwest::{Method, RequestBuilder, Response, StatusCode};
use serde_json::Value;
use server::Server;
use server::broker::Broker;
use server::config::{Config, Founder, KafkaListener};
use server::http::{Access, HttpOptions, Limits};
use std::net::SocketAddr;
use std::path::Path;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::harness::free_addresses;
pub use crate::harness::{DEADLINE, eventually};

/// The nodes of the cluster under test.
pub struct Cluster {
    pub servers: Vec<Option<Server>>,
    pub configs: Vec<Config>,
    dir: TempDir,
}

impl Cluster {
    /// Starts `nodes` nodes and waits until all are ready.
    pub async fn start(nodes: u64) -> Self {
        Self::start_with(nodes, |_| {}).await
    }

    /// Starts `nodes` nodes with `change` applied to each configuration, and waits until all are ready.
    pub async fn start_with(nodes: u64, change: impl Fn(&mut Config)) -> Self {
        let mut cluster = Self::prepare(nodes, change);
        for at in 0..cluster.configs.len() {
            cluster.start_node(at).await;
        }
        cluster.until_ready().await;
        cluster
    }

    /// Creates the node configurations without starting any node.
    pub fn prepare(nodes: u64, change: impl Fn(&mut Config)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let peers = free_addresses(usize::try_from(nodes).unwrap());
        let founders: Vec<Founder> =
            (1..).zip(peers).map(|(id, peer)| Founder { id, peer }).collect();
        let config = |founder: &Founder| Config {
            node_id: founder.id,
            data: dir.path().join(format!("node-{}", founder.id)),
            http: "127.0.0.1:0".into(),
            peer: founder.peer.clone(),
            kafka: vec![KafkaListener::new("127.0.0.1:0")],
            initial: founders.clone(),
            segment_bytes: 1 << 20,
            ..Config::default()
        };
        let mut configs: Vec<Config> = founders.iter().map(config).collect();
        configs.iter_mut().for_each(change);
        Self { servers: configs.iter().map(|_| None).collect(), configs, dir }
    }

    /// Waits until every running node is ready, knows all other nodes, and considers all running nodes alive.
    /// Partitions are placed only on live brokers.
    pub async fn until_ready(&self) {
        let running = self.running().count();
        for broker in self.running() {
            eventually("every node is ready and knows all others", async || {
                let brokers = broker.cluster().view().brokers;
                let answering = brokers.iter().filter(|broker| broker.alive).count();
                let all = brokers.len() >= self.configs.len() && answering >= running;
                (broker.cluster().ready().is_ok() && all).then_some(())
            })
            .await;
        }
    }

    pub async fn start_node(&mut self, at: usize) {
        self.servers[at] = Some(Box::pin(Server::start(self.configs[at].clone())).await.unwrap());
    }

    pub async fn stop_node(&mut self, at: usize) {
        self.servers[at].take().unwrap().shutdown().await.unwrap();
    }

    pub fn broker(&self, at: usize) -> &Broker {
        self.servers[at].as_ref().unwrap().broker()
    }

    pub fn running(&self) -> impl Iterator<Item = &Broker> {
        self.servers.iter().flatten().map(Server::broker)
    }

    pub fn address(&self, at: usize) -> SocketAddr {
        self.servers[at].as_ref().unwrap().http_address()
    }

    pub fn data(&self, at: usize) -> &Path {
        &self.configs[at].data
    }

    pub fn client(&self, at: usize) -> Client {
        Client::to(self.address(at))
    }

    pub async fn stop(mut self) {
        for server in self.servers.iter_mut().filter_map(Option::take) {
            server.shutdown().await.unwrap();
        }
    }
}

/// An additional HTTP server in front of a broker.
pub struct Interface {
    pub address: SocketAddr,
    pub shutdown: CancellationToken,
    serving: JoinSet<std::io::Result<()>>,
}

impl Interface {
    pub async fn open(broker: &Broker, limits: Limits) -> Self {
        Self::open_to(broker, limits, Access::default()).await
    }

    /// Starts an HTTP server with custom host names and allowed origins.
    pub async fn open_to(broker: &Broker, limits: Limits, access: Access) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let shutdown = CancellationToken::new();
        let mut serving = JoinSet::new();
        let (broker, stopping) = (broker.clone(), shutdown.clone());
        let options = HttpOptions { limits, access, ..HttpOptions::default() };
        serving.spawn(server::http::serve(listener, broker, options, stopping));
        Self { address, shutdown, serving }
    }

    pub fn client(&self) -> Client {
        Client::to(self.address)
    }

    pub async fn close(mut self) {
        self.shutdown.cancel();
        self.serving.join_next().await.unwrap().unwrap().unwrap();
    }
}

/// An HTTP client for one node that does not follow redirects.
#[derive(Clone)]
pub struct Client {
    http: reqwest::Client,
    base: String,
}

impl Client {
    pub fn to(address: SocketAddr) -> Self {
        client::prepare_tls();
        let http = reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .timeout(DEADLINE)
            .build()
            .unwrap();
        Self { http, base: format!("http://{address}") }
    }

    pub fn ask(&self, method: Method, path: &str) -> RequestBuilder {
        self.http.request(method, format!("{}{path}", self.base))
    }

    pub fn get(&self, path: &str) -> RequestBuilder {
        self.ask(Method::GET, path)
    }

    pub fn post(&self, path: &str, media: &str, body: impl Into<reqwest::Body>) -> RequestBuilder {
        self.ask(Method::POST, path).header("content-type", media).body(body)
    }

    /// Returns the JSON at `path`, and retries while the node responds with 503 or 504.
    pub async fn json(&self, path: &str) -> Value {
        let response = eventually("the node responds", async || {
            let response = self.get(path).send().await.unwrap();
            let may_pass = [StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];
            (!may_pass.contains(&response.status())).then_some(response)
        })
        .await;
        assert_eq!(response.status(), StatusCode::OK, "{path}");
        response.json().await.unwrap()
    }

    /// Creates a topic. Its partitions have leaders when this returns.
    pub async fn topic(&self, name: &str, wanted: Value) {
        let request = self.ask(Method::PUT, &format!("/v1/topics/{name}"));
        let response = request.json(&wanted).send().await.unwrap();
        let status = response.status();
        let body = response.text().await.unwrap();
        assert_eq!(status, StatusCode::CREATED, "{name}: {body}");
    }

    /// Appends values to partition 0.
    pub async fn produce(&self, topic: &str, values: &[&str]) -> Response {
        let records: Vec<Value> =
            values.iter().map(|value| serde_json::json!({ "value": value })).collect();
        let path = format!("/v1/topics/{topic}/partitions/0/records");
        let body = serde_json::json!({ "records": records });
        self.ask(Method::POST, &path).json(&body).send().await.unwrap()
    }
}

pub fn header(response: &Response, name: &str) -> String {
    let value = response.headers().get(name).unwrap_or_else(|| panic!("no header {name}"));
    value.to_str().unwrap().to_owned()
}
