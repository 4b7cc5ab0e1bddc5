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
mod socket_owner;
mod switch;
pub mod tool;
mod volume;

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::runtime::Runtime;
use tokio::task::JoinSet;

pub use injector::{Injector, SyscallFault};
pub use janitor::{Janitor, Resource};
pub use links::{Host, Layer, Links, NODES_MAX, Traffic};
pub use namespace::Namespace;
pub use server::{Launch, ProcessState, Server};
pub use switch::{Switch, address_of};
pub use volume::{Contents, Volume};

use proxy::{NodeProcessIds, Proxy, SourceIdentification};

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
    /// The proxy listeners of the loopback environment, held until `open_listeners` starts them.
    listeners: Mutex<Vec<(TcpListener, SourceIdentification, Host, SocketAddr)>>,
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
            listeners: Mutex::default(),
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
            let http = socket_addr(address, HTTP_PORT);
            let peer = socket_addr(address, PEER_PORT);
            let kafka = socket_addr(address, KAFKA_PORT);
            self.sites.push(Site {
                id,
                http_bind: http,
                peer_bind: peer,
                kafka_bind: kafka,
                http,
                kafka,
                peer,
                admin: http,
                data: volume.path().join("data"),
                log: plan.logs.join(format!("{host}.log")),
                namespace: Some(namespace),
                volume: Some(volume),
            });
        }
        let client_addresses = [address_of(Host::Clients), address_of(Host::Admin)];
        let (clients, device) =
            Namespace::create(&name("clients"), &client_addresses, &self.janitor)?;
        devices.push((vec![Host::Clients, Host::Admin], device));
        let binds = [HTTP_PORT, PEER_PORT, KAFKA_PORT]
            .map(|port| socket_addr(address_of(Host::Admin), port));
        self.guest = Some(guest_site(plan, binds, Some(clients.clone())));
        self.clients = Some(clients);
        self.switch = Some(Switch::start(Arc::clone(&self.links), devices, plan.seed)?);
        Ok(())
    }

    fn set_up_loopback(&mut self, plan: &Plan) -> io::Result<()> {
        // Keep all ports bound until all are chosen, so that they are distinct.
        let reserved = free_ports(usize::from(plan.nodes) * 3 + 3)?;
        let mut reserved = reserved.iter();
        let mut listeners = Vec::new();
        for id in 1..=plan.nodes {
            let host = Host::Node(id);
            let mut next = || {
                let listener = reserved
                    .next()
                    .ok_or_else(|| io::Error::other("too few ports for the nodes"))?;
                listener.local_addr()
            };
            let http_bind = next()?;
            let peer_bind = next()?;
            let kafka_bind = next()?;
            let mut listener_for = |source: SourceIdentification, target: SocketAddr| {
                let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
                let address = listener.local_addr()?;
                listeners.push((listener, source, host, target));
                io::Result::Ok(address)
            };
            self.sites.push(Site {
                id,
                http_bind,
                peer_bind,
                kafka_bind,
                http: listener_for(SourceIdentification::Fixed(Host::Clients), http_bind)?,
                kafka: listener_for(SourceIdentification::Fixed(Host::Clients), kafka_bind)?,
                peer: listener_for(
                    SourceIdentification::Node(Arc::clone(&self.node_pids)),
                    peer_bind,
                )?,
                admin: http_bind,
                data: plan.dir.join(host.to_string()).join("data"),
                log: plan.logs.join(format!("{host}.log")),
                namespace: None,
                volume: None,
            });
        }
        self.listeners = Mutex::new(listeners);
        let mut next = || {
            let listener =
                reserved.next().ok_or_else(|| io::Error::other("no port for the guest"))?;
            listener.local_addr()
        };
        self.guest = Some(guest_site(plan, [next()?, next()?, next()?], None));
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

    /// Starts the proxies of the loopback environment. They stop when the returned tasks are
    /// dropped.
    pub fn open_listeners(&self) -> io::Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        let mut listeners = self.listeners.lock();
        for (number, (listener, source, to, target)) in (1..).zip(listeners.drain(..)) {
            listener.set_nonblocking(true)?;
            let listener = tokio::net::TcpListener::from_std(listener)?;
            let links = Arc::clone(&self.links);
            let seed = self.seed ^ number;
            tasks.spawn(Proxy { listener, source, to, target, links, seed }.serve());
        }
        Ok(tasks)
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

/// Returns the site for a guest node, which shares the admin client's host.
fn guest_site(plan: &Plan, binds: [SocketAddr; 3], namespace: Option<Namespace>) -> Site {
    let [http, peer, kafka] = binds;
    Site {
        id: GUEST_FIRST,
        http_bind: http,
        peer_bind: peer,
        kafka_bind: kafka,
        http,
        kafka,
        peer,
        admin: http,
        data: plan.dir.join("guest").join("data"),
        log: plan.logs.join("guest.log"),
        namespace,
        volume: None,
    }
}

fn socket_addr(address: Ipv4Addr, port: u16) -> SocketAddr {
    SocketAddr::from((address, port))
}

/// Binds `count` free ports for the nodes. They are below the ephemeral range, so that an outgoing
/// connection cannot take a port while its node is down. Proxies keep their ports bound and need no
/// such protection.
fn free_ports(count: usize) -> io::Result<Vec<TcpListener>> {
    let first_port = rand::random_range(10_240..20_000_u16);
    let bound =
        (first_port..32_768).filter_map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok());
    let bound: Vec<TcpListener> = bound.take(count).collect();
    if bound.len() < count { Err(io::Error::other("no free port")) } else { Ok(bound) }
}
