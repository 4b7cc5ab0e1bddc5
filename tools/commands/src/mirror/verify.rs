//! `ottla mirror verify`: compares the topics of a source with their copies.

use super::scope::ScopeArgs;
use super::source::{connect_source, parse_rate};
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::reporter::OutputReporter;
use client::Client;
use copy::mirror::{self, Verification};
use copy::{RemoteCluster, TopicPattern};
use std::num::NonZeroU64;
use std::path::PathBuf;

/// Flags of `ottla mirror verify`.
#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    /// The source cluster, as for `ottla mirror`
    #[arg(long, value_name = "HOST:PORT,…|CONTEXT")]
    from: String,
    /// The client.properties with the TLS and SASL settings of a Kafka source
    #[arg(long, value_name = "FILE", requires = "from")]
    from_config: Option<PathBuf>,
    /// Compare only the topics whose entire name matches
    #[arg(long, value_name = "REGEX", value_parser = TopicPattern::parse)]
    topics: Option<TopicPattern>,
    /// The maximum bytes per second to read from the source, such as 50MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_rate)]
    throttle: Option<NonZeroU64>,
    #[command(flatten)]
    scope: ScopeArgs,
}

/// Compares the topics, and prints the differences. Only a difference has the exit code 1.
pub(super) async fn run(
    args: &VerifyArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    compare(args, client, output).await.map_err(|mut failure| {
        if failure.exit == Exit::Failed {
            failure.exit = Exit::Usage;
        }
        failure
    })
}

async fn compare(args: &VerifyArgs, client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    let target = RemoteCluster::connect(client).await?;
    let reporter = OutputReporter::new(output);
    let source =
        connect_source(&args.from, args.from_config.as_deref(), &target, &reporter).await?;
    let source = args.scope.apply(source).throttled(args.throttle);
    let topics = args.scope.topics(args.topics.as_ref());
    let verification = mirror::verify(&source, &target, topics.as_ref(), &reporter).await?;
    let printed = output.result(&verification, Verification::summary);
    // A closed pipe must not turn a difference into a success.
    if !verification.has_passed() {
        return Ok(Exit::Failed);
    }
    printed?;
    Ok(Exit::Done)
}
