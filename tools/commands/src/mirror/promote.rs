//! `ottla mirror promote`: fails over to the copies.

use super::outcome;
use super::scope::ScopeArgs;
use super::source::{connect_source, is_kafka};
use clap::{Args, ValueEnum};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::reporter::OutputReporter;
use cli::size::pluralize;
use cli::stop::stop_copy;
use client::Client;
use copy::mirror::{FORCE_HINT, LaterOffsets, Promotion, PromotionOptions};
use copy::{ErrorKind, RemoteCluster, TopicPattern};
use std::path::PathBuf;

/// Flags of `ottla mirror promote`.
#[derive(Debug, Args)]
pub(super) struct PromoteArgs {
    /// Promote only the topics whose entire name matches
    #[arg(long, value_name = "REGEX", value_parser = TopicPattern::parse)]
    topics: Option<TopicPattern>,
    /// The source cluster, from which the remaining records are copied if no mirror is running;
    /// required for Kafka
    #[arg(long, value_name = "HOST:PORT,…|CONTEXT", conflicts_with = "force")]
    from: Option<String>,
    /// The client.properties with the TLS and SASL settings of a Kafka source
    #[arg(long, value_name = "FILE", requires = "from")]
    from_config: Option<PathBuf>,
    /// The action for groups whose offsets are later in this cluster than in the source, or were
    /// deleted there
    #[arg(long, value_name = "ACTION", requires_if("rewind", "from"))]
    later_offsets: Option<LaterOffsetsAction>,
    /// Promote without the source; records that have not been mirrored yet will be missing
    #[arg(long)]
    force: bool,
    /// Run the checks without copying or promoting anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    scope: ScopeArgs,
}

/// The values of `--later-offsets`.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum LaterOffsetsAction {
    /// Use the source's offsets, because the groups were reset or deleted there
    Rewind,
    /// Keep the later offsets, because the groups have consumed in this cluster
    Keep,
}

/// Promotes the selected copies.
pub(super) async fn run(
    args: &PromoteArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let later_offsets = match args.later_offsets {
        None => LaterOffsets::Refuse,
        Some(LaterOffsetsAction::Rewind) if args.force => {
            let message = "--later-offsets rewind needs the source, which --force does not use";
            return Err(Failure::new(Exit::Usage, message));
        }
        Some(LaterOffsetsAction::Rewind) => LaterOffsets::Rewind,
        Some(LaterOffsetsAction::Keep) => LaterOffsets::Keep,
    };
    let target = RemoteCluster::connect(client).await?;
    let options = PromotionOptions {
        topics: args.scope.topics(args.topics.as_ref()),
        force: args.force,
        later_offsets,
        accepted: args.scope.accepted(),
        dry_run: args.dry_run,
    };
    let reporter = OutputReporter::new(output);
    let mut promotion = Promotion::begin(client, &target, &options, &reporter).await?;
    let summary = loop {
        let from = args.from.as_deref();
        let needs_source = promotion.needs_source();
        let mut connected = None;
        if let Some(from) = from.filter(|from| needs_source || !is_kafka(from)) {
            match connect_source(from, args.from_config.as_deref(), &target, &reporter).await {
                Ok(source) => {
                    let source = args.scope.apply(source);
                    Box::pin(promotion.check_source(&source)).await?;
                    if needs_source {
                        let print =
                            |outcome| reporter.write(|output| outcome::print(&outcome, output));
                        let stop = stop_copy(ErrorKind::Interrupted);
                        promotion.catch_up(&source, stop, print).await?;
                    }
                    connected = Some(source);
                }
                // Continue without the source, which may be reachable from the running mirror but
                // not from here.
                Err(failure) if !needs_source => promotion.skip_source(&failure.message)?,
                Err(failure) if failure.exit == Exit::Unavailable => {
                    return Err(failure.hint(format!("try again when it responds; {FORCE_HINT}")));
                }
                Err(failure) => return Err(failure),
            }
        }
        match Box::pin(promotion.finish(connected.as_ref())).await {
            // A stopped mirror counts as running until its session expires, so check again whether
            // the promotion now needs the source.
            Err(error) if from.is_some() && !needs_source => {
                promotion = Promotion::begin(client, &target, &options, &reporter).await?;
                if !promotion.needs_source() {
                    return Err(error.into());
                }
            }
            result => break result?,
        }
    };
    output.done(&summary, |promoted| {
        let topics = pluralize(promoted.topics.len(), "topic");
        if promoted.dry_run {
            return format!("{topics} can be promoted; nothing was changed");
        }
        if promoted.topics.is_empty() {
            return format!("promoted {topics}: the selected ones were promoted before");
        }
        let usable = if options.topics.is_some() { "them" } else { "this cluster" };
        format!("promoted {topics}; producers and consumers can now use {usable}")
    })?;
    Ok(Exit::Done)
}
