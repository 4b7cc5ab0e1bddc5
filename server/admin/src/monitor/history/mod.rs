//! The event history. Each node stores only its own observations. A request collects them from all
//! nodes and merges them, so the history needs no quorum and no replicated state.
//!
//! ```text
//!   record ── an observation, and a reader's position
//!   log ── the retained observations of this node
//!     └── file ── their copy on disk
//!   timeline ── the merge of the nodes' reports
//!     ├── outages ── one outage from the observations of several nodes
//!     └── gaps ── the periods that the reports do not cover
//! ```

mod file;
mod gaps;
mod log;
mod outages;
mod record;
#[cfg(test)]
mod tests;
mod timeline;

pub(super) use file::HistoryFile;
pub use gaps::EventGap;
pub(super) use log::{EVENTS_MAX, EventLog, Observation};
pub use record::EventPosition;
pub(super) use record::{Fact, Report, Selection};
pub use timeline::Timeline;
pub(super) use timeline::{merge, position_after};
