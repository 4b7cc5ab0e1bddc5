//! Forwards the bytes of one connection, in order and with backpressure.

use std::io;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;
use tokio::time::sleep_until;

/// The maximum size of one read.
const CHUNK_BYTES_MAX: usize = 16 << 10;
/// The maximum number of chunks in transit in one direction. At the limit, reading stops.
const CHUNKS_MAX: usize = 64;

/// A hook for the bytes in one direction of a connection.
pub trait Wire: Sync {
    /// Returns when a chunk that was just read is due, and may edit or empty it. Nothing more is
    /// read until this returns.
    fn admit(&self, chunk: &mut Vec<u8>) -> impl Future<Output = Instant> + Send;

    /// Waits until a due chunk, or the end of the stream, may pass.
    fn wait_until_open(&self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// A wire that passes all bytes at once.
#[derive(Debug, Clone, Copy)]
pub struct Direct;

impl Wire for Direct {
    async fn admit(&self, _chunk: &mut Vec<u8>) -> Instant {
        Instant::now()
    }
}

/// Forwards both directions. An error ends both, but after a half-close the other one continues.
pub async fn forward(
    mut client: TcpStream,
    mut server: TcpStream,
    requests: impl Wire,
    responses: impl Wire,
) -> io::Result<()> {
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    let requests = pump(from_client, to_server, &requests);
    let responses = pump(from_server, to_client, &responses);
    tokio::try_join!(requests, responses).map(drop)
}

async fn pump(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, wire: &impl Wire) -> io::Result<()> {
    let (sender, mut receiver) = mpsc::channel(CHUNKS_MAX);
    let read = async move {
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES_MAX);
            if from.read_buf(&mut chunk).await? == 0 {
                wire.wait_until_open().await;
                return Ok(());
            }
            let due = wire.admit(&mut chunk).await;
            sender.send((due, chunk)).await.map_err(io::Error::other)?;
        }
    };
    let write = async move {
        while let Some((due, chunk)) = receiver.recv().await {
            // Skip the sleep if the chunk is due, because even an expired timer is rounded up to a
            // millisecond.
            if due > Instant::now() {
                sleep_until(due.into()).await;
            }
            wire.wait_until_open().await;
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}
