//! One delayed connection. Each direction has a thread that reads and timestamps bytes, and one
//! that writes them when they are due. Tasks cannot do this, because tokio rounds every timer up to
//! a millisecond.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The maximum size of one read.
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// The maximum number of reads in transit in one direction. Beyond it, TCP flow control slows the
/// sender down.
const CHUNKS_MAX: usize = 1024;

/// Shuts the sockets down on drop, which ends the threads that share them.
struct Sockets([Arc<TcpStream>; 2]);

impl Drop for Sockets {
    fn drop(&mut self) {
        for socket in &self.0 {
            socket.shutdown(Shutdown::Both).ok();
        }
    }
}

/// Bytes in transit. An empty chunk is the end of the stream.
struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

/// Forwards both directions with `delay`, until both have ended. Calls `before_close` before the
/// peer sees the end of the node's stream.
pub(super) async fn forward(
    peer: tokio::net::TcpStream,
    node: tokio::net::TcpStream,
    delay: Duration,
    before_close: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let sockets = Sockets([into_blocking(peer)?, into_blocking(node)?]);
    let [peer, node] = &sockets.0;
    let requests = start(Arc::clone(peer), Arc::clone(node), delay, || ())?;
    let responses = start(Arc::clone(node), Arc::clone(peer), delay, before_close)?;
    requests.await.and(responses.await).map_err(io::Error::other)
}

fn into_blocking(socket: tokio::net::TcpStream) -> io::Result<Arc<TcpStream>> {
    let socket = socket.into_std()?;
    socket.set_nonblocking(false)?;
    Ok(Arc::new(socket))
}

/// Starts the two threads of one direction, and returns a receiver for its end.
fn start(
    from: Arc<TcpStream>,
    to: Arc<TcpStream>,
    delay: Duration,
    before_close: impl FnOnce() + Send + 'static,
) -> io::Result<oneshot::Receiver<()>> {
    let (ended, end) = oneshot::channel();
    let (sender, receiver) = sync_channel(CHUNKS_MAX);
    thread::Builder::new().name("delay-read".into()).spawn(move || read(&from, delay, &sender))?;
    thread::Builder::new().name("delay-write".into()).spawn(move || {
        write(&to, receiver);
        before_close();
        // The other end may have closed the connection already.
        to.shutdown(Shutdown::Write).ok();
        ended.send(()).ok();
    })?;
    Ok(end)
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
