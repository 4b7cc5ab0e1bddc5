//! The state that the clients of all workloads share: a process number, connections and a random
//! number generator.
//!
//! After an `info` outcome, a client continues with a new process number and new connections. A
//! late effect of the old operation therefore cannot be mistaken for a retry.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;

use super::LoadConfig;
use super::pace::seeded_rng;
use crate::client::{Client, Failure};
use crate::history::{Detail, Kind, Operation, Process};
use crate::recorder::Recorder;

/// One of a run's concurrent client slots, which holds one client process at a time.
pub(super) struct Actor {
    slots: u32,
    process: u32,
    pub(super) client: Client,
    source: Option<IpAddr>,
    nodes: Vec<u8>,
    /// The node that responded last.
    pub(super) last_responder: Option<u8>,
    pub(super) rng: ChaCha8Rng,
    recorder: Arc<Recorder>,
}

impl Actor {
    /// Creates the first client process of `slot`.
    pub(super) fn new(
        config: &LoadConfig,
        slot: u32,
        client: &Client,
        source: Option<IpAddr>,
        recorder: &Arc<Recorder>,
    ) -> io::Result<Self> {
        Ok(Self {
            slots: config.clients,
            process: slot,
            client: client.with_new_connections(source)?,
            source,
            nodes: client.nodes(),
            last_responder: None,
            rng: seeded_rng(config.seed, u64::from(slot) + 1),
            recorder: Arc::clone(recorder),
        })
    }

    /// Returns the client's process number in the history.
    pub(super) fn process(&self) -> u32 {
        self.process
    }

    /// Records an event for this client in the history.
    pub(super) fn record(&self, kind: Kind, operation: Operation, detail: Detail) {
        self.recorder.record(Process::Client(self.process), kind, operation, detail);
    }

    /// Chooses a node, preferring the one that responded last. Otherwise the client would spend
    /// most of its time waiting for a hung node.
    pub(super) fn node(&mut self) -> u8 {
        match self.last_responder {
            Some(node) if self.rng.random_ratio(3, 4) => node,
            _ => self.any_node(),
        }
    }

    /// Chooses a node at random.
    pub(super) fn any_node(&mut self) -> u8 {
        self.nodes.choose(&mut self.rng).copied().unwrap_or(1)
    }

    /// Replaces the client process, taking a new process number and new connections.
    pub(super) fn replace_process(&mut self) {
        self.process = self.process.saturating_add(self.slots);
        if let Ok(client) = self.client.with_new_connections(self.source) {
            self.client = client;
        }
    }

    /// Records an unsuccessful operation and returns its outcome. After `info`, it also replaces
    /// the client process.
    pub(super) fn record_failure(
        &mut self,
        operation: Operation,
        detail: Detail,
        failure: Failure,
    ) -> Kind {
        self.last_responder = None;
        let kind = failure.kind();
        self.record(kind, operation, Detail { error: Some(failure.into_message()), ..detail });
        if kind == Kind::Info {
            self.replace_process();
        }
        kind
    }
}
