//! Finds the process that owns a socket. All nodes in the loopback environment share one IP
//! address, so a proxy uses this to identify the connecting node.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use parking_lot::Mutex;

/// The file that lists this machine's IPv4 connections.
const TCP_TABLE: &str = "/proc/net/tcp";

/// The last contents of [`TCP_TABLE`], and when their read began.
static LAST_READ: Mutex<Option<(Instant, String)>> = Mutex::new(None);

/// Returns which of `processes` owns the `local` end of the connection from `local` to `remote`,
/// which was established before `accepted`. This function blocks.
///
/// The table also lists closed connections, and is slow to read on a busy machine. Waiting callers
/// therefore share one read. Otherwise handshakes would time out, and their retries would lengthen
/// both the wait and the table.
pub(crate) fn find_owner(
    local: SocketAddr,
    remote: SocketAddr,
    accepted: Instant,
    processes: &[u32],
) -> Option<u32> {
    let mut last_read = LAST_READ.lock();
    if last_read.as_ref().is_none_or(|(began, _)| *began <= accepted) {
        *last_read = Some((Instant::now(), fs::read_to_string(TCP_TABLE).ok()?));
    }
    let (_, table) = last_read.as_ref()?;
    let link = format!("socket:[{}]", inode(table, local, remote)?);
    drop(last_read);
    processes.iter().copied().find(|process| owns_socket(*process, &link))
}

fn inode(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<&str> {
    let addresses = format!("{} {}", to_proc_hex(local)?, to_proc_hex(remote)?);
    let (_, fields) = table.split_once(&addresses)?;
    fields.split_whitespace().nth(6)
}

/// Formats an address as `/proc/net/tcp` does, with the IP address in native byte order.
fn to_proc_hex(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    let number = u32::from_ne_bytes(address.ip().octets());
    Some(format!("{number:08X}:{:04X}", address.port()))
}

fn owns_socket(process: u32, link: &str) -> bool {
    let Ok(entries) = fs::read_dir(format!("/proc/{process}/fd")) else { return false };
    entries.flatten().any(|entry| fs::read_link(entry.path()).is_ok_and(|to| to == Path::new(link)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn connection_is_attributed_to_the_process_that_opened_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        // The second connection is missing from the table that was read for the first.
        for _ in 0..2 {
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let accepted = Instant::now();
            let local = client.local_addr().unwrap();
            let remote = client.peer_addr().unwrap();
            let pid = std::process::id();
            assert_eq!(find_owner(local, remote, accepted, &[1, pid]), Some(pid));
            assert_eq!(find_owner(local, remote, accepted, &[]), None);
        }
    }
}
