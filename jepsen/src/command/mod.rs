//! The subcommands of `jepsen`.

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
use std::path::PathBuf;
use std::process::{Command, ExitCode};

/// The exit code for an inconclusive result, including a failure of the harness itself.
const EXIT_UNKNOWN: u8 = 2;

/// Prints a line to standard output, ignoring errors such as a closed pipe.
fn print_line(line: impl Display) {
    drop(writeln!(io::stdout(), "{line}"));
}

/// Reports a failure of the harness and returns the exit code for it.
pub(crate) fn report_failure(error: impl Display) -> ExitCode {
    drop(writeln!(io::stderr(), "jepsen: {error}"));
    ExitCode::from(EXIT_UNKNOWN)
}

/// Returns the build profile of this program. Only its directory tells `checked` from `dev`.
fn profile() -> &'static str {
    let is_checked =
        |program: PathBuf| program.parent().is_some_and(|dir| dir.ends_with("checked"));
    if !cfg!(debug_assertions) {
        "release"
    } else if std::env::current_exe().is_ok_and(is_checked) {
        "checked"
    } else {
        "dev"
    }
}

/// Prepares a cargo subcommand that uses the same build profile as this program.
fn cargo(subcommand: &str) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args([subcommand, "--profile", profile()]);
    // `cargo run` sets variables that describe this package. Remove them, or build scripts that
    // read them would rerun, both now and in the next ordinary build.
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
    // These give every crate the features that it has in the tour and the tests, whose build is
    // then reused.
    let shared = ["--workspace", "--features=server-broker/openapi"];
    let status = cargo("build").args(shared).arg("--bin=ottla").args(options).status()?;
    if status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("cargo build exited with {status}")))
    }
}
