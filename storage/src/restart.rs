//! The row of the state store that records how the previous process ended.

use crate::finding::LastStop;
use crate::{State, Table};
use std::io;

const LAST_STOP_KEY: &[u8] = b"last-stop";

pub(crate) fn last_stop(state: &State) -> io::Result<LastStop> {
    Ok(match state.get(Table::Node, LAST_STOP_KEY)?.as_deref() {
        Some(b"clean") => LastStop::Clean,
        Some(b"crash") => LastStop::Crash,
        _ => LastStop::Unknown,
    })
}

/// Sets what the next start assumes, from the next flush on.
pub(crate) fn set_last_stop(state: &State, stop: LastStop) -> io::Result<()> {
    match stop {
        LastStop::Clean => state.put(Table::Node, LAST_STOP_KEY, b"clean"),
        LastStop::Crash => state.put(Table::Node, LAST_STOP_KEY, b"crash"),
        LastStop::Unknown => state.delete(Table::Node, LAST_STOP_KEY),
    }
}
