//! Finds a peer among the addresses of a host name.
//!
//! An address may be silent, or belong to this node or to the wrong one. Only a complete handshake
//! therefore ends the search.

use super::handshake::{HandshakeRejection, RejectionCode};
use super::network::RESOLVED_ADDRESSES_MAX;
use super::node_id::NodeId;
use futures::stream::{FuturesUnordered, StreamExt};
use std::io;
use std::time::Duration;
use tokio::time::timeout;

/// The head start of an attempt over that on the next address (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// A failed connection attempt.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub struct DialError {
    /// The error of the attempt.
    pub cause: Cause,
    /// The description for the log.
    pub reason: String,
}

/// The way in which a connection attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The peer rejected the handshake.
    Rejected(RejectionCode),
    /// The peer aborted the handshake when it received this node's proof.
    SecretRefused,
    /// The peer supports only the handshake without proofs.
    OlderVersion,
    /// `ConnectionRefused` means that no process listens on the port. With any other kind, the peer
    /// may be slow or partitioned away.
    Io(io::ErrorKind),
}

impl Cause {
    /// Returns whether the intended peer has answered, so that no other address may overrule it.
    /// Otherwise, two nodes with wiped disks would accept each other and never learn of it.
    pub(super) fn is_final(self) -> bool {
        use RejectionCode::{DuplicateNode, NotAdmitted, WrongDisk};
        matches!(self, Self::Rejected(NotAdmitted | DuplicateNode | WrongDisk))
    }
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        Self { cause: Cause::Io(error.kind()), reason: error.to_string() }
    }
}

impl From<HandshakeRejection> for DialError {
    fn from(HandshakeRejection { code, reason }: HandshakeRejection) -> Self {
        Self { cause: Cause::Rejected(code), reason }
    }
}

/// The failed attempts, each with its address.
type Failures = Vec<(String, DialError)>;

/// The search of one dialler, which remembers where it has connected.
#[derive(Default)]
pub(super) struct AddressSearch {
    /// At most [`RESOLVED_ADDRESSES_MAX`] addresses, with the latest first.
    used: Vec<String>,
}

impl AddressSearch {
    /// Returns the first connection that `attempt` establishes. If any node will do, successive
    /// calls visit all nodes that accept, because some may not be in a cluster themselves.
    pub(super) async fn connect<T, F: Future<Output = Result<T, DialError>>>(
        &mut self,
        node: NodeId,
        addresses: Vec<String>,
        attempt: impl Fn(String) -> F,
    ) -> Result<T, DialError> {
        let latest = self.used.first().cloned();
        let is_visited = |address: &String| node == NodeId::WHOEVER && self.used.contains(address);
        let (visited, mut fresh): (Vec<_>, Vec<_>) = addresses.into_iter().partition(is_visited);
        fresh.sort_by_key(|address| Some(address) != latest.as_ref());
        let mut failures = Failures::new();
        let mut found = race(fresh, &attempt, &mut failures).await;
        if found.is_none() && !failures.iter().any(|(_, error)| error.cause.is_final()) {
            self.used.retain(|address| !visited.contains(address));
            found = race(visited, &attempt, &mut failures).await;
        }
        let (address, connection) = found.ok_or_else(|| summarize(failures, latest.as_deref()))?;
        self.used.insert(0, address);
        self.used.truncate(RESOLVED_ADDRESSES_MAX);
        Ok(connection)
    }
}

/// Tries the addresses in order, with overlapping attempts, until one succeeds or fails finally.
async fn race<T, F: Future<Output = Result<T, DialError>>>(
    addresses: Vec<String>,
    attempt: &impl Fn(String) -> F,
    failures: &mut Failures,
) -> Option<(String, T)> {
    let mut waiting = addresses.into_iter();
    let mut running = FuturesUnordered::new();
    loop {
        if let Some(address) = waiting.next() {
            running.push(async move { (address.clone(), attempt(address).await) });
        }
        let Ok(finished) = timeout(ATTEMPT_DELAY, running.next()).await else { continue };
        match finished? {
            (address, Ok(connection)) => return Some((address, connection)),
            (address, Err(error)) => {
                let is_final = error.cause.is_final();
                failures.push((address, error));
                if is_final {
                    return None;
                }
            }
        }
    }
}

