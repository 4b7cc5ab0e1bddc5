//! The listen addresses of a demo cluster. They are saved in the data directory, because the nodes
//! know each other by these addresses and a restart must reuse them.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use serde::{Deserialize, Serialize};
use server::free_port;
use std::fs;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

/// The default number of nodes.
const NODES_DEFAULT: u16 = 3;
/// The first node's ports; each further node has ports 1000 higher.
const HTTP_PORT: u16 = 8080;
const PEER_PORT: u16 = 7001;
const KAFKA_PORT: u16 = 9092;
const PORT_STEP: u16 = 1000;
/// The third node's address in that sequence. Browsers and `fetch` refuse its port (Fetch Standard,
/// "port blocking").
const BLOCKED_HTTP: &str = "127.0.0.1:10080";
/// The address that the third node uses instead. It forwards the blocked one, which existing
/// programs rely on.
const UNBLOCKED_HTTP: &str = "127.0.0.1:10081";

/// The choice of ports for a new cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ports {
    /// The documented default ports.
    Default,
    /// Any ports that are free.
    Any,
}

/// All nodes of a demo.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The nodes, by id.
    pub(crate) nodes: Vec<NodePlan>,
}

/// One node of a demo.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodePlan {
    /// The id of the node, from 1.
    pub(crate) id: u64,
    /// The HTTP address, as `host:port`.
    pub(crate) http: String,
    /// The peer address, as `host:port`.
    pub(crate) peer: String,
    /// The Kafka listener address, as `host:port`; `none` in a plan written by an earlier version.
    #[serde(default = "no_listener")]
    pub(crate) kafka: String,
    /// The address on which the node listens for peers, if a proxy listens on `peer`.
    #[serde(skip)]
    pub(crate) proxied_peer: Option<String>,
}

impl NodePlan {
    /// Returns a second address at which the node accepts HTTP connections, if it has one.
    pub(super) fn http_alias(&self) -> Option<&'static str> {
        (self.http == UNBLOCKED_HTTP).then_some(BLOCKED_HTTP)
    }
}

fn no_listener() -> String {
    "none".to_owned()
}

/// Returns the data directory of a node.
pub(crate) fn node_dir(data: &Path, id: u64) -> PathBuf {
    data.join(format!("node-{id}"))
}

/// Returns the directory with the certificates and credentials of a secured cluster.
pub(crate) fn security_dir(data: &Path) -> PathBuf {
    data.join("security")
}

/// Returns the path of a temporary cluster's secret. `ottla demo` does not create this file: it
/// uses the default secret, so that other nodes can join it.
pub(crate) fn secret_path(data: &Path) -> PathBuf {
    data.join("temporary.secret")
}

/// Returns the path of a node's log file. It is outside the data directory, which belongs to the
/// node alone.
pub(crate) fn log_path(data: &Path, id: u64) -> PathBuf {
    data.join(format!("node-{id}.log"))
}

