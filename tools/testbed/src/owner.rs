//! Finds the node that opened a connection, in `/proc`. All nodes share one IP address, and TLS
//! hides their handshakes.

use parking_lot::Mutex;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;
use std::{fs, io};
use tokio::net::TcpStream;

/// Whether this system can isolate a node.
pub const CAN_ISOLATE: bool = cfg!(target_os = "linux");
/// The file that lists the IPv4 connections.
const TCP_TABLE: &str = "/proc/net/tcp";

/// When the last read of [`TCP_TABLE`] began, and its contents. The table is slow to read on a busy
/// machine, so waiting lookups share one read. Otherwise handshakes would time out, and their
/// retries would lengthen both the wait and the table.
static LAST_READ: Mutex<Option<(Instant, String)>> = Mutex::new(None);

/// Checks that the connections of process `pid` can be identified.
pub fn check_isolation(pid: u32) -> io::Result<()> {
    if !CAN_ISOLATE {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "isolation needs Linux"));
    }
    let check = || {
        if fs::read_link("/proc/self")? != Path::new(&std::process::id().to_string()) {
            return Err(io::Error::other("it belongs to another PID namespace"));
        }
        fs::read_link(format!("/proc/{pid}/fd/0"))?;
        fs::File::open(TCP_TABLE).map(drop)
    };
    check().map_err(|error| {
        io::Error::new(error.kind(), format!("/proc does not show its connections: {error}"))
    })
}

/// Returns the node that opened the accepted connection `socket`, or `None` for another process.
/// `processes` contains the nodes and their process ids.
pub fn find_owner<N: Copy + Send + 'static>(
    socket: &TcpStream,
    processes: Vec<(N, u32)>,
) -> impl Future<Output = io::Result<Option<N>>> + use<N> {
    let ends = socket.peer_addr().and_then(|from| Ok((from, socket.local_addr()?)));
    let accepted = Instant::now();
    let lookup = move || {
        let (from, to) = ends?;
        // A read can miss a row while other connections open and close.
        let inode = inode(from, to, accepted).or_else(|_missed| inode(from, to, Instant::now()))?;
        let link = format!("socket:[{inode}]");
        Ok(processes.iter().find(|(_, pid)| has_open(*pid, &link)).map(|(id, _)| *id))
    };
    async { tokio::task::spawn_blocking(lookup).await? }
}

/// Returns the inode of a socket, from a table that was read after `since`.
fn inode(from: SocketAddr, to: SocketAddr, since: Instant) -> io::Result<String> {
    let mut last_read = LAST_READ.lock();
    if last_read.as_ref().is_none_or(|(began, _)| *began <= since) {
        *last_read = Some((Instant::now(), fs::read_to_string(TCP_TABLE)?));
    }
    let inode = last_read.as_ref().and_then(|(_, table)| {
        let (_, fields) = table.split_once(&format!("{} {}", to_hex(from)?, to_hex(to)?))?;
        // A socket that its process has closed has the inode 0.
        fields.split_whitespace().nth(6).filter(|inode| *inode != "0")
    });
    inode.map(str::to_owned).ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Formats an address as the table does, with the IP address in native byte order.
fn to_hex(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

fn has_open(pid: u32, link: &str) -> bool {
    let Ok(entries) = fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    entries.flatten().any(|entry| fs::read_link(entry.path()).is_ok_and(|to| to == Path::new(link)))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_connection_is_attributed_to_the_process_that_opened_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // The second connection is missing from the table that was read for the first.
        for _ in 0..2 {
            let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (socket, _) = listener.accept().await.unwrap();
            let processes = vec![("absent", 0), ("own", std::process::id())];
            assert_eq!(find_owner(&socket, processes).await.unwrap(), Some("own"));
            assert_eq!(find_owner(&socket, vec![("absent", 0)]).await.unwrap(), None);
        }
    }
}
