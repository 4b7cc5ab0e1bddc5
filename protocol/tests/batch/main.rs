//! Tests of the record batch format: validation rules, properties, and compatibility with Kafka
//! clients.

mod compaction;
mod golden;
mod properties;
mod reference;
mod rules;
