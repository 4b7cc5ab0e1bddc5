//! `ottla dev`: runs one node in this process, for the integration tests of applications.
//!
//! Standard output carries exactly one line, which is printed once produce requests and consumer
//! groups succeed without a retry. The node's settings come only from the flags of this command, so
//! a variable that is meant for `ottla server` cannot make it join a cluster or open that server's
//! data.

use crate::local::server::{init_logging, stdin_closed};
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::stop::ShutdownSignals;
use cli::temporary::private_dir;
use commands::initial_topic::{InitialTopic, parse_partitions, parse_topic};
use commands::tier_location;
use serde::Serialize;
use server::Server;
use server_admin::{BLOCKING_AGE_MS, Broker};
use server_broker::{Cluster, NewTopic};
use server_core::config::{Config, HostName, KafkaListener, WebOrigin};
use server_core::coordinator::GroupName;
use server_core::process::raise_open_file_limit;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The address of a listener that takes a free port.
const ANY_PORT: &str = "127.0.0.1:0";
/// The subdirectory of `--data` that the node uses. It keeps this command from opening the data of
/// a cluster's node.
const NODE_DIR: &str = "dev-node";
/// The interval between checks at startup.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Flags of `ottla dev`.
#[derive(Debug, Args)]
#[command(after_help = "\
When the node is ready, it prints one line of JSON with its addresses to standard output.
Topics that a Kafka client uses are created automatically. SIGTERM or Ctrl-C stops the node.

Examples:
  ottla dev
  ottla dev --any-port --topic orders:6 --topic payments")]
pub(crate) struct DevArgs {
    /// Create this topic before reporting that the node is ready; repeatable
    #[arg(long = "topic", short, value_name = "NAME[:PARTITIONS]", value_delimiter = ',')]
    #[arg(value_parser = parse_topic)]
    topics: Vec<InitialTopic>,
    /// Default number of partitions for new topics
    #[arg(long, short, value_name = "N", default_value = "1", value_parser = parse_partitions)]
    partitions: u32,
    /// Keep the data in this directory [default: a temporary directory that is deleted on exit]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Location for the old records of tiered topics: `s3://BUCKET/PREFIX`, or a directory
    #[arg(long, value_name = "LOCATION")]
    tier_location: Option<String>,
    /// Use free ports instead of the default ones
    #[arg(long)]
    any_port: bool,
    /// Address of the Kafka listener; for several listeners, use NAME=HOST:PORT [default:
    /// 127.0.0.1:9092]
    #[arg(long, env = "OTTLA_KAFKA", value_name = "HOST:PORT", value_delimiter = ',')]
    kafka: Vec<KafkaListener>,
    /// Address to advertise to Kafka clients, per listener name [default: the bound address, with
    /// 127.0.0.1 for 0.0.0.0]
    #[arg(long, env = "OTTLA_ADVERTISE_KAFKA", value_name = "HOST:PORT", value_delimiter = ',')]
    advertise_kafka: Vec<KafkaListener>,
    /// Address of the HTTP listener [default: 127.0.0.1:8080]
    #[arg(long, env = "OTTLA_HTTP", value_name = "HOST:PORT")]
    http: Option<String>,
    /// HTTP address to advertise to clients [default: the bound address, with 127.0.0.1 for
    /// 0.0.0.0]
    #[arg(long, env = "OTTLA_ADVERTISE_HTTP", value_name = "HOST:PORT")]
    advertise_http: Option<String>,
    /// Additional host name to accept in HTTP requests, or *.NAME for all subdomains; repeatable
    #[arg(long = "http-host", env = "OTTLA_HTTP_HOST", value_name = "NAME", value_delimiter = ',')]
    http_hosts: Vec<HostName>,
    /// Web origin allowed to make cross-origin HTTP requests; repeatable [default: none]
    #[arg(long = "cors-origin", env = "OTTLA_CORS_ORIGIN", value_name = "ORIGIN")]
    #[arg(value_delimiter = ',')]
    cors_origins: Vec<WebOrigin>,
    /// Allow access from other machines or containers; every client is an administrator
    #[arg(long, env = "OTTLA_INSECURE")]
    insecure: bool,
    /// Stop when standard input is closed, which happens when the process that holds the pipe exits
    #[arg(long)]
    exit_with_parent: bool,
    /// Log level: error, warn, info, debug, or a filter such as raft=debug,info
    #[arg(long, env = "OTTLA_LOG_LEVEL", value_name = "FILTER", default_value = "warn")]
    log_level: String,
}

