//! A group's part in the comparison of its replicas, which the upper layer runs.

use super::handle::Group;
use crate::Member;
use crate::adapter::differences::Differences;
use crate::adapter::log_store::blocking;
use futures::FutureExt;
use futures::future::ready;
use std::io;
use std::sync::Arc;
use storage::Index;
use tokio::sync::oneshot;

/// The digest of a replica that has diverged from its leader. It never applies the requested entry,
/// so it replies with a value that no state is expected to have.
const DIVERGED_DIGEST: u64 = u64::MAX;

impl Group {
    /// Returns the identity of this replica.
    pub fn member(&self) -> Member {
        self.inner.member
    }

    /// Waits for the entry `at`, and returns the digest of the state after it. Returns `None` if
    /// this replica has passed that entry, or stops.
    pub async fn state_digest(&self, at: Index) -> Option<u64> {
        if self.inner.divergence.exists() {
            return Some(DIVERGED_DIGEST);
        }
        let (reply, digest) = oneshot::channel();
        let request = self.inner.raft.call(|raft| async move {
            raft.external_state_machine_request(move |machine| {
                machine.request_digest(at, reply);
                ready(()).boxed()
            })
            .await
        });
        request.await.ok()?;
        digest.await.ok()
    }

    /// Returns the known differences between the current members.
    pub fn differences(&self) -> Differences {
        self.inner.differences()
    }

    /// Edits the differences, and returns whether they have changed. The caller then
    /// [stores](Self::store_differences) them and sends them to the other replicas.
    pub fn edit_differences(&self, edit: impl FnOnce(&mut Differences)) -> bool {
        let term = self.role().term().get();
        let members = self.inner.members();
        self.inner.replica.differences.send_if_modified(|differences| {
            let previous = differences.clone();
            differences.retain_members(|member| members.contains(member));
            edit(differences);
            if *differences == previous {
                return false;
            }
            let (previous_term, edits) = previous.revision;
            differences.revision = (term.max(previous_term), edits.saturating_add(1));
            true
        })
    }

    /// Takes over the differences of another replica if they are newer, and returns whether it did.
    pub fn adopt_differences(&self, other: Differences) -> bool {
        self.inner.replica.differences.send_if_modified(|differences| {
            let is_newer = other.revision > differences.revision;
            if is_newer {
                *differences = other;
            }
            is_newer
        })
    }

    /// Returns the differences for another replica. They include former members, because this
    /// replica's membership may be outdated.
    pub fn shared_differences(&self) -> Differences {
        self.inner.replica.differences.borrow().clone()
    }

    /// Makes the differences durable. They are in effect even if this fails.
    pub async fn store_differences(&self) -> io::Result<()> {
        let replica = Arc::clone(&self.inner.replica);
        blocking(move || replica.store_differences()).await
    }
}
