//! Tracks this node's replicas: which are open, and which metadata revision they reflect.

use super::Replicas;
use crate::routing::Router;
use parking_lot::Mutex;
use raft::{Fault, GroupId, GroupSpec, NodeId, Role};
use server_core::compaction::Progress;
use server_core::error::{Error, ErrorKind};
use server_core::maps::CollectMap;
use server_core::metadata::identity::{self, Arrival};
use server_core::metadata::reconcile::{LocalReplicaState, LocalReplicas};
use server_core::metadata::{Image, METADATA_GROUP};
use server_core::partition::{PartitionMachine, PartitionState, PartitionTransactions};
use server_core::tasks::blocking;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use storage::{DiskState, Store, planted};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

/// The state of each replica that this node has or should have.
pub struct HostedReplicas {
    router: Arc<Router>,
    store: Store,
    states: watch::Sender<BTreeMap<GroupId, LocalReplicaState>>,
    /// The incarnation and the metadata revision of each replica that a move placed on this node.
    arrivals: Mutex<BTreeMap<GroupId, Arrival>>,
    /// The metadata revision with which the replicas were last reconciled.
    revision: watch::Sender<u64>,
    /// Notified when stopped replicas should be reopened.
    reopening: Notify,
}

impl HostedReplicas {
    /// Loads the replicas that are on disk at startup. All begin as closed.
    pub fn on_disk(router: Arc<Router>, store: Store) -> io::Result<Self> {
        let groups = store.groups()?.into_iter().filter(|group| *group != METADATA_GROUP);
        let states = groups.map(|group| (group, LocalReplicaState::Closed)).collect_map();
        Ok(Self {
            states: watch::Sender::new(states),
            arrivals: Mutex::new(identity::arrivals(store.state())?),
            revision: watch::Sender::new(0),
            reopening: Notify::new(),
            router,
            store,
        })
    }

    /// Returns the state of each replica, for reconciliation with the metadata.
    pub fn holdings(&self) -> LocalReplicas {
        let held = self.states.borrow().clone();
        LocalReplicas { held, arrivals: self.arrivals.lock().clone() }
    }

    /// Persists that a move places a replica on this node. Must be called before the replica has
    /// any files.
    pub fn record_arrival(&self, spec: &GroupSpec, revision: u64) -> io::Result<()> {
        let group = spec.id;
        let incarnation = spec.incarnation;
        let arrivals = &self.arrivals;
        let known = arrivals.lock().get(&group).map_or(0, |arrival| arrival.incarnation);
        if known >= incarnation {
            return Ok(());
        }
        let arrival = Arrival { incarnation, revision };
        identity::save_arrival(self.store.state(), group, arrival)?;
        arrivals.lock().insert(group, arrival);
        Ok(())
    }

    /// Records the state of a replica, or its removal if `held` is `None`.
    pub fn set_state(&self, group: GroupId, held: Option<LocalReplicaState>) {
        self.states.send_modify(|all| {
            match held {
                Some(held) => all.insert(group, held),
                None => all.remove(&group),
            };
        });
    }

    /// Records that the replicas were reconciled with metadata `revision`, as far as possible.
    pub fn mark_reconciled(&self, revision: u64) {
        self.revision.send_replace(revision);
    }

    /// Waits until replicas are scheduled to be reopened.
    pub async fn await_reopen_request(&self) {
        self.reopening.notified().await;
    }

    /// Describes how many of this node's replicas are open, or returns `None` if reconciliation has
    /// caught up with `image`.
    pub fn reconciliation_backlog(&self, image: &Image) -> Option<String> {
        if *self.revision.borrow() >= image.revision() {
            return None;
        }
        let id = self.router.id();
        let total = image.replica_count(id);
        let held = self.states.borrow();
        let open = held.values().filter(|held| matches!(held, LocalReplicaState::Open(_))).count();
        Some(format!("{} of {total} replicas of this node are open", open.min(total)))
    }

    /// Waits until the local metadata reaches `revision` and each of `groups` matches it: open with
    /// a known leader if it has a replica on this node, and removed otherwise.
    pub async fn await_reconciled(
        &self,
        revision: u64,
        groups: &[GroupId],
        deadline: Instant,
    ) -> Result<(), Error> {
        let timed_out = |_elapsed| {
            Error::new(
                ErrorKind::ReadTimedOut,
                format!("timed out applying metadata revision {revision}"),
            )
        };
        let shutting_down = || Error::new(ErrorKind::ShuttingDown, "this broker is shutting down");
        let mut images = self.router.images();
        let applied = images.wait_for(|image| image.revision() >= revision);
        drop(
            timeout_at(deadline, applied)
                .await
                .map_err(timed_out)?
                .map_err(|_closed| shutting_down())?,
        );
        let node = self.router.node();
        let id = self.router.id();
        for group in groups {
            let mut held = self.states.subscribe();
            let reconciled = held.wait_for(|held| {
                if is_hosted(&self.router.image(), *group, id) {
                    node.group(*group).is_some()
                } else {
                    !held.contains_key(group)
                }
            });
            drop(
                timeout_at(deadline, reconciled)
                    .await
                    .map_err(timed_out)?
                    .map_err(|_closed| shutting_down())?,
            );
            let Some(replica) = node.group(*group) else { continue };
            let mut roles = replica.watch_role();
            let has_leader = roles.wait_for(|role| match role {
                Role::Leading { .. } | Role::Following { leader: Some(_), .. } => true,
                Role::Following { leader: None, .. }
                | Role::Electing { .. }
                | Role::Taking { .. } => false,
            });
            drop(
                timeout_at(deadline, has_leader)
                    .await
                    .map_err(timed_out)?
                    .map_err(|_closed| shutting_down())?,
            );
        }
        Ok(())
    }
}