/// Combines the failures of a name, with the cause that says most about the peer. `latest` is the
/// address at which the peer was last found.
pub(super) fn summarize(mut failures: Failures, latest: Option<&str>) -> DialError {
    // A reason is logged whenever it changes, so it must not depend on the order of the attempts.
    failures.sort_by(|(a, _), (b, _)| a.cmp(b));
    let rank = |(address, error): &&(String, DialError)| match error.cause {
        cause if cause.is_final() => 0,
        // Rank this cause last, because the peer may still start at another address.
        Cause::Rejected(RejectionCode::WrongNode) => 5,
        _ if Some(address.as_str()) == latest => 1,
        Cause::Rejected(_) | Cause::SecretRefused | Cause::OlderVersion => 2,
        Cause::Io(io::ErrorKind::ConnectionRefused) => 4,
        Cause::Io(_) => 3,
    };
    let Some((_, chosen)) = failures.iter().min_by_key(rank) else {
        return io::Error::other("the name has no address").into();
    };
    let reason = if failures.len() == 1 || chosen.cause.is_final() {
        chosen.reason.clone()
    } else {
        let all = failures.iter().map(|(address, error)| format!("{address} ({})", error.reason));
        all.collect::<Vec<_>>().join(", ")
    };
    DialError { cause: chosen.cause, reason }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::HANDSHAKE_TIMEOUT;
    use tokio::time::{Instant, sleep};

    const REFUSED: Cause = Cause::Io(io::ErrorKind::ConnectionRefused);
    const SILENT: Cause = Cause::Io(io::ErrorKind::TimedOut);
    const WRONG_NODE: Cause = Cause::Rejected(RejectionCode::WrongNode);
    const NOT_ADMITTED: Cause = Cause::Rejected(RejectionCode::NotAdmitted);

    /// Behaves as the address says.
    async fn attempt(address: String) -> Result<String, DialError> {
        let cause = match address.as_str() {
            "self" => Cause::Io(io::ErrorKind::Other),
            "closed" => REFUSED,
            "wrong" => WRONG_NODE,
            "foreign" => Cause::SecretRefused,
            "rejects" => NOT_ADMITTED,
            "silent" => {
                sleep(HANDSHAKE_TIMEOUT).await;
                SILENT
            }
            "slow" => {
                sleep(HANDSHAKE_TIMEOUT / 2).await;
                return Ok(address);
            }
            _ => return Ok(address),
        };
        Err(DialError { cause, reason: address })
    }

    async fn find(search: &mut AddressSearch, node: NodeId, all: &str) -> Result<String, Cause> {
        let addresses = all.split(' ').map(str::to_owned).collect();
        search.connect(node, addresses, attempt).await.map_err(|error| error.cause)
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_intended_peer_decides_the_result() {
        for (addresses, latest, expected) in [
            ("self closed wrong foreign silent a", None, Ok("a")),
            ("slow closed", None, Ok("slow")),
            ("a b", Some("b"), Ok("b")),
            ("self rejects a", None, Err(NOT_ADMITTED)),
            ("self foreign", None, Err(Cause::SecretRefused)),
            ("wrong wrong", None, Err(WRONG_NODE)),
            ("wrong closed", None, Err(REFUSED)),
            ("silent closed", Some("silent"), Err(SILENT)),
            ("silent closed", Some("closed"), Err(REFUSED)),
        ] {
            let mut search = AddressSearch { used: Vec::from_iter(latest.map(str::to_owned)) };
            let found = find(&mut search, NodeId(2), addresses).await;
            assert_eq!(found, expected.map(str::to_owned), "{addresses}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_costs_no_timeout() {
        let started = Instant::now();
        find(&mut AddressSearch::default(), NodeId(2), "silent silent a").await.unwrap();
        assert!(started.elapsed() < HANDSHAKE_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_joining_node_visits_every_node_in_turn() {
        let mut search = AddressSearch::default();
        for expected in ["a", "b", "slow", "a", "b", "slow"] {
            let found = find(&mut search, NodeId::WHOEVER, "self slow a silent b").await;
            assert_eq!(found.unwrap(), expected);
        }
    }
}
