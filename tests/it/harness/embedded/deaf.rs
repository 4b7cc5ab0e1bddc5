//! TCP proxies between nodes that deliver requests and can drop the responses.

use super::Cluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// One proxy in front of each node's peer port.
pub struct PeerProxies {
    drop_responses: Vec<watch::Sender<bool>>,
    _tasks: JoinSet<()>,
}

impl PeerProxies {
    /// Routes all peer traffic through proxies. Must be called before the nodes start.
    pub async fn install(cluster: &mut Cluster) -> Self {
        let mut drop_responses = Vec::new();
        let mut tasks = JoinSet::new();
        for (listener, target) in cluster.intercept_peers().await {
            let (sender, receiver) = watch::channel(false);
            drop_responses.push(sender);
            tasks.spawn(run_proxy(listener, target, receiver));
        }
        Self { drop_responses, _tasks: tasks }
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

async fn run_proxy(listener: TcpListener, target: String, is_dropping: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        connections.spawn(forward(client, target.clone(), is_dropping.clone()));
    }
}

/// Forwards a connection until one side closes it, or until the link is healed after bytes were dropped.
async fn forward(mut client: TcpStream, target: String, mut is_dropping: watch::Receiver<bool>) {
    let Ok(mut server) = TcpStream::connect(target).await else { return };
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
