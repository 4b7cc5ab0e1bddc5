//! Keeps copies of another cluster's topics, with the same offsets.
//!
//! ```text
//!   run       runs a mirror in a session
//!   engine    the state that all tasks share, and the steps common to both modes
//!   once      a single pass, and a dry run
//!   follow    the tasks of a running mirror
//!   schemas   when records with a schema id are safe to copy
//!   offsets   when group offsets are safe to copy
//!   sync      commits them, and copies users, ACLs and quotas
//!   queues    the settings, topics and start offsets of queues
//!   progress  the lag of each topic
//!   status    the state of the copies, as the target reports it
//!   promote   fails over to the copies
//! ```

mod backlog;
mod engine;
mod follow;
mod offsets;
mod once;
mod progress;
mod promote;
mod queues;
mod run;
mod schemas;
mod stale_queues;
mod status;
mod sync;

pub use engine::{Mode, Options};
pub use once::MirrorDryRun;
pub use progress::Totals;
pub use promote::{FORCE_HINT, Promotion, PromotionOptions, PromotionSummary};
pub use run::{Outcome, run};
pub use status::status;