/// The line that reports that the node is ready.
#[derive(Serialize)]
struct Ready {
    /// The advertised address of the first Kafka listener, if there is one.
    kafka: Option<String>,
    /// The advertised HTTP address.
    http: String,
    /// The value for a client's `schema.registry.url`.
    schema_registry: String,
    data: String,
    pid: u32,
}

/// Runs the node until a signal arrives. `timeout` limits how long it may take to become ready.
pub(crate) async fn run(
    args: DevArgs,
    timeout: Duration,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let mut signals = ShutdownSignals::listen()?;
    let temporary;
    let data = if let Some(data) = &args.data {
        storage::private::create_root(data).map_err(|error| Failure::file(data, &error))?;
        data.as_path()
    } else {
        temporary = private_dir("ottla-dev-").map_err(|error| {
            Failure::file(&std::env::temp_dir(), &error)
                .hint("set TMPDIR to a writable directory, or pass --data DIR")
        })?;
        temporary.path()
    };
    let server = Box::pin(start(&args, data)).await?;
    let serving = async {
        Box::pin(prepare(&server, &args.topics, timeout)).await?;
        announce(server.broker().cluster(), data, output)?;
        tokio::select! {
            failure = server.failure() => Err(Failure::new(Exit::Failed, failure.why)),
            () = stdin_closed(), if args.exit_with_parent => Ok(()),
        }
    };
    let outcome = signals.run_cancellable(serving).await;
    let stopped = Box::pin(server.shutdown()).await;
    match (outcome, stopped) {
        // A signal is the normal way to stop the node.
        (Err(failure), _) if failure.exit != Exit::Interrupted => Err(failure),
        (_, Err(error)) => Err(Failure::new(Exit::Failed, format!("shutdown failed: {error}"))),
        (_, Ok(())) => Ok(Exit::Done),
    }
}

async fn start(args: &DevArgs, data: &Path) -> Result<Server, Failure> {
    // The node has no peers, so any secret will do. The default one would be written to the home
    // directory.
    let secret = NamedTempFile::new_in(data)
        .and_then(|file| fs::write(&file, Uuid::new_v4().to_string()).map(|()| file))
        .map_err(|error| Failure::file(data, &error))?;
    let config =
        Config { cluster_secret_file: Some(secret.path().into()), ..configure(args, data) };
    config.check().map_err(|error| Failure::new(Exit::Usage, error.0))?;
    init_logging(&config).map_err(|reason| Failure::new(Exit::Usage, reason))?;
    raise_open_file_limit();
    let tier = tier_location::open(args.tier_location.as_deref(), &config.data).await;
    let tier = tier.map_err(|reason| Failure::new(Exit::Usage, reason))?;
    Server::start_node(config, tier).await.map_err(|error| start_failure(&error))
}

fn start_failure(error: &io::Error) -> Failure {
    let failure = |exit| Failure::new(exit, error.to_string());
    if error.kind() == io::ErrorKind::AddrInUse {
        failure(Exit::Conflict).hint("pass --any-port to use free ports")
    } else if error.kind() == io::ErrorKind::ResourceBusy {
        failure(Exit::Conflict).hint("give each node its own --data directory")
    } else if error.kind() == io::ErrorKind::InvalidInput {
        failure(Exit::Configuration)
    } else {
        failure(Exit::Failed)
    }
}

/// Returns the node's settings.
fn configure(args: &DevArgs, data: &Path) -> Config {
    let mut defaults = Config::default();
    if args.any_port {
        defaults.http = ANY_PORT.into();
        defaults.kafka = vec![KafkaListener::new(ANY_PORT)];
    }
    let http = args.http.as_ref().unwrap_or(&defaults.http).clone();
    let kafka = if args.kafka.is_empty() { &defaults.kafka } else { &args.kafka }.clone();
    let mut advertise_kafka = args.advertise_kafka.clone();
    for KafkaListener { name, address } in &kafka {
        if let Some(address) = loopback_for_wildcard(address)
            && advertise_kafka.iter().all(|advertised| advertised.name != *name)
        {
            advertise_kafka.push(KafkaListener { name: name.clone(), address });
        }
    }
    Config {
        data: data.join(NODE_DIR),
        advertise_http: args.advertise_http.clone().or_else(|| loopback_for_wildcard(&http)),
        http,
        http_hosts: args.http_hosts.clone(),
        cors_origins: args.cors_origins.clone(),
        kafka,
        advertise_kafka,
        peer: ANY_PORT.into(),
        insecure: args.insecure,
        log_level: args.log_level.clone(),
        auto_create_topics: true,
        new_topic_partitions: args.partitions,
        // One coordinator serves all groups, so a single request at startup shows that every group
        // is ready.
        coordinators: 1,
        rebalance_delay: Duration::ZERO,
        ..defaults
    }
}

