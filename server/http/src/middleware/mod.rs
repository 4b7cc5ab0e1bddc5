//! The processing around every request: admission, preconditions, quotas, timing and error
//! responses.

pub(super) mod admission;
pub(super) mod body_drain;
mod cluster_id;
mod contract;
pub(super) mod event_source;
pub(super) mod guard;
pub(super) mod measure;
mod preconditions;
pub(super) mod quota_body;
