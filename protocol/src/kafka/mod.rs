//! The Kafka protocol: every request and response that Ottla serves, in all supported versions.
//!
//! ```text
//!   wire       integers, strings, arrays, tagged fields; lengths are checked before allocating
//!   message    the `Request` trait, and the macro that generates structs from the tables below
//!   records    produce, fetch, offsets          cluster   versions, metadata, brokers
//!   topics     topics and settings              groups    consumer groups
//!   security   authentication, users, ACLs      transactions
//!   share      share groups
//!   consumer   the subscriptions and assignments that group members exchange
//!   header     request and response headers
//!   error_code error codes
//! ```
//!
//! The tables follow Kafka's protocol guide (<https://kafka.apache.org/protocol>). For example,
//! `10.. => topic_id` declares a field that exists in version 10 and later.

mod cluster;
pub mod consumer;
mod error_code;
mod groups;
mod header;
mod message;
mod records;
mod security;
mod share;
mod topics;
mod transactions;
mod wire;

pub use cluster::*;
pub use error_code::ErrorCode;
pub use groups::*;
pub use header::RequestHeader;
pub use message::{Request, encode};
pub use records::*;
pub use security::*;
pub use share::*;
pub use topics::*;
pub use transactions::*;
pub use wire::{Batches, Double, ELEMENTS_MAX, Field, Input, Malformed, Nullable, Output};

/// The key, name and version range of a supported API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ApiRow {
    /// The numeric API key.
    pub key: i16,
    /// The name of the API.
    pub name: &'static str,
    /// The lowest supported version.
    pub min: i16,
    /// The highest supported version.
    pub max: i16,
    /// The first flexible version.
    pub flexible: i16,
}

impl ApiRow {
    const fn of<R: Request>() -> Self {
        let versions = R::VERSIONS;
        let min = *versions.start();
        let max = *versions.end();
        Self { key: R::KEY, name: R::NAME, min, max, flexible: R::FLEXIBLE }
    }
}

/// An operation that is generic over an API whose key is known only at run time.
#[cfg(fuzzing)]
pub trait Visitor {
    /// Runs the operation for the API `R`.
    fn visit<R: Request<Response: PartialEq + std::fmt::Debug> + PartialEq + std::fmt::Debug>(self);
}

macro_rules! table {
    ($($api:ident)*) => {
        /// All supported APIs, with their keys and versions.
        pub const APIS: &[ApiRow] = &[$( ApiRow::of::<$api::Request>(), )*];

        /// Calls `visitor` with the API that has the given key. Used by the fuzzer.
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
                super::frame_tests::check_api::<super::$api::Request>();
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
    add_partitions_to_txn add_offsets_to_txn end_txn txn_offset_commit describe_transactions list_transactions
    share_group_heartbeat share_group_describe share_fetch share_acknowledge
    describe_share_group_offsets alter_share_group_offsets delete_share_group_offsets
}

/// Returns the API with the given key, if it is supported.
pub fn find_api(key: i16) -> Option<&'static ApiRow> {
    APIS.iter().find(|api| api.key == key)
}

#[cfg(test)]
mod frame_tests;
