//! The `ottla` command: one file per verb, one `match` over them.
//!
//! ```text
//!   tour         what Ottla does, shown and checked on this machine
//!   demo         a whole cluster on this machine, as child processes
//!   server       one broker
//!   topic        create, list, describe, alter, delete, add-partitions, trim
//!   produce      lines in, batches out; many partitions at once, each in order
//!   consume      all partitions at once, each without gap or repetition; or a group's share
//!   group        list, describe, reset, delete
//!   config       settings of all brokers that change while they run
//!   cluster      health, info, safe-to-stop, balance, finalize
//!   top, events  what goes on, and what happened
//!   broker       list, drain, undrain, decommission, replace, recommission, remove
//!   partition    move, move-leader, moves, cancel
//!   security     certificates of a closed cluster
//!   user, token, acl, quota  who can log in and how, what is allowed to whom, and how much
//!   context      clusters under names
//!   backup       create, list, verify, restore
//!   mirror       copies of topics of another cluster, kept up to date
//!   recover      partitions, or the metadata, that lost their majority for good
//!   doctor       what is wrong with this machine, or with a cluster
//!   inspect      whose a data directory is, and whether all of it can be read
//!   log          what lies on a node's disk
//!   bench        throughput, latency and failover, with what they cost
//!   generate     files for Prometheus, Grafana, systemd, Kubernetes, and settings
//!   completions  for shells
//!   version
//! ```
//!
//! All but `server`, `inspect`, `log` and `recover metadata` are clients: they know the cluster by its HTTP interface only ([`client`]), write
//! through [`output`], and end in an [`exit::Exit`] or a [`failure::Failure`].
//!
//! The public modules [`server`], [`broker`], [`config`] and the other re-exports keep programs of the first release compiling.

mod acks;
mod backup;
mod bench;
#[path = "broker.rs"]
mod broker_command;
mod bundle;
mod clock;
mod cluster;
mod compat;
mod completions;
#[path = "config.rs"]
mod config_command;
mod connection;
mod consume;
mod context;
mod copy;
mod declaration;
mod demo;
mod doctor;
mod escapes;
mod events;
pub mod exit;
pub mod failure;
mod generate;
mod group;
mod inspect;
mod kernel;
mod log;
mod mirror;
mod moves;
mod offline;
pub mod output;
#[path = "partition.rs"]
mod partition_command;
mod position;
mod produce;
mod program;
mod quota;
mod record;
mod recover;
mod security;
#[path = "server.rs"]
mod server_command;
mod size;
mod span;
mod stop;
mod systemd;
mod table;
mod token;
mod top;
pub mod topic;
mod tour;
mod user;
mod version;
mod words;

pub use ::server::{compaction, error, http, producers, retention, tasks};
pub use client;
pub use compat::{broker, cli, config, coordinator, metadata, partition, server};
pub use protocol;
pub use protocol::{partitioner, path};

use clap::{Args, Parser, Subcommand};
use client::Client;
use connection::Connection;
use exit::Exit;
use failure::Failure;
use output::{Colour, Format, Notes, Output};
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;
use stop::or_interrupt;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// A replicated, partitioned event log over HTTP.
#[derive(Debug, Parser)]
#[command(name = "ottla", version, about, after_help = Exit::HELP, propagate_version = true)]
#[command(max_term_width = 100)]
pub struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: Command,
}

/// What every client command understands.
#[derive(Debug, Args)]
#[command(next_help_heading = "Everywhere")]
struct Global {
    #[command(flatten)]
    connection: Connection,
    /// How long to wait for an answer, retries included: 500ms, 30s, 2m
    #[arg(long, global = true, display_order = 900, env = "OTTLA_TIMEOUT", default_value = "30s")]
    #[arg(value_name = "TIME", value_parser = span::parse)]
    timeout: Duration,
    /// Results for people, or one JSON value each; with json, an error is one JSON object on standard error
    #[arg(
        long,
        global = true,
        display_order = 900,
        env = "OTTLA_FORMAT",
        value_enum,
        default_value = "text"
    )]
    format: Format,
    #[command(flatten)]
    look: Look,
}

