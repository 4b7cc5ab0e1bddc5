//! Runs a mirror within a session that claims its topics.

use super::dry_run::{MirrorDryRun, dry_run};
use super::engine::{Mirror, Mode, Options};
use super::follow;
use super::once;
use super::progress::Totals;
use super::source::Source;
use crate::error::Error;
use crate::report::Reporter;
use crate::transfer::remote::RemoteCluster;
use crate::transfer::session::Session;
use protocol::api::CopyKind;

/// How a mirror ended.
#[derive(Debug)]
pub enum Outcome {
    /// A continuous mirror has nothing left to copy, because all its topics were promoted.
    Promoted,
    /// A single pass is complete.
    Copied(Totals),
    /// A dry run passed all checks.
    Planned(MirrorDryRun),
}

/// Mirrors `source` into `target`. If `stop` resolves first, releases the topics and fails with its
/// error.
pub async fn run(
    source: &Source,
    target: &RemoteCluster,
    options: Options<'_>,
    reporter: &dyn Reporter,
    stop: impl Future<Output = Error>,
) -> Result<Outcome, Error> {
    let session = Session::new(target, CopyKind::Mirror, options.session);
    let mirror = Mirror::new(source, &session, options, reporter);
    let work = async {
        match options.mode {
            Mode::Continuous => Box::pin(follow::run(&mirror)).await.map(|()| Outcome::Promoted),
            Mode::Once => Box::pin(once::catch_up(&mirror)).await.map(Outcome::Copied),
            Mode::DryRun => Box::pin(dry_run(&mirror)).await.map(Outcome::Planned),
        }
    };
    let report = || (options.mode != Mode::DryRun).then(|| mirror.progress().report());
    session.run(work, report, stop).await
}
