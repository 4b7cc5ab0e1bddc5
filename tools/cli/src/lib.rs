//! Code that all commands share: units, output, errors and exit codes.

#![allow(missing_docs, reason = "the crate is private to the workspace")]

pub mod acks;
pub mod clock;
pub mod duration;
pub mod escapes;
pub mod exit;
pub mod failure;
pub mod hint;
pub mod input;
pub mod kafka_identity;
pub mod output;
pub mod position;
pub mod probe;
pub mod program;
pub mod record;
pub mod reporter;
pub mod size;
pub mod stop;
pub mod table;
pub mod temporary;
pub mod wait;
