//! A TCP proxy that delivers requests to a node and drops the responses.

use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// A proxy that forwards a request to a node and closes the connection as soon as the node responds.
pub struct Deaf {
    pub address: String,
    _tasks: JoinSet<()>,
}

impl Deaf {
    /// Starts a proxy in front of the node at `target`.
    pub async fn before(target: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let target = target.to_owned();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                connections.spawn(forward(near, target.clone()));
            }
        });
        Self { address, _tasks: tasks }
    }
}

async fn forward(mut near: TcpStream, target: String) {
    let Ok(mut far) = TcpStream::connect(target).await else { return };
    let (mut asks, _) = near.split();
    let (mut answers, mut asked) = far.split();
    tokio::select! {
        _ = tokio::io::copy(&mut asks, &mut asked) => {}
        _ = answers.read_u8() => {}
    }
}
