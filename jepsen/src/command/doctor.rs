//! `jepsen doctor`.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use jepsen::doctor::Findings;
use jepsen::fault::Kind;

use super::{print_line, report_failure};

/// The arguments of `jepsen doctor`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The directory in which to create a temporary subdirectory for the checks
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    match probe(arguments) {
        Ok(findings) => {
            print_findings(&findings);
            ExitCode::SUCCESS
        }
        Err(error) => report_failure(error),
    }
}

fn probe(arguments: &Arguments) -> io::Result<Findings> {
    let name = format!("jepsen-doctor-{}", std::process::id());
    let dir = arguments.dir.clone().unwrap_or_else(std::env::temp_dir).join(name);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let findings = runtime.block_on(Findings::gather(&std::env::current_exe()?, &dir));
    std::fs::remove_dir_all(&dir)?;
    findings
}

fn print_findings(findings: &Findings) {
    for finding in &findings.all {
        match &finding.missing {
            None => print_line(format_args!("  yes  {}", finding.need.name())),
            Some(reason) => print_line(format_args!("  no   {}: {reason}", finding.need.name())),
        }
    }
    print_line(format_args!("environment: {}", findings.best()));
    for kind in Kind::ALL {
        let needs: Vec<&str> = kind.needs().iter().map(|need| need.name()).collect();
        let is_missing = kind.needs().iter().any(|need| findings.missing(*need).is_some());
        let label = if is_missing { "no " } else { "yes" };
        let needs =
            if needs.is_empty() { String::new() } else { format!("needs {}", needs.join(", ")) };
        print_line(format_args!("  {label}  {:<22} {:<10} {needs}", kind.name(), kind.class()));
    }
}
