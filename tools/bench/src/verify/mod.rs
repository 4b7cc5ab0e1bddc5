//! Verification that the topic contains exactly the acknowledged records.

pub(super) mod readback;
pub(super) mod write_outcomes;
