//! One delayed connection. Each direction has a thread that reads and timestamps bytes, and one
//! that writes them when they are due. Tasks cannot do this, because tokio rounds every timer up to
//! a millisecond.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

/// The maximum size of one read.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// The maximum number of reads in transit in one direction. Beyond it, TCP flow control slows the
/// sender down.
const CHUNKS_MAX: usize = 1024;

/// A connection between a peer and a node. Dropping it shuts the sockets down, which ends the
/// threads that own them.
pub(super) struct Link {
    sockets: [Weak<TcpStream>; 2],
}

/// Bytes in transit. An empty chunk is the end of the stream.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl Link {
    /// Forwards both directions with `delay`. Calls `before_close` before the peer sees the end of
    /// the node's stream.
    pub(super) fn start(
        peer: tokio::net::TcpStream,
        node: tokio::net::TcpStream,
        delay: Duration,
        before_close: impl FnOnce() + Send + 'static,
    ) -> io::Result<Self> {
        let peer = into_blocking(peer)?;
        let node = into_blocking(node)?;
        let link = Self { sockets: [&peer, &node].map(Arc::downgrade) };
        forward(Arc::clone(&peer), Arc::clone(&node), delay, || ())?;
        forward(node, peer, delay, before_close)?;
        Ok(link)
    }

    /// Returns whether either direction is still being forwarded.
    pub(super) fn is_open(&self) -> bool {
        self.sockets.iter().any(|socket| socket.strong_count() > 0)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        for socket in self.sockets.iter().filter_map(Weak::upgrade) {
            socket.shutdown(Shutdown::Both).ok();
        }
    }
}

fn into_blocking(socket: tokio::net::TcpStream) -> io::Result<Arc<TcpStream>> {
    let socket = socket.into_std()?;
    socket.set_nonblocking(false)?;
    socket.set_nodelay(true)?;
    Ok(Arc::new(socket))
}

/// Starts the two threads of one direction.
fn forward(
    from: Arc<TcpStream>,
    to: Arc<TcpStream>,
    delay: Duration,
    before_close: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let (sender, receiver) = sync_channel(CHUNKS_MAX);
    thread::Builder::new().name("delay-read".into()).spawn(move || read(&from, delay, &sender))?;
    thread::Builder::new().name("delay-write".into()).spawn(move || {
        write(&to, receiver);
        before_close();
        // The other end may have closed the connection already.
        to.shutdown(Shutdown::Write).ok();
    })?;
    Ok(())
}

fn read(mut socket: &TcpStream, delay: Duration, chunks: &SyncSender<Chunk>) {
    let mut buffer = vec![0; CHUNK_BYTES_MAX];
    loop {
        let length = match socket.read(&mut buffer) {
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(_) => 0,
        };
        let due = Instant::now() + delay;
        let bytes = buffer.get(..length).unwrap_or_default().to_vec();
        if chunks.send(Chunk { due, bytes }).is_err() || length == 0 {
            return;
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the delay is the purpose of this thread")]
fn write(mut socket: &TcpStream, chunks: Receiver<Chunk>) {
    for Chunk { due, bytes } in chunks {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        if socket.write_all(&bytes).is_err() {
            return;
        }
    }
}
