//! Finds and fills the holes of a log, whether it is open or cannot be opened. [`crate::damage`]
//! describes the operations.

mod filling;
mod layout;
mod note;
mod running;
mod survey;
mod unopened;

pub(crate) use filling::Filling;
pub(crate) use unopened::UnopenedLog;

/// A log in either state.
pub(crate) enum AnyLog<'a> {
    Open(std::sync::Arc<super::LogCore>),
    Unopened(UnopenedLog<'a>),
}
