//! The `ottla` command line. Each subcommand has its own module in `local` or in the crate
//! `commands`, except `bench` and `chaos`, which are crates.
//!
//! ```text
//!   tour         a self-checking demonstration on this machine
//!   demo         a local cluster of child processes
//!   dev          one temporary node for the tests of applications
//!   chaos        runs a program under faults, and reports its mistakes
//!   server       runs one broker
//!   topic        create, list, describe, alter, delete, add-partitions, trim, release
//!   produce      sends input lines as records, in order within each partition
//!   consume      prints records without gaps or duplicates, optionally as a group member
//!   search       prints the records that match conditions, which the brokers evaluate
//!   key          get, history, put, delete, follow
//!   group        list, describe, reset, delete
//!   queue        create, alter, list, describe, delete, receive, ack, release, reject, extend,
//!                redrive, discard, reset
//!   transaction  list, describe, abort
//!   schema       list, describe, get, register, check, delete, compatibility, mode
//!   config       cluster-wide broker settings that need no restart
//!   cluster      health, info, safe-to-stop, what-if, balance, finalize
//!   top, events  live activity and recent events
//!   broker       list, drain, undrain, decommission, replace, recommission, remove
//!   partition    move, move-leader, moves, cancel
//!   security     certificates for a secured cluster
//!   user, token, acl, quota  authentication, authorization and rate limits
//!   context      saved cluster connections
//!   backup       create, list, verify, restore
//!   mirror       continuously copies topics from another cluster
//!   recover      recovers partitions or the metadata after a permanent loss of quorum
//!   doctor       diagnoses this machine and a cluster
//!   inspect      identifies and verifies a data directory
//!   log          dumps the logs in a data directory
//!   bench        measures throughput, latency, failover and resource usage
//!   generate     files for Prometheus, Grafana, systemd, Kubernetes, and settings
//!   completions  shell completion scripts
//!   version
//! ```
//!
//! All commands except `server`, `dev`, `inspect`, `log` and `recover metadata` are clients. They
//! access the cluster only through its HTTP API ([`client`]), print through [`output`], and return
//! an [`Exit`] or a [`Failure`].

mod arguments;
mod local;

use clap::{Args, Parser, Subcommand};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{self, Colour, Format, Notes, Output};
use cli::stop::or_interrupt;
use client::Client;
use commands::backup::BackupCommand;
use commands::connection::ConnectionArgs;
use commands::security::SecurityCommand;
use commands::topic;
use local::recover::RecoverCommand;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// A replicated, partitioned event log over HTTP.
#[derive(Debug, Parser)]
#[command(name = "ottla", version, about, after_help = Exit::HELP, propagate_version = true)]
#[command(max_term_width = arguments::help::WIDTH_MAX)]
pub struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

/// The flags that all client commands accept.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
struct GlobalArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Request timeout, including retries, such as 500ms, 30s or 2m
    #[arg(long, global = true, display_order = 900, env = "OTTLA_TIMEOUT", default_value = "30s")]
    #[arg(value_name = "TIME", value_parser = cli::duration::parse)]
    timeout: Duration,
    /// Output format; with json, each result is one JSON value and an error is one JSON object on
    /// standard error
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
    look: DisplayArgs,
}

/// The flags that control notes, progress and colour.
#[derive(Debug, Args)]
struct DisplayArgs {
    /// Suppress notes, progress and confirmations; print only requested results, warnings and
    /// errors
    #[arg(long, short, global = true, display_order = 900)]
    quiet: bool,
    #[command(flatten)]
    colour: NoColour,
}

