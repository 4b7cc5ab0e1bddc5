//! The response types of `/v1/cluster/health`.

use super::comparison::DifferingReplicas;
use crate::{PartitionId, TopicName, TopicPartition};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The health of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(as = HealthView))]
#[non_exhaustive]
pub struct HealthReport {
    /// Whether the cluster is healthy, which is the case if `reasons` is empty.
    pub healthy: bool,
    /// The reasons why the cluster is unhealthy, one sentence each.
    pub reasons: Vec<String>,
    /// The same reasons, each with its kind.
    pub problems: Vec<HealthProblem>,
    /// Conditions that an operator should check before they make the cluster unhealthy.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The id of the controller (the leader of the metadata group), or null while that group has no
    /// quorum.
    pub controller: Option<u64>,
    /// The ids of the unreachable brokers.
    pub nodes_down: Vec<u64>,
    /// The partitions (`topic-partition`) and coordinators (`coordinator n`) that have no leader.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub leaderless: Vec<RaftGroupName>,
    /// The partitions (`topic-partition`) and coordinators (`coordinator n`) whose leader cannot
    /// reach a quorum of replicas. They accept no writes.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub without_quorum: Vec<RaftGroupName>,
    /// The partitions (`topic-partition`) and coordinators (`coordinator n`) that have fewer
    /// in-sync replicas than replicas.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub under_replicated: Vec<RaftGroupName>,
    /// The replicas that have stopped or whose log is partly unreadable, each as
    /// `topic-partition on node: reason`.
    pub broken: Vec<String>,
    /// The replicas whose log was missing committed entries after a restart, or lacks records at
    /// its start, each as `topic-partition on node: details`.
    #[serde(default)]
    pub lost: Vec<String>,
    /// The logs whose replicas differ, at most 1,000 for each broker that leads them.
    #[serde(default)]
    pub differing: Vec<DifferingReplicas>,
}

/// The name of a [`HealthReport`] in the OpenAPI description.
pub type HealthView = HealthReport;

impl HealthReport {
    /// Creates a report without problems.
    pub fn new(controller: Option<u64>) -> Self {
        Self {
            healthy: true,
            reasons: Vec::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
            controller,
            nodes_down: Vec::new(),
            leaderless: Vec::new(),
            without_quorum: Vec::new(),
            under_replicated: Vec::new(),
            broken: Vec::new(),
            lost: Vec::new(),
            differing: Vec::new(),
        }
    }

    /// Adds a reason why the cluster is unhealthy.
    pub fn add_problem(&mut self, kind: HealthProblemKind, message: String) {
        self.healthy = false;
        self.reasons.push(message.clone());
        self.problems.push(HealthProblem { kind, message });
    }
}

/// A reason why the cluster is unhealthy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct HealthProblem {
    /// `no_controller`, `node_down`, `leaderless`, `without_quorum`, `under_replicated`,
    /// `broken_replica`, `lost_entries`, `membership`, `disk`, `certificate`, `tiering`,
    /// `replicas_differ`, `starved`, `settings` or `dead_jobs`. Later versions may add kinds.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub kind: HealthProblemKind,
    /// One sentence for an operator. Its wording may change.
    pub message: String,
}

/// The kind of a [`HealthProblem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum HealthProblemKind {
    /// The metadata group has no quorum.
    NoController,
    /// Brokers are unreachable.
    NodeDown,
    /// Partitions or coordinators have no leader.
    Leaderless,
    /// The leaders of partitions or coordinators cannot reach a quorum.
    WithoutQuorum,
    /// Replicas are out of sync.
    UnderReplicated,
    /// Replicas have stopped or are damaged.
    BrokenReplica,
    /// The logs of replicas have lost committed entries.
    LostEntries,
    /// A node has not registered, or the metadata group lacks voters.
    Membership,
    /// A disk is full, has stalled or has failed.
    Disk,
    /// A broker's TLS files are expired or faulty.
    Certificate,
    /// The tier location is unusable, uploads fail, or tiered records are unreadable.
    Tiering,
    /// The replicas of a log have different records or state.
    ReplicasDiffer = 12,
    /// A broker is starved of CPU time, unlike its peers.
    Starved = 13,
    /// A setting differs between brokers in a way that makes requests fail.
    Settings = 14,
    /// A queue takes no more jobs, because it has too many dead ones.
    DeadJobs = 15,
    /// The broker runs another version, and has sent an unknown kind or none.
    // serde needs this variant last, and programs may rely on its number.
    #[serde(other)]
    Unknown = 11,
}

/// A Raft group in a health report. In JSON, it is `topic-partition` or `coordinator n`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
#[non_exhaustive]
pub enum RaftGroupName {
    /// A partition of a topic.
    Partition(TopicPartition),
    /// The coordinator with this index.
    Coordinator(usize),
    /// A kind of group that only a later version has.
    Unknown(String),
}

impl RaftGroupName {
    /// Returns the partition, if this group is one.
    pub fn partition(&self) -> Option<&TopicPartition> {
        if let Self::Partition(partition) = self { Some(partition) } else { None }
    }

    /// Returns the index of the coordinator, if this group is one.
    pub fn coordinator(&self) -> Option<usize> {
        if let Self::Coordinator(index) = self { Some(*index) } else { None }
    }

    fn parse(text: &str) -> Option<Self> {
        // A topic name cannot contain a space, so the two forms cannot be confused.
        if let Some(index) = text.strip_prefix("coordinator ") {
            return index.parse().ok().map(Self::Coordinator);
        }
        let (topic, number) = text.rsplit_once('-')?;
        let topic = TopicName::new(topic).ok()?;
        Some(Self::Partition(TopicPartition::new(topic, PartitionId(number.parse().ok()?))))
    }
}

impl fmt::Display for RaftGroupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partition(partition) => partition.fmt(f),
            Self::Coordinator(index) => write!(f, "coordinator {index}"),
            Self::Unknown(text) => f.write_str(text),
        }
    }
}

impl From<String> for RaftGroupName {
    fn from(text: String) -> Self {
        Self::parse(&text).unwrap_or(Self::Unknown(text))
    }
}

impl From<RaftGroupName> for String {
    fn from(name: RaftGroupName) -> Self {
        name.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json, to_value};

    #[test]
    fn a_topic_named_coordinator_is_not_a_coordinator() {
        let texts = json!(["coordinator-3", "orders-eu-12", "coordinator 3", "index 1"]);
        let names: Vec<RaftGroupName> = from_value(texts.clone()).unwrap();
        let topics = names.iter().filter_map(|name| Some(name.partition()?.topic.as_str()));
        assert_eq!(topics.collect::<Vec<_>>(), ["coordinator", "orders-eu"]);
        assert_eq!(names.iter().filter_map(RaftGroupName::coordinator).collect::<Vec<_>>(), [3]);
        assert_eq!(to_value(names).unwrap(), texts);
    }

    #[test]
    fn a_report_with_a_problem_is_read_back_as_unhealthy() {
        let mut report = HealthReport::new(Some(1));
        report.leaderless.push(RaftGroupName::Coordinator(0));
        report.add_problem(HealthProblemKind::Leaderless, "no leader".to_owned());
        let decoded: HealthReport = from_value(to_value(&report).unwrap()).unwrap();
        assert!(!decoded.healthy);
        assert_eq!(decoded, report);
    }

    #[test]
    fn a_kind_of_a_later_version_is_unknown() {
        let problem: HealthProblem = from_value(json!({"kind": "new", "message": ""})).unwrap();
        assert_eq!(problem.kind, HealthProblemKind::Unknown);
    }
}
