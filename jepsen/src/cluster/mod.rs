//! The cluster under test: the node processes that run in an [`Environment`], and an admin client
//! to observe them.

mod admin;
mod bucket;
mod invariants;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::Duration;

use testbed::{log_tail, node_command};
use tokio::sync::Mutex;

pub use admin::{Admin, PartitionView};
pub use bucket::TIER_LOCATION;

pub(crate) use admin::{error_chain, scheme};
pub(crate) use bucket::Bucket;
use invariants::NodeLogs;

use crate::environment::{
    Environment, GUEST_FIRST, Host, Janitor, Links, ProcessState, Server, Site,
};
use crate::history::{Header, Key, Leadership, Partition};
use crate::timeouts::ScaledDeadline;
use ::client::Security;

/// The rack of every node. With a single rack, any replica may serve a read that names it, and
/// placement is unaffected.
pub const RACK: &str = "test";
/// The number of racks of a cluster that has zones.
pub(crate) const ZONES: u8 = 3;

/// The shared secret for peer authentication. The `stranger` fault uses it too, to connect as a
/// non-member.
pub(crate) const CLUSTER_SECRET: &str = "the secret of a cluster under test";
/// The name of the file that holds the cluster secret, next to a node's data directory.
const SECRET_FILE: &str = "secret";
/// The timeout for a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(1);
/// The number of final log lines to report for a node that has exited.
const LOG_TAIL_LINES: usize = 10;
/// The timeout for querying partition state. It allows for a broker waiting two seconds for
/// unresponsive peers.
const VIEW_TIMEOUT: Duration = Duration::from_secs(4);

/// The server under test and its configuration.
#[derive(Clone, Debug)]
pub struct ServerUnderTest {
    /// The server's binary.
    pub binary: PathBuf,
    /// The storage engine.
    pub engine: String,
    /// Additional command-line flags for every node.
    pub flags: Vec<String>,
    /// Additional environment variables for every node.
    pub variables: Vec<(String, String)>,
    /// The topic that the workload uses.
    pub topic: String,
    /// The topic's partition count.
    pub partitions: u32,
    /// Whether the cluster is secured: all connections use TLS and clients must authenticate.
    pub is_closed: bool,
}

/// A node of the cluster. Its addresses and data persist across process restarts.
pub struct Node {
    /// The node's addresses and directories.
    pub site: Site,
    server: Mutex<Server>,
    variables: parking_lot::Mutex<Vec<(String, String)>>,
}

/// The cluster under test.
pub struct Cluster {
    /// The nodes, ordered by id.
    pub nodes: Vec<Node>,
    /// The slot for guests: temporary nodes that a fault adds to the cluster, one at a time.
    guest: Node,
    guest_count: AtomicU8,
    /// Whether each node starts in a rack of its own instead of [`RACK`].
    has_separate_racks: AtomicBool,
    /// Whether the nodes are spread over [`ZONES`] racks, with one replica of a partition in each.
    pub(crate) has_zones: bool,
    /// The network links between all hosts.
    pub links: Arc<Links>,
    /// The admin client that observes the cluster.
    pub admin: Admin,
    /// The server that its nodes run.
    pub product: ServerUnderTest,
    /// Releases all resources when the run ends.
    pub janitor: Arc<Janitor>,
    /// The client credentials and trusted CA. Empty for an unsecured cluster.
    pub security: Security,
    /// The location of tiered storage, if the nodes have one.
    pub(crate) bucket: Option<Arc<Bucket>>,
    pub(crate) logs: NodeLogs,
}

impl Cluster {
    /// Sets up a cluster in `environment` without starting its nodes.
    pub fn prepare(
        environment: &mut Environment,
        mut product: ServerUnderTest,
    ) -> io::Result<Self> {
        let location = product.variables.iter().find(|(name, _)| name == TIER_LOCATION);
        let bucket = location.map(|(_, it)| Bucket::open(it, environment)).transpose()?;
        product.variables.extend(bucket.iter().flat_map(|bucket| bucket.variables.clone()));
        let source = environment.source(Host::Admin);
        let sites = std::mem::take(&mut environment.sites);
        let guest = environment.guest.take().ok_or_else(|| {
            io::Error::other("the environment has no address left for a temporary node")
        })?;
        let node = |site: Site, host| Node {
            server: Mutex::new(environment.server(host)),
            site,
            variables: parking_lot::Mutex::default(),
        };
        let guest = node(guest, Host::Admin);
        let nodes: Vec<Node> = sites
            .into_iter()
            .map(|site| {
                let host = Host::Node(site.id);
                node(site, host)
            })
            .collect();
        let addresses = nodes.iter().map(|node| (node.site.id, node.site.admin)).collect();
        let security =
            if product.is_closed { init_security(&product, &nodes)? } else { Security::default() };
        Ok(Self {
            logs: NodeLogs::from_now(nodes.iter().map(|node| node.site.log.clone())),
            nodes,
            guest,
            guest_count: AtomicU8::new(0),
            has_separate_racks: AtomicBool::new(false),
            has_zones: false,
            links: Arc::clone(&environment.links),
            admin: Admin::new(addresses, source, &security)?,
            security,
            product,
            bucket: bucket.map(Arc::new),
            janitor: Arc::clone(&environment.janitor),
        })
    }

