//! Kafka's protocol: every request and response that Ottla serves, in all their versions.
//!
//! ```text
//!   wire       numbers, texts, arrays, tagged fields; bounds before memory
//!   message    the macro that makes structs of the tables below, and what a request is
//!   records    produce, fetch, offsets          cluster   versions, metadata, brokers
//!   topics     topics and settings              groups    consumer groups
//!   security   logins, users, access rules
//!   consumer   what members of a group tell each other
//!   header     what stands in front of a message
//!   error_code the numbers of errors
//! ```
//!
//! The tables follow Kafka's protocol guide (<https://kafka.apache.org/protocol>): `10.. => topic_id` is a field that is
//! there from version 10 on.

mod cluster;
pub mod consumer;
mod error_code;
mod groups;
mod header;
mod message;
mod records;
mod security;
mod topics;
mod wire;

pub use cluster::*;
pub use error_code::ErrorCode;
pub use groups::*;
pub use header::RequestHeader;
pub use message::{Request, encode};
pub use records::*;
pub use security::*;
pub use topics::*;
pub use wire::{Batches, Double, ELEMENTS_MAX, Field, Input, Malformed, Nullable, Output};

/// One API in the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiRow {
    /// The number of the API.
    pub key: i16,
    /// The name of the API.
    pub name: &'static str,
    /// The first version.
    pub min: i16,
    /// The last version.
    pub max: i16,
    /// The first flexible version.
    pub flexible: i16,
}

impl ApiRow {
    const fn of<R: Request>() -> Self {
        let versions = R::VERSIONS;
        let (min, max) = (*versions.start(), *versions.end());
        Self { key: R::KEY, name: R::NAME, min, max, flexible: R::FLEXIBLE }
    }
}

/// What is done with an API whose number is known only when it runs.
#[cfg(fuzzing)]
pub trait Visitor {
    /// Is given the API.
    fn visit<R: Request<Response: PartialEq + std::fmt::Debug> + PartialEq + std::fmt::Debug>(self);
}

macro_rules! table {
    ($($api:ident)*) => {
        /// Every API, by number.
        pub const APIS: &[ApiRow] = &[$( ApiRow::of::<$api::Request>(), )*];

        /// Gives the API of a number to a visitor, for the fuzzer.
        #[cfg(fuzzing)]
        pub fn visit(key: i16, visitor: impl Visitor) {
            match key {
                $( $api::Request::KEY => visitor.visit::<$api::Request>(), )*
                _ => {}
            }
        }

        #[cfg(test)]
        mod every_message {
            $( #[test]
            fn $api() {
                super::frame_tests::check::<super::$api::Request>();
            } )*
        }
    };
}

table! {
    produce fetch list_offsets metadata offset_commit offset_fetch find_coordinator join_group heartbeat leave_group
    sync_group describe_groups list_groups api_versions create_topics delete_topics delete_records init_producer_id
    offset_for_leader_epoch describe_acls describe_configs alter_configs describe_log_dirs create_partitions
    delete_groups elect_leaders incremental_alter_configs alter_partition_reassignments
    list_partition_reassignments unregister_broker offset_delete describe_quorum
    sasl_handshake sasl_authenticate create_acls delete_acls describe_user_scram_credentials
    alter_user_scram_credentials describe_client_quotas alter_client_quotas
    describe_cluster describe_producers consumer_group_heartbeat consumer_group_describe describe_topic_partitions
    alter_replica_log_dirs list_config_resources
}

/// The API of a number.
pub fn find_api(key: i16) -> Option<&'static ApiRow> {
    APIS.iter().find(|api| api.key == key)
}

#[cfg(test)]
mod frame_tests;
