//! The environment of the cluster under test: node processes, the network between them, and their
//! disks.
//!
//! | | [`Kind::Namespaces`] (root) | [`Kind::Loopback`] (any user) |
//! |---|---|---|
//! | network | a namespace per node, a packet `switch` in user space | 127.0.0.1, a `proxy` per address |
//! | cut, one-way cut, delay, bandwidth limit | packets are dropped or delayed | bytes are held back |
//! | packet loss, duplication | yes | no: the proxies carry streams |
//! | disk | a separate ext4 `volume` per node | a directory |
//! | power cut, full disk | yes | no |
//!
//! Both kinds enforce the same table of directed `links`. Every resource is first registered with
//! the [`janitor`].

mod injector;
pub mod janitor;
pub mod links;
mod namespace;
mod proxy;
mod server;
mod switch;
pub mod tool;
mod volume;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use testbed::{Port, Proxy, Reservations};
use tokio::runtime::Runtime;

pub use injector::{Injector, SyscallFault};
pub use janitor::{Janitor, Resource};
pub use links::{Host, Layer, Links, NODES_MAX, Traffic};
pub use namespace::Namespace;
pub use server::{ProcessState, Server};
pub use switch::{Switch, address_of};
pub use volume::{Contents, Volume};

use proxy::{NodeProcessIds, SourceIdentification};

/// The HTTP port of every node in the namespaces environment.
const HTTP_PORT: u16 = 8080;
const PEER_PORT: u16 = 7001;
const KAFKA_PORT: u16 = 9092;
/// The first id for guests, which are temporary nodes that a fault adds to the cluster.
pub const GUEST_FIRST: u8 = 100;
/// The number of environments that this process has built, used to make namespace names unique.
static ENVIRONMENT_COUNT: AtomicU32 = AtomicU32::new(0);

/// The kinds of environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Namespaces and volumes; needs root.
    Namespaces,
    /// Loopback, proxies and plain directories.
    Loopback,
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Namespaces => "namespaces",
            Self::Loopback => "loopback",
        })
    }
}

/// The specification of an environment.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The kind of environment.
    pub kind: Kind,
    /// The number of nodes, at most [`NODES_MAX`].
    pub nodes: u8,
    /// The directory for disk images and data. It is created if missing, and removed at the end.
    pub dir: PathBuf,
    /// The directory for node logs, which is kept after the run.
    pub logs: PathBuf,
    /// The size of a node's volume.
    pub volume_bytes: u64,
    /// The seed for the random choices of the switch and the proxies.
    pub seed: u64,
}

/// A node's addresses, directories, network namespace and volume.
#[derive(Debug)]
pub struct Site {
    /// The id of the node.
    pub id: u8,
    /// The bind address of the HTTP listener.
    pub http_bind: SocketAddr,
    /// The bind address of the peer listener.
    pub peer_bind: SocketAddr,
    /// The bind address of the Kafka listener.
    pub kafka_bind: SocketAddr,
    /// The address that HTTP clients connect to.
    pub http: SocketAddr,
    /// The address that Kafka clients connect to.
    pub kafka: SocketAddr,
    /// The address that peers connect to.
    pub peer: SocketAddr,
    /// The address that the admin client connects to.
    pub admin: SocketAddr,
    /// The node's data directory.
    pub data: PathBuf,
    /// The node's log file.
    pub log: PathBuf,
    /// The node's network namespace, if it has one.
    pub namespace: Option<Namespace>,
    /// The node's volume, if it has one.
    pub volume: Option<Volume>,
}

impl Site {
    /// Returns a site in a plain directory, which others reach at the addresses that it binds.
    fn direct(plan: &Plan, id: u8, [http, peer, kafka]: [SocketAddr; 3]) -> Self {
        let name = if id == GUEST_FIRST { "guest".to_owned() } else { Host::Node(id).to_string() };
        Self {
            id,
            http_bind: http,
            peer_bind: peer,
            kafka_bind: kafka,
            http,
            kafka,
            peer,
            admin: http,
            data: plan.dir.join(&name).join("data"),
            log: plan.logs.join(format!("{name}.log")),
            namespace: None,
            volume: None,
        }
    }
}

/// The network and disks that a cluster runs on.
pub struct Environment {
    /// The kind of environment.
    pub kind: Kind,
    /// The network links between all hosts.
    pub links: Arc<Links>,
    /// The site of each node.
    pub sites: Vec<Site>,
    /// The site for a node that joins temporarily. Faults never affect its links.
    pub guest: Option<Site>,
    /// Releases all resources when the run ends.
    pub janitor: Arc<Janitor>,
    node_pids: NodeProcessIds,
    clients: Option<Namespace>,
    /// Keeps other programs from taking a port of the loopback environment.
    ports: Reservations,
    seed: u64,
    switch: Option<Switch>,
}

