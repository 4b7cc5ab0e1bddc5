//! The hooks through which a proposing leader follows its entries through openraft.
//!
//! openraft reports how a proposal ended, but not always whether it entered the log: when the core
//! stops, it simply drops its responders. The log store therefore reports to an [`AppendObserver`]
//! *before* it calls the log, which may be too early but is never too late.

use std::sync::Arc;
use storage::{Header, Index};

/// Observes the entries that were passed to the core together. They are also appended together, so
/// only the first one carries the observer.
pub(crate) trait AppendObserver: Send + Sync {
    /// Called before the entries are appended at `first`. Returns the callback for their flush,
    /// which may run before [`AppendObserver::placed`].
    fn submitting(&self, first: Index) -> Box<dyn FnOnce() + Send>;

    /// Called once the entries are in the log. `headers` starts with theirs.
    fn placed(&self, headers: &[Header]);
}

/// Receives openraft's results for the entries that were passed to the core together.
pub(crate) trait ResultObserver<T>: Send + Sync {
    fn completed(&self, entry: usize, result: T);
}

/// The responder of one entry.
pub(crate) struct Completion<T> {
    pub(crate) observer: Arc<dyn ResultObserver<T>>,
    pub(crate) entry: usize,
}