/// The `--no-color` flag, in its own struct to stay within the lint limit on bool fields.
#[derive(Debug, Args)]
struct NoColour {
    /// Disable colours; a non-empty `NO_COLOR` variable has the same effect
    #[arg(long, global = true, display_order = 900)]
    no_color: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a short demonstration: start three local nodes, write a book, kill a node half-way, and
    /// verify the data
    Tour,
    /// Run a local cluster until Ctrl-C, and kill, pause, isolate and restart its nodes
    Demo(commands::demo::DemoArgs),
    /// Run one temporary node for integration tests
    Dev(Box<local::dev::DevArgs>),
    /// Test a program under faults: kill leaders, drop responses, and report what it got wrong
    Chaos(Box<chaos::ChaosArgs>),
    /// Run one broker
    Server(Box<local::server::ServerArgs>),
    /// Create, list, describe, alter and delete topics
    #[command(subcommand, alias = "topics")]
    Topic(topic::TopicCommand),
    /// Append lines from standard input or a file to a topic
    #[command(aliases = ["pub", "publish"])]
    Produce(Box<commands::produce::ProduceArgs>),
    /// Print the records of topics and follow new ones
    #[command(aliases = ["sub", "subscribe"])]
    Consume(commands::consume::ConsumeArgs),
    /// Print the records of a topic that match a text, key, header or JSON field
    Search(commands::search::SearchArgs),
    /// Read, write and follow the records of one key
    #[command(subcommand, alias = "keys")]
    Key(commands::key::KeyCommand),
    /// List, describe, reset and delete consumer groups
    #[command(subcommand, aliases = ["groups", "consumer-groups"])]
    Group(commands::group::GroupCommand),
    /// Manage work queues, and receive and acknowledge their records
    #[command(subcommand, aliases = ["queues", "share-groups"])]
    Queue(commands::queue::QueueCommand),
    /// List, describe and abort transactions
    #[command(subcommand, aliases = ["transactions", "txn"])]
    Transaction(commands::transaction::TransactionCommand),
    /// Register, check and delete Avro, Protobuf and JSON schemas
    #[command(subcommand, aliases = ["schemas", "registry"])]
    Schema(commands::schema::SchemaCommand),
    /// Check the health of the cluster, show its brokers, and run cluster-wide operations
    #[command(subcommand)]
    Cluster(commands::cluster::ClusterCommand),
    /// Show and change cluster-wide broker settings without a restart
    #[command(subcommand, alias = "configs")]
    Config(commands::config::ConfigCommand),
    /// Show live broker and topic traffic and consumer group lag
    Top(commands::top::TopArgs),
    /// Show recent events: changes to leaders, brokers, topics, replica moves and disks
    Events(commands::events::EventsArgs),
    /// List, drain, decommission and remove brokers
    #[command(subcommand, alias = "brokers")]
    Broker(commands::broker::BrokerCommand),
    /// Move the replicas of partitions to other brokers
    #[command(subcommand, alias = "partitions")]
    Partition(commands::partition::PartitionCommand),
    /// Back up a cluster to a directory or a bucket, and restore it
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Continuously copy topics from another cluster, preserving offsets
    Mirror(Box<commands::mirror::MirrorArgs>),
    /// Recover from a permanent loss of quorum
    #[command(subcommand)]
    Recover(RecoverCommand),
    /// Create TLS certificates and the first administrator for a secured cluster
    #[command(subcommand)]
    Security(SecurityCommand),
    /// List, create, alter and delete the users of a secured cluster
    #[command(subcommand, alias = "users")]
    User(commands::user::UserCommand),
    /// List, create and delete access tokens for applications
    #[command(subcommand)]
    Token(commands::token::TokenCommand),
    /// Manage and check access control lists (ACLs)
    #[command(subcommand, alias = "acls")]
    Acl(commands::user::AclCommand),
    /// Manage rate limits for users, client ids and IP addresses
    #[command(subcommand, alias = "quotas")]
    Quota(commands::quota::QuotaCommand),
    /// Manage saved cluster connections and select the current one
    #[command(subcommand)]
    Context(commands::context::ContextCommand),
    /// Check this machine and a cluster for problems, and suggest fixes
    Doctor(commands::doctor::DoctorArgs),
    /// Show the node that owns a data directory and the voters of each log, and verify that the
    /// data is readable
    Inspect(local::inspect::InspectArgs),
    /// Examine the logs in a node's data directory
    #[command(subcommand)]
    Log(local::log::LogCommand),
    /// Measure the throughput, latency, failover time and resource usage of a cluster
    Bench(bench::BenchArgs),
    /// Generate alerting rules, a dashboard, deployment files, a config file or man pages
    #[command(subcommand)]
    Generate(local::generate::GenerateCommand),
    /// Print a shell completion script
    #[command(alias = "completion")]
    Completions(local::completions::CompletionsArgs),
    /// Print the version
    Version,
}