impl Replicas {
    /// Opens a partition's replica.
    pub async fn open(&self, spec: GroupSpec) -> io::Result<()> {
        let group = spec.id;
        // Reuse the state while the group is open, because a node that already has the group
        // discards the new state machine.
        let empty = || {
            let transactions = PartitionTransactions::new(self.store.state().clone(), group);
            let read_memory = Arc::clone(&self.memory.reads);
            let state =
                PartitionState { read_memory, ..PartitionState::new(Arc::new(transactions)) };
            state.tier.connect(&self.remote_tier);
            Arc::new(state)
        };
        let state = Arc::clone(self.all_replicated().entry(group).or_insert_with(empty));
        let machine = Box::new(PartitionMachine::sharing(Arc::clone(&state)));
        let incarnation = spec.incarnation;
        let opened = self.router.node().open(spec, machine).await;
        if opened.is_err() {
            self.all_replicated().remove(&group);
        }
        state.set_compaction_progress(Progress::load(opened?.log(), incarnation)?);
        Ok(())
    }

    /// Closes a replica that is about to be reopened, and keeps its files.
    pub async fn close(&self, group: GroupId) {
        self.router.node().close(group).await;
        // The reopened replica's state machine must start empty.
        self.all_replicated().remove(&group);
        self.hosted.set_state(group, Some(LocalReplicaState::Closed));
    }

    /// Removes a replica and its files.
    pub async fn remove(&self, group: GroupId) -> io::Result<()> {
        self.router.node().remove(group).await?;
        self.remove_key_index(group).await?;
        self.all_replicated().remove(&group);
        if self.hosted.arrivals.lock().remove(&group).is_some() {
            identity::delete_arrival(self.store.state(), group)?;
        }
        self.hosted.set_state(group, None);
        Ok(())
    }

    /// Removes the index of keys of a replica, if it has one.
    pub async fn remove_key_index(&self, group: GroupId) -> io::Result<()> {
        if !self.key_indexes.has(group) {
            return Ok(());
        }
        if let Some(partition) = self.local_replica(group) {
            return self.keys_of(partition).discard().await;
        }
        let indexes = Arc::clone(&self.key_indexes);
        blocking(move || indexes.remove_files(group)).await.map_err(io::Error::other)?
    }

    /// Schedules stopped replicas to be reopened.
    pub fn reopen(&self, stopped: &[GroupId]) {
        for group in stopped {
            // The reopened replica's state machine must start empty.
            self.all_replicated().remove(group);
            self.hosted.set_state(*group, Some(LocalReplicaState::Closed));
        }
        if !stopped.is_empty() {
            self.hosted.reopening.notify_one();
        }
    }

    /// Schedules a replica that is not running to be reopened, unless it is being opened or gone.
    pub fn reopen_repaired(&self, group: GroupId) {
        let state = self.hosted.states.borrow().get(&group).copied();
        if matches!(state, Some(LocalReplicaState::Open(_) | LocalReplicaState::Broken)) {
            self.reopen(&[group]);
        }
    }

    /// Reopens replicas that stopped because of a shortage that has since cleared.
    pub(crate) fn reopen_stopped(&self) {
        if planted!(ShortageStays) {
            return;
        }
        let has_space = self.store.space().state != DiskState::Full;
        let has_cleared = |fault| match fault {
            Fault::NoSpace => has_space,
            Fault::NoDescriptors => true,
            Fault::Damaged | Fault::Device => false,
        };
        let groups = self.router.node().faulty_groups().into_iter();
        let stopped = groups.filter(|group| group.id() != METADATA_GROUP);
        let due = stopped.filter(|group| group.fault().is_some_and(has_cleared));
        self.reopen(&due.map(|group| group.id()).collect::<Vec<GroupId>>());
    }
}

fn is_hosted(image: &Image, group: GroupId, node: NodeId) -> bool {
    image.placement(group).is_some_and(|placement| placement.is_on(node))
}
