//! What strangers and trespassers reach of a cluster, be it one of processes or a simulated one.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use raft::ClusterSecret;
use raft::transport::{Hello, Lane, PeerTls, Probe};
use reqwest::{Method, Response, StatusCode};
use serde_json::Value;

use crate::cluster::{CLUSTER_SECRET, Cluster, security_folder};
use crate::history::Promise;

/// A name and its password.
pub type Login<'a> = (&'a str, &'a str);

/// Is told of a promise that was broken, and what was seen.
pub type Broke<'a> = &'a mut (dyn FnMut(Promise, String) + Send);

/// The ports of a cluster.
#[expect(async_fn_in_trait, reason = "whoever spawns an attack knows the type of its cluster")]
pub trait Attacked {
    /// Has the administrator change something.
    async fn order(&self, method: Method, path: &str, body: &Value) -> Result<(), String>;

    /// What a node answers to a request. The inner error says why it does not answer, the outer one why it was not asked.
    async fn status(
        &self,
        login: Option<Login<'_>>,
        node: u8,
        request: (Method, &str),
        body: &Value,
    ) -> io::Result<Result<StatusCode, String>>;

    /// Opens a stream of events.
    async fn follow(&self, login: Login<'_>, node: u8, path: &str) -> Result<Response, String>;

    /// Greets a node at its peers' port, with a certificate or else the cluster's secret. The inner error is its refusal.
    async fn greet(
        &self,
        node: u8,
        lane: Lane,
        hello: &Hello,
        tls: Option<&Arc<dyn PeerTls>>,
    ) -> io::Result<Result<Probe, String>>;

    /// The folder with the certificate and the key of a node.
    fn certificates_of(&self, node: u8) -> PathBuf;
}

impl Attacked for Cluster {
    async fn order(&self, method: Method, path: &str, body: &Value) -> Result<(), String> {
        self.admin.order(method, path, body).await
    }

    async fn status(
        &self,
        login: Option<Login<'_>>,
        node: u8,
        (method, path): (Method, &str),
        body: &Value,
    ) -> io::Result<Result<StatusCode, String>> {
        Ok(self.as_user(login)?.status(method, node, path, body).await)
    }

    async fn follow(&self, login: Login<'_>, node: u8, path: &str) -> Result<Response, String> {
        self.as_user(Some(login)).map_err(|why| why.to_string())?.follow(node, path).await
    }

    async fn greet(
        &self,
        node: u8,
        lane: Lane,
        hello: &Hello,
        tls: Option<&Arc<dyn PeerTls>>,
    ) -> io::Result<Result<Probe, String>> {
        let address = self.node(node).site.peer_bind.to_string();
        let secret = ClusterSecret::new(CLUSTER_SECRET.as_bytes());
        Probe::greet_by(tls, &address, lane, hello, &secret).await
    }

    fn certificates_of(&self, node: u8) -> PathBuf {
        security_folder(&self.node(node).site).join(format!("node-{node}"))
    }
}
