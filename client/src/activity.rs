//! Calls that return a cluster's event history and current activity.

use super::{Call, Client, Error};
use protocol::api::{EventView, NodeActivity};
use serde::Deserialize;

#[derive(Deserialize)]
struct EventsResponse {
    events: Vec<EventView>,
}

#[derive(Deserialize)]
struct ActivityResponse {
    nodes: Vec<NodeActivity>,
}

impl Client {
    /// Returns up to `limit` of the most recent events since `since_ms` (milliseconds since the
    /// Unix epoch), oldest first.
    pub async fn events(&self, since_ms: i64, limit: usize) -> Result<Vec<EventView>, Error> {
        let path = format!("/v1/events?since_ms={since_ms}&limit={limit}");
        let EventsResponse { events } = self.call(&Call::get(path)).await?.json()?;
        Ok(events)
    }

    /// Returns the current activity of each node that responds.
    pub async fn activity(&self) -> Result<Vec<NodeActivity>, Error> {
        let ActivityResponse { nodes } = self.call(&Call::get("/v1/activity")).await?.json()?;
        Ok(nodes)
    }
}
