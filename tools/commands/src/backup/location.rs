//! The argument that names the directory or bucket of the backups.

use bucket::Storage;
use clap::Args;
use cli::failure::Failure;
use cli::output::Output;
use cli::reporter::OutputReporter;
use cli::wait::Wait;

/// The backup location argument of a command.
#[derive(Debug, Args)]
pub(super) struct Location {
    /// A directory or an S3 bucket; credentials and endpoint come from AWS_… variables or an AWS
    /// profile
    #[arg(value_name = "DIR|s3://BUCKET/PREFIX")]
    place: String,
}

impl Location {
    /// Opens the location. A missing directory is created if `create` is set.
    pub(super) async fn open(&self, create: bool, output: &mut Output) -> Result<Storage, Failure> {
        Ok(copy::backup::locate(open(&self.place, create)?, &OutputReporter::new(output)).await?)
    }
}

pub(super) fn open(place: &str, create: bool) -> Result<Storage, Failure> {
    let opened = Storage::open(place, create, || Box::new(Wait::begin("S3")));
    opened.map_err(|error| copy::Error::from(error).into())
}
