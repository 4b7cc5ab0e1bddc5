//! The state and socket of one HTTP connection.

pub(super) mod attributes;
pub(super) mod delivery;
pub(super) mod lines;
pub(super) mod socket;
