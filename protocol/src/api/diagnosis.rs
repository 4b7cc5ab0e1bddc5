//! The response types of `/v1/cluster/diagnosis`.

use serde::{Deserialize, Serialize};

/// The state of every replica of one log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Diagnosis {
    /// The name of the log: `metadata`, `coordinator n` or `topic-partition`.
    pub log: String,
    /// Whether the log has a leader, and no replica has a finding.
    pub healthy: bool,
    /// The broker that leads the log, or null if none has a quorum.
    pub leader: Option<u64>,
    /// The one finding to attend to first, or null if there is none.
    pub next: Option<Advice>,
    /// The replicas, including those that a move is adding.
    pub replicas: Vec<ReplicaDiagnosis>,
}

/// The state of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ReplicaDiagnosis {
    /// The broker of the replica.
    pub broker: u64,
    /// Its permissions, or null if its broker has not reported them.
    pub standing: Option<Standing>,
    /// Its most severe finding, or null if it has none.
    pub finding: Option<Advice>,
}

/// The permissions that a replica has without any condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Standing {
    /// Whether it votes for any log that is as recent as its own.
    pub votes: bool,
    /// Whether it keeps the leadership although another replica could lead.
    pub leads: bool,
    /// Whether it serves reads of every offset.
    pub serves: bool,
}

/// A finding, and the ways to continue. The wording may change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Advice {
    /// The finding, as the health report and a waiting move show it.
    pub reason: String,
    /// The event that Ottla waits for.
    pub waits_for: String,
    /// The command that continues without that event, or null if none is needed.
    pub command: Option<String>,
    /// The data that the command would give up.
    pub loses: Option<String>,
}

impl Diagnosis {
    /// Creates the diagnosis of a log. A finding with a command comes first, and among those, one
    /// that forces nothing.
    pub fn new(log: String, leader: Option<u64>, replicas: Vec<ReplicaDiagnosis>) -> Self {
        let findings = replicas.iter().filter_map(|replica| replica.finding.as_ref());
        let rank = |it: &&Advice| (it.command.is_none(), it.waits_for != Advice::OPERATOR);
        let next = findings.min_by_key(rank).cloned();
        Self { log, healthy: leader.is_some() && next.is_none(), leader, next, replicas }
    }
}

impl ReplicaDiagnosis {
    /// Creates the diagnosis of a replica.
    pub fn new(broker: u64, standing: Option<Standing>, finding: Option<Advice>) -> Self {
        Self { broker, standing, finding }
    }
}

impl Standing {
    /// Creates a set of permissions.
    pub fn new(votes: bool, leads: bool, serves: bool) -> Self {
        Self { votes, leads, serves }
    }
}

impl Advice {
    /// The value of `waits_for` once no other event can help.
    pub const OPERATOR: &str = "an operator";

    /// Creates advice. `consent` has a command and the loss that it accepts.
    pub fn new(reason: String, waits_for: String, consent: Option<(String, String)>) -> Self {
        let (command, loses) = consent.unzip();
        Self { reason, waits_for, command, loses }
    }
}
