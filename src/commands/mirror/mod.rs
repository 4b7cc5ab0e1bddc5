//! `ottla mirror`: keeps copies of another cluster's topics, with the same offsets.
//!
//! ```text
//!   engine    the state that all tasks share, and the steps common to both modes
//!   once      `--once` and `--dry-run`
//!   follow    the tasks of a running mirror
//!   offsets   when group offsets are safe to copy
//!   sync      commits them, and copies users, ACLs and quotas
//!   queues    the settings, topics and start offsets of queues
//!   progress  the lag of each topic
//!   status    `ottla mirror status`
//!   promote   `ottla mirror promote`
//! ```

mod backlog;
mod engine;
mod follow;
mod offsets;
mod once;
mod progress;
mod promote;
mod queues;
mod stale_queues;
mod status;
mod sync;

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::stop::or_interrupt;
use crate::commands::copy::cluster_state::ClusterStateKind;
use crate::commands::copy::remote::RemoteCluster;
use crate::commands::copy::session::{Session, SessionArgs, Signal};
use crate::commands::copy::source::TopicPattern;
use clap::{Args, Subcommand};
use client::Client;
use engine::{Mirror, Options, connect_source};
use protocol::api::CopyKind;

/// Flags of `ottla mirror`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent flag")]
pub(crate) struct MirrorArgs {
    #[command(subcommand)]
    command: Option<MirrorCommand>,
    /// The source cluster: one or more broker addresses, or a saved context (`ottla context add`)
    #[arg(long, required = true, value_name = "HOST:PORT,…|CONTEXT")]
    from: Option<String>,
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
    include: Vec<ClusterStateKind>,
    /// Remove entries that exist only in the target, for the kinds listed in --include
    #[arg(long, requires = "include")]
    prune: bool,
    /// Remove records from a copy when a trim or retention has removed them from the source
    #[arg(long)]
    follow_trims: bool,
    #[command(flatten)]
    session: SessionArgs,
}

#[derive(Debug, Subcommand)]
enum MirrorCommand {
    /// Show the state and the lag of each topic that is mirrored into this cluster
    Status(status::StatusArgs),
    /// Fail over: check that the copies have caught up, then make them writable
    Promote(promote::PromoteArgs),
}

/// Runs a mirror or a subcommand.
pub(crate) async fn run(
    args: MirrorArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let has_flags = args.once || args.dry_run || args.follow_trims || !args.include.is_empty();
    match (&args.command, &args.from) {
        (None, Some(from)) => run_mirror(&args, from, client, output).await,
        (Some(MirrorCommand::Status(status)), None) if !has_flags && args.topics.is_none() => {
            or_interrupt(status::run(status, client, output)).await
        }
        (Some(MirrorCommand::Promote(promote)), None) if !has_flags && args.topics.is_none() => {
            or_interrupt(promote::run(promote, client, output)).await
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
    let mut source = connect_source(from, &target).await?;
    let is_continuous = !args.once && !args.dry_run;
    if is_continuous {
        (source, target) = (source.without_retries(), target.without_retries());
    }
    let session = Session::new(&target, CopyKind::Mirror, &args.session);
    let options = Options {
        is_selected: &|name| args.topics.as_ref().is_none_or(|pattern| pattern.matches(name)),
        pattern: args.topics.as_ref().map(TopicPattern::as_str),
        is_whole_cluster: args.topics.is_none(),
        adopt: &args.session.adopt,
        include: &args.include,
        prune: args.prune,
        follow_trims: args.follow_trims,
    };
    let mirror = Mirror::new(&source, &session, options, output);
    let work = async {
        match (args.dry_run, args.once) {
            (true, _) => Box::pin(once::dry_run(&mirror)).await,
            (false, true) => Box::pin(once::catch_up(&mirror)).await,
            (false, false) => Box::pin(follow::run(&mirror)).await,
        }
    };
    match session.run(work, || (!args.dry_run).then(|| mirror.progress().report())).await? {
        Ok(()) => Ok(Exit::Done),
        // SIGTERM is the normal way for a service manager to stop a mirror.
        Err(Signal::Terminate) if is_continuous => Ok(Exit::Done),
        Err(Signal::Terminate | Signal::Interrupt) => Err(Failure::interrupted()),
    }
}
