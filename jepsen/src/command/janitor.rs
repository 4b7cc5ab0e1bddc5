//! `jepsen janitor`: the internal cleanup process that each run starts.

use std::io;
use std::process::ExitCode;

use jepsen::environment::janitor::run_janitor;

use super::print_line;

pub(crate) fn run() -> ExitCode {
    let failures = run_janitor(io::stdin().lock());
    for line in &failures {
        print_line(line);
    }
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
