//! The interface through which the `stranger` and `trespass` faults reach a real or simulated
//! cluster.

use raft::transport::DialError;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use raft::ClusterSecret;
use raft::transport::{ConnectionClass, Hello, PeerTls, Probe};
use reqwest::{Method, Response, StatusCode};
use serde_json::Value;

use crate::cluster::{CLUSTER_SECRET, Cluster, security_dir};
use crate::history::Guarantee;

/// A user name and its password.
pub type Login<'a> = (&'a str, &'a str);

/// A callback that receives a violated guarantee and a description of what was observed.
pub type ViolationCallback<'a> = &'a mut (dyn FnMut(Guarantee, String) + Send);

/// Access to the HTTP and peer ports of a cluster.
#[expect(async_fn_in_trait, reason = "callers that spawn an attack know the concrete cluster type")]
pub trait AttackTarget {
    /// Sends a request as the administrator.
    async fn order(&self, method: Method, path: &str, body: &Value) -> Result<(), String>;

    /// Sends a request to a node and returns the response status. The inner error means that the
    /// node did not respond; the outer error means that the request could not be attempted.
    async fn status(
        &self,
        login: Option<Login<'_>>,
        node: u8,
        request: (Method, &str),
        body: &Value,
    ) -> io::Result<Result<StatusCode, String>>;

    /// Opens a server-sent event stream.
    async fn follow(&self, login: Login<'_>, node: u8, path: &str) -> Result<Response, String>;

    /// Performs the handshake on a node's peer port, using `tls` if given and the cluster secret
    /// otherwise. The inner error means that the node rejected the handshake.
    async fn greet(
        &self,
        node: u8,
        class: ConnectionClass,
        hello: &Hello,
        tls: Option<&Arc<dyn PeerTls>>,
    ) -> io::Result<Result<Probe, DialError>>;

    /// Returns the directory that holds a node's certificate and key.
    fn certificates_of(&self, node: u8) -> PathBuf;
}

impl AttackTarget for Cluster {
    async fn order(&self, method: Method, path: &str, body: &Value) -> Result<(), String> {
        self.admin.execute(method, path, body).await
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
        self.as_user(Some(login)).map_err(|reason| reason.to_string())?.follow(node, path).await
    }

    async fn greet(
        &self,
        node: u8,
        class: ConnectionClass,
        hello: &Hello,
        tls: Option<&Arc<dyn PeerTls>>,
    ) -> io::Result<Result<Probe, DialError>> {
        let address = self.node(node).site.peer_bind.to_string();
        let secret = ClusterSecret::new(CLUSTER_SECRET.as_bytes());
        Probe::connect_with_tls(tls, &address, class, hello, &secret).await
    }

    fn certificates_of(&self, node: u8) -> PathBuf {
        security_dir(&self.node(node).site).join(format!("node-{node}"))
    }
}
