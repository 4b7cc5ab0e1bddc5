//! The measured effect of an injected fault.

use std::collections::BTreeMap;

/// The text that reports show for a counter whose name does not explain it. The names are stored in
/// histories.
const LABELS: &[(&str, &str)] = &[
    ("bytes_taken", "bytes of disk space filled"),
    ("bytes_torn", "garbage bytes written after the log"),
    ("canaries_lost", "unflushed canary files lost"),
    ("clean_ends", "graceful shutdowns"),
    ("clock_jumps_seen", "clock jumps observed"),
    ("connections_ended", "connections closed"),
    ("descriptors_lacking", "file descriptors withheld"),
    ("errors_told", "errors logged"),
    ("messages_refused", "messages rejected"),
    ("ms_stopped", "ms paused"),
    ("nodes_told", "nodes that reported the loss of quorum"),
    ("orders", "reassignments requested"),
    ("partitions_at_rest", "idle partitions"),
    ("processes_stopped", "processes paused"),
    ("refusals", "rejections"),
    ("refused", "attempts rejected"),
    ("syscalls_tampered", "system calls intercepted"),
    ("times_cut", "link interruptions"),
    ("topics_refused", "topic creations rejected"),
];

/// Describes the value of a counter, for example `3 errors logged`.
pub(crate) fn describe_counter(name: &str, amount: u64) -> String {
    match LABELS.iter().find(|(counter, _)| *counter == name) {
        Some((_, label)) => format!("{amount} {label}"),
        None => format!("{amount} {}", name.replace('_', " ")),
    }
}

/// Named counters, each with its unit in the name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effect(BTreeMap<&'static str, u64>);

impl Effect {
    /// Adds `amount` to a counter.
    pub fn add(&mut self, name: &'static str, amount: u64) {
        *self.0.entry(name).or_default() += amount;
    }

    /// Adds `amount` to a counter and returns `self`.
    #[must_use]
    pub fn with(mut self, name: &'static str, amount: u64) -> Self {
        self.add(name, amount);
        self
    }

    /// Returns a counter's value, or 0 if it was not measured.
    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    /// Returns whether any counter is nonzero.
    pub fn is_nonzero(&self) -> bool {
        self.0.values().any(|amount| *amount > 0)
    }

    /// Returns the counters in the form that the history stores.
    pub fn amounts(&self) -> BTreeMap<String, u64> {
        self.0.iter().map(|(name, amount)| ((*name).to_owned(), *amount)).collect()
    }
}
