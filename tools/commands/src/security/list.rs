//! `ottla security list`: the CAs and certificates that a security directory knows.

use super::{format_date, io_failure};
use clap::Args;
use cli::failure::Failure;
use cli::output::Output;
use cli::table::Table;
use server_core::security::folder::{CertificateRecord, ClusterFolder};
use std::path::PathBuf;

/// Flags of `ottla security list`.
#[derive(Debug, Args)]
pub struct ListArgs {
    /// The directory that `ottla security init` created
    #[arg(default_value = "ottla-security")]
    folder: PathBuf,
}

pub(super) fn run(args: &ListArgs, output: &mut Output) -> Result<(), Failure> {
    let folder = ClusterFolder::open(&args.folder).map_err(io_failure)?;
    output.result(&folder.certificates().map_err(io_failure)?, |records| format_table(records))?;
    if folder.may_lack_records().map_err(io_failure)? {
        output.warn(
            "the list may be incomplete, because Ottla 0.4 kept and revoked only the latest \
             certificate of each node and user. Repeat the revocations that you made with it, \
             which now also end the unlisted certificates",
        );
    }
    if let Some(replacement) = folder.replacement().map_err(io_failure)? {
        let step = if replacement.is_switched { "finish" } else { "switch" };
        output.note(format!(
            "the CA {} is being replaced by {}; the next step is `ottla security replace-ca {step}`",
            replacement.old_ca, replacement.new_ca
        ));
    }
    Ok(())
}

fn format_table(records: &[CertificateRecord]) -> String {
    let mut table = Table::new(["KIND", "NAME", "STATE", "EXPIRES", "CA", "SERIAL"]);
    for record in records {
        table.row([
            record.kind.to_string(),
            record.name.clone(),
            format!("{:?}", record.state).to_lowercase(),
            format_date(record.expires),
            record.ca.clone().unwrap_or_else(|| "-".to_owned()),
            record.serial.clone(),
        ]);
    }
    table.render()
}
