//! The request handlers, one module per family of Kafka APIs.

pub(super) mod acls;
pub(super) mod cluster;
pub(super) mod config_resources;
mod config_sources;
pub(super) mod configs;
pub(super) mod fetch;
mod group_configs;
pub(super) mod groups;
pub(super) mod metadata;
pub(super) mod offsets;
pub(super) mod produce;
mod produce_batches;
pub(super) mod producers;
pub(super) mod quotas;
pub(super) mod reassignments;
pub(super) mod record_errors;
pub(super) mod sasl;
pub(super) mod share;
pub(super) mod topics;
pub(super) mod transactions;
pub(super) mod versions;
