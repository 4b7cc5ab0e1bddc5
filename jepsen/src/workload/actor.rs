//! The state that the clients of all workloads share: a process number, connections and a random number generator.
//!
//! After an `info` outcome, a client continues with a new process number and new connections. A late effect of the old
//! operation therefore cannot be mistaken for a retry.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;

use super::Rules;
use super::pace::dice;
use crate::client::{Client, Failure};
use crate::history::{Detail, Kind, Operation, Process};
use crate::recorder::Recorder;

/// One of a run's concurrent client slots, which holds one client process at a time.
pub(super) struct Actor {
    places: u32,
    process: u32,
    pub(super) client: Client,
    source: Option<IpAddr>,
    nodes: Vec<u8>,
    /// The node that responded last.
    pub(super) answered: Option<u8>,
    pub(super) dice: ChaCha8Rng,
    recorder: Arc<Recorder>,
}

impl Actor {
    /// Creates the first client process of slot `place`.
    pub(super) fn new(
        rules: &Rules,
        place: u32,
        client: &Client,
        source: Option<IpAddr>,
        recorder: &Arc<Recorder>,
    ) -> io::Result<Self> {
        Ok(Self {
            places: rules.clients,
            process: place,
            client: client.fresh(source)?,
            source,
            nodes: client.nodes(),
            answered: None,
            dice: dice(rules.seed, u64::from(place) + 1),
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

    /// Chooses a node, preferring the one that responded last. Otherwise the client would spend most of its time
    /// waiting for a hung node.
    pub(super) fn node(&mut self) -> u8 {
        match self.answered {
            Some(node) if self.dice.random_ratio(3, 4) => node,
            _ => self.any_node(),
        }
    }

    /// Chooses a node at random.
    pub(super) fn any_node(&mut self) -> u8 {
        self.nodes.choose(&mut self.dice).copied().unwrap_or(1)
    }

    /// Replaces the client process, taking a new process number and new connections.
    pub(super) fn be_somebody_else(&mut self) {
        self.process = self.process.saturating_add(self.places);
        if let Ok(client) = self.client.fresh(self.source) {
            self.client = client;
        }
    }

    /// Records an unsuccessful operation and returns its outcome. After `info`, it also replaces the client process.
    pub(super) fn ended_badly(
        &mut self,
        operation: Operation,
        detail: Detail,
        failure: Failure,
    ) -> Kind {
        self.answered = None;
        let kind = failure.kind();
        self.record(kind, operation, Detail { error: Some(failure.into_words()), ..detail });
        if kind == Kind::Info {
            self.be_somebody_else();
        }
        kind
    }
}