/// What stands beside the result.
#[derive(Debug, Args)]
struct Look {
    /// No notes, no progress, no word of what was done: only what was asked for, and errors
    #[arg(long, short, global = true, display_order = 900)]
    quiet: bool,
    #[command(flatten)]
    colour: NoColour,
}

/// Its own struct, as each switch has one.
#[derive(Debug, Args)]
struct NoColour {
    /// No colours (also: `NO_COLOR` that is not empty)
    #[arg(long, global = true, display_order = 900)]
    no_color: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// See what Ottla does: three nodes on this machine, a book written to them, and a kill -9 half-way
    Tour,
    /// Start a whole cluster on this machine, and stop it with Ctrl-C
    Demo(demo::DemoArgs),
    /// Run one broker
    Server(Box<server_command::ServerArgs>),
    /// Create, list, describe, alter and delete topics
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Append lines of standard input, or of a file, to a topic
    Produce(produce::ProduceArgs),
    /// Print the records of a topic, and go on with what comes
    Consume(consume::ConsumeArgs),
    /// List, describe, reset and delete consumer groups
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Say how the cluster is, and who is in it
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Change settings of all brokers while they run
    #[command(subcommand)]
    Config(config_command::ConfigCommand),
    /// Show what goes on: traffic of brokers and topics, lag of consumer groups
    Top(top::TopArgs),
    /// Tell what happened: changes of leaders, brokers, topics, moves and disks
    Events(events::EventsArgs),
    /// Drain, empty and remove brokers
    #[command(subcommand)]
    Broker(broker_command::BrokerCommand),
    /// Move the replicas of partitions to other brokers
    #[command(subcommand)]
    Partition(partition_command::PartitionCommand),
    /// Write the records of a cluster to a directory or a bucket, and bring them back
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Keep copies of the topics of another cluster, with the same offsets
    Mirror(mirror::MirrorArgs),
    /// Go on after a majority is gone for good
    #[command(subcommand)]
    Recover(recover::RecoverCommand),
    /// Make what closes a cluster to strangers: certificates, and the first administrator
    #[command(subcommand)]
    Security(security::SecurityCommand),
    /// List, create, alter and delete the users of a closed cluster
    #[command(subcommand)]
    User(user::UserCommand),
    /// Make and remove tokens: passwords for programs
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Say what is allowed to whom
    #[command(subcommand)]
    Acl(user::AclCommand),
    /// Say how much users may write and read in a second
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Note clusters under names, and say which one commands speak to
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Look for what is wrong with this machine, or with a cluster, and say what to do
    Doctor(doctor::DoctorArgs),
    /// Say whose a data directory is, who votes on each log in it, and whether all of it can be read
    Inspect(inspect::InspectArgs),
    /// Look into the logs on a node's disk
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Measure a cluster: throughput, latency, failover, and what they cost
    Bench(bench::BenchArgs),
    /// Print files for other programs: alerts, a dashboard, a systemd unit, manifests, settings; write the manual
    #[command(subcommand)]
    Generate(generate::GenerateCommand),
    /// Print a shell's completions for this command
    Completions(completions::CompletionsArgs),
    /// Print the version
    Version,
}

