//! `ottla version`.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;

/// Prints the version.
pub(crate) fn run(output: &mut Output) -> Result<Exit, Failure> {
    let version = serde_json::json!({ "version": env!("CARGO_PKG_VERSION") });
    output.result(&version, |_| format!("ottla {}", env!("CARGO_PKG_VERSION")))?;
    Ok(Exit::Done)
}
