//! Tells a restart from a clone that starts while its original is stopped.
//!
//! The generations cannot, because both have the newest one. Each node therefore stores a
//! fingerprint of its data directory, address and machine, which a copy of the files does not
//! reproduce. A node is *confirmed* if:
//!
//! - it starts with the stored fingerprint, or with an older directory that has none;
//! - the cluster has never used a location, so that there is nothing to protect;
//! - another broker is confirmed or adds a generation, as during a rolling replacement; or
//! - an operator takes over the location.
//!
//! Only a confirmed node adds generations or stores its fingerprint. A cluster without one never
//! [proves](super::ownership) that it owns the location, however often it restarts or grows.

use super::Tiering;
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::fan_out::join_all;
use server_core::metadata::{Identity, METADATA_GROUP};
use server_core::tasks::blocking;
use std::io;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use storage::{State, Table, codec};
use tokio::time::{Instant, sleep};

const FINGERPRINT_KEY: &[u8] = b"fingerprint";
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// Shorter than a step of a rolling restart, which may remove the last confirmed broker.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Where a node runs. An optional part counts only if both fingerprints have it.
///
/// It has no device number, because that can change whenever a volume is attached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    /// The canonical path of the data directory. A snapshot of a file system keeps the inodes.
    path: Vec<u8>,
    inode: u64,
    /// The directory's creation time. The roots of two volumes often have the same inode.
    created: Option<Duration>,
    /// The host of the advertised peer address.
    host: Option<String>,
    machine: Option<String>,
}

impl Fingerprint {
    fn take(data: &Path, peer: &str) -> io::Result<Self> {
        let path = data.canonicalize()?;
        let directory = path.metadata()?;
        let is_container = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
            || ["/.dockerenv", "/run/.containerenv"]
                .iter()
                .any(|marker| Path::new(marker).exists());
        // Ignore the machine id in a container, which may restart on any machine and whose image
        // may have an id of its own.
        let machine = protocol::text::read("/etc/machine-id").ok().filter(|_| !is_container);
        Ok(Self {
            path: path.into_os_string().into_vec(),
            inode: directory.ino(),
            created: directory.created().ok().and_then(|it| it.duration_since(UNIX_EPOCH).ok()),
            host: stable_host(peer, is_container),
            machine: machine.map(|id| id.trim().to_owned()).filter(|id| !id.is_empty()),
        })
    }

    fn matches(&self, other: &Self) -> bool {
        self.path == other.path
            && self.inode == other.inode
            && agree(self.created, other.created)
            && agree(self.host.as_ref(), other.host.as_ref())
            && agree(self.machine.as_ref(), other.machine.as_ref())
    }
}

fn agree<T: PartialEq>(first: Option<T>, second: Option<T>) -> bool {
    first.zip(second).is_none_or(|(first, second)| first == second)
}

/// Returns the part of an address that an ordinary restart keeps. A port may be chosen anew, and so
/// may the IP address of a container.
fn stable_host(address: &str, is_container: bool) -> Option<String> {
    if is_container && address.parse::<SocketAddr>().is_ok() {
        return None;
    }
    Some(address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned())
}

/// The row in the node's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Record {
    /// The directory was created in a cluster that may be a clone.
    Unconfirmed,
    Confirmed(Fingerprint),
}

/// Whether a node runs where it last ran as a member of the cluster that owns the tier location.
#[derive(Debug)]
pub struct NodeFingerprint {
    current: Fingerprint,
    stored: Option<Record>,
    is_confirmed: bool,
}

impl NodeFingerprint {
    /// Compares a node's data directory and advertised peer address with the stored ones. It must
    /// be called before the broker starts, which gives a new directory its identity.
    pub fn read(state: &State, data: &Path, peer: &str) -> io::Result<Self> {
        let row = state.get(Table::Node, FINGERPRINT_KEY)?;
        let stored = row.map(|row| codec::decode(&row).unwrap_or(Record::Unconfirmed));
        Ok(Self::new(Fingerprint::take(data, peer)?, stored, Identity::read(state)?.is_none()))
    }

    fn new(current: Fingerprint, stored: Option<Record>, is_new_directory: bool) -> Self {
        let is_confirmed = match &stored {
            Some(Record::Confirmed(last)) => last.matches(&current),
            Some(Record::Unconfirmed) => false,
            None => !is_new_directory,
        };
        Self { current, stored, is_confirmed }
    }

    /// Returns the row to write. An unconfirmed node keeps its last fingerprint, so that it can
    /// move back.
    fn unsaved(&self) -> Option<Record> {
        if self.is_confirmed {
            Some(Record::Confirmed(self.current.clone()))
                .filter(|record| self.stored.as_ref() != Some(record))
        } else {
            self.stored.is_none().then_some(Record::Unconfirmed)
        }
    }
}

/// Asks a broker whether it is confirmed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CheckFingerprint;

declare_call!(CheckFingerprint => bool, 157, Safe);

plain_messages!(CheckFingerprint);

impl Serve<CheckFingerprint> for Tiering {
    async fn serve(&self, _: &Target, _: CheckFingerprint, _: Instant) -> Result<bool, NotServed> {
        Ok(self.is_confirmed() == Some(true))
    }
}

