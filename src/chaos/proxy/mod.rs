//! The proxies through which the program reaches the cluster. They record its requests and drop
//! messages. The nodes advertise the proxies' addresses, so no client can go around them.
//!
//! ```text
//!   http, kafka                    forward the requests of one connection
//!   http_messages, kafka_messages  translate requests and responses into operations
//!   http_records, batches          decode the records in them
//! ```
//!
//! The proxy of a dead node accepts connections and then closes them, as a sidecar does. Refusing
//! them would hide which requests the program tried to send there.

mod batches;
mod http;
mod http_messages;
mod http_records;
mod kafka;
mod kafka_messages;

use super::history::Endpoint;
use super::recorder::Recorder;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::commands::demo::{Advertised, STABLE_HTTP, TemporaryCluster, default_addresses};
use http::HttpProxy;
use kafka::KafkaProxy;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// The ids of the nodes.
pub(super) const NODES: [u64; 3] = [1, 2, 3];
/// The maximum number of connections to one address. Further ones wait until one closes.
const CONNECTIONS_MAX: usize = 1024;
/// The pause after a failed `accept`, such as for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The addresses that the program connects to, as `host:port`.
#[derive(Debug, Clone)]
pub(super) struct Addresses {
    pub(super) balanced: String,
    pub(super) nodes: Vec<Advertised>,
}

/// The bound ports of proxies that do not serve yet.
#[derive(Debug)]
pub(super) struct Listeners(Vec<(Endpoint, TcpListener)>);

impl Listeners {
    /// Binds free ports, or the default ports of `ottla demo`.
    pub(super) async fn bind(uses_demo_ports: bool) -> Result<(Self, Addresses), Failure> {
        let mut listeners = Vec::new();
        let mut bind = async |endpoint, demo_address: &str| -> Result<String, Failure> {
            let address = if uses_demo_ports { demo_address } else { "127.0.0.1:0" };
            let listener = TcpListener::bind(address).await.map_err(|error| {
                Failure::new(Exit::Conflict, format!("cannot listen on {address}: {error}"))
                    .hint("is a demo running? Without --demo-ports, the test uses free ports")
            })?;
            let bound = listener.local_addr().expect("a listener has an address").to_string();
            listeners.push((endpoint, listener));
            Ok(bound)
        };
        let balanced = bind(Endpoint::Balanced, STABLE_HTTP).await?;
        let mut nodes = Vec::new();
        for id in NODES {
            let demo = default_addresses(id);
            let http = bind(Endpoint::Http(id), &demo.http).await?;
            let kafka = bind(Endpoint::Kafka(id), &demo.kafka).await?;
            nodes.push(Advertised { http, kafka });
        }
        Ok((Self(listeners), Addresses { balanced, nodes }))
    }

    /// Serves until the returned tasks are dropped.
    pub(super) fn serve(self, cluster: &TemporaryCluster, recorder: &Arc<Recorder>) -> JoinSet<()> {
        let http_nodes = NODES.iter().filter_map(|&id| Some((id, cluster.address(id)?)));
        let http = Arc::new(HttpProxy::new(http_nodes.collect(), Arc::clone(recorder)));
        let kafka = Arc::new(KafkaProxy::new(Arc::clone(recorder)));
        let mut tasks = JoinSet::new();
        for (endpoint, listener) in self.0 {
            if let Endpoint::Kafka(id) = endpoint {
                let node = cluster.kafka_address(id).expect("the cluster has every node");
                let kafka = Arc::clone(&kafka);
                let serve = move |socket| Arc::clone(&kafka).serve(socket, endpoint, node.clone());
                tasks.spawn(accept(listener, serve));
            } else {
                let http = Arc::clone(&http);
                let serve = move |socket| Arc::clone(&http).serve(socket, endpoint);
                tasks.spawn(accept(listener, serve));
            }
        }
        tasks
    }
}

async fn accept<F>(listener: TcpListener, serve: impl Fn(TcpStream) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                if let Ok((socket, _)) = accepted {
                    // A failure only costs latency.
                    socket.set_nodelay(true).ok();
                    connections.spawn(serve(socket));
                } else {
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
            Some(_) = connections.join_next() => {}
        }
    }
}
