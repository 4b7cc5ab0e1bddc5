//! Synthetic histories for testing the checks: clean histories from a correct model, mutations that
//! add one defect, and a builder for explicit histories.

pub mod builder;
mod client;
mod cluster;
mod group;
pub mod mutation;
mod run;
mod shape;

pub use run::{events, header, run};
pub use shape::{ModelConfig, Workload};
