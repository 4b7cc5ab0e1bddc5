//! Verification that the topic contains exactly the acknowledged records.

pub(super) mod ledger;
pub(super) mod readback;
