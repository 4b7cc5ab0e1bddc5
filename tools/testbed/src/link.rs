//! A proxy for one address, with a fault that can be switched.

use crate::proxy::{Port, Proxy, connect};
use crate::wire::{Wire, forward};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, copy};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// The faults that a [`Link`] injects into its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Forwards all bytes.
    None,
    /// Delays each direction by this time.
    Delay(Duration),
    /// Closes all connections, and new ones before they reach the target.
    Cut,
    /// Discards responses, and keeps the sockets open. A connection that has lost bytes is closed
    /// when the fault ends.
    LoseResponses,
    /// Closes each new connection once the target responds with more than this many bytes. With
    /// zero, a request is served and its client never learns the outcome.
    CutAfter(u64),
}

#[derive(Debug, Clone)]
struct Settings {
    target: String,
    fault: Fault,
}

/// A proxy on a free port of 127.0.0.1. It closes with its connections on drop.
#[derive(Debug)]
pub struct Link {
    proxy: Proxy,
    settings: watch::Sender<Settings>,
}

impl Link {
    /// Forwards connections to `target`, a `host:port`. This needs a runtime.
    pub fn start(target: &str, fault: Fault) -> io::Result<Self> {
        let (settings, current) = watch::channel(Settings { target: target.to_owned(), fault });
        let proxy = Port::bind("127.0.0.1:0")?.serve(move |client| serve(client, current.clone()));
        Ok(Self { proxy, settings })
    }

    /// Returns the address on which the link listens.
    pub fn address(&self) -> String {
        self.proxy.address.clone()
    }

    /// Returns the current fault.
    pub fn fault(&self) -> Fault {
        self.settings.borrow().fault
    }

    /// Replaces the fault.
    pub fn set(&self, fault: Fault) {
        self.settings.send_modify(|settings| settings.fault = fault);
    }

    /// Sends new connections to `target`.
    pub fn set_target(&self, target: &str) {
        self.settings.send_modify(|settings| target.clone_into(&mut settings.target));
    }
}

async fn serve(client: TcpStream, settings: watch::Receiver<Settings>) -> io::Result<()> {
    let Settings { target, fault } = settings.borrow().clone();
    let has_lost = AtomicBool::new(false);
    let must_close = |Settings { fault, .. }: &Settings| {
        *fault == Fault::Cut || (*fault != Fault::LoseResponses && has_lost.load(Ordering::Relaxed))
    };
    let relay = async {
        let server = connect(target).await?;
        if let Fault::CutAfter(bytes) = fault {
            return truncate(client, server, bytes).await;
        }
        let wire = |has_lost| LinkWire { settings: &settings, has_lost };
        forward(client, server, wire(None), wire(Some(&has_lost))).await
    };
    let mut changes = settings.clone();
    tokio::select! {
        biased;
        _ = changes.wait_for(must_close) => Ok(()),
        ended = relay => ended,
    }
}

struct LinkWire<'a> {
    settings: &'a watch::Receiver<Settings>,
    /// For responses, whether any were discarded. No later byte may then arrive.
    has_lost: Option<&'a AtomicBool>,
}

impl Wire for LinkWire<'_> {
    async fn admit(&self, chunk: &mut Vec<u8>) -> Instant {
        let fault = self.settings.borrow().fault;
        if let Some(has_lost) = self.has_lost
            && (fault == Fault::LoseResponses || has_lost.load(Ordering::Relaxed))
        {
            has_lost.store(true, Ordering::Relaxed);
            chunk.clear();
        }
        Instant::now() + if let Fault::Delay(delay) = fault { delay } else { Duration::ZERO }
    }
}

async fn truncate(mut client: TcpStream, mut server: TcpStream, bytes: u64) -> io::Result<()> {
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let responses = async {
        copy(&mut (&mut from_server).take(bytes), &mut to_client).await?;
        from_server.read_u8().await
    };
    tokio::select! {
        ended = copy(&mut from_client, &mut to_server) => ended.map(drop),
        ended = responses => ended.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    async fn start(fault: Fault) -> (Link, TcpListener) {
        let target = TcpListener::bind("127.0.0.1:0").await.unwrap();
        (Link::start(&target.local_addr().unwrap().to_string(), fault).unwrap(), target)
    }

    /// Returns the client's and the server's end of a new connection.
    async fn open(link: &Link, target: &TcpListener) -> (TcpStream, TcpStream) {
        (connect(link.address()).await.unwrap(), target.accept().await.unwrap().0)
    }

    async fn assert_delivers(from: &mut TcpStream, to: &mut TcpStream) {
        from.write_u8(7).await.unwrap();
        assert_eq!(to.read_u8().await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_cut_closes_open_and_new_connections_until_it_ends() {
        let (link, target) = start(Fault::None).await;
        let (mut client, mut server) = open(&link, &target).await;
        assert_delivers(&mut client, &mut server).await;
        link.set(Fault::Cut);
        client.read_u8().await.unwrap_err();
        server.read_u8().await.unwrap_err();
        connect(link.address()).await.unwrap().read_u8().await.unwrap_err();
        link.set(Fault::None);
        let (mut client, mut server) = open(&link, &target).await;
        assert_delivers(&mut client, &mut server).await;
    }

    #[tokio::test]
    async fn a_delay_applies_to_both_directions_and_survives_a_half_close() {
        let delay = Duration::from_millis(20);
        let (link, target) = start(Fault::Delay(delay)).await;
        let (mut client, mut server) = open(&link, &target).await;
        let started = Instant::now();
        assert_delivers(&mut client, &mut server).await;
        client.shutdown().await.unwrap();
        server.read_u8().await.unwrap_err();
        assert_delivers(&mut server, &mut client).await;
        assert!(started.elapsed() >= 2 * delay);
    }

    #[tokio::test]
    async fn a_connection_that_lost_a_response_closes_when_the_fault_ends() {
        let (link, target) = start(Fault::LoseResponses).await;
        let (mut client, mut server) = open(&link, &target).await;
        let (mut quiet_client, mut quiet_server) = open(&link, &target).await;
        server.write_u8(1).await.unwrap();
        // These two requests give the link time to read and drop the response.
        assert_delivers(&mut client, &mut server).await;
        assert_delivers(&mut client, &mut server).await;
        link.set(Fault::None);
        client.read_u8().await.unwrap_err();
        assert_delivers(&mut quiet_server, &mut quiet_client).await;
    }

    #[tokio::test]
    async fn responses_end_after_the_given_number_of_bytes() {
        for (bytes, expected) in [(0, ""), (3, "res")] {
            let (link, target) = start(Fault::CutAfter(bytes)).await;
            let (mut client, mut server) = open(&link, &target).await;
            assert_delivers(&mut client, &mut server).await;
            server.write_all(b"response").await.unwrap();
            let mut received = String::new();
            client.read_to_string(&mut received).await.unwrap();
            assert_eq!(received, expected);
        }
    }

    #[tokio::test]
    async fn a_new_target_gets_only_new_connections() {
        let (link, old) = start(Fault::None).await;
        let (mut client, mut server) = open(&link, &old).await;
        let new = TcpListener::bind("127.0.0.1:0").await.unwrap();
        link.set_target(&new.local_addr().unwrap().to_string());
        open(&link, &new).await;
        assert_delivers(&mut client, &mut server).await;
    }
}
