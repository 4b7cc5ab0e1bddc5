//! Checks that topics, records and administration behave as in Kafka.

mod acks;
mod administration;
mod assignments;
mod compaction_lag;
mod in_sync;
mod large_records;
mod negative_offsets;
mod records;
mod requests;
mod settings;
