//! The result of a search for the damaged entries of a log.

use futures::future::BoxFuture;
use raft::{GroupId, NodeId};
use server_core::metadata::Image;
use server_core::tier::Tier;
use std::sync::Arc;
use storage::damage::Damage;

/// The state of a log after an attempt to heal it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No damage is known.
    Intact,
    /// A copy of the damaged entries may exist.
    Waiting { damage: Damage, awaited: Awaited },
    /// Neither the current replicas nor the tier have a copy. The search goes on.
    Lost(Damage),
}

/// The source that a search has not ruled out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// These replicas did not respond, or their entries cannot be used.
    Replicas(Vec<NodeId>),
    /// The other replicas have purged the entries, so none will provide them.
    Purge,
    /// The controller has not confirmed that all replicas were asked.
    Metadata,
    /// The tier location cannot be read.
    Tier,
}

/// Tells where copies may be. The components that know this are above the healer.
pub(crate) trait Sources: Send + Sync {
    /// Returns the metadata with every change that was committed before the call, if the controller
    /// responds.
    fn current_image(&self) -> BoxFuture<'_, Option<Arc<Image>>>;

    /// Returns the objects in a partition's newest manifest, for a replica that cannot tell.
    fn manifest(&self, group: GroupId) -> BoxFuture<'_, Manifest>;
}

/// What the tier location says about a partition.
pub(crate) enum Manifest {
    /// Nothing is uploaded.
    Absent,
    Unreadable,
    Lists(Arc<Tier>),
}

impl From<raft::Verdict> for Verdict {
    fn from(verdict: raft::Verdict) -> Self {
        match verdict {
            raft::Verdict::Intact => Self::Intact,
            raft::Verdict::Waiting { damage, is_purged: true, .. } => {
                Self::Waiting { damage, awaited: Awaited::Purge }
            }
            raft::Verdict::Waiting { damage, silent, .. } => {
                Self::Waiting { damage, awaited: Awaited::Replicas(silent) }
            }
            raft::Verdict::Lost(damage) => Self::Lost(damage),
        }
    }
}

impl Verdict {
    /// Returns the damage that remains.
    pub(super) fn damage(&self) -> Option<&Damage> {
        match self {
            Self::Intact => None,
            Self::Waiting { damage, .. } | Self::Lost(damage) => Some(damage),
        }
    }
}
