//! Tests of TLS, authentication and authorization.

pub mod access_control;
mod audit_shutdown;
pub mod audit_topic;
pub mod authorization;
pub mod certificates;
pub mod files;
pub mod life_cycle;
pub mod peer_port;
mod private_files;
pub mod secured;
