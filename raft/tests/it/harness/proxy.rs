//! A TCP proxy that simulates a network partition. There is one for each source and destination node.

use std::sync::{Arc, Mutex};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Forwards connections. While it is cut, it closes existing connections and drops new ones.
pub struct Proxy {
    pub address: String,
    target: Arc<Mutex<String>>,
    cut: watch::Sender<bool>,
    _tasks: JoinSet<()>,
}

impl Proxy {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let target = Arc::new(Mutex::new(String::new()));
        let cut = watch::Sender::new(false);
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, Arc::clone(&target), cut.subscribe()));
        Self { address, target, cut, _tasks: tasks }
    }

    pub fn set_target(&self, address: &str) {
        address.clone_into(&mut self.target.lock().unwrap());
    }

    pub fn set_cut(&self, cut: bool) {
        self.cut.send_replace(cut);
    }
}

async fn accept(listener: TcpListener, target: Arc<Mutex<String>>, cut: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        let address = target.lock().unwrap().clone();
        let mut cut = cut.clone();
        connections.spawn(async move {
            if *cut.borrow() {
                return;
            }
            let Ok(mut upstream) = TcpStream::connect(address).await else { return };
            client.set_nodelay(true).unwrap();
            upstream.set_nodelay(true).unwrap();
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut client, &mut upstream) => {}
                _ = cut.wait_for(|cut| *cut) => {}
            }
        });
    }
}
