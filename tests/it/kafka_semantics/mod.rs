//! Topics, records and administration behave as those of Kafka do.
