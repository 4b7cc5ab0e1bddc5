//! The listen addresses of a demo cluster. They are saved in the data directory, so that clients
//! find a restarted demo at the same addresses.

use cli::exit::Exit;
use cli::failure::Failure;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use testbed::Reservations;

/// The default data directory of a demo.
pub(crate) const DEFAULT_DATA_DIR: &str = "ottla-demo";
/// The default HTTP address that survives any node.
pub const STABLE_HTTP: &str = "127.0.0.1:7080";
/// The name of the saved plan.
const PLAN_FILE: &str = "demo.json";
/// The default number of nodes.
const NODES_DEFAULT: u16 = 3;
/// The first node's ports; each further node has ports 1000 higher.
const HTTP_PORT: u64 = 8080;
const PEER_PORT: u64 = 7001;
const KAFKA_PORT: u64 = 9092;
const PORT_STEP: u64 = 1000;
/// The third node's address in that sequence. Browsers and `fetch` refuse its port (Fetch Standard,
/// "port blocking").
const BLOCKED_HTTP: &str = "127.0.0.1:10080";
/// The address that the third node uses instead. It forwards the blocked one, which existing
/// programs rely on.
const UNBLOCKED_HTTP: &str = "127.0.0.1:10081";

/// The choice of ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ports {
    /// The saved ports, or the documented default ones for a new cluster.
    Default,
    /// The saved ports where they are free, and otherwise any free ones.
    Any,
}

/// All nodes of a demo.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The nodes, by id.
    pub nodes: Vec<NodePlan>,
    /// The HTTP address that survives any node. An address is empty until it has been chosen, as
    /// this one is in the plan of an earlier version.
    #[serde(default)]
    pub http: String,
    /// A note for each address that was in use and has been replaced.
    #[serde(skip)]
    pub(crate) replacements: Vec<String>,
}

/// The addresses at which clients reach a node, as `host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advertised {
    /// The HTTP address.
    pub http: String,
    /// The address of the Kafka listener.
    pub kafka: String,
}

/// Returns the default client addresses of node `id` of a demo.
pub fn default_addresses(id: u64) -> Advertised {
    let NodePlan { http, kafka, .. } = NodePlan::with_default_ports(id);
    Advertised { http, kafka }
}

/// One node of a demo.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePlan {
    /// The id of the node, from 1.
    pub id: u64,
    /// The HTTP address, as `host:port`.
    pub http: String,
    /// The peer address, as `host:port`.
    pub peer: String,
    /// The Kafka listener address, as `host:port`; `none` in a plan written by an earlier version.
    #[serde(default = "no_listener")]
    pub kafka: String,
    /// The address on which the node listens for peers, if a proxy listens on `peer`.
    #[serde(skip)]
    pub(crate) proxied_peer: Option<String>,
    /// The addresses that the node advertises to clients, if they are not its own.
    #[serde(skip)]
    pub advertised: Option<Advertised>,
}

impl NodePlan {
    pub(super) fn with_default_ports(id: u64) -> Self {
        let [http, peer, kafka] = [HTTP_PORT, PEER_PORT, KAFKA_PORT]
            .map(|first| format!("127.0.0.1:{}", first + (id - 1) * PORT_STEP));
        let mut node = Self { id, http, peer, kafka, ..Self::default() };
        node.avoid_blocked_port();
        node
    }

    fn avoid_blocked_port(&mut self) {
        if self.http == BLOCKED_HTTP {
            UNBLOCKED_HTTP.clone_into(&mut self.http);
        }
    }

    /// Returns the addresses on which the node and its proxy listen.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        let own = [&self.http, &self.peer, &self.kafka].map(String::as_str);
        own.into_iter().chain(self.proxied_peer.as_deref()).chain(self.http_alias())
    }

    /// Returns a second address at which the node accepts HTTP connections, if it has one.
    pub fn http_alias(&self) -> Option<&'static str> {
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

