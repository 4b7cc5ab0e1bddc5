//! A TCP proxy that simulates network delay and partitions. There is one for each source and
//! destination node.

use futures::future::try_join;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The maximum size of one read.
const CHUNK_BYTES: usize = 16 << 10;
/// The maximum number of chunks in flight in one direction of a connection.
const CHUNKS_MAX: usize = 64;

/// Forwards connections. While it is cut, it closes existing connections and drops new ones.
pub struct Proxy {
    pub address: String,
    target: Arc<Mutex<String>>,
    cut: watch::Sender<bool>,
    _tasks: JoinSet<()>,
}

impl Proxy {
    pub async fn start(delay: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let target = Arc::new(Mutex::new(String::new()));
        let cut = watch::Sender::new(false);
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(listener, Arc::clone(&target), cut.subscribe(), delay));
        Self { address, target, cut, _tasks: tasks }
    }

    pub fn set_target(&self, address: &str) {
        address.clone_into(&mut self.target.lock().unwrap());
    }

    pub fn set_cut(&self, cut: bool) {
        self.cut.send_replace(cut);
    }
}

async fn accept(
    listener: TcpListener,
    target: Arc<Mutex<String>>,
    cut: watch::Receiver<bool>,
    delay: Duration,
) {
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
            let (client_read, client_write) = client.split();
            let (upstream_read, upstream_write) = upstream.split();
            let requests = forward(client_read, upstream_write, delay);
            let responses = forward(upstream_read, client_write, delay);
            tokio::select! {
                _ = try_join(requests, responses) => {}
                _ = cut.wait_for(|cut| *cut) => {}
            }
        });
    }
}

/// Forwards one direction of a connection, writing each chunk `delay` after it was read.
async fn forward(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, delay: Duration) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::channel(CHUNKS_MAX);
    let read = async move {
        loop {
            let mut chunk = Vec::<u8>::with_capacity(CHUNK_BYTES);
            if from.read_buf(&mut chunk).await? == 0 {
                return io::Result::Ok(());
            }
            sender.send((Instant::now() + delay, chunk)).await.map_err(io::Error::other)?;
        }
    };
    let write = async move {
        while let Some((arrival, chunk)) = receiver.recv().await {
            if arrival > Instant::now() {
                sleep_until(arrival).await;
            }
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    try_join(read, write).await.map(drop)
}
