//! The one procedure that repairs a log. If a committed entry is intact somewhere, the cluster
//! heals and loses nothing. Otherwise it names the loss, and continues only with consent. This
//! follows "Protocol-Aware Recovery for Consensus-Based Storage" (Alagappan et al., 2018).
//!
//! ```text
//!   detect ── opening, reading, scrubbing and `compare` report a `raft::Finding`
//!   stand  ── `raft::Standing`: the permissions of a replica with that finding
//!   plan   ── `plan`: the next step; `advice` puts a wait into words, and `diagnose` reports it
//!   act    ── `heal` copies and cuts, and `rebuild` replaces a replica, both by themselves
//!          ── `discard`, `recover` and `compare::choice` carry out an operator's consent
//! ```
//!
//! The tables of [`raft::Standing`], [`sources`] and [`plan`] are the policy, and `cases/` has
//! their examples. Every action verifies first and deletes last, so it can be interrupted and
//! repeated.
//!
//! | invariant | held by |
//! |---|---|
//! | Nothing is derived from unverified bytes | `storage::Log`, whose reads verify each payload |
//! | A replica never applies past a hole | the same reads, which fail at a hole until it is filled |
//! | A segment has one current file | the versions of the segment engine |
//! | "Lost" is a report, and the search continues | [`plan::check_invariants`] |
//! | Only a replica in good standing votes, leads or is a source | [`raft::Standing`] and [`sources`] |
//! | A replica stays due until it has been compared | `compare::schedule` |

mod advice;
pub(crate) mod compare;
pub(crate) mod diagnose;
pub(crate) mod discard;
mod heal;
mod plan;
mod rebuild;
pub(crate) mod recover;
mod sources;
#[cfg(test)]
mod tests;

pub(crate) use heal::open_metadata;

use crate::census::Census;
use crate::controller::Controller;
use crate::tiering::Tiering;
use raft::{CallError, GroupId, NodeId};
use server_broker::cluster::Cluster;
use server_broker::replicas::Replicas;
use server_broker::routing::{Call, NotServed, Router, Serve, Target};
use server_core::config::LiveConfig;
use server_core::tasks::{Tasks, blocking};
use std::io;
use std::sync::{Arc, Weak};
use storage::Store;
use thread_safe::ThreadSafe;
use tokio::time::Instant;

/// Finds, explains and repairs the flaws of replicas.
#[derive(ThreadSafe)]
pub struct Repairs {
    this: Weak<Self>,
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    cluster: Arc<Cluster>,
    census: Arc<Census>,
    controller: Arc<Controller>,
    tiering: Arc<Tiering>,
    tasks: Tasks,
    healing: heal::Healing,
    named: discard::NamedLosses,
    /// The limits and counters of this node's comparisons.
    pub comparisons: compare::Comparisons,
}

impl Repairs {
    pub(crate) fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        cluster: Arc<Cluster>,
        census: Arc<Census>,
        controller: Arc<Controller>,
        tiering: Arc<Tiering>,
        tasks: Tasks,
    ) -> Arc<Self> {
        let (healing, named, comparisons) = Default::default();
        Arc::new_cyclic(|this: &Weak<Self>| {
            census.set_diagnoses(Weak::<Self>::clone(this));
            let this = Weak::clone(this);
            Self {
                this,
                router,
                replicas,
                cluster,
                census,
                controller,
                tiering,
                tasks,
                healing,
                named,
                comparisons,
            }
        })
    }

    /// Starts the background tasks, which run until the broker shuts down.
    pub(crate) fn start(self: &Arc<Self>, live: LiveConfig) {
        self.tasks.spawn("heal", Arc::clone(self).keep_healing());
        self.tasks.spawn("rebuild", Arc::clone(self).keep_rebuilding());
        self.tasks.spawn("unsettled discards", Arc::clone(self).keep_settling());
        self.tasks.spawn("compare", Arc::clone(self).keep_comparing(live));
        self.tasks.spawn("repair differences", Arc::clone(self).keep_replacing_condemned());
    }

    fn is_running(&self, group: GroupId) -> bool {
        self.router.node().running(group).is_some()
    }

    fn is_hosted(&self, group: GroupId) -> bool {
        self.router
            .image()
            .placement(group)
            .is_some_and(|placement| placement.is_on(self.router.id()))
    }

    /// Returns the offset below which a running replica can read its records from the tier.
    fn uploaded_end(&self, group: GroupId) -> u64 {
        let running = self.replicas.local_replica(group).filter(|_| self.is_running(group));
        running.map_or(0, |partition| partition.tier().snapshot().end)
    }

    /// Calls a broker once, which may be this one.
    async fn call_node<C: Call>(
        &self,
        node: NodeId,
        group: GroupId,
        call: C,
        deadline: Instant,
    ) -> Result<Result<C::Reply, NotServed>, CallError>
    where
        Self: Serve<C>,
    {
        if node != self.router.id() {
            return self.router.call_broker(node, group, call, deadline).await;
        }
        let target = Target { group, name: self.router.name_of(group), candidates: Vec::new() };
        Ok(self.serve(&target, call, deadline).await)
    }

    fn add_event(&self, kind: &'static str, text: String) {
        tracing::warn!("{text}");
        self.replicas.remote_tier().add_event(kind, text);
    }
}

/// Runs `work` on a thread that may block on the disk.
async fn on_disk<T: Send + 'static>(
    store: &Store,
    work: impl FnOnce(&Store) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let store = store.clone();
    blocking(move || work(&store)).await?
}
