//! Tests of metrics, events, slow request logs and traces.

pub mod history;
pub mod lag;
pub mod memory;
pub mod monitoring;
pub mod slow_requests;
pub mod traces;
pub mod transactions;
