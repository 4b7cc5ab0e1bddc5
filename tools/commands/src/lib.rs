//! The subcommands of `ottla` that are clients of a cluster, one module each, and the code that
//! several of them share. They do not depend on the broker, so they compile beside it.
//!
//! Each entry point returns a boxed future, which is therefore compiled in this crate.

#![allow(missing_docs, reason = "the crate is private to the workspace")]

pub mod backup;
pub mod broker;
mod bundle;
pub mod cluster;
mod compare;
pub mod config;
pub mod connection;
pub mod consume;
pub mod context;
mod copy_args;
mod declaration;
pub mod demo;
mod diagnose;
pub mod doctor;
pub mod events;
mod exposure;
pub mod group;
mod guard;
mod held_back;
pub mod initial_topic;
pub mod kernel;
pub mod key;
pub mod mirror;
pub mod moves;
pub mod partition;
pub mod produce;
pub mod queue;
pub mod quota;
pub mod schema;
pub mod search;
pub mod security;
pub mod tier_location;
pub mod token;
pub mod top;
pub mod topic;
pub mod tour;
pub mod transaction;
pub mod user;
pub mod version;
mod what_if;