/// Returns the command that starts the node whose data is in `directory`, if it belongs to a demo.
pub fn start_command(directory: &Path) -> Option<String> {
    let directory = directory.canonicalize().ok()?;
    let data = directory.parent()?;
    let ids = Plan::load(data, None).ok()??.ids();
    let id = ids.into_iter().find(|&id| node_dir(data, id) == directory)?;
    Some(format!("ottla demo start {id} --data {}", data.display()))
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
    /// Loads the plan from `data`, or creates and saves a new one, and reserves its ports.
    pub(super) fn load_or_create(
        data: &Path,
        nodes: Option<u16>,
        ports: Ports,
    ) -> Result<(Self, Reservations), Failure> {
        if let Some(saved) = Self::load(data, nodes)? {
            return saved.reserve(ports, false);
        }
        let new = Self::new(nodes.unwrap_or(NODES_DEFAULT), ports);
        let (plan, reservations) = new.reserve(ports, true)?;
        plan.save(data)?;
        Ok((plan, reservations))
    }

    /// Returns whether a demo in `data` could start without `--any-port`.
    pub(crate) fn are_ports_free(data: &Path) -> bool {
        let Ok(saved) = Self::load(data, None) else { return false };
        let is_new = saved.is_none();
        let plan = saved.unwrap_or_else(|| Self::new(NODES_DEFAULT, Ports::Default));
        plan.reserve(Ports::Default, is_new).is_ok()
    }

    /// Returns the saved plan, if there is one. Fails unless it has the requested number of nodes.
    pub fn load(data: &Path, nodes: Option<u16>) -> Result<Option<Self>, Failure> {
        let path = data.join(PLAN_FILE);
        match fs::read(&path) {
            Ok(bytes) => Self::parse(&path, &bytes, nodes).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Failure::file(&path, &error)),
        }
    }

    /// Replaces the saved plan atomically, if it differs.
    pub fn save(&self, data: &Path) -> Result<(), Failure> {
        let path = data.join(PLAN_FILE);
        let json = serde_json::to_vec_pretty(self).expect("a plan always serializes");
        if fs::read(&path).is_ok_and(|saved| saved == json) {
            return Ok(());
        }
        let unfinished = path.with_extension("unfinished");
        let saved = storage::private::file_options()
            .write(true)
            .create(true)
            .truncate(true)
            .open(&unfinished)
            .and_then(|mut file| file.write_all(&json))
            .and_then(|()| fs::rename(&unfinished, &path));
        saved.map_err(|error| Failure::file(&path, &error))
    }

    fn parse(path: &Path, bytes: &[u8], nodes: Option<u16>) -> Result<Self, Failure> {
        let mut plan: Self = serde_json::from_slice(bytes)
            .map_err(|error| Failure::new(Exit::Failed, format!("{}: {error}", path.display())))?;
        plan.nodes.iter_mut().for_each(NodePlan::avoid_blocked_port);
        let actual = plan.nodes.len();
        match nodes {
            Some(requested) if usize::from(requested) != actual => {
                let message =
                    format!("{}: the cluster has {actual} nodes, not {requested}", path.display());
                Err(Failure::new(Exit::Conflict, message)
                    .hint("omit -n, or start a new cluster with --data DIR"))
            }
            Some(_) | None => Ok(plan),
        }
    }

    fn new(nodes: u16, ports: Ports) -> Self {
        let node = |id| match ports {
            Ports::Default => NodePlan::with_default_ports(id),
            Ports::Any => NodePlan { id, ..NodePlan::default() },
        };
        Self { nodes: (1..=u64::from(nodes)).map(node).collect(), ..Self::default() }
    }

    /// Reserves all addresses, and chooses those that are missing or may be replaced.
    fn reserve(mut self, ports: Ports, is_new: bool) -> Result<(Self, Reservations), Failure> {
        let is_any = ports == Ports::Any;
        if self.http.is_empty() && self.http_addresses().contains(&default_addresses(1).http) {
            STABLE_HTTP.clone_into(&mut self.http);
        }
        let mut reservations = Reservations::default();
        let mut wanted = Vec::new();
        for node in &mut self.nodes {
            let owner = format!("node {}", node.id);
            if let Some(alias) = node.http_alias()
                && let Err(error) = reservations.reserve(alias)
                && !is_any
            {
                return Err(port_conflict(&owner, alias, &error, is_new));
            }
            wanted.push((owner.clone(), &mut node.http, is_any));
            wanted.push((owner.clone(), &mut node.peer, is_any));
            if node.kafka != no_listener() {
                // A new demo may pick another port, because a local Kafka broker often uses the
                // default one.
                wanted.push((owner, &mut node.kafka, is_any || is_new));
            }
        }
        wanted.push(("the demo".to_owned(), &mut self.http, true));
        // Free ports are chosen last, so that none of them is a saved port of another listener.
        let mut missing = Vec::new();
        for (owner, address, may_replace) in wanted {
            match (!address.is_empty()).then(|| reservations.reserve(address)) {
                Some(Ok(())) => {}
                Some(Err(error)) if !may_replace => {
                    return Err(port_conflict(&owner, address, &error, is_new));
                }
                Some(Err(_)) | None => missing.push((owner, address)),
            }
        }
        let to_failure = |error| Failure::new(Exit::Failed, format!("no free port: {error}"));
        for (owner, address) in missing {
            let free = reservations.reserve_any().map_err(to_failure)?.to_string();
            if !address.is_empty() {
                self.replacements
                    .push(format!("{address} is in use, so {owner} listens on {free}"));
            }
            *address = free;
        }
        reservations.unlock(&self.http).map_err(to_failure)?;
        Ok((self, reservations))
    }

    pub fn node(&self, id: u64) -> Option<&NodePlan> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub fn ids(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// Returns the HTTP address of every node.
    pub(super) fn http_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.http.clone()).collect()
    }

    /// Formats the nodes as the value of `--initial`.
    pub(crate) fn initial_members(&self) -> String {
        let nodes: Vec<String> =
            self.nodes.iter().map(|node| format!("{}={}", node.id, node.peer)).collect();
        nodes.join(",")
    }
}

