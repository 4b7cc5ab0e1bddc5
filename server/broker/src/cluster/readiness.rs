//! Whether this node can serve requests.

use super::Cluster;

/// Why a node that has just started is neither ready nor healthy.
pub const NOT_CAUGHT_UP: &str = "this node has not caught up with the metadata yet";

/// One reason why a node is not ready. It borrows as its sentence, so a list of them can be joined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{sentence}")]
pub struct Unready {
    /// The part of the node that is not ready.
    pub part: UnreadyPart,
    sentence: String,
}

/// The subject of an [`Unready`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnreadyPart {
    /// The node has halted, is impaired or is shutting down.
    Process,
    /// The node lacks a cluster, a controller, current metadata or the lowest feature level.
    Cluster,
    /// Replicas are still opening or catching up.
    StartingReplicas,
    /// A replica is stopped or damaged.
    FailedReplica,
    /// The disk has failed.
    Disk,
}

impl Unready {
    pub fn new(part: UnreadyPart, sentence: String) -> Self {
        Self { part, sentence }
    }
}

impl std::borrow::Borrow<str> for Unready {
    fn borrow(&self) -> &str {
        &self.sentence
    }
}

impl Cluster {
    /// Checks that this node is ready to serve: it has joined, its metadata is current, its
    /// replicas are open and its disk is writable. Otherwise returns the reasons, one sentence
    /// each.
    pub fn ready(&self) -> Result<(), Vec<Unready>> {
        let image = self.router.image();
        let mut reasons = Vec::new();
        let mut add = |part, sentence: Option<String>| {
            reasons.extend(sentence.map(|sentence| Unready::new(part, sentence)));
        };
        add(UnreadyPart::Process, self.standing.halt_reason());
        // A broker of a new cluster can register before the cluster has its id.
        if image.broker(self.router.id()).is_none() || image.cluster().is_nil() {
            add(UnreadyPart::Cluster, Some("this node has not joined a cluster yet".to_owned()));
        }
        let is_caught_up = self.standing.is_caught_up();
        if self.liveness.controller().is_none() {
            add(UnreadyPart::Cluster, Some(self.liveness.describe_quorum_loss(&image)));
        } else if !is_caught_up {
            add(UnreadyPart::Cluster, Some(NOT_CAUGHT_UP.to_owned()));
        }
        match image.check_floor() {
            Err(error) if is_caught_up => add(UnreadyPart::Cluster, Some(error.message)),
            _ => add(
                UnreadyPart::StartingReplicas,
                self.replicas.hosted().reconciliation_backlog(&image),
            ),
        }
        let node = self.router.node();
        for (group, reason) in node.broken() {
            let sentence = format!("{} is stopped: {reason}", image.name_of(group));
            add(UnreadyPart::FailedReplica, Some(sentence));
        }
        for (group, reason) in node.damaged() {
            let sentence = format!("{} is damaged on this node: {reason}", image.name_of(group));
            add(UnreadyPart::FailedReplica, Some(sentence));
        }
        add(UnreadyPart::Process, self.liveness.describe_impairment());
        // A full disk does not make the node unready, because it must serve the requests that free
        // space.
        let failure = self.replicas.store().failure();
        add(UnreadyPart::Disk, failure.map(|(_, reason)| format!("disk failure: {reason}")));
        if self.standing.is_shutting_down() {
            add(UnreadyPart::Process, Some("shutting down".to_owned()));
        }
        if reasons.is_empty() { Ok(()) } else { Err(reasons) }
    }
}