/// Returns the loopback address of a listener that is bound to all interfaces on a fixed port. A
/// container's host reaches the listener there if the port is published under the same number.
fn loopback_for_wildcard(address: &str) -> Option<String> {
    let bound: SocketAddr = address.parse().ok()?;
    (bound.ip().is_unspecified() && bound.port() != 0)
        .then(|| format!("127.0.0.1:{}", bound.port()))
}

/// Creates the topics and the group coordinator, and waits until all of them serve requests.
async fn prepare(
    server: &Server,
    topics: &[InitialTopic],
    timeout: Duration,
) -> Result<(), Failure> {
    let cluster = server.broker().cluster();
    let deadline = Instant::now() + timeout;
    wait_until_healthy(server.broker(), deadline).await?;
    for topic in topics {
        create_topic(cluster, topic, deadline).await?;
    }
    // Reading the offsets of any group creates the coordinator, but not the group.
    let group = GroupName::new("ottla-dev").expect("the group name is valid");
    while let Err(error) = server.broker().groups().committed_offsets(&group, None).await {
        pause_or_fail(deadline, &error.message).await?;
    }
    wait_until_healthy(server.broker(), deadline).await
}

async fn wait_until_healthy(broker: &Broker, deadline: Instant) -> Result<(), Failure> {
    loop {
        let reasons = match broker.cluster().ready() {
            Err(reasons) => reasons.iter().map(ToString::to_string).collect(),
            Ok(()) if broker.cluster().view().cluster_id.is_nil() => {
                vec!["the cluster has no id".into()]
            }
            Ok(()) => broker.health().health_report(BLOCKING_AGE_MS).await.reasons,
        };
        if reasons.is_empty() {
            return Ok(());
        }
        pause_or_fail(deadline, &reasons.join("; ")).await?;
    }
}

/// Waits before the next check at startup, or fails with `reason` if the deadline has passed.
async fn pause_or_fail(deadline: Instant, reason: &str) -> Result<(), Failure> {
    if Instant::now() >= deadline {
        let message = format!("the node is not ready within --timeout: {reason}");
        return Err(Failure::new(Exit::Unhealthy, message));
    }
    sleep(POLL_INTERVAL).await;
    Ok(())
}

/// Creates a topic, unless `--data` already has it.
async fn create_topic(
    cluster: &Cluster,
    InitialTopic { name, partitions }: &InitialTopic,
    deadline: Instant,
) -> Result<(), Failure> {
    if let Ok(existing) = cluster.topic(name) {
        let actual = existing.partitions;
        let Some(requested) = partitions.filter(|count| *count != actual) else { return Ok(()) };
        let message =
            format!("topic {name} exists with a partition count of {actual}, not {requested}");
        let hint = format!("pass --topic {name}:{actual}, or use another --data directory");
        return Err(Failure::new(Exit::Conflict, message).hint(hint));
    }
    let topic = NewTopic {
        name: name.clone(),
        partitions: *partitions,
        replication_factor: None,
        config: BTreeMap::new(),
        validate_only: false,
    };
    let created = Box::pin(cluster.create_topic(topic, deadline)).await;
    created.map(drop).map_err(|error| {
        Failure::new(Exit::Failed, format!("cannot create topic {name}: {}", error.message))
    })
}

fn announce(cluster: &Cluster, data: &Path, output: &mut Output) -> Result<(), Failure> {
    let broker = cluster.view().brokers.pop().expect("a node that is ready has registered");
    let config = cluster.config();
    let kafka = config.kafka.iter().find_map(|listener| broker.kafka.get(&listener.name)).cloned();
    let data = data.display().to_string();
    let pid = std::process::id();
    let schema_registry = format!("http://{}", broker.http);
    let ready = Ready { kafka, http: broker.http, schema_registry, data, pid };
    output.json(&ready)?;
    output.flush()?;
    if output.shows_progress() {
        output.note(format!(
            "ready; the console is at http://{}/, and Ctrl-C stops the node",
            ready.http
        ));
    }
    Ok(())
}
