//! The listening side of every proxy.

use std::future::pending;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The default maximum number of open connections to one port.
const CONNECTIONS_MAX: usize = 4096;
/// The pause after a failure to accept or to listen, which usually means that no file descriptor is
/// free.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Connects to `address`, without Nagle's algorithm.
pub async fn connect(address: impl tokio::net::ToSocketAddrs) -> io::Result<TcpStream> {
    TcpStream::connect(address).await.map(without_delay)
}

fn without_delay(socket: TcpStream) -> TcpStream {
    // Ignore an error, which only costs latency.
    socket.set_nodelay(true).ok();
    socket
}

/// A TCP port and the connections that it has accepted, which are closed on drop.
#[derive(Debug)]
pub struct Port {
    address: SocketAddr,
    /// The listener until it is first served.
    listener: Option<TcpListener>,
    connections: JoinSet<()>,
    connections_max: usize,
}

impl Port {
    /// Listens on `address`. This needs a runtime.
    pub fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        Ok(Self {
            address: listener.local_addr()?,
            listener: Some(TcpListener::from_std(listener)?),
            connections: JoinSet::new(),
            connections_max: CONNECTIONS_MAX,
        })
    }

    /// Limits the number of open connections. Further ones wait in the listener's backlog.
    pub fn with_connections_max(self, connections_max: usize) -> Self {
        Self { connections_max, ..self }
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Runs `serve` for each new connection until `end` completes, and returns its output. The port
    /// then refuses connections until the next call. Those that it has accepted stay open.
    pub async fn serve_until<F, T>(
        &mut self,
        mut serve: impl FnMut(TcpStream) -> F,
        end: impl Future<Output = T>,
    ) -> T
    where
        F: Future + Send + 'static,
    {
        tokio::select! {
            biased;
            output = end => output,
            never = self.accept(&mut serve) => match never {},
        }
    }

    async fn accept<F>(&mut self, serve: &mut impl FnMut(TcpStream) -> F) -> !
    where
        F: Future + Send + 'static,
    {
        let listener = loop {
            if let Some(listener) = self.listener.take() {
                break listener;
            }
            match TcpListener::bind(self.address).await {
                Ok(listener) => break listener,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        };
        loop {
            tokio::select! {
                accepted = listener.accept(), if self.connections.len() < self.connections_max => {
                    if let Ok((socket, _)) = accepted {
                        let connection = serve(without_delay(socket));
                        // An error ends only that connection, and both of its peers notice.
                        self.connections.spawn(async move { drop(connection.await) });
                    } else {
                        sleep(RETRY_DELAY).await;
                    }
                }
                Some(_) = self.connections.join_next() => {}
            }
        }
    }

    /// Runs `serve` for each new connection, in the background.
    pub fn serve<F>(self, serve: impl FnMut(TcpStream) -> F + Send + 'static) -> Proxy
    where
        F: Future + Send + 'static,
    {
        self.spawn(|mut port| async move { port.serve_until(serve, pending()).await })
    }

    /// Runs `task` with this port in the background.
    pub fn spawn<F>(self, task: impl FnOnce(Self) -> F) -> Proxy
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let address = self.address.to_string();
        let mut tasks = JoinSet::new();
        tasks.spawn(task(self));
        Proxy { address, _task: tasks }
    }
}

/// A port that is served in the background. It closes with its connections on drop.
#[derive(Debug)]
pub struct Proxy {
    /// The address on which it listens, as `host:port`.
    pub address: String,
    _task: JoinSet<()>,
}

impl Proxy {
    /// Listens on a free port, and runs `serve` with each connection and a new one to `target`.
    pub fn start<F>(
        target: &str,
        serve: impl FnOnce(TcpStream, TcpStream) -> F + Clone + Send + 'static,
    ) -> io::Result<Self>
    where
        F: Future<Output = io::Result<()>> + Send,
    {
        let target = target.to_owned();
        Ok(Port::bind("127.0.0.1:0")?.serve(move |client| {
            let (target, serve) = (target.clone(), serve.clone());
            async move {
                let server = connect(target).await?;
                serve(client, server).await
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::Reservations;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};

    async fn echo(mut socket: TcpStream) -> io::Result<u64> {
        let (mut reader, mut writer) = socket.split();
        copy(&mut reader, &mut writer).await
    }

    async fn assert_echoes(socket: &mut TcpStream) {
        socket.write_u8(7).await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn between_two_calls_a_port_refuses_connections_and_keeps_the_open_ones() {
        let mut ports = Reservations::default();
        let mut port = Port::bind(ports.reserve_unlocked().unwrap()).unwrap();
        let address = port.address();
        for _ in 0..2 {
            let client = async {
                // Yield first, because `serve_until` starts to listen only after it has polled this
                // future.
                tokio::task::yield_now().await;
                let mut socket = connect(address).await.unwrap();
                assert_echoes(&mut socket).await;
                socket
            };
            let mut socket = port.serve_until(echo, client).await;
            let error = connect(address).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
            assert_echoes(&mut socket).await;
        }
    }

    #[tokio::test]
    async fn a_connection_beyond_the_limit_waits_until_another_closes() {
        let proxy = Port::bind("127.0.0.1:0").unwrap().with_connections_max(1).serve(echo);
        let mut first = connect(&proxy.address).await.unwrap();
        let mut second = connect(&proxy.address).await.unwrap();
        second.write_u8(1).await.unwrap();
        for _ in 0..3 {
            assert_echoes(&mut first).await;
        }
        assert_eq!(second.try_read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(first);
        assert_eq!(second.read_u8().await.unwrap(), 1);
    }
}
