//! What brokers ask each other about what they have seen.

use crate::broker::routing::{Call, Repeat, plain_messages};
use protocol::api::{EventView, LagSample, NodeActivity};
use serde::{Deserialize, Serialize};

/// Asks a broker what goes on at it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GetActivity;

impl Call for GetActivity {
    type Reply = NodeActivity;
    const KIND: u8 = 23;

    fn repeat(&self) -> Repeat {
        Repeat::ChangesNothing
    }
}

/// Asks a broker for what it has seen happen since a time, in milliseconds from 1970 on.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GetEvents {
    pub(super) since_ms: i64,
}

impl Call for GetEvents {
    type Reply = Vec<EventView>;
    const KIND: u8 = 24;

    fn repeat(&self) -> Repeat {
        Repeat::ChangesNothing
    }
}

/// Asks a broker how far a consumer group was behind while it coordinated it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::broker) struct GetLagHistory {
    pub(super) group: String,
}

impl Call for GetLagHistory {
    type Reply = Vec<LagSample>;
    const KIND: u8 = 28;

    fn repeat(&self) -> Repeat {
        Repeat::ChangesNothing
    }
}

plain_messages!(
    GetActivity,
    NodeActivity,
    GetEvents,
    Vec<EventView>,
    GetLagHistory,
    Vec<LagSample>
);