impl Plan {
    /// Loads the plan from `data`, or creates and saves a new one. Fails if any of its ports is in
    /// use.
    pub(crate) fn load_or_create(
        data: &Path,
        nodes: Option<u16>,
        ports: Ports,
    ) -> Result<Self, Failure> {
        let path = data.join("demo.json");
        let plan = match fs::read(&path) {
            Ok(bytes) => Self::parse(&path, &bytes, nodes)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let plan = Self::allocate(nodes.unwrap_or(NODES_DEFAULT), ports)?;
                plan.check_ports_free()?;
                fs::create_dir_all(data).map_err(|error| Failure::file(data, &error))?;
                let json = serde_json::to_vec_pretty(&plan).expect("a plan always serializes");
                fs::write(&path, json).map_err(|error| Failure::file(&path, &error))?;
                return Ok(plan);
            }
            Err(error) => return Err(Failure::file(&path, &error)),
        };
        plan.check_ports_free()?;
        Ok(plan)
    }

    /// Returns whether all ports that a demo in `data` would use are free.
    pub(crate) fn are_ports_free(data: &Path) -> bool {
        let path = data.join("demo.json");
        let plan = match fs::read(&path) {
            Ok(bytes) => Self::parse(&path, &bytes, None),
            Err(_) => Self::allocate(NODES_DEFAULT, Ports::Default),
        };
        plan.is_ok_and(|plan| plan.check_ports_free().is_ok())
    }

    fn parse(path: &Path, bytes: &[u8], nodes: Option<u16>) -> Result<Self, Failure> {
        let plan: Self = serde_json::from_slice(bytes)
            .map_err(|error| Failure::new(Exit::Failed, format!("{}: {error}", path.display())))?;
        let actual = plan.nodes.len();
        match nodes {
            Some(requested) if usize::from(requested) != actual => {
                let message =
                    format!("{}: the cluster has {actual} nodes, not {requested}", path.display());
                Err(Failure::new(Exit::Conflict, message)
                    .hint("omit -n, or start a new cluster with --data DIR"))
            }
            Some(_) | None => Ok(plan.without_blocked_port()),
        }
    }

    fn allocate(nodes: u16, ports: Ports) -> Result<Self, Failure> {
        // All listeners are held until every port is chosen, so that no port is chosen twice.
        let mut listeners = Vec::new();
        let mut address = |port: u16, ports: Ports| -> io::Result<String> {
            if ports == Ports::Default {
                return Ok(format!("127.0.0.1:{port}"));
            }
            let listener = free_port()?;
            let address = listener.local_addr()?.to_string();
            listeners.push(listener);
            Ok(address)
        };
        let nodes = (0..nodes).map(|n| {
            let id = u64::from(n) + 1;
            let step = n * PORT_STEP;
            let http = address(HTTP_PORT + step, ports)?;
            let peer = address(PEER_PORT + step, ports)?;
            // If the Kafka port is in use, for example by a local Kafka broker, use a free one. The
            // demo prints its ports.
            let is_in_use = ports == Ports::Default
                && TcpListener::bind(("127.0.0.1", KAFKA_PORT + step)).is_err();
            let kafka = address(KAFKA_PORT + step, if is_in_use { Ports::Any } else { ports })?;
            Ok(NodePlan { id, http, peer, kafka, proxied_peer: None })
        });
        let nodes: io::Result<Vec<NodePlan>> = nodes.collect();
        let to_failure = |error| Failure::new(Exit::Failed, format!("no free port: {error}"));
        nodes.map(|nodes| Self { nodes }.without_blocked_port()).map_err(to_failure)
    }

    fn without_blocked_port(mut self) -> Self {
        for node in self.nodes.iter_mut().filter(|node| node.http == BLOCKED_HTTP) {
            UNBLOCKED_HTTP.clone_into(&mut node.http);
        }
        self
    }

    fn check_ports_free(&self) -> Result<(), Failure> {
        for node in &self.nodes {
            let addresses = [&node.http, &node.peer, &node.kafka].map(String::as_str);
            let addresses = addresses.into_iter().chain(node.http_alias());
            for address in addresses.filter(|address| *address != no_listener()) {
                if let Err(error) = TcpListener::bind(address) {
                    let message = format!("node {} cannot listen on {address}: {error}", node.id);
                    return Err(Failure::new(Exit::Conflict, message).hint(
                        "is another demo running? --any-port --data DIR starts a new cluster on \
                         free ports",
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns a free address that no node of the plan uses.
    pub(super) fn unused_address(&self) -> io::Result<SocketAddr> {
        loop {
            let address = free_port()?.local_addr()?;
            let text = address.to_string();
            let mut used = self.nodes.iter().flat_map(|node| {
                [&node.http, &node.peer, &node.kafka].into_iter().chain(&node.proxied_peer)
            });
            if used.all(|other| *other != text) {
                return Ok(address);
            }
        }
    }

    /// Formats the nodes as the value of `--initial`.
    pub(crate) fn initial_members(&self) -> String {
        let nodes: Vec<String> =
            self.nodes.iter().map(|node| format!("{}={}", node.id, node.peer)).collect();
        nodes.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_kafka_port_that_is_in_use_is_replaced() {
        // The port of the ninth node, which no other test needs.
        let default_address = "127.0.0.1:17092";
        if let Ok(_listener) = TcpListener::bind(default_address) {
            let last = Plan::allocate(9, Ports::Default).unwrap().nodes.pop().unwrap();
            assert_ne!(last.kafka, default_address);
            assert_eq!(last.http, "127.0.0.1:16080");
        }
    }

    #[test]
    fn default_ports_of_nodes_are_1000_apart() {
        let plan = Plan::allocate(3, Ports::Default).unwrap();
        let http: Vec<&str> = plan.nodes.iter().map(|node| node.http.as_str()).collect();
        assert_eq!(http, ["127.0.0.1:8080", "127.0.0.1:9080", "127.0.0.1:10081"]);
        assert_eq!(plan.initial_members(), "1=127.0.0.1:7001,2=127.0.0.1:8001,3=127.0.0.1:9001");
        let addresses: BTreeSet<String> = Plan::allocate(9, Ports::Default)
            .unwrap()
            .nodes
            .into_iter()
            .flat_map(|node| [node.http, node.peer, node.kafka])
            .collect();
        assert_eq!(addresses.len(), 27, "all ports are distinct");
    }

    #[test]
    fn a_saved_port_that_browsers_refuse_becomes_an_alias() {
        let saved =
            br#"{"nodes": [{"id": 3, "http": "127.0.0.1:10080", "peer": "127.0.0.1:9001"}]}"#;
        let node = Plan::parse(Path::new("demo.json"), saved, None).unwrap().nodes.remove(0);
        assert_eq!(node.http, "127.0.0.1:10081");
        assert_eq!(node.http_alias(), Some("127.0.0.1:10080"));
    }

    #[test]
    fn a_restart_reuses_the_previous_ports() {
        let data = tempfile::tempdir().unwrap();
        let plan = Plan::load_or_create(data.path(), Some(3), Ports::Any).unwrap();
        assert_eq!(Plan::load_or_create(data.path(), None, Ports::Default).unwrap(), plan);
        let failure = Plan::load_or_create(data.path(), Some(5), Ports::Any).unwrap_err();
        assert_eq!(failure.exit, Exit::Conflict);
    }

    #[test]
    fn the_error_for_a_port_in_use_names_the_port() {
        let data = tempfile::tempdir().unwrap();
        let plan = Plan::load_or_create(data.path(), Some(1), Ports::Any).unwrap();
        let http = &plan.nodes.first().unwrap().http;
        let _listener = TcpListener::bind(http).unwrap();
        assert!(!Plan::are_ports_free(data.path()));
        let failure = Plan::load_or_create(data.path(), None, Ports::Any).unwrap_err();
        assert_eq!(failure.exit, Exit::Conflict);
        assert!(failure.message.contains(http), "{}", failure.message);
        assert!(failure.hint.unwrap().contains("--any-port"));
    }
}
