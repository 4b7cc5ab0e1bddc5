//! The proxies through which the program reaches the cluster. They record its requests and drop
//! messages. The nodes advertise the proxies' addresses, so no client can go around them.
//!
//! ```text
//!   http, kafka                    forward the requests of one connection
//!   http_messages, kafka_messages  translate requests and responses into operations
//!   http_records, batches          decode the records in them
//! ```
//!
//! The HTTP proxy of a dead node accepts requests and then fails them, because refusing connections
//! would hide which records the program tried to send there. Its Kafka proxy does refuse them:
//! franz-go takes a new connection that closes as a sign of missing TLS, and gives up.

mod batches;
mod http;
mod http_messages;
mod http_records;
mod kafka;
mod kafka_messages;

use super::history::Endpoint;
use super::recorder::Recorder;
use cli::exit::Exit;
use cli::failure::Failure;
use commands::demo::{Advertised, STABLE_HTTP, TemporaryCluster, default_addresses};
use http::HttpProxy;
use kafka::KafkaProxy;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use testbed::{Port, Proxy, Reservations, connect};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The ids of the nodes.
pub(super) const NODES: [u64; 3] = [1, 2, 3];
/// The maximum number of connections to one address. Further ones wait until one closes.
const CONNECTIONS_MAX: usize = 1024;
/// The pause between checks for whether a node listens again.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// The addresses that the program connects to, as `host:port`.
#[derive(Debug, Clone)]
pub(super) struct Addresses {
    pub(super) balanced: String,
    pub(super) nodes: Vec<Advertised>,
}

/// The bound ports of proxies that do not serve yet.
#[derive(Debug)]
pub(super) struct Listeners {
    listeners: Vec<(Endpoint, Port)>,
    /// Keeps other programs from taking the port of a dead node.
    ports: Reservations,
}

impl Listeners {
    /// Binds free ports, or the default ports of `ottla demo`.
    pub(super) fn bind(uses_demo_ports: bool) -> Result<(Self, Addresses), Failure> {
        let mut listeners = Vec::new();
        let mut ports = Reservations::default();
        let mut bind = |endpoint, demo_address: &str| -> Result<String, Failure> {
            let address = uses_demo_ports.then_some(demo_address);
            let listener = listen(&mut ports, address).map_err(|error| {
                let address = address.unwrap_or("a free port");
                Failure::new(Exit::Conflict, format!("cannot listen on {address}: {error}"))
                    .hint("is a demo running? Without --demo-ports, the test uses free ports")
            })?;
            let bound = listener.address().to_string();
            listeners.push((endpoint, listener));
            Ok(bound)
        };
        let balanced = bind(Endpoint::Balanced, STABLE_HTTP)?;
        let mut nodes = Vec::new();
        for id in NODES {
            let demo = default_addresses(id);
            let http = bind(Endpoint::Http(id), &demo.http)?;
            let kafka = bind(Endpoint::Kafka(id), &demo.kafka)?;
            nodes.push(Advertised { http, kafka });
        }
        Ok((Self { listeners, ports }, Addresses { balanced, nodes }))
    }

    /// Serves until the returned proxies and ports are dropped.
    pub(super) fn serve(
        self,
        cluster: &TemporaryCluster,
        recorder: &Arc<Recorder>,
    ) -> (Vec<Proxy>, Reservations) {
        let http_nodes = NODES.iter().filter_map(|&id| Some((id, cluster.address(id)?)));
        let http = Arc::new(HttpProxy::new(http_nodes.collect(), Arc::clone(recorder)));
        let kafka = Arc::new(KafkaProxy::new(Arc::clone(recorder)));
        let start = |(endpoint, port): (Endpoint, Port)| {
            let Endpoint::Kafka(id) = endpoint else {
                let http = Arc::clone(&http);
                return port.serve(move |socket| Arc::clone(&http).serve(socket, endpoint));
            };
            let node = cluster.kafka_address(id).expect("the cluster has every node");
            let (kafka, target) = (Arc::clone(&kafka), node.clone());
            let serve = move |socket| Arc::clone(&kafka).serve(socket, endpoint, target.clone());
            port.spawn(|port| {
                serve_while_alive(port, serve, (id, node), recorder.dead_node.subscribe())
            })
        };
        (self.listeners.into_iter().map(start).collect(), self.ports)
    }
}

/// Listens on `address`, or on a free port.
fn listen(ports: &mut Reservations, address: Option<&str>) -> io::Result<Port> {
    let address = match address {
        Some(address) => ports.reserve(address).map(|()| address.to_owned())?,
        None => ports.reserve_any()?.to_string(),
    };
    ports.unlock(&address)?;
    Ok(Port::bind(address)?.with_connections_max(CONNECTIONS_MAX))
}

/// Accepts connections for the node with this id and address, and refuses them while it is dead.
async fn serve_while_alive<F>(
    mut port: Port,
    serve: impl Fn(TcpStream) -> F,
    (id, node): (u64, String),
    mut dead_node: watch::Receiver<Option<u64>>,
) where
    F: Future<Output = ()> + Send + 'static,
{
    loop {
        let death = async { drop(dead_node.wait_for(|dead| *dead == Some(id)).await) };
        port.serve_until(&serve, death).await;
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let is_dead = *dead_node.borrow() == Some(id);
            if !is_dead && connect(&node).await.is_ok() {
                break;
            }
        }
    }
}
