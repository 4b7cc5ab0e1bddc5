//! Consumer groups behave as those of Kafka do: static members, sessions, limits and offset expiry.
