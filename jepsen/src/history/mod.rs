//! The history of a run: every client request, its outcome, and every injected fault.
//!
//! ```text
//!   header        one line: the seed, environment, keys and plan of the run
//!   event         one line each, in real-time order: invoke … ok | fail | info
//! ```
//!
//! - A history is one append-only file of newline-delimited JSON. [`Writer`] writes it, [`Reader`]
//!   streams it one line at a time, and [`edn`] exports it for Jepsen's own checker.
//! - `index` increases strictly and `time` never decreases, so line order is real-time order. An
//!   operation that completes on an earlier line completed before one that is invoked on a later
//!   line.
//! - `ok` means that the operation took effect, `fail` that it did not and never will, and `info`
//!   that it may have or may still.

pub mod edn;
mod event;
mod group;
pub(crate) mod growth;
mod header;
pub mod keys;
mod line;
mod micro;
mod nemesis;
mod operation;
pub mod queue;
mod reader;
mod replica;
pub mod schema;
pub mod transaction;
mod writer;

pub use event::{Attempt, Detail, Event, Kind, Outcome, Process, ProducerStamp, ReadMode};
pub use group::{Commit, Committed, GroupView, Membership};
pub use header::{GroupProtocol, Header, Partition, RetentionMode, SubscribedBy};
pub(crate) use line::{Entry, Note};
pub use micro::{InvalidRecord, Key, Micro, Polled, ReadRecord, SentRecord};
pub use nemesis::{Fault, FaultStage, Guarantee, Leadership, NodeState, State};
pub use operation::{Operation, Setting, Topic};
pub use reader::{Reader, ReaderError, Tail};
pub use replica::{Replica, TermStart};
pub use writer::Writer;
