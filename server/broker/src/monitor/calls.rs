//! Inter-broker calls that collect monitoring data.

use super::history::{Report, Selection};
use crate::routing::{Call, RetrySafety, plain_messages};
use protocol::api::{ActivitySample, EventView, LagSample, NodeActivity};
use serde::{Deserialize, Serialize};

/// Requests a broker's current activity.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetActivity;

impl Call for GetActivity {
    type Reply = NodeActivity;
    const KIND: u8 = 23;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }
}

/// Requests the lag history that a broker recorded while it coordinated a consumer group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetLagHistory {
    pub(super) group: String,
}

impl Call for GetLagHistory {
    type Reply = Vec<LagSample>;
    const KIND: u8 = 28;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }
}

/// Requests a broker's part of the event history. The reply is `None` until it has read its file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetEventHistory(pub(super) Selection);

impl Call for GetEventHistory {
    type Reply = Option<Report>;
    const KIND: u8 = 247;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }
}

/// Requests the traffic samples in a broker's history, which outlast its restarts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetSavedSamples;

impl Call for GetSavedSamples {
    type Reply = Vec<ActivitySample>;
    const KIND: u8 = 248;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }
}

plain_messages!(
    GetEventHistory,
    Option<Report>,
    GetSavedSamples,
    Vec<ActivitySample>,
    GetActivity,
    NodeActivity,
    Vec<EventView>,
    GetLagHistory,
    Vec<LagSample>
);