/// The whole command: reads the command line, owns the runtime, returns the exit code.
///
/// It is no `async fn`: the bodies of async functions are compiled in the crate that polls them, and that is to
/// be this one, not the program and again each test and example.
pub fn main() -> ExitCode {
    let cli = match Cli::read() {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .expect("threads and an epoll instance can be had at start-up");
    let code = runtime.block_on(Box::pin(cli.run()));
    // A read of standard input may still block a thread; there is nothing to wait for in it.
    runtime.shutdown_background();
    code
}

impl Cli {
    /// Parses the arguments of this process. Prints help or a usage error, and then returns the exit code instead.
    pub fn read() -> Result<Self, ExitCode> {
        words::read()
    }

    /// Does what was asked.
    pub async fn run(self) -> ExitCode {
        let Self { global, command } = self;
        if let Command::Server(args) = command {
            return server_command::run(*args).await;
        }
        warn_on_stderr();
        let mut output = global.output();
        let result = global.run(command, &mut output).await;
        output.finish(result).into()
    }
}

async fn run(
    command: Command,
    client: &Client,
    servers: &[String],
    output: &mut Output,
) -> Result<Exit, Failure> {
    match command {
        Command::Tour => Box::pin(tour::run(output)).await,
        Command::Demo(args) => demo::run(args, client, output).await,
        Command::Server(_) | Command::Context(_) => {
            unreachable!("they speak to no cluster, and were run before")
        }
        Command::Topic(command) => or_interrupt(topic::run(command, client, output)).await,
        Command::Produce(args) => produce::run(args, client, output).await,
        Command::Consume(args) => consume::run(args, client, servers, output).await,
        Command::Group(command) => or_interrupt(group::run(command, client, output)).await,
        Command::Cluster(command) => or_interrupt(cluster::run(command, client, output)).await,
        Command::Config(command) => {
            or_interrupt(config_command::run(command, client, output)).await
        }
        Command::Top(args) => or_interrupt(top::run(args, client, output)).await,
        Command::Events(args) => or_interrupt(events::run(args, client, output)).await,
        Command::Broker(command) => {
            or_interrupt(broker_command::run(command, client, output)).await
        }
        Command::Partition(command) => {
            or_interrupt(partition_command::run(command, client, output)).await
        }
        Command::Backup(command) => Box::pin(backup::run(command, client, output)).await,
        Command::Mirror(args) => Box::pin(mirror::run(args, client, output)).await,
        Command::Recover(command) => or_interrupt(recover::run(command, client, output)).await,
        Command::Security(command) => security::run(command, output),
        Command::User(command) => or_interrupt(user::users(command, client, output)).await,
        Command::Token(command) => or_interrupt(token::run(command, client, output)).await,
        Command::Acl(command) => or_interrupt(user::rules(command, client, output)).await,
        Command::Quota(command) => or_interrupt(quota::run(command, client, output)).await,
        Command::Doctor(args) => or_interrupt(doctor::run(&args, client, output)).await,
        Command::Inspect(args) => inspect::run(&args, output),
        Command::Log(command) => log::run(command, output),
        Command::Bench(args) => bench::run(args, client, output).await,
        Command::Generate(command) => generate::run(&command, output),
        Command::Completions(args) => completions::run(&args, output),
        Command::Version => version::run(output),
    }
}

impl Global {
    async fn run(&self, command: Command, output: &mut Output) -> Result<Exit, Failure> {
        if let Command::Context(command) = command {
            return context::run(command, &self.connection.given(), output);
        }
        let connection = self.connection.resolved()?;
        let client = connection.client(self.timeout)?;
        Box::pin(run(command, &client, &connection.server, output)).await
    }

    fn output(&self) -> Output {
        let never = self.look.colour.no_color || colour_is_forbidden();
        let colour = if never { Colour::Never } else { Colour::Auto };
        let notes = if self.look.quiet { Notes::Quiet } else { Notes::Shown };
        Output::new(self.format, colour, notes)
    }
}

/// Whether the environment asks for no colours (<https://no-color.org>).
fn colour_is_forbidden() -> bool {
    std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
}

/// Whether log lines may be coloured: only a person at a terminal reads escapes as colours.
fn coloured_stderr() -> bool {
    std::io::stderr().is_terminal() && !colour_is_forbidden()
}

/// A client is quiet unless a library has something to warn of.
fn warn_on_stderr() {
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(coloured_stderr())
        .with_target(false)
        .fmt_fields(output::log::escaped_fields())
        .without_time();
    // A certificate that is not believed ends the command, which says so with what to do.
    let filter = Targets::new()
        .with_default(LevelFilter::WARN)
        .with_target("rustls_platform_verifier", LevelFilter::OFF);
    // Only a process that embeds us has one already; then it is the one to use.
    drop(tracing_subscriber::registry().with(filter).with(lines).try_init());
}