/// The maximum number of threads besides the workers. They start on demand, and only tasks that
/// wait for a stalled disk need more than a few hundred.
const RUNTIME_THREADS_MAX: usize = 16_384;

/// Parses the command line, runs the command on a new runtime, and returns the exit code.
///
/// This is not an `async fn`, because the body of an async function is compiled in the crate that
/// polls it. It should be compiled once in this crate, not again in the binary and in every test
/// and example.
pub fn main() -> ExitCode {
    let cli = match Cli::read() {
        Ok(cli) => cli,
        Err(code) => return code,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        // A worker hands its other tasks to a new thread before it waits for the disk.
        .on_thread_start(|| storage::set_disk_wait_hook(|work| tokio::task::block_in_place(work)))
        .max_blocking_threads(RUNTIME_THREADS_MAX)
        .enable_all()
        .build()
        .expect("the runtime's threads and epoll instance can be created at startup");
    let code = runtime.block_on(Box::pin(cli.run()));
    // A thread may still be blocked on standard input, so do not wait for it.
    runtime.shutdown_background();
    code
}

impl Cli {
    /// Parses the arguments of this process. For a help request or a usage error, prints the text
    /// and returns the exit code as the error.
    pub fn read() -> Result<Self, ExitCode> {
        arguments::parse()
    }

    /// Runs the parsed command and returns its exit code.
    pub async fn run(self) -> ExitCode {
        let Self { global, command } = self;
        if let Command::Server(args) = command {
            let code = local::server::run(*args).await;
            output::log_queue::flush();
            return code;
        }
        if let Command::Dev(args) = command {
            let mut output = global.output();
            let result = Box::pin(local::dev::run(*args, global.timeout, &mut output)).await;
            output::log_queue::flush();
            return output.finish(result).into();
        }
        init_client_logging();
        if let Command::Chaos(args) = command {
            return chaos::main(&args, global.output()).await;
        }
        let mut output = global.output();
        let is_search = matches!(command, Command::Search(_));
        let mut result = global.run(command, &mut output).await;
        if is_search {
            result = result.map_err(commands::search::distinguish_from_no_match);
        }
        output.finish(result).into()
    }
}

async fn run(command: Command, client: &Client, output: &mut Output) -> Result<Exit, Failure> {
    match command {
        Command::Tour => commands::tour::run(output).await,
        Command::Demo(args) => commands::demo::run(args, client, output).await,
        Command::Server(_) | Command::Dev(_) | Command::Chaos(_) | Command::Context(_) => {
            unreachable!("these commands need no client and were handled earlier")
        }
        Command::Topic(command) => or_interrupt(topic::run(command, client, output)).await,
        Command::Produce(args) => commands::produce::run(*args, client, output).await,
        Command::Consume(args) => commands::consume::run(args, client, output).await,
        Command::Search(args) => or_interrupt(commands::search::run(args, client, output)).await,
        Command::Key(command) => or_interrupt(commands::key::run(command, client, output)).await,
        Command::Group(command) => {
            or_interrupt(commands::group::run(command, client, output)).await
        }
        Command::Queue(command) => {
            or_interrupt(commands::queue::run(command, client, output)).await
        }
        Command::Transaction(command) => {
            or_interrupt(commands::transaction::run(command, client, output)).await
        }
        Command::Schema(command) => {
            or_interrupt(commands::schema::run(command, client, output)).await
        }
        Command::Cluster(command) => {
            or_interrupt(commands::cluster::run(command, client, output)).await
        }
        Command::Config(command) => {
            or_interrupt(commands::config::run(command, client, output)).await
        }
        Command::Top(args) => or_interrupt(commands::top::run(args, client, output)).await,
        Command::Events(args) => or_interrupt(commands::events::run(args, client, output)).await,
        Command::Broker(command) => {
            or_interrupt(commands::broker::run(command, client, output)).await
        }
        Command::Partition(command) => {
            or_interrupt(commands::partition::run(command, client, output)).await
        }
        Command::Backup(command) => commands::backup::run(command, client, output).await,
        Command::Mirror(args) => commands::mirror::run(*args, client, output).await,
        Command::Recover(command) => {
            or_interrupt(local::recover::run(command, client, output)).await
        }
        Command::Security(command) => {
            or_interrupt(commands::security::run(command, client, output)).await
        }
        Command::User(command) => {
            or_interrupt(commands::user::run_user(command, client, output)).await
        }
        Command::Token(command) => {
            or_interrupt(commands::token::run(command, client, output)).await
        }
        Command::Acl(command) => {
            or_interrupt(commands::user::run_acl(command, client, output)).await
        }
        Command::Quota(command) => {
            or_interrupt(commands::quota::run(command, client, output)).await
        }
        Command::Doctor(args) => {
            or_interrupt(commands::doctor::run(&args, arguments::parse_again, client, output)).await
        }
        Command::Inspect(args) => local::inspect::run(&args, output),
        Command::Log(command) => local::log::run(command, output),
        Command::Bench(args) => bench::run(args, client, output).await,
        Command::Generate(command) => local::generate::run(&command, output),
        Command::Completions(args) => local::completions::run(&args, output),
        Command::Version => commands::version::run(output),
    }
}

impl Command {
    /// Returns whether the command works without the selected cluster. It must then run even if the
    /// CA or credentials file is missing, because it may be the command that creates that file.
    fn is_local(&self) -> bool {
        if let Self::Security(SecurityCommand::ReplaceCa(args)) = self {
            return args.offline;
        }
        matches!(
            self,
            Self::Security(_)
                | Self::Backup(BackupCommand::List(_) | BackupCommand::Verify(_))
                | Self::Recover(RecoverCommand::Metadata(_) | RecoverCommand::Node(_))
                | Self::Tour
                | Self::Demo(_)
                | Self::Inspect(_)
                | Self::Log(_)
                | Self::Generate(_)
                | Self::Completions(_)
                | Self::Version
        )
    }
}

impl GlobalArgs {
    async fn run(&self, mut command: Command, output: &mut Output) -> Result<Exit, Failure> {
        if let Command::Context(command) = command {
            return commands::context::run(command, &self.connection.explicit_context(), output);
        }
        if let Command::Doctor(args) = &mut command {
            args.is_cluster_optional = self.connection.is_default()?;
        }
        if let Command::Demo(args) = &mut command {
            args.servers.clone_from(&self.connection.server);
        }
        let connection = if command.is_local() {
            ConnectionArgs::unused()
        } else {
            self.connection.resolved().await?
        };
        let client = connection.start(self.timeout, output)?;
        let result = Box::pin(run(command, &client, output)).await;
        ConnectionArgs::finish(&client, result).await
    }

    fn output(&self) -> Output {
        let is_disabled = self.look.colour.no_color || is_no_color_set();
        let colour = if is_disabled { Colour::Never } else { Colour::Auto };
        let notes = if self.look.quiet { Notes::Quiet } else { Notes::Shown };
        Output::new(self.format, colour, notes)
    }
}

/// Returns whether the environment disables colours (<https://no-color.org>).
fn is_no_color_set() -> bool {
    std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
}

/// Returns whether log lines may be coloured, which requires standard error to be a terminal.
fn is_stderr_coloured() -> bool {
    std::io::stderr().is_terminal() && !is_no_color_set()
}

/// Sets up logging for client commands, which print only warnings and errors to standard error.
fn init_client_logging() {
    let layer = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(is_stderr_coloured())
        .with_target(false)
        .fmt_fields(output::log::escaped_fields())
        .without_time();
    // Silence the certificate verifier: an untrusted certificate already fails the command with a
    // message and a hint.
    let filter = Targets::new()
        .with_default(LevelFilter::WARN)
        .with_target("rustls_platform_verifier", LevelFilter::OFF);
    // This fails only if an embedding process has installed its own subscriber, which then stays in
    // use.
    drop(tracing_subscriber::registry().with(filter).with(layer).try_init());
}
