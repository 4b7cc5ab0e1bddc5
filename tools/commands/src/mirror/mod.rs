//! `ottla mirror`: keeps copies of another cluster's topics, with the same offsets.

mod outcome;
mod promote;
mod scope;
mod source;
mod status;
mod verify;

use crate::copy_args::{IncludedState, SessionArgs};
use clap::{Args, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::reporter::OutputReporter;
use cli::stop::{or_interrupt, stop_copy};
use client::Client;
use copy::mirror::{self, Mode, Options};
use copy::{ErrorKind, RemoteCluster, TopicPattern};
use scope::ScopeArgs;
use server_core::tasks::boxed;
use source::{connect_source, parse_rate};
use std::num::NonZeroU64;
use std::path::PathBuf;

/// Flags of `ottla mirror`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent flag")]
pub struct MirrorArgs {
    #[command(subcommand)]
    command: Option<MirrorCommand>,
    /// The source cluster: one or more broker addresses, a saved context (`ottla context add`), or
    /// `kafka://HOST:PORT`
    #[arg(long, required = true, value_name = "HOST:PORT,…|CONTEXT")]
    from: Option<String>,
    /// The client.properties with the TLS and SASL settings of a Kafka source
    #[arg(long, value_name = "FILE", requires = "from")]
    from_config: Option<PathBuf>,
    /// The maximum bytes per second to read from the source, such as 50MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    throttle: Option<NonZeroU64>,
    /// Mirror only the topics whose entire name matches
    #[arg(long, value_name = "REGEX", value_parser = TopicPattern::parse)]
    topics: Option<TopicPattern>,
    /// Copy the records that currently exist in the source, then exit
    #[arg(long)]
    once: bool,
    /// Run all checks and print the plan without applying it
    #[arg(long)]
    dry_run: bool,
    /// Cluster-wide state to mirror as well
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    include: Vec<IncludedState>,
    /// Remove entries that exist only in the target, for the kinds listed in --include
    #[arg(long, requires = "include")]
    prune: bool,
    /// Remove records from a copy when a trim or retention has removed them from the source
    #[arg(long)]
    follow_trims: bool,
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    session: SessionArgs,
}

#[derive(Debug, Subcommand)]
enum MirrorCommand {
    /// Show the state and the lag of each topic that is mirrored into this cluster
    Status(status::StatusArgs),
    /// Fail over: check that the copies have caught up, then make them writable
    Promote(promote::PromoteArgs),
    /// Compare the source's topics with their copies record by record, and exit with 1 if they
    /// differ
    Verify(verify::VerifyArgs),
}

/// Runs a mirror or a subcommand.
#[boxed(?Send)]
pub async fn run(args: MirrorArgs, client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let has_flags = args.once
        || args.dry_run
        || args.follow_trims
        || !args.include.is_empty()
        || args.throttle.is_some()
        || !args.scope.is_empty()
        || args.from_config.is_some();
    match (&args.command, &args.from) {
        (None, Some(from)) => run_mirror(&args, from, client, output).await,
        (Some(MirrorCommand::Status(status)), None) if !has_flags && args.topics.is_none() => {
            or_interrupt(status::run(status, client, output)).await
        }
        (Some(MirrorCommand::Promote(promote)), None) if !has_flags && args.topics.is_none() => {
            or_interrupt(promote::run(promote, client, output)).await
        }
        (Some(MirrorCommand::Verify(verify)), None) if !has_flags && args.topics.is_none() => {
            or_interrupt(verify::run(verify, client, output)).await
        }
        _ => Err(Failure::new(Exit::Usage, "the flags of a subcommand must follow its name")),
    }
}

async fn run_mirror(
    args: &MirrorArgs,
    from: &str,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let mut target = RemoteCluster::connect(client).await?;
    let reporter = OutputReporter::new(output);
    let source = connect_source(from, args.from_config.as_deref(), &target, &reporter).await?;
    let mut source = args.scope.apply(source).throttled(args.throttle);
    let mode = match (args.dry_run, args.once) {
        (true, _) => Mode::DryRun,
        (false, true) => Mode::Once,
        (false, false) => Mode::Continuous,
    };
    let mut on_terminate = ErrorKind::Interrupted;
    if mode == Mode::Continuous {
        source = source.without_retries();
        target = target.without_retries();
        // SIGTERM is the normal way for a service manager to stop a mirror.
        on_terminate = ErrorKind::Stopped;
    }
    let include: Vec<_> = args.include.iter().copied().map(Into::into).collect();
    let topics = args.scope.topics(args.topics.as_ref());
    let options = Options {
        is_selected: &|name| topics.as_ref().is_none_or(|pattern| pattern.matches(name)),
        pattern: args.topics.as_ref().map(TopicPattern::as_str),
        is_whole_cluster: args.topics.is_none(),
        mode,
        session: &args.session.options(),
        include: &include,
        prune: args.prune,
        follow_trims: args.follow_trims,
    };
    match mirror::run(&source, &target, options, &reporter, stop_copy(on_terminate)).await {
        Ok(outcome) => outcome::print(&outcome, output)?,
        Err(error) if error.kind == ErrorKind::Stopped => {}
        Err(error) => return Err(error.into()),
    }
    Ok(Exit::Done)
}
