//! The error returned to clients.

pub use server_core::error::{
    Error, ErrorKind, ErrorProperties, ExpectedProducerState, WriteOutcome,
};
