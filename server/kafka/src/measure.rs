//! Latency breakdown of a Kafka request, from its first byte to the last byte of its response.

use super::frames::Frame;
use super::state::Client;
use server_admin::RequestView;
use server_core::stages::{Stage, Stages};
use std::time::Instant;

/// The timing of a request whose response is ready but not yet written.
#[derive(Debug)]
pub(super) struct RequestTiming {
    stages: Stages,
    api: &'static str,
    /// The request's correlation id.
    correlation_id: i32,
    /// The time at which the response became ready. It may then wait for earlier responses before
    /// it is written.
    ready_at: Instant,
}

impl RequestTiming {
    /// Starts timing a request, recording how long it took to receive and how long it was queued.
    pub(super) fn begin(client: &Client, frame: &Frame) -> Stages {
        let stages = client.broker().monitor().stages(frame.started_at.into_std(), None);
        let received_at = frame.received_at.into_std();
        stages.record(Stage::Body, stages.started(), received_at);
        stages.record(Stage::Turn, received_at, Instant::now());
        stages
    }

    /// Records that the response is ready.
    pub(super) fn response_ready(stages: Stages, api: &'static str, correlation_id: i32) -> Self {
        Self { stages, api, correlation_id, ready_at: Instant::now() }
    }

    /// Records that the response was written, and reports the request to the monitor.
    pub(super) fn response_written(&self, client: &Client) {
        self.stages.record(Stage::Answer, self.ready_at, Instant::now());
        client.broker().monitor().record_request(&self.stages, || RequestView {
            id: self.correlation_id.to_string(),
            name: self.api.to_owned(),
            request: self.api.to_owned(),
            status: None,
            client: client.first_client_id.get().cloned().unwrap_or_default(),
            address: Some(client.ip),
            user: client.login.user().to_string(),
        });
    }
}
