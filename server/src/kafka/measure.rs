//! Latency breakdown of a Kafka request, from its first byte to the last byte of its response.

use super::frames::Frame;
use super::state::Client;
use crate::broker::RequestView;
use crate::stages::{Stage, Stages};
use std::time::Instant;

/// The timing of a request whose response is ready but not yet written.
#[derive(Debug)]
pub(super) struct RequestTiming {
    stages: Stages,
    api: &'static str,
    /// The request's correlation id.
    number: i32,
    /// The time at which the response became ready. It may then wait for earlier responses before it is written.
    answered: Instant,
}

impl RequestTiming {
    /// Starts timing a request, recording how long it took to receive and how long it was queued.
    pub(super) fn begin(client: &Client, frame: &Frame) -> Stages {
        let stages = client.broker().monitor().stages(frame.began.into_std(), None);
        let came = frame.came.into_std();
        stages.note(Stage::Body, (stages.began(), came));
        stages.note(Stage::Turn, (came, Instant::now()));
        stages
    }

    /// Records that the response is ready.
    pub(super) fn answered(stages: Stages, api: &'static str, number: i32) -> Self {
        Self { stages, api, number, answered: Instant::now() }
    }

    /// Records that the response was written, and reports the request to the monitor.
    pub(super) fn written(&self, client: &Client) {
        self.stages.note(Stage::Answer, (self.answered, Instant::now()));
        client.broker().monitor().answered(&self.stages, || RequestView {
            id: self.number.to_string(),
            name: self.api.to_owned(),
            request: self.api.to_owned(),
            status: None,
            client: client.id_said.get().cloned().unwrap_or_default(),
            address: Some(client.ip),
            user: client.login.user().to_string(),
        });
    }
}
