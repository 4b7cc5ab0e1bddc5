//! A request of Kafka's protocol from its first byte to the last of its answer, for those who want to know where its time
//! went.

use super::frames::Frame;
use super::state::Client;
use crate::broker::RequestView;
use crate::stages::{Stage, Stages};
use std::time::Instant;

/// A request that is being answered.
#[derive(Debug)]
pub(super) struct Measured {
    stages: Stages,
    api: &'static str,
    /// The number that the client has given it.
    number: i32,
    /// Since when there is an answer, which waits for those before it and is then written.
    answered: Instant,
}

impl Measured {
    /// The parts of a request that is begun now.
    pub(super) fn begin(client: &Client, frame: &Frame) -> Stages {
        let stages = client.broker().monitor().stages(frame.began.into_std(), None);
        let came = frame.came.into_std();
        stages.note(Stage::Body, (stages.began(), came));
        stages.note(Stage::Turn, (came, Instant::now()));
        stages
    }

    /// The answer is there.
    pub(super) fn answered(stages: Stages, api: &'static str, number: i32) -> Self {
        Self { stages, api, number, answered: Instant::now() }
    }

    /// The answer is written.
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
