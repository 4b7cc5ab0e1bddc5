//! The Rust API of the first release, in which this crate contained the server and the client.
//!
//! The crate root re-exports these modules. Most of them only re-export the `server`, `client` and
//! `protocol` crates, which new programs should use directly. `Server`, `Broker` and `Config` are
//! adapters, because those crates use the same names for methods and fields with other types.

pub mod broker;
pub mod config;
mod output;
pub mod server;

/// The replicated state of consumer groups.
pub mod coordinator {
    pub use protocol::{Assignor, TopicPartition};
    pub use server::coordinator::*;
    pub use server::coordinator::{MemberAssignment as Allotment, Sessions as Attendance};
}

/// The replicated metadata of a cluster.
pub mod metadata {
    pub use server::metadata::Placement as Placed;
    pub use server::metadata::*;

    /// The placement of new replicas on brokers.
    pub mod placement {
        pub use server::metadata::placement::Candidate as Site;
        pub use server::metadata::placement::*;
    }
}

/// The log of one partition.
pub mod partition {
    pub use server::partition::*;
    pub use server::partition::{BatchAppend as Append, LogEnds as Tail};
}
