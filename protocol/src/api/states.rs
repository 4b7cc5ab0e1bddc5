//! The values of the `state` fields, which the client's response types declare as strings.

use super::cluster::BrokerView;
use super::copy::MirrorView;

/// The state of a mirrored topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorState {
    /// A mirror is copying it.
    Mirroring,
    /// A mirror is running, and reports an error.
    Failing,
    /// No mirror is running.
    Stopped,
    /// Another client has written to the copy.
    Written,
    /// The copy was promoted.
    Promoted,
    /// A state of a later release.
    Unknown,
}

impl MirrorState {
    /// Parses the state of a topic.
    pub fn of(view: &MirrorView) -> Self {
        let known = [Self::Mirroring, Self::Failing, Self::Stopped, Self::Written, Self::Promoted];
        known.into_iter().find(|state| state.name() == view.state).unwrap_or(Self::Unknown)
    }

    /// Returns the name used in API responses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Mirroring => "mirroring",
            Self::Failing => "failing",
            Self::Stopped => "stopped",
            Self::Written => "written",
            Self::Promoted => "promoted",
            Self::Unknown => "unknown",
        }
    }

    /// Returns whether a mirror is running for the topic.
    pub const fn is_running(self) -> bool {
        matches!(self, Self::Mirroring | Self::Failing)
    }

    /// Returns whether the copy has taken over from its source.
    pub const fn has_failed_over(self) -> bool {
        matches!(self, Self::Written | Self::Promoted)
    }
}

/// The administrative state of a broker, as a client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BrokerStatus {
    /// It can lead partitions and receive replicas.
    Active,
    /// It keeps its replicas, but receives no new ones.
    Draining,
    /// It is being decommissioned.
    Leaving,
    /// The state is absent, or one of a later release.
    Unknown,
}

impl BrokerStatus {
    /// Parses the state of a broker.
    pub fn of(view: &BrokerView) -> Self {
        match view.state.as_str() {
            "active" => Self::Active,
            "draining" => Self::Draining,
            "leaving" => Self::Leaving,
            _ => Self::Unknown,
        }
    }
}

/// The rebalance state of a consumer group, as a client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupStatus {
    /// The group has no members.
    Empty,
    /// A new target assignment is due.
    Assigning,
    /// The members are moving to the target assignment.
    Reconciling,
    /// Every member owns its target partitions.
    Stable,
    /// The group does not exist.
    Dead,
    /// A state of a later release.
    Unknown,
}

impl GroupStatus {
    /// Parses the `state` of a group's view or summary.
    pub fn parse(state: &str) -> Self {
        match state {
            "empty" => Self::Empty,
            "assigning" => Self::Assigning,
            "reconciling" => Self::Reconciling,
            "stable" => Self::Stable,
            "dead" => Self::Dead,
            _ => Self::Unknown,
        }
    }
}