    /// Returns an admin client that authenticates as `user`, or an anonymous one for `None`.
    pub fn as_user(&self, user: Option<(&str, &str)>) -> io::Result<Admin> {
        let user = user.map(|(name, password)| (name.to_owned(), password.to_owned()));
        self.admin.with_security(&Security { user, ..self.security.clone() })
    }

    /// Returns the number of node failures that the cluster tolerates.
    pub fn minority(&self) -> usize {
        self.nodes.len().saturating_sub(1) / 2
    }

    /// Returns the replication factor of the workload's topic.
    pub(crate) fn replication_factor(&self) -> usize {
        match self.nodes.len() {
            _ if self.has_zones => ZONES.into(),
            5.. => 5,
            nodes => nodes.min(3),
        }
    }

    /// Returns the ids of all nodes.
    pub fn ids(&self) -> impl Iterator<Item = u8> {
        self.nodes.iter().map(|node| node.site.id)
    }

    /// Allocates a new id for a guest node. Returns `None` when the ids are exhausted.
    pub fn next_guest(&self) -> Option<u8> {
        GUEST_FIRST.checked_add(self.guest_count.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the node with this id, or the guest slot for a guest id.
    ///
    /// # Panics
    /// Panics if no node has this id.
    pub fn node(&self, id: u8) -> &Node {
        if id >= GUEST_FIRST {
            return &self.guest;
        }
        self.nodes.iter().find(|node| node.site.id == id).expect("ids come from this cluster")
    }

    /// Returns the history key of each partition.
    pub fn keys(&self) -> impl Iterator<Item = Key> + use<> {
        (0..self.product.partitions).map(Key)
    }

    /// Records the nodes, partitions, engine and binary in a history header.
    pub fn describe(&self, header: &mut Header) {
        header.nodes = self.nodes.iter().map(|node| name_of(node.site.id)).collect();
        let topic = &self.product.topic;
        let partition = |key: Key| Partition { topic: topic.clone(), partition: key.0 };
        header.keys = self.keys().map(|key| (key, partition(key))).collect();
        header.environment.insert("engine".to_owned(), self.product.engine.clone());
        let binary = self.product.binary.display().to_string();
        header.environment.insert("binary".to_owned(), binary);
    }

    fn command(&self, node: &Node, id: u8) -> Command {
        let site = &node.site;
        let mut command = node_command(&self.product.binary);
        command.arg("--insecure");
        let mut push_flag =
            |flag: &str, value: String| _ = command.args([format!("--{flag}"), value]);
        push_flag("node-id", id.to_string());
        push_flag("rack", self.rack_of(id.into()));
        push_flag("data", site.data.display().to_string());
        push_flag("http", site.http_bind.to_string());
        push_flag("peer", site.peer_bind.to_string());
        push_flag("kafka", site.kafka_bind.to_string());
        push_flag("advertise-http", site.http.to_string());
        push_flag("advertise-kafka", site.kafka.to_string());
        push_flag("advertise-peer", site.peer.to_string());
        if id >= GUEST_FIRST {
            let peers = self.nodes.iter().map(|other| other.site.peer.to_string());
            push_flag("join", peers.collect::<Vec<_>>().join(","));
        } else {
            let members =
                self.nodes.iter().map(|other| format!("{}={}", other.site.id, other.site.peer));
            push_flag("initial", members.collect::<Vec<_>>().join(","));
        }
        push_flag("engine", self.product.engine.clone());
        // By default, only faults move replicas.
        if !self.product.flags.iter().any(|flag| flag.starts_with("--balance-every-ms")) {
            push_flag("balance-every-ms", "0".to_owned());
        }
        push_flag(
            "cluster-secret-file",
            site.data.with_file_name(SECRET_FILE).display().to_string(),
        );
        if self.product.is_closed {
            let dir = security_dir(site).join(format!("node-{}", site.id));
            push_flag("secure", dir.display().to_string());
        }
        command.args(&self.product.flags);
        for (name, _) in std::env::vars_os() {
            // Do not inherit server settings from the caller's environment.
            if name.to_string_lossy().starts_with("OTTLA_") {
                command.env_remove(name);
            }
        }
        command.envs(self.product.variables.clone()).envs(node.variables.lock().clone());
        command
    }

    /// Gives each node its own rack from its next start on. A leader redirects a Kafka consumer
    /// only to a follower in another rack.
    pub(crate) fn separate_racks(&self) {
        self.has_separate_racks.store(true, Ordering::Relaxed);
    }

    pub(crate) fn rack_of(&self, id: u64) -> String {
        if self.has_separate_racks.load(Ordering::Relaxed) {
            format!("{RACK}-{id}")
        } else if self.has_zones {
            format!("zone-{}", zone_of(id))
        } else {
            RACK.to_owned()
        }
    }

    /// Sets a node's environment variables. They take effect at its next start.
    pub fn set_variables(&self, id: u8, variables: Vec<(String, String)>) {
        let slot = &self.node(id).variables;
        *slot.lock() = variables;
    }

    /// Starts a node with its existing data.
    pub async fn start(&self, id: u8) -> io::Result<()> {
        let node = self.node(id);
        fs::create_dir_all(&node.site.data)?;
        fs::write(node.site.data.with_file_name(SECRET_FILE), CLUSTER_SECRET)?;
        let log = File::options().create(true).append(true).open(&node.site.log)?;
        let command = self.command(node, id);
        node.server.lock().await.start(command, log, node.site.namespace.as_ref())
    }

    /// Kills a node with SIGKILL. Does nothing if it is not running.
    pub async fn kill(&self, id: u8) -> io::Result<()> {
        self.node(id).server.lock().await.kill().await
    }

    /// Pauses a node with SIGSTOP.
    pub async fn pause(&self, id: u8) -> io::Result<()> {
        self.node(id).server.lock().await.set_paused(true)
    }

    /// Resumes a paused node with SIGCONT.
    pub async fn resume(&self, id: u8) -> io::Result<()> {
        self.node(id).server.lock().await.set_paused(false)
    }

    /// Shuts a node down gracefully with SIGTERM. Fails unless it exits successfully.
    pub async fn terminate(&self, id: u8) -> io::Result<()> {
        let status = self.node(id).server.lock().await.terminate(SHUTDOWN_TIMEOUT).await?;
        if status.success() {
            return Ok(());
        }
        Err(io::Error::other(format!("{} exited with {status} after SIGTERM", name_of(id))))
    }

    /// Waits for a node to exit on its own, and returns whether it did so before the timeout.
    pub async fn exits_within(&self, id: u8, timeout: Duration) -> bool {
        self.node(id).server.lock().await.wait_exit(timeout).await.is_ok()
    }

    /// Returns the state of a node's process.
    pub async fn process_state(&self, id: u8) -> ProcessState {
        self.node(id).server.lock().await.state().unwrap_or(ProcessState::None)
    }

    /// Returns a node's process id. Fails if it is not running.
    pub async fn process(&self, id: u8) -> io::Result<u32> {
        let process = self.node(id).server.lock().await.process();
        process.ok_or_else(|| io::Error::other(format!("{} has no process", name_of(id))))
    }

    /// Starts all nodes, waits until the cluster is healthy, and creates the topic.
    pub async fn bootstrap(&self, timeout: Duration) -> io::Result<()> {
        for id in self.ids() {
            self.start(id).await?;
        }
        let mut timeout = ScaledDeadline::after(timeout);
        self.wait_healthy(&mut timeout).await?;
        let replicas = self.replication_factor();
        let created = timeout.until(async || {
            self.admin.create_topic(&self.product.topic, self.product.partitions, replicas).await
        });
        created
            .await
            .map_err(|reason| io::Error::other(format!("cannot create the topic: {reason}")))?;
        self.wait_in_sync(&mut timeout).await
    }

    /// Waits until every node reports the cluster as healthy.
    ///
    /// Fails immediately if a node has exited, because nothing would restart it. The error includes
    /// the end of its log.
    pub async fn wait_healthy(&self, deadline: &mut ScaledDeadline) -> io::Result<()> {
        for id in self.ids() {
            let healthy = deadline.until(async || match self.first_exited().await {
                Some(reason) => Ok(Err(reason)),
                None => self.admin.healthy(id).await.map(Ok),
            });
            let healthy = healthy.await.map_err(|reason| {
                io::Error::other(format!("{} is not healthy: {reason}", name_of(id)))
            })?;
            healthy.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Describes the first node that is not running: its exit status and the last lines of its log.
    async fn first_exited(&self) -> Option<String> {
        for id in self.ids() {
            let state = match self.process_state(id).await {
                ProcessState::Runs | ProcessState::Paused => continue,
                ProcessState::Ended(status) => format!("exited with {status}"),
                ProcessState::None => "has exited".to_owned(),
            };
            let tail = log_tail(&self.node(id).site.log, LOG_TAIL_LINES).unwrap_or_default();
            return Some(format!("{} {state}; last log lines:\n{}", name_of(id), tail.join("\n")));
        }
        None
    }

    /// Waits until every replica of every partition is in sync.
    pub async fn wait_in_sync(&self, deadline: &mut ScaledDeadline) -> io::Result<()> {
        let in_sync = deadline.until(async || {
            let partitions = self.view().await;
            let is_in_sync = |view: &PartitionView| {
                view.leader.is_some() && view.in_sync.len() == view.replicas.len()
            };
            let lagging: Vec<u32> = partitions
                .iter()
                .filter(|(_, view)| !is_in_sync(view))
                .map(|(key, _)| key.0)
                .collect();
            if partitions.len() == self.keys().count() && lagging.is_empty() {
                return Ok(());
            }
            Err(format!("partitions {lagging:?} of {} are not in sync", partitions.len()))
        });
        in_sync.await.map_err(|reason| io::Error::other(format!("not in sync: {reason}")))
    }

    /// Returns the state of every partition of the workload's topic, preferring reports with the
    /// highest term.
    pub async fn view(&self) -> BTreeMap<Key, PartitionView> {
        self.view_of(&self.product.topic).await
    }

    /// Returns the state of every partition of `topic`, preferring reports with the highest term.
    pub async fn view_of(&self, topic: &str) -> BTreeMap<Key, PartitionView> {
        self.admin.partitions(topic, VIEW_TIMEOUT).await
    }

    /// Returns the leader and term of each partition.
    pub async fn leaders(&self) -> BTreeMap<Key, Leadership> {
        let leaders = self.view().await.into_iter().filter_map(|(key, view)| {
            let term = view.leader_epoch?;
            Some((key, Leadership { leader: view.leader.map(name_of_u64), term }))
        });
        leaders.collect()
    }

    /// Returns a partition's leader and term.
    pub async fn leader_of(&self, key: Key) -> Option<(u8, u64)> {
        let view = self.view().await;
        let partition = view.get(&key)?;
        Some((u8::try_from(partition.leader?).ok()?, partition.leader_epoch?))
    }

    /// Returns everything that a node has logged so far.
    pub fn log_text(&self, id: u8) -> String {
        fs::read(&self.node(id).site.log)
            .map_or_else(|_| String::new(), |bytes| String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// Returns the name that histories use for a node.
pub fn name_of(id: u8) -> String {
    Host::Node(id).to_string()
}

/// Returns the number of a node's rack in a cluster that has zones.
pub(crate) fn zone_of(id: u64) -> u64 {
    id % u64::from(ZONES)
}

fn name_of_u64(id: u64) -> String {
    format!("n{id}")
}

/// Returns the cluster's certificate directory. It is next to the node logs, under a name that no
/// real cluster uses.
pub(crate) fn security_dir(site: &Site) -> PathBuf {
    site.log.with_file_name("jepsen-certificates")
}

/// Runs `ottla security init` to create the node certificates and the first administrator.
fn init_security(product: &ServerUnderTest, nodes: &[Node]) -> io::Result<Security> {
    let dir = nodes.first().map_or_default(|node| security_dir(&node.site));
    // Remove the certificates of an earlier run in this directory; its other files are overwritten
    // too.
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    let mut command = Command::new(&product.binary);
    command.args(["--quiet", "security", "init"]).arg(&dir);
    for Node { site, .. } in nodes {
        let hosts = format!("{}+{}", site.http.ip(), site.admin.ip());
        command.args(["--node".to_owned(), format!("{}={hosts}", site.id)]);
    }
    let output = command.output()?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr).into_owned();
        return Err(io::Error::other(format!("cannot create certificates: {reason}")));
    }
    let user = fs::read_to_string(dir.join("admin.password"))?;
    let authority = Some(fs::read(dir.join("ca.crt"))?);
    Ok(Security { authority, user: Security::parse_credentials(&user), certificate: None })
}
