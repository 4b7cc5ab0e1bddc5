//! TCP proxies between nodes that deliver requests and can drop the responses.

use super::Cluster;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// One proxy in front of each node's peer port.
pub struct Ways {
    deaf: Vec<watch::Sender<bool>>,
    _tasks: JoinSet<()>,
}

impl Ways {
    /// Routes all peer traffic through proxies. Must be called before the nodes start.
    pub async fn between(cluster: &mut Cluster) -> Self {
        let (mut deaf, mut addresses, mut tasks) = (Vec::new(), Vec::new(), JoinSet::new());
        for config in &cluster.configs {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            addresses.push(listener.local_addr().unwrap().to_string());
            let (is_deaf, watching) = watch::channel(false);
            deaf.push(is_deaf);
            tasks.spawn(lead(listener, config.peer.clone(), watching));
        }
        for (config, address) in cluster.configs.iter_mut().zip(&addresses) {
            config.advertise_peer = Some(address.clone());
            for (founder, address) in config.initial.iter_mut().zip(&addresses) {
                founder.peer.clone_from(address);
            }
        }
        Self { deaf, _tasks: tasks }
    }

    /// Starts dropping all responses of the node.
    pub fn lose_answers_of(&self, node: usize) {
        self.deaf[node].send_replace(true);
    }

    /// Stops dropping the responses of the node.
    pub fn heal(&self, node: usize) {
        self.deaf[node].send_replace(false);
    }
}

async fn lead(listener: TcpListener, target: String, is_deaf: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        connections.spawn(forward(near, target.clone(), is_deaf.clone()));
    }
}

/// Forwards a connection until one side closes it, or until the link is healed after bytes were dropped.
async fn forward(mut near: TcpStream, target: String, mut is_deaf: watch::Receiver<bool>) {
    let Ok(mut far) = TcpStream::connect(target).await else { return };
    let (mut asks, mut answered) = near.split();
    let (mut answers, mut asked) = far.split();
    let answering = async {
        let mut room = vec![0; 64 << 10];
        let mut lost = false;
        loop {
            tokio::select! {
                read = answers.read(&mut room) => match read {
                    Ok(count) if count > 0 => {
                        if *is_deaf.borrow_and_update() {
                            lost = true;
                        } else if lost || answered.write_all(&room[..count]).await.is_err() {
                            return;
                        }
                    }
                    Ok(_) | Err(_) => return,
                },
                changed = is_deaf.changed() => {
                    if changed.is_err() || (lost && !*is_deaf.borrow()) {
                        return;
                    }
                }
            }
        }
    };
    tokio::select! {
        _ = tokio::io::copy(&mut asks, &mut asked) => {}
        () = answering => {}
    }
}
