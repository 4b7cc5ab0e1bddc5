//! Support for the data of old releases: the rules by which their entries are applied, and the
//! decoders of formats that are no longer written.
//!
//! A log is never rewritten. Replicas stop at different entries, and a new one replays from the
//! start, so every entry must have the effect that it had when it was written. Nothing here may
//! change. The formats that are still written stay with their state machines, and keep their bytes
//! too, because replicas compare the hashes of their checkpoints.
//!
//! A state machine mounts its decoder as a child module, which gives it the private fields.

pub(crate) mod rules;
