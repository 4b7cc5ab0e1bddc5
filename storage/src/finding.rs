//! Damage in the files that all logs share, which is found when a store opens.

use std::io;

/// Damage that did not keep a store from opening.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The file and its damage.
    pub message: String,
    /// Whether acknowledged writes may be missing although no log shows it.
    pub may_hide_loss: bool,
}

impl Finding {
    pub(crate) fn repaired(message: String) -> Self {
        Self { message, may_hide_loss: false }
    }

    pub(crate) fn loss(message: String) -> Self {
        Self { message, may_hide_loss: true }
    }
}

/// How the previous process ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum LastStop {
    /// The journal was empty, and the state store has the end of every log that was open.
    Clean,
    /// Only the engine's files have the ends of the logs.
    Crash,
    /// As after a crash, but the journal and the flush counter may never have existed.
    #[default]
    Unknown,
}

/// The facts that decide whether an engine opens despite damage.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Restart {
    pub(crate) last_stop: LastStop,
    pub(crate) accepts_loss: bool,
}

const REPLACE: &str = "Keep this directory. If other brokers have replicas of its partitions, \
    start a node with an unused --node-id, another directory and --join, and run `ottla broker \
    replace OLD --with NEW`";

impl Restart {
    /// Fails unless the operator has accepted that `damage` may have cost acknowledged writes.
    pub(crate) fn accept(self, damage: &str) -> io::Result<Finding> {
        let message = format!("{damage}, so acknowledged writes may be missing");
        if self.accepts_loss {
            return Ok(Finding::loss(message));
        }
        let advice = "Otherwise, `ottla recover node --data DIR` continues with what is left";
        Err(damaged(format!("{message}. {REPLACE}. {advice}")))
    }
}

/// Returns the error for a node that has no usable copy of its votes and purge points.
pub(crate) fn lost_state(reason: &str) -> io::Error {
    damaged(format!(
        "the node's state is lost: {reason}. {REPLACE}. Otherwise, `ottla log dump --data DIR \
         --records` prints its records"
    ))
}

pub(crate) fn damaged(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}
