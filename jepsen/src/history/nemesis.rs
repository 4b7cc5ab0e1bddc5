//! The events for injected faults and for externally observed cluster state.
//!
//! Each fault measures its own effect. A kill that advances no term, a power cut that discards no
//! bytes or a cut link that drops no packets tests nothing, and makes the verdict `unknown`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Key;

/// The stage of a fault that a nemesis event records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultStage {
    /// The fault was injected.
    Inject,
    /// The fault was healed.
    Heal,
    /// The fault was instantaneous and needs no healing.
    #[default]
    Once,
    /// The fault was skipped, because the environment does not support it or there was no suitable
    /// target.
    Skip,
}

/// One nemesis action. Its name is stored in the event's `f` field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// The fault's name: `kill-leader`, `power-cut`, `slow-link`, …
    #[serde(skip)]
    pub name: String,
    /// The ID of the injection, which its `inject` and `heal` events share.
    #[serde(default)]
    pub id: u64,
    /// The stage of the fault.
    pub stage: FaultStage,
    /// The affected nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The partitions whose leader or coordinator the fault targets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<Key>,
    /// The measured effects, with the unit in the name: `terms_advanced`, `bytes_discarded`,
    /// `packets_dropped`, `syscalls_tampered`. They are recorded in the `heal` event, or in the
    /// `once` event of an instantaneous fault.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub effect: BTreeMap<String, u64>,
    /// The reason why the fault was skipped.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// The guarantees that the cluster violated during this fault, each with what was observed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub broken: BTreeMap<Guarantee, String>,
}

/// A guarantee that a cluster makes during a fault. Clients cannot observe it, so the code that
/// injects the fault checks it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    /// Idle partitions keep their leaders while no node is disrupted.
    NoElectionAtRest,
    /// Nodes report that they have lost their quorum.
    QuorumLossTold,
    /// A node whose disk is filling up rejects writes before any replica stops.
    RoomKept,
    /// Work that stopped because of a resource shortage resumes automatically when the shortage
    /// ends.
    ShortagePasses,
    /// A peer that is not a member of a Raft group cannot change the group's state.
    StrangersRefused,
    /// No user can perform an operation without permission.
    RightsKept,
    /// No user is throttled for another user's quota usage.
    QuotasApart,
    /// A copy of a log has the same records at the same offsets.
    CopiesAreTheSame,
    /// A partition under reassignment tolerates the failure of one node, like any other partition.
    MovesBearFailures,
    /// A permanently removed node is rejected when it returns.
    RemovedStayOut,
}

/// The externally observed state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// Its process is running and no fault affects it.
    Up,
    /// Its process is not running.
    Down,
    /// Its process is suspended.
    Paused,
    /// Some of its links are cut, slow or lossy.
    Cut,
    /// Its disk is failing, full or slow, or reports syncs that it did not perform.
    DiskFault,
}

/// The leader and term of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    /// The leader, if any is known.
    pub leader: Option<String>,
    /// The term of the leader.
    pub term: u64,
}

/// The changes that the observer has seen since its previous event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Nodes whose state changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes: BTreeMap<String, NodeState>,
    /// Partitions whose leader changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leaders: BTreeMap<Key, Leadership>,
}
