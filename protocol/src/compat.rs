//! The names and types that earlier releases used, kept so that programs written against them still
//! compile.
//!
//! Each submodule holds the aliases of one public module, which re-exports them.

use crate::api::{HealthReport, RaftGroupName};
use crate::kafka::Double;
use serde::{Deserialize, Serialize};

pub(crate) mod root {
    pub use crate::ErrorProperties as Row;
}

pub(crate) mod batch {
    pub use crate::batch::stamped_prefix as stamped_head;
}

pub(crate) mod canonical {
    pub use crate::canonical::{JsonScan as Look, canonicalize as spelled, scan as look};
}

#[doc(hidden)]
impl Double {
    #[deprecated(note = "renamed to `round_to_u64`")]
    pub fn whole(self) -> u64 {
        self.round_to_u64()
    }

    #[deprecated(note = "renamed to `is_integer`")]
    pub fn is_whole(self) -> bool {
        self.is_integer()
    }
}

/// A [`HealthReport`] without the kinds of its problems, and with the names of groups as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[expect(missing_docs, reason = "`HealthReport` describes the fields")]
pub struct HealthView {
    pub healthy: bool,
    pub reasons: Vec<String>,
    #[serde(default)]
    pub warnings: Vec<String>,
    pub controller: Option<u64>,
    pub nodes_down: Vec<u64>,
    pub leaderless: Vec<String>,
    #[serde(default)]
    pub without_quorum: Vec<String>,
    pub under_replicated: Vec<String>,
    pub broken: Vec<String>,
    #[serde(default)]
    pub lost: Vec<String>,
}

impl From<HealthReport> for HealthView {
    fn from(report: HealthReport) -> Self {
        let texts = |names: Vec<RaftGroupName>| names.into_iter().map(String::from).collect();
        Self {
            healthy: report.healthy,
            reasons: report.reasons,
            warnings: report.warnings,
            controller: report.controller,
            nodes_down: report.nodes_down,
            leaderless: texts(report.leaderless),
            without_quorum: texts(report.without_quorum),
            under_replicated: texts(report.under_replicated),
            broken: report.broken,
            lost: report.lost,
        }
    }
}
