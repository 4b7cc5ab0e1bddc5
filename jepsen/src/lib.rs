//! Fault injection for Ottla clusters: records client histories under faults, and checks them for
//! anomalies.
//!
//! ```text
//!   history       client operations and faults, streamed as NDJSON; EDN export for an independent
//!                 check
//!   index         a compact form of a history: logs, runs, replica contents
//!   check         one anomaly per file, each a pure function over the index; the verdict
//!   model         synthetic histories: valid ones, and valid ones with a single mutation
//!   report        the HTML report, and the result for a CI server
//!   environment   where a cluster runs: namespaces, switch and volumes, or loopback and proxies
//!   doctor        probes which environments and faults this machine supports
//!   cluster       the node processes, and an admin client to observe them
//!   fault         one family of faults per file: inject, heal, measure the effect
//!   client        sends one request and classifies its outcome: ok, fail, info
//!   workload      the operations that clients perform during a run
//!   run           a fault schedule from a seed, the final checks, the history
//!   clients       real Kafka clients under faults
//!   soak          repeated runs that accumulate thousands of faults
//!   sabotage      planted bugs that the harness must detect
//! ```
//!
//! Running clusters and injecting faults needs Linux. The checker, the model and the report are
//! portable.
//!
//! The contract between the code that runs clusters and the checker:
//!
//! - A run writes one [`history::Event`] per line through [`history::Writer`], in real-time order.
//!   Events from all clients, the nemesis and the observer go through one recorder, which assigns
//!   the time and the index.
//! - A client process has at most one operation in flight. After an `info` outcome the process is
//!   never reused, and a late response is dropped.
//! - A retry is an attempt within its operation ([`history::Attempt`]), not a new operation: an
//!   operation represents the caller's intent. `fail` is used only if the operation can never take
//!   effect.
//! - Values are unique per key. Each record carries its sender, its key and a CRC. A record that
//!   does not decode is reported as an [`history::InvalidRecord`].
//! - `assigned` in a heartbeat response is what the member may read from then on, in the response's
//!   generation. The generation that a member *sends* is one that it has acknowledged. A member
//!   that rejoins uses a new name.
//! - A fault records its measured effect when it heals, or immediately if it has no duration. The
//!   observer records changes of node state and leadership. [`check::Summary`] rates a run without
//!   effects as `unknown`.
//! - At the end, every replica is read, all nodes restart, and every replica is read again. The
//!   history holds both served data and data read from disk ([`history::Replica`]). The header
//!   states the expected number of replicas.

pub mod check;
pub mod client;
pub mod clients;
pub mod cluster;
pub mod doctor;
pub mod environment;
pub mod fault;
pub mod history;
pub mod index;
mod linux;
pub mod model;
pub mod recorder;
pub mod report;
pub mod run;
pub mod sabotage;
pub mod soak;
pub mod timeouts;
pub mod workload;
