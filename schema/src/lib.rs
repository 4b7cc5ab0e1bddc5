//! Decodes records whose schemas are stored in a Confluent-compatible schema registry.
