//! The Kafka protocol front end, which lets existing Kafka clients use the same broker as the HTTP
//! API.

pub use server_kafka::{KafkaMetrics, KafkaOptions, serve};
