//! Work queues through the HTTP API.

mod administration;
mod dead_letters;
mod delivery;
mod failures;
mod job_control;
mod job_guards;
mod late_calls;
mod limits;
mod logs;
mod operators;
mod parking;
mod schedules;
pub mod worker;
