//! The roster: what the pods know about their cluster when their volumes are lost. It is the
//! `ConfigMap` `NAME-state`.
//!
//! | key | value | written by |
//! |---|---|---|
//! | the name of a pod | its node id | that pod, or the operator |
//! | `node-ID.joined` | the cluster id | every running node |
//! | `node-ID.removed` | the cluster id | every running node |
//! | `bootstrapped` | `true` | a node that has seen all founders join, or has older data |
//!
//! Nodes only add the last three kinds of keys, so a node with stale metadata undoes nothing. The
//! manifests of 0.5.0 read the first and the last, and the chart's scale-down check reads them too.

use super::FOUNDERS;
use super::api::{Api, ApiError};
use super::names::Names;
use raft::NodeId;
use server::Server;
use server_core::metadata::Image;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const BOOTSTRAPPED: &str = "bootstrapped";
/// The interval at which a node compares its metadata with what it has published.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The interval at which a node publishes anyway, in case a tool has replaced the `ConfigMap`.
const REFRESH_INTERVAL: Duration = Duration::from_mins(1);

/// The entries of the roster.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Roster(pub(super) BTreeMap<String, String>);

impl Roster {
    pub(super) async fn read(api: &Api, names: &Names) -> Result<Self, ApiError> {
        api.entries(&names.roster()).await.map(Self)
    }

    fn of(image: &Image) -> Self {
        let mut roster = Self::default();
        let cluster = image.cluster();
        if cluster.is_nil() {
            return roster;
        }
        for node in image.brokers().map(|broker| broker.id).chain(image.removed()) {
            roster.0.insert(format!("node-{node}.joined"), cluster.to_string());
        }
        for node in image.removed() {
            roster.0.insert(format!("node-{node}.removed"), cluster.to_string());
        }
        if (1..=FOUNDERS).all(|node| roster.has_joined(node)) {
            roster.0.insert(BOOTSTRAPPED.to_owned(), "true".to_owned());
        }
        roster
    }

    /// Returns the node id that is assigned to a pod, which by default is its ordinal plus one.
    pub(super) fn assigned(&self, names: &Names) -> Result<u64, String> {
        let Some(text) = self.0.get(&names.pod) else { return Ok(names.ordinal + 1) };
        let node = text.trim().parse().ok().filter(|node| (1..=NodeId::MAX.0).contains(node));
        node.ok_or_else(|| {
            format!("{} in the ConfigMap {} is not a node id: {text:?}", names.pod, names.roster())
        })
    }

    /// Returns whether a node has ever been a member.
    pub(super) fn has_joined(&self, node: u64) -> bool {
        self.0.contains_key(&format!("node-{node}.joined"))
            || (node <= FOUNDERS && self.0.contains_key(BOOTSTRAPPED))
    }

    pub(super) fn is_removed(&self, node: u64) -> bool {
        self.0.contains_key(&format!("node-{node}.removed"))
    }

    /// Returns whether a node id has been a member or is assigned to any pod.
    pub(super) fn is_used(&self, node: u64) -> bool {
        self.has_joined(node) || self.0.values().any(|text| text.trim().parse() == Ok(node))
    }

    /// Returns the founders that have not looked at their volumes yet.
    pub(super) fn unseen_founders(&self, names: &Names) -> Vec<String> {
        let pods = (0..FOUNDERS).map(|ordinal| format!("{}-{ordinal}", names.set));
        pods.filter(|pod| *pod != names.pod && !self.0.contains_key(pod)).collect()
    }

    /// Returns the entries that a pod adds before it starts as `node`.
    pub(super) fn claim(&self, names: &Names, node: u64, has_data: bool) -> Self {
        let is_known = self.0.contains_key(&names.pod);
        let mut added = Self::default();
        // Keep an assigned id that has not joined yet, because the operator chose it for the pod's
        // next volume.
        if !(is_known && self.assigned(names).is_ok_and(|next| !self.has_joined(next))) {
            added.0.insert(names.pod.clone(), node.to_string());
        }
        // Data that this roster does not know predates it, so the cluster is already bootstrapped.
        if has_data && !is_known {
            added.0.insert(BOOTSTRAPPED.to_owned(), "true".to_owned());
        }
        added
    }

    /// Returns whether a pod may start although writing its `claim` failed. An admission webhook
    /// that is down rejects every write, even one that changes nothing.
    pub(super) fn excuses(&self, claim: &Self, error: &ApiError) -> bool {
        matches!(error, ApiError::Unavailable(_))
            && claim.0.iter().all(|(key, value)| self.0.get(key) == Some(value))
    }
}

/// Copies the membership from the metadata to the roster.
pub(super) async fn publish(api: &Api, names: &Names, server: &Server) -> ! {
    let mut published = Roster::default();
    let mut published_at = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        let current = Roster::of(&server.broker().cluster().metadata());
        if current == published && published_at.elapsed() < REFRESH_INTERVAL {
            continue;
        }
        match api.set_entries(&names.roster(), &current.0).await {
            Ok(()) => {
                published = current;
                published_at = Instant::now();
            }
            Err(error) => {
                tracing::warn!("cannot update the ConfigMap {}: {error}", names.roster());
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_starts_without_writing_only_if_the_roster_has_its_claim() {
        let names = Names::parse("o-1", "10.0.0.1 o-1.o").unwrap();
        let unavailable = ApiError::Unavailable(String::new());
        for (case, entries, node, expected) in [
            ("a restart", "o-1=2 node-2.joined=c", 2, true),
            ("a restart before joining", "o-1=2", 2, true),
            ("a deleted roster", "", 2, false),
            ("a new id", "o-1=2 node-2.joined=c node-2.removed=c", 102, false),
        ] {
            let entries = entries.split_whitespace().filter_map(|it| it.split_once('='));
            let roster = Roster(entries.map(|(key, value)| (key.into(), value.into())).collect());
            let claim = roster.claim(&names, node, true);
            assert_eq!(roster.excuses(&claim, &unavailable), expected, "{case}");
            assert!(!roster.excuses(&claim, &ApiError::Denied(String::new())), "{case}");
        }
    }
}
