//! An in-process cluster, and additional HTTP servers with custom limits in front of its brokers.

pub mod events;
pub mod late;

use futures::future::try_join_all;
use server::Server;
use server_admin::Broker;
use server_core::config::{Config, InitialMember, KafkaListener};
use server_http::{HostPolicy, HttpOptions, Limits};
use std::net::SocketAddr;
use std::path::Path;
use tempfile::TempDir;
use testbed::{Fault, Link};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use crate::harness::http::{Client, header};
use crate::harness::{COORDINATORS, free_addresses};
pub use crate::harness::{DEADLINE, eventually};

/// Lengthens the election timeouts, so that a busy machine does not cause elections.
pub fn stable_leaders(config: &mut Config) {
    config.election_min = std::time::Duration::from_secs(3);
    config.election_max = std::time::Duration::from_secs(5);
}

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

    /// Starts `nodes` nodes with `configure` applied to each configuration, and waits until all are
    /// ready.
    pub async fn start_with(nodes: u64, configure: impl Fn(&mut Config)) -> Self {
        let mut cluster = Self::prepare(nodes, configure);
        for index in 0..cluster.configs.len() {
            cluster.start_node(index).await;
        }
        cluster.wait_until_ready().await;
        cluster
    }

    /// Creates the node configurations without starting any node.
    pub fn prepare(nodes: u64, configure: impl Fn(&mut Config)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let peers = free_addresses(usize::try_from(nodes).unwrap());
        let initial_members: Vec<InitialMember> =
            (1..).zip(peers).map(|(id, peer)| InitialMember { id, peer }).collect();
        let config = |member: &InitialMember| Config {
            node_id: member.id,
            data: dir.path().join(format!("node-{}", member.id)),
            http: "127.0.0.1:0".into(),
            peer: member.peer.clone(),
            kafka: vec![KafkaListener::new("127.0.0.1:0")],
            initial: initial_members.clone(),
            segment_bytes: 1 << 20,
            coordinators: COORDINATORS,
            ..Config::default()
        };
        let mut configs: Vec<Config> = initial_members.iter().map(config).collect();
        configs.iter_mut().for_each(configure);
        Self { servers: configs.iter().map(|_| None).collect(), configs, dir }
    }

    /// Makes the other nodes reach `node` through a proxy. Must be called before the nodes start.
    pub fn route_peers(&mut self, node: usize, proxy: &str) {
        for config in &mut self.configs {
            proxy.clone_into(&mut config.initial[node].peer);
        }
        self.configs[node].advertise_peer = Some(proxy.to_owned());
    }

    /// Returns a link for each node, which carries the connections that its peers open to it. Must
    /// be called before the nodes start.
    pub fn link_peers(&mut self) -> Vec<Link> {
        let start = |config: &Config| Link::start(&config.peer, Fault::None).unwrap();
        let links: Vec<Link> = self.configs.iter().map(start).collect();
        for (node, link) in links.iter().enumerate() {
            self.route_peers(node, &link.address());
        }
        links
    }

    /// Waits until every running node is ready, knows all other nodes, and considers all running
    /// nodes alive. Partitions are placed only on live brokers.
    pub async fn wait_until_ready(&self) {
        let running = self.running().count();
        for broker in self.running() {
            eventually("every node is ready and knows all others", async || {
                let brokers = broker.cluster().view().brokers;
                let alive = brokers.iter().filter(|broker| broker.alive).count();
                let knows_all = brokers.len() >= self.configs.len() && alive >= running;
                (broker.cluster().ready().is_ok() && knows_all).then_some(())
            })
            .await;
        }
    }

    pub async fn start_node(&mut self, index: usize) {
        self.servers[index] =
            Some(Box::pin(Server::start(self.configs[index].clone())).await.unwrap());
    }

    pub async fn stop_node(&mut self, index: usize) {
        self.servers[index].take().unwrap().shutdown().await.unwrap();
    }

    pub fn broker(&self, index: usize) -> &Broker {
        self.servers[index].as_ref().unwrap().broker()
    }

    pub fn running(&self) -> impl Iterator<Item = &Broker> {
        self.servers.iter().flatten().map(Server::broker)
    }

    pub fn address(&self, index: usize) -> SocketAddr {
        self.servers[index].as_ref().unwrap().http_address()
    }

    pub fn data_dir(&self, index: usize) -> &Path {
        &self.configs[index].data
    }

    pub fn client(&self, index: usize) -> Client {
        Client::new(self.address(index))
    }

    pub async fn stop(mut self) {
        let running = self.servers.iter_mut().filter_map(Option::take);
        try_join_all(running.map(Server::shutdown)).await.unwrap();
    }
}

/// An additional HTTP server in front of a broker.
pub struct HttpServer {
    pub address: SocketAddr,
    pub shutdown: CancellationToken,
    tasks: JoinSet<std::io::Result<()>>,
}

impl HttpServer {
    pub async fn start(broker: &Broker, limits: Limits) -> Self {
        Self::start_with_access(broker, limits, HostPolicy::default()).await
    }

    /// Starts an HTTP server with custom host names and allowed origins.
    pub async fn start_with_access(broker: &Broker, limits: Limits, access: HostPolicy) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let shutdown = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let broker = broker.clone();
        let token = shutdown.clone();
        let options = HttpOptions { limits, access, ..HttpOptions::default() };
        tasks.spawn(server_http::serve(listener, broker, options, None, token));
        Self { address, shutdown, tasks }
    }

    pub fn client(&self) -> Client {
        Client::new(self.address)
    }

    pub async fn stop(mut self) {
        self.shutdown.cancel();
        self.tasks.join_next().await.unwrap().unwrap().unwrap();
    }
}

/// Starts one node with one topic.
pub async fn start_one_node(topic: &str, partitions: u64) -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic(topic, serde_json::json!({ "partitions": partitions })).await;
    (cluster, client)
}
