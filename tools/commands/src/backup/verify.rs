//! `ottla backup verify`: checks that a backup can be restored.

use super::location::Location;
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::reporter::OutputReporter;
use cli::size::pluralize;
use copy::backup;

/// Flags of `ottla backup verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    location: Location,
    /// The backup to check [default: the newest complete one]
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
}

/// Checks a backup.
pub(super) async fn run(args: &VerifyArgs, output: &mut Output) -> Result<Exit, Failure> {
    let storage = args.location.open(false, output).await?;
    let summary =
        backup::verify(&storage, args.snapshot.as_deref(), &OutputReporter::new(output)).await?;
    output.done(&summary, |summary| {
        let files = pluralize(summary.files, "file");
        let records = pluralize(summary.records, "record");
        format!("backup {} is complete and intact: {files}, {records}", summary.snapshot)
    })?;
    Ok(Exit::Done)
}
