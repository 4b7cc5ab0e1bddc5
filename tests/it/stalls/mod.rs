//! A stalled cluster never returns an error that is fatal to a Kafka client.