fn port_conflict(owner: &str, address: &str, error: &io::Error, is_new: bool) -> Failure {
    let remedy = if is_new { "uses free ports" } else { "replaces the ports that are in use" };
    Failure::new(Exit::Conflict, format!("{owner} cannot listen on {address}: {error}"))
        .hint(format!("is another demo running? --any-port {remedy}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::net::TcpListener;

    #[test]
    fn a_port_in_use_is_replaced_only_where_that_is_allowed() {
        type Field = fn(&mut Plan) -> &mut String;
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let used = listener.local_addr().unwrap().to_string();
        let cases: [(Field, Ports, bool, bool); 7] = [
            (|plan| &mut plan.nodes[0].http, Ports::Default, true, false),
            (|plan| &mut plan.nodes[0].http, Ports::Any, false, true),
            (|plan| &mut plan.nodes[0].peer, Ports::Default, false, false),
            (|plan| &mut plan.nodes[0].peer, Ports::Any, false, true),
            (|plan| &mut plan.nodes[0].kafka, Ports::Default, true, true),
            (|plan| &mut plan.nodes[0].kafka, Ports::Default, false, false),
            (|plan| &mut plan.http, Ports::Default, false, true),
        ];
        for (field, ports, is_new, is_replaced) in cases {
            let mut plan = Plan::new(1, Ports::Any);
            field(&mut plan).clone_from(&used);
            match plan.reserve(ports, is_new) {
                Ok((mut plan, _)) => {
                    assert!(is_replaced && *field(&mut plan) != used, "{plan:?}");
                    assert!(plan.replacements[0].starts_with(&used));
                }
                Err(failure) => {
                    assert!(!is_replaced && failure.message.contains(&used), "{failure:?}");
                    assert_eq!(failure.exit, Exit::Conflict);
                    assert!(failure.hint.unwrap().contains("--any-port"));
                }
            }
        }
    }

    #[test]
    fn default_ports_of_nodes_are_1000_apart() {
        let plan = Plan::new(3, Ports::Default);
        let http: Vec<&str> = plan.nodes.iter().map(|node| node.http.as_str()).collect();
        assert_eq!(http, ["127.0.0.1:8080", "127.0.0.1:9080", "127.0.0.1:10081"]);
        assert_eq!(plan.initial_members(), "1=127.0.0.1:7001,2=127.0.0.1:8001,3=127.0.0.1:9001");
        let addresses: BTreeSet<String> = Plan::new(9, Ports::Default)
            .nodes
            .into_iter()
            .flat_map(|node| [node.http, node.peer, node.kafka])
            .chain([STABLE_HTTP.to_owned()])
            .collect();
        assert_eq!(addresses.len(), 28, "all ports are distinct");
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
        // Retry, because any socket on the machine can take a port between the two starts.
        let restart = || {
            let data = tempfile::tempdir().unwrap();
            let plan = Plan::load_or_create(data.path(), Some(3), Ports::Any).unwrap().0;
            let restarted = Plan::load_or_create(data.path(), None, Ports::Default)?.0;
            assert_eq!(restarted, plan);
            Ok::<_, Failure>(data)
        };
        let data = (0..10).fold(restart(), |result, _| result.or_else(|_| restart())).unwrap();
        let failure = Plan::load_or_create(data.path(), Some(5), Ports::Any).unwrap_err();
        assert_eq!(failure.exit, Exit::Conflict);
    }
}
