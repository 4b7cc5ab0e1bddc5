//! Work queues through the HTTP API.

mod administration;
mod dead_letters;
mod delivery;
mod failures;
mod limits;
mod logs;
pub mod worker;