impl Environment {
    /// Builds the environment. On error, the janitor releases the resources created so far.
    pub fn build(plan: &Plan, janitor: Arc<Janitor>) -> io::Result<Self> {
        if !(1..=NODES_MAX).contains(&plan.nodes) {
            let message = format!("{} nodes requested; expected 1 to {NODES_MAX}", plan.nodes);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        janitor.register(Resource::Directory(plan.dir.clone()))?;
        fs::create_dir_all(&plan.dir)?;
        fs::create_dir_all(&plan.logs)?;
        let mut environment = Self {
            kind: plan.kind,
            links: Arc::new(Links::open(plan.nodes)),
            sites: Vec::new(),
            guest: None,
            janitor,
            node_pids: Arc::default(),
            clients: None,
            ports: Reservations::default(),
            seed: plan.seed,
            switch: None,
        };
        match plan.kind {
            Kind::Namespaces => environment.set_up_namespaces(plan)?,
            Kind::Loopback => environment.set_up_loopback(plan)?,
        }
        Ok(environment)
    }

    fn set_up_namespaces(&mut self, plan: &Plan) -> io::Result<()> {
        let mut devices: Vec<(Vec<Host>, File)> = Vec::new();
        let number = ENVIRONMENT_COUNT.fetch_add(1, Ordering::Relaxed);
        let name = |host: &str| format!("jepsen-{}-{number}-{host}", std::process::id());
        for id in 1..=plan.nodes {
            let host = Host::Node(id);
            let address = address_of(host);
            let (namespace, device) =
                Namespace::create(&name(&host.to_string()), &[address], &self.janitor)?;
            devices.push((vec![host], device));
            let volume =
                Volume::create(&plan.dir, &host.to_string(), plan.volume_bytes, &self.janitor)?;
            self.sites.push(Site {
                data: volume.path().join("data"),
                namespace: Some(namespace),
                volume: Some(volume),
                ..Site::direct(plan, id, fixed_addresses(host))
            });
        }
        let client_addresses = [address_of(Host::Clients), address_of(Host::Admin)];
        let (clients, device) =
            Namespace::create(&name("clients"), &client_addresses, &self.janitor)?;
        devices.push((vec![Host::Clients, Host::Admin], device));
        // A guest shares the admin client's host.
        let guest = Site::direct(plan, GUEST_FIRST, fixed_addresses(Host::Admin));
        self.guest = Some(Site { namespace: Some(clients.clone()), ..guest });
        self.clients = Some(clients);
        self.switch = Some(Switch::start(Arc::clone(&self.links), devices, plan.seed)?);
        Ok(())
    }

    fn set_up_loopback(&mut self, plan: &Plan) -> io::Result<()> {
        let mut next = || self.ports.reserve_unlocked();
        for id in 1..=plan.nodes {
            let site = Site::direct(plan, id, [next()?, next()?, next()?]);
            self.sites.push(Site { http: next()?, kafka: next()?, peer: next()?, ..site });
        }
        self.guest = Some(Site::direct(plan, GUEST_FIRST, [next()?, next()?, next()?]));
        Ok(())
    }

    /// Builds a runtime whose threads are in the clients' network namespace, if any. The calling
    /// thread enters it too.
    pub fn runtime(&self) -> io::Result<Runtime> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.enable_all();
        if let Some(clients) = self.clients.clone() {
            clients.enter()?;
            builder.on_thread_start(move || {
                clients.enter().expect("a namespace that was entered once can be entered again");
            });
        }
        builder.build()
    }

    /// Starts a proxy for each address of a site that the node does not bind itself.
    pub fn start_proxies(&self) -> io::Result<Vec<Proxy>> {
        let clients = SourceIdentification::Fixed(Host::Clients);
        let nodes = SourceIdentification::Node(Arc::clone(&self.node_pids));
        let routes = self.sites.iter().flat_map(|site| {
            let to = Host::Node(site.id);
            [
                (site.http, &clients, (to, site.http_bind)),
                (site.kafka, &clients, (to, site.kafka_bind)),
                (site.peer, &nodes, (to, site.peer_bind)),
            ]
        });
        let mut proxies = Vec::new();
        for (number, (address, source, target)) in (1..).zip(routes) {
            if address != target.1 {
                let (port, links) = (Port::bind(address)?, Arc::clone(&self.links));
                proxies.push(proxy::start(port, source.clone(), target, links, self.seed ^ number));
            }
        }
        Ok(proxies)
    }

    /// Returns a process handle for a node, without starting it.
    pub fn server(&self, host: Host) -> Server {
        Server::new(host, Arc::clone(&self.janitor), Arc::clone(&self.node_pids))
    }

    /// Returns the source address that `host` must bind to, if the environment identifies hosts by
    /// address.
    pub fn source(&self, host: Host) -> Option<IpAddr> {
        match self.kind {
            Kind::Namespaces => Some(address_of(host).into()),
            Kind::Loopback => None,
        }
    }

    /// Returns the environment kind and the kernel version, for the report.
    pub fn describe(&self) -> BTreeMap<String, String> {
        let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        BTreeMap::from([
            ("environment".to_owned(), self.kind.to_string()),
            ("kernel".to_owned(), kernel.trim().to_owned()),
        ])
    }
}

/// Returns the HTTP, peer and Kafka addresses of a host in the namespaces environment.
fn fixed_addresses(host: Host) -> [SocketAddr; 3] {
    [HTTP_PORT, PEER_PORT, KAFKA_PORT].map(|port| (address_of(host), port).into())
}
