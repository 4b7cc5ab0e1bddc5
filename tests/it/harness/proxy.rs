//! TCP proxies that deliver requests to a node and lose its responses.

use super::embedded::Cluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A listener in front of one address. It closes its connections when it is dropped.
pub struct Proxy {
    pub address: String,
    _task: JoinSet<()>,
}

impl Proxy {
    /// Starts a proxy that calls `forward` with each client's connection and a new one to `target`.
    pub async fn start<F>(
        target: &str,
        forward: impl Fn(TcpStream, TcpStream) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let target = target.to_owned();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                if let Ok(server) = TcpStream::connect(&target).await {
                    connections.spawn(forward(client, server));
                }
            }
        });
        Self { address, _task: task }
    }

    /// Starts a proxy that closes each connection as soon as the node responds.
    pub async fn dropping_responses(target: &str) -> Self {
        Self::start(target, |mut client, mut server| async move {
            let (mut server_reader, mut server_writer) = server.split();
            tokio::select! {
                _ = tokio::io::copy(&mut client, &mut server_writer) => {}
                _ = server_reader.read_u8() => {}
            }
        })
        .await
    }
}

/// One proxy in front of each node's peer port, which can drop responses without closing.
pub struct PeerProxies {
    drop_responses: Vec<watch::Sender<bool>>,
}

impl PeerProxies {
    /// Routes all peer traffic through proxies. Must be called before the nodes start.
    pub async fn install(cluster: &mut Cluster) -> Self {
        let mut drop_responses = Vec::new();
        for node in 0..cluster.configs.len() {
            let (sender, receiver) = watch::channel(false);
            drop_responses.push(sender);
            let forward = move |client, server| forward(client, server, receiver.clone());
            cluster.route_peers(node, Proxy::start(&cluster.configs[node].peer, forward).await);
        }
        Self { drop_responses }
    }

    /// Starts dropping all responses of the node.
    pub fn drop_responses_from(&self, node: usize) {
        self.drop_responses[node].send_replace(true);
    }

    /// Stops dropping the responses of the node.
    pub fn heal(&self, node: usize) {
        self.drop_responses[node].send_replace(false);
    }
}

/// Forwards a connection until one side closes it, or until the link is healed after bytes were
/// dropped.
async fn forward(
    mut client: TcpStream,
    mut server: TcpStream,
    mut is_dropping: watch::Receiver<bool>,
) {
    let (mut client_reader, mut client_writer) = client.split();
    let (mut server_reader, mut server_writer) = server.split();
    let forward_responses = async {
        let mut buf = vec![0; 64 << 10];
        let mut has_dropped = false;
        loop {
            tokio::select! {
                read = server_reader.read(&mut buf) => match read {
                    Ok(count) if count > 0 => {
                        if *is_dropping.borrow_and_update() {
                            has_dropped = true;
                        } else if has_dropped || client_writer.write_all(&buf[..count]).await.is_err() {
                            return;
                        }
                    }
                    Ok(_) | Err(_) => return,
                },
                changed = is_dropping.changed() => {
                    if changed.is_err() || (has_dropped && !*is_dropping.borrow()) {
                        return;
                    }
                }
            }
        }
    };
    tokio::select! {
        _ = tokio::io::copy(&mut client_reader, &mut server_writer) => {}
        () = forward_responses => {}
    }
}
