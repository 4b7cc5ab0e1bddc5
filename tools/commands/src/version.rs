//! `ottla version`.

use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use server_core::config::FEATURE_LEVEL;

/// Prints the version. The JSON form adds the highest feature level that this build supports.
pub fn run(output: &mut Output) -> Result<Exit, Failure> {
    let version = env!("CARGO_PKG_VERSION");
    let report = serde_json::json!({ "version": version, "feature_level": FEATURE_LEVEL });
    output.result(&report, |_| format!("ottla {version}"))?;
    Ok(Exit::Done)
}