impl Tiering {
    /// Sets the fingerprint, before [`Tiering::set_store`]. A node without one, as in a simulation,
    /// relies on the generations alone.
    pub fn set_fingerprint(&self, fingerprint: NodeFingerprint) {
        self.location.lock().fingerprint = Some(fingerprint);
    }

    fn is_confirmed(&self) -> Option<bool> {
        let mut state = self.location.lock();
        let excludes_clone = state.ownership.excludes_clone();
        let fingerprint = state.fingerprint.as_mut()?;
        fingerprint.is_confirmed |= excludes_clone;
        Some(fingerprint.is_confirmed)
    }

    /// Returns whether this node must not add a generation.
    pub(super) fn may_be_clone(&self) -> bool {
        self.is_confirmed() == Some(false)
    }

    pub(super) fn confirm_fingerprint(&self) {
        if let Some(fingerprint) = &mut self.location.lock().fingerprint {
            fingerprint.is_confirmed = true;
        }
    }

    /// Brings the stored row up to date, and returns whether it can no longer change.
    pub(super) async fn save_fingerprint(&self) -> bool {
        let _saving = self.fingerprint_lock.lock().await;
        let Some(is_confirmed) = self.is_confirmed() else { return true };
        // The previous version must still be able to start on this directory.
        if self.router.image().is_below_floor() {
            return false;
        }
        let unsaved = self.location.lock().fingerprint.as_ref().and_then(NodeFingerprint::unsaved);
        let Some(record) = unsaved else { return is_confirmed };
        let store = self.replicas.store().clone();
        let row = codec::encode(&record);
        let saving = blocking(move || {
            store.state().put(Table::Node, FINGERPRINT_KEY, &row)?;
            store.state().durable_flush()
        });
        if let Err(error) = saving.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            tracing::debug!(%error, "cannot store the node's fingerprint yet");
            return false;
        }
        if let Some(fingerprint) = &mut self.location.lock().fingerprint {
            fingerprint.stored = Some(record);
        }
        is_confirmed
    }

    /// Runs until this node is confirmed and has stored its fingerprint.
    pub(super) async fn settle_fingerprint(&self) {
        while !self.has_store() || !self.save_fingerprint().await {
            if self.may_be_clone() && self.has_confirmed_peer().await {
                self.confirm_fingerprint();
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn has_confirmed_peer(&self) -> bool {
        let image = self.router.image();
        let peers = image.brokers().map(|it| it.id).filter(|id| *id != self.router.id());
        let deadline = Instant::now() + PEER_TIMEOUT;
        let calls =
            peers.map(|id| self.router.call_broker(id, METADATA_GROUP, CheckFingerprint, deadline));
        join_all(calls).await.iter().any(|reply| matches!(reply, Ok(Ok(true))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut Fingerprint);

    fn original() -> Fingerprint {
        Fingerprint {
            path: b"/data".to_vec(),
            inode: 2,
            created: Some(Duration::from_secs(1)),
            host: Some("a".to_owned()),
            machine: Some("m".to_owned()),
        }
    }

    #[test]
    fn a_node_is_confirmed_only_where_it_last_ran() {
        let cases: [(Change, bool); 8] = [
            (|_| {}, true),
            (|fingerprint| fingerprint.created = None, true),
            (|fingerprint| fingerprint.machine = None, true),
            (|fingerprint| fingerprint.path = b"/snapshot".to_vec(), false),
            (|fingerprint| fingerprint.inode = 3, false),
            (|fingerprint| fingerprint.created = Some(Duration::ZERO), false),
            (|fingerprint| fingerprint.host = Some("b".to_owned()), false),
            (|fingerprint| fingerprint.machine = Some("n".to_owned()), false),
        ];
        for (change, expected) in cases {
            let mut current = original();
            change(&mut current);
            let node = NodeFingerprint::new(current, Some(Record::Confirmed(original())), false);
            assert_eq!(node.is_confirmed, expected, "{node:?}");
            assert!(expected || node.unsaved().is_none(), "{node:?}");
        }
    }

    #[test]
    fn an_upgraded_node_is_confirmed_but_a_new_one_is_not() {
        for (stored, is_new, is_confirmed, unsaved) in [
            (None, false, true, Some(Record::Confirmed(original()))),
            (None, true, false, Some(Record::Unconfirmed)),
            (Some(Record::Unconfirmed), false, false, None),
        ] {
            let node = NodeFingerprint::new(original(), stored, is_new);
            assert_eq!((node.is_confirmed, node.unsaved()), (is_confirmed, unsaved));
        }
    }

    #[test]
    fn neither_a_port_nor_the_ip_address_of_a_container_counts() {
        for (address, is_container, expected) in [
            ("10.0.0.1:7000", false, Some("10.0.0.1")),
            ("[::1]:7000", false, Some("[::1]")),
            ("10.0.0.1:7000", true, None),
            ("[::1]:7000", true, None),
            ("ottla-0.ottla.staging.svc:7000", true, Some("ottla-0.ottla.staging.svc")),
        ] {
            assert_eq!(stable_host(address, is_container).as_deref(), expected, "{address}");
        }
    }
}
