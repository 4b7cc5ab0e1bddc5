//! The replicas of this node: which are open, and how far they follow the metadata.

use super::Replicas;
use crate::error::{Error, ErrorKind};
use crate::metadata::identity::{self, Arrival};
use crate::metadata::reconcile::{Held, Holdings};
use crate::metadata::{Image, METADATA_GROUP};
use crate::partition::PartitionMachine;
use parking_lot::Mutex;
use raft::{GroupId, GroupSpec, NodeId, Role};
use std::collections::BTreeMap;
use std::io;
use storage::Store;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

/// What became of each replica that this node has or should have.
pub(super) struct Hosted {
    held: watch::Sender<BTreeMap<GroupId, Held>>,
    /// How those came that came with a move.
    arrivals: Mutex<BTreeMap<GroupId, Arrival>>,
    /// The revision of the metadata that the replicas follow.
    revision: watch::Sender<u64>,
    /// Replicas that stopped are to be opened again.
    reopening: Notify,
}

impl Hosted {
    /// The replicas that this node had before its start.
    pub(super) fn on_disk(store: &Store) -> io::Result<Self> {
        let groups = store.groups()?.into_iter().filter(|group| *group != METADATA_GROUP);
        let held = groups.map(|group| (group, Held::Closed)).collect();
        Ok(Self {
            held: watch::Sender::new(held),
            arrivals: Mutex::new(identity::arrivals(store.state())?),
            revision: watch::Sender::new(0),
            reopening: Notify::new(),
        })
    }
}

impl Replicas {
    /// What became of each replica, for a comparison with the metadata.
    pub(in crate::broker) fn holdings(&self) -> Holdings {
        let held = self.hosted.held.borrow().clone();
        Holdings { held, arrivals: self.hosted.arrivals.lock().clone() }
    }

    /// Writes down that a replica comes to this node with a move, before it has any files.
    pub(in crate::broker) fn expect(&self, spec: &GroupSpec, revision: u64) -> io::Result<()> {
        let (group, incarnation) = (spec.id, spec.incarnation);
        let mut arrivals = self.hosted.arrivals.lock();
        let known = arrivals.get(&group).map_or(0, |arrival| arrival.incarnation);
        if known >= incarnation {
            return Ok(());
        }
        let arrival = Arrival { incarnation, revision };
        identity::note_arrival(self.store.state(), group, arrival)?;
        arrivals.insert(group, arrival);
        Ok(())
    }

    /// Notes what became of a replica; `None` if it is gone.
    pub(in crate::broker) fn note(&self, group: GroupId, held: Option<Held>) {
        self.hosted.held.send_modify(|all| {
            match held {
                Some(held) => all.insert(group, held),
                None => all.remove(&group),
            };
        });
    }

    /// Notes that the replicas are as a revision of the metadata says, as far as they can be.
    pub(in crate::broker) fn follow(&self, revision: u64) {
        self.hosted.revision.send_replace(revision);
    }

    /// Opens a partition's replica.
    pub(in crate::broker) async fn open(&self, spec: GroupSpec) -> io::Result<()> {
        let group = spec.id;
        // The same for as long as it is open: a node that has the group drops another machine unused.
        let replicated = self.all_replicated().entry(group).or_default().clone();
        let machine = Box::new(PartitionMachine::new(replicated));
        let opened = self.router.node().open(spec, machine).await;
        if opened.is_err() {
            self.all_replicated().remove(&group);
        }
        opened.map(drop)
    }

    /// Closes a replica, which is opened again soon; its files stay.
    pub(in crate::broker) async fn close(&self, group: GroupId) {
        self.router.node().close(group).await;
        // The machine of the new replica begins with nothing.
        self.all_replicated().remove(&group);
        self.note(group, Some(Held::Closed));
    }

    /// Removes a replica and its files.
    pub(in crate::broker) async fn remove(&self, group: GroupId) -> io::Result<()> {
        self.router.node().remove(group).await?;
        self.all_replicated().remove(&group);
        if self.hosted.arrivals.lock().remove(&group).is_some() {
            identity::forget_arrival(self.store.state(), group)?;
        }
        self.note(group, None);
        Ok(())
    }

    /// Has replicas opened again that stopped.
    pub(super) fn reopen(&self, stopped: &[GroupId]) {
        for group in stopped {
            // The machine of the new replica begins with nothing.
            self.all_replicated().remove(group);
            self.note(*group, Some(Held::Closed));
        }
        if !stopped.is_empty() {
            self.hosted.reopening.notify_one();
        }
    }

    /// Waits until replicas are to be opened again.
    pub(in crate::broker) async fn reopening(&self) {
        self.hosted.reopening.notified().await;
    }

    /// How far this node is from what the metadata gives it, if it is not there yet.
    pub(in crate::broker) fn behind(&self, image: &Image) -> Option<String> {
        if *self.hosted.revision.borrow() >= image.revision() {
            return None;
        }
        let id = self.router.id();
        let all = image.hosted_by(id).count() + image.coordinators_on(id).count();
        let held = self.hosted.held.borrow();
        let open = held.values().filter(|held| matches!(held, Held::Open(_))).count();
        Some(format!("{} of {all} replicas of this node are open", open.min(all)))
    }

    /// Waits until the metadata is at `revision` here, and each group as it says: open with a known leader if it has
    /// a replica here, else gone.
    pub(in crate::broker) async fn settled(
        &self,
        revision: u64,
        groups: &[GroupId],
        deadline: Instant,
    ) -> Result<(), Error> {
        let late = |_elapsed| {
            Error::new(ErrorKind::ReadTimedOut, format!("not settled at revision {revision}"))
        };
        let gone = || Error::new(ErrorKind::ShuttingDown, "this broker is shutting down");
        let mut images = self.router.images();
        let seen = images.wait_for(|image| image.revision() >= revision);
        drop(timeout_at(deadline, seen).await.map_err(late)?.map_err(|_closed| gone())?);
        let (node, id) = (self.router.node(), self.router.id());
        for group in groups {
            let mut held = self.hosted.held.subscribe();
            let settled = held.wait_for(|held| {
                if is_hosted(&self.router.image(), *group, id) {
                    node.group(*group).is_some()
                } else {
                    !held.contains_key(group)
                }
            });
            drop(timeout_at(deadline, settled).await.map_err(late)?.map_err(|_closed| gone())?);
            let Some(open) = node.group(*group) else { continue };
            let mut roles = open.watch_role();
            let led = roles.wait_for(|role| match role {
                Role::Leading { .. } | Role::Following { leader: Some(_), .. } => true,
                Role::Following { leader: None, .. }
                | Role::Electing { .. }
                | Role::Taking { .. } => false,
            });
            drop(timeout_at(deadline, led).await.map_err(late)?.map_err(|_closed| gone())?);
        }
        Ok(())
    }
}

fn is_hosted(image: &Image, group: GroupId, node: NodeId) -> bool {
    image.placed(group).is_some_and(|placed| placed.is_on(node))
}
