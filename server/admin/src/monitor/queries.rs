//! Collects the history from all nodes, and serves this node's part of it.

use super::calls::{GetEventHistory, GetSavedSamples};
use super::history::{self, EVENTS_MAX, EventGap, EventPosition, Report, Selection, Timeline};
use super::{Monitor, QUERY_TIMEOUT};
use protocol::api::ActivitySample;
use raft::NodeId;
use server_broker::routing::{Call, NotServed, Serve, Target};
use server_core::event_gaps::GapReason;
use server_core::fan_out::join_all;
use server_core::metadata::METADATA_GROUP;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use tokio::time::Instant;

impl Monitor {
    /// Returns the latest `limit` events after `position`, and the gaps among them.
    #[boxed]
    pub async fn timeline(&self, position: EventPosition, limit: usize) -> Timeline {
        let limit = limit.min(EVENTS_MAX);
        let reports = self.reports(&position, limit).await;
        history::merge(&reports, position, limit, self.cluster.liveness().event_time_ms())
    }

    /// Returns the position before all future events.
    pub fn current_position(&self) -> EventPosition {
        EventPosition::since(self.cluster.liveness().event_time_ms())
    }

    /// Resolves a position or an event's id, `NODE:NUMBER`. An unknown id is a gap.
    #[boxed]
    pub async fn position_after(&self, id: &str) -> Result<EventPosition, EventGap> {
        if let Some(position) = EventPosition::parse(id) {
            return Ok(position);
        }
        let reports = self.reports(&EventPosition::since(0), EVENTS_MAX).await;
        history::position_after(&reports, id).ok_or_else(|| {
            let text = "no reachable node has the event in Last-Event-ID".to_owned();
            EventGap::new(GapReason::UnknownId, 0, self.cluster.liveness().event_time_ms(), text)
        })
    }

    async fn reports(
        &self,
        position: &EventPosition,
        limit: usize,
    ) -> BTreeMap<u64, Option<Report>> {
        let nodes = self.cluster.liveness().other_brokers().into_iter().chain([self.router.id()]);
        let reports = nodes.map(|node| async move {
            (node.0, self.report_of(node, position.select(node.0, limit)).await)
        });
        join_all(reports).await.into_iter().collect()
    }

    async fn report_of(&self, node: NodeId, selection: Selection) -> Option<Report> {
        if node == self.router.id() {
            return self.events.report(selection).await;
        }
        self.query(node, GetEventHistory(selection)).await?
    }

    /// Copies the saved samples of all nodes that respond.
    pub(super) async fn collect_saved_samples(&self) {
        self.peer_samples.add_saved(self.router.id().0, self.events.samples());
        let queries = self.cluster.liveness().other_brokers().into_iter().map(|node| async move {
            let saved = self.query(node, GetSavedSamples).await;
            self.peer_samples.add_saved(node.0, saved.unwrap_or_default());
        });
        join_all(queries).await;
    }

    pub(super) async fn query<C: Call>(&self, node: NodeId, call: C) -> Option<C::Reply> {
        let deadline = Instant::now() + QUERY_TIMEOUT;
        self.router.call_broker(node, METADATA_GROUP, call, deadline).await.ok()?.ok()
    }
}

impl Serve<GetEventHistory> for Monitor {
    async fn serve(
        &self,
        _: &Target,
        call: GetEventHistory,
        _: Instant,
    ) -> Result<Option<Report>, NotServed> {
        Ok(self.events.report(call.0).await)
    }
}

impl Serve<GetSavedSamples> for Monitor {
    async fn serve(
        &self,
        _: &Target,
        _: GetSavedSamples,
        _: Instant,
    ) -> Result<Vec<ActivitySample>, NotServed> {
        Ok(self.events.samples())
    }
}
