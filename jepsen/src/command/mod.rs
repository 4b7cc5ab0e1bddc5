//! One file per verb.

pub(crate) mod check;
pub(crate) mod clients;
pub(crate) mod doctor;
pub(crate) mod janitor;
pub(crate) mod run;
pub(crate) mod sabotage;
pub(crate) mod simulate;
pub(crate) mod soak;

use std::fmt::Display;
use std::io::{self, Write};
use std::process::{Command, ExitCode};

/// Neither pass nor failure: the harness itself could not do its work.
const UNKNOWN: u8 = 2;

/// A line on standard output; who reads it may be gone.
fn say(line: impl Display) {
    drop(writeln!(io::stdout(), "{line}"));
}

/// The end of a command whose harness failed.
fn failed(error: impl Display) -> ExitCode {
    drop(writeln!(io::stderr(), "jepsen: {error}"));
    ExitCode::from(UNKNOWN)
}

/// A subcommand of cargo, in this command's own profile.
fn cargo(subcommand: &str) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.arg(subcommand);
    if !cfg!(debug_assertions) {
        command.arg("--release");
    }
    // `cargo run` describes this package in the environment. Build scripts that read it would run again, here and at
    // the next build outside.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

/// Builds the server; `options` go to `cargo build`.
fn build_server(options: &[&str]) -> io::Result<()> {
    let status =
        cargo("build").args(["--workspace", "--bin", "ottla", "--quiet"]).args(options).status()?;
    if status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("cargo build ended with {status}")))
    }
}
