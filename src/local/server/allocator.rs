//! Makes the allocator return freed memory soon enough for a small memory limit.
//!
//! mimalloc keeps freed pages for a second, which saves page faults. With large buffers, it then
//! holds up to three times the memory that is in use. Without unsafe code, the delay can be set
//! only through a variable that mimalloc reads before `main`, so the process executes itself again.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{env, io};

const DELAY_VARIABLE: &str = "MIMALLOC_PURGE_DELAY";
/// Whole arenas are purged after this multiple of the delay, and large buffers live in them. The
/// delays below are meant for those, so the multiple must be 1.
const MULTIPLE_VARIABLE: &str = "MIMALLOC_ARENA_PURGE_MULT";

/// Replaces this process with one that has the delay for `limit_bytes`, unless a delay is set or
/// the default suits. The process id stays the same.
pub(super) fn fit(limit_bytes: usize, config_file: Option<&Path>) -> Result<(), String> {
    let Some(delay) = delay_ms(limit_bytes).filter(|_| env::var_os(DELAY_VARIABLE).is_none())
    else {
        return Ok(());
    };
    let execute = || -> io::Result<()> {
        if config_file.is_some_and(|path| !path.is_file()) {
            return Err(io::Error::other("the config file cannot be read twice"));
        }
        let mut arguments = env::args_os();
        let mut command = Command::new(env::current_exe()?);
        command.arg0(arguments.next().unwrap_or_default()).args(arguments);
        Err(command.env(DELAY_VARIABLE, delay.to_string()).env(MULTIPLE_VARIABLE, "1").exec())
    };
    execute().map_err(|error| {
        format!("set {DELAY_VARIABLE}={delay} and {MULTIPLE_VARIABLE}=1, or this node may exceed its memory limit: {error}")
    })
}

/// Returns the delay for a limit, or `None` if the limit has room for the default.
fn delay_ms(limit_bytes: usize) -> Option<u32> {
    match limit_bytes >> 30 {
        0..2 => Some(10),
        2..6 => Some(100),
        _ => None,
    }
}
