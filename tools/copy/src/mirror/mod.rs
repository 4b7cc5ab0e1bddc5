//! Keeps copies of another cluster's topics, with the same offsets.
//!
//! ```text
//!   run       runs a mirror in a session
//!   source    an Ottla or a Kafka cluster, behind one interface
//!   throttle  limits the rate of its reads
//!   engine    the state that all tasks share, and the steps common to both modes
//!   once      a single pass
//!   dry_run   its plan
//!   readiness the further checks of a Kafka source
//!   losses    what does not carry over from such a source
//!   visibility the losses that missing permissions would hide
//!   follow    the tasks of a running mirror
//!   schemas   when records with a schema id are safe to copy
//!   rounds    copies transactions one moment at a time
//!   diverged  the groups that are ahead of the source
//!   offsets   when group offsets are safe to copy
//!   sync      commits them, and copies users, ACLs and quotas
//!   queues    the settings, topics and start offsets of queues
//!   holds     keeps retention from removing what the mirror needs
//!   progress  the lag of each topic
//!   display   the progress line
//!   status    the state of the copies, as the target reports it
//!   promote   fails over to the copies
//!   promotion_guards its decisions about each copy
//!   wholeness its check that no transaction is split
//!   cutover   its checks and last steps for a Kafka source
//!   activity  the clients that still use such a source
//!   verify    compares the copies with the source
//! ```

mod activity;
mod backlog;
mod cutover;
mod display;
mod diverged;
mod dry_run;
mod engine;
mod failures;
mod follow;
mod hidden;
mod holds;
mod losses;
mod markers;
mod offsets;
mod once;
mod progress;
mod promote;
mod promotion_guards;
mod queues;
mod readiness;
mod revocations;
mod rounds;
mod run;
mod schemas;
mod source;
mod stale_queues;
mod status;
mod sync;
mod throttle;
mod verify;
mod visibility;
mod wholeness;

pub use diverged::LaterOffsets;
pub use dry_run::MirrorDryRun;
pub use engine::{Mode, Options};
pub use progress::Totals;
pub use promote::{FORCE_HINT, Promotion, PromotionOptions, PromotionSummary};
pub use run::{Outcome, run};
pub use source::LossKind;
pub use source::Source;
pub use status::status;
pub use verify::{Difference, Verification, verify};
