//! Code that all commands share: argument parsing, units, output, errors and exit codes.

pub(crate) mod acks;
pub(crate) mod args;
pub(crate) mod clock;
pub(crate) mod duration;
pub(crate) mod escapes;
pub mod exit;
pub mod failure;
pub(crate) mod help;
pub(crate) mod hint;
pub(crate) mod input;
pub(crate) mod kafka_identity;
pub mod output;
pub(crate) mod position;
pub(crate) mod probe;
pub(crate) mod program;
pub(crate) mod record;
pub(crate) mod reporter;
pub(crate) mod size;
mod spellings;
pub(crate) mod stop;
pub(crate) mod table;
pub(crate) mod temporary;
pub(crate) mod wait;

pub use crate::Cli;
