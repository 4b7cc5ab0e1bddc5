//! Inter-broker calls that collect monitoring data.

use super::history::{Report, Selection};
use protocol::api::{ActivitySample, LagSample, NodeActivity};
use serde::{Deserialize, Serialize};
use server_broker::routing::{declare_call, plain_messages};

/// Requests a broker's current activity.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetActivity;

declare_call!(GetActivity => NodeActivity, 23, Safe);

/// Requests the lag history that a broker recorded while it coordinated a consumer group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetLagHistory {
    pub(super) group: String,
}

declare_call!(GetLagHistory => Vec<LagSample>, 28, Safe);

/// Requests a broker's part of the event history. The reply is `None` until it has read its file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetEventHistory(pub(super) Selection);

declare_call!(GetEventHistory => Option<Report>, 247, Safe);

/// Requests the traffic samples in a broker's history, which outlast its restarts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetSavedSamples;

declare_call!(GetSavedSamples => Vec<ActivitySample>, 248, Safe);

plain_messages!(GetEventHistory, GetSavedSamples, GetActivity, GetLagHistory);
