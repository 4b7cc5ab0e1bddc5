//! `ottla server`: runs one broker until a signal arrives, its parent exits, or a fatal error
//! occurs.

mod alias;
mod allocator;
mod pod;

use crate::local::systemd;
use crate::{arguments, is_stderr_coloured};
use clap::FromArgMatches;
use clap::parser::ValueSource;
use cli::exit::Exit;
use cli::output::log::{JsonStderr, escaped_fields, private_targets};
use cli::output::log_queue::{self, QueuedStderr};
use cli::output::{Colour, Format, Notes, Output};
use commands::{demo, kernel, tier_location};
use pod::{Pod, PodArgs};
use server::{Cause, Failure, Server};
use server_core::config::{Config, KafkaListener, LIVE, LiveConfig, LogFormat, SettingsFile};
use server_core::memory::{MemoryBudgets, MemoryLimit};
use server_core::tier::ObjectStore;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use storage::{Fault, fault};
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Layer as _, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Registry, fmt, reload};

/// The default log filter for noisy libraries. The operator's filter takes precedence.
///
/// openraft warns about every request that a starting peer cannot serve yet, and logs an error for
/// every request that arrives during shutdown. Ottla itself logs what operators need: leader
/// changes, stopped groups and unreachable peers.
const LIBRARY_LOG_FILTER: &str = "openraft=off,sled=warn,hyper=warn,object_store=warn";

/// The time that the start of a pod may still take after a signal to stop.
const POD_START_TIMEOUT: Duration = Duration::from_mins(3);
/// The time that the shutdown of a pod may take, in addition to its configured waits.
const POD_SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(1);

/// Flags of `ottla server`.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(crate) struct ServerArgs {
    #[command(flatten)]
    config: Config,
    /// Read settings from this TOML file; flags and environment variables take precedence
    #[arg(long = "config", env = "OTTLA_CONFIG", value_name = "PATH")]
    file: Option<PathBuf>,
    /// Validate the flags, environment variables and config file, then exit without opening ports
    /// or the data directory
    #[arg(long)]
    check: bool,
    /// Stop when standard input is closed, which happens when the parent process exits
    #[arg(long, hide = true)]
    exit_with_parent: bool,
    /// Continue after SIGSTOP when the parent exits, so that --exit-with-parent takes effect
    #[arg(long, hide = true)]
    resume_without_parent: bool,
    /// Delay some rounds, so that small batches share them on an idle node; use it only in tests
    #[arg(long, hide = true)]
    force_pacing: bool,
    /// Also accept HTTP connections on this loopback address
    #[arg(long, hide = true, value_name = "ADDRESS")]
    http_alias: Option<std::net::SocketAddr>,
    #[command(flatten)]
    pod: PodArgs,
}

/// Runs `ottla server`.
pub(crate) async fn run(args: ServerArgs) -> ExitCode {
    if args.resume_without_parent {
        resume_without_parent();
    }
    let is_pod = args.pod.is_given();
    let mut config = match configure(args.config, args.file.as_deref(), is_pod) {
        Ok(config) => config,
        Err(reason) => return report_fatal(&reason, Exit::Usage),
    };
    if args.check {
        return match tier_location::check(config.tier_location.as_deref(), &config.data).await {
            Ok(_) => report_valid(),
            Err(reason) => report_fatal(&reason, Exit::Usage),
        };
    }
    let filter = match init_logging(&config) {
        Ok(filter) => filter,
        Err(reason) => return report_fatal(&reason, Exit::Usage),
    };
    if let Ok(budgets) = MemoryBudgets::of(&config)
        && let Err(advice) = allocator::fit(budgets.limit.bytes, args.file.as_deref())
    {
        tracing::warn!("{advice}");
    }
    if let Some(problem) = kernel::problem(&server_core::process::kernel()) {
        tracing::warn!("{problem}");
    }
    // Each partition needs at least one open file.
    server_core::process::raise_open_file_limit();
    limit_core_dumps(&config);
    let pod = match Box::pin(Pod::prepare(&args.pod, &mut config)).await {
        Ok(pod) => pod,
        Err(failure) => return report_fatal(&failure.message, failure.exit),
    };
    // Install the handlers first. Without one, a signal during startup kills the process.
    let (shutdown, hangups) = match shutdown_signal()
        .and_then(|shutdown| Ok((shutdown, signal(SignalKind::hangup())?)))
    {
        Ok(signals) => signals,
        Err(error) => return report_fatal(&format!("signals: {error}"), Exit::Failed),
    };
    let tier = match tier_location::open(config.tier_location.as_deref(), &config.data).await {
        Ok(tier) => tier,
        Err(reason) => return report_fatal(&reason, Exit::Usage),
    };
    let level = config.log_level.clone();
    let data = config.data.clone();
    let explain = |error: &io::Error| match demo::start_command(&data) {
        Some(command) if !args.exit_with_parent => {
            format!("{error}; this node belongs to a demo, so start it with `{command}`")
        }
        Some(_) | None => error.to_string(),
    };
    let started = tokio::select! {
        started = Box::pin(start(config, tier, args.file.as_deref())) => started,
        error = start_overdue(), if pod.is_some() => Err(error),
    };
    let server = match started {
        Ok(server) => server,
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            return report_fatal(&explain(&error), Exit::Configuration);
        }
        Err(error) => {
            // `ResourceBusy` means that another process has locked the data directory.
            let exit = if error.kind() == io::ErrorKind::ResourceBusy {
                Exit::Conflict
            } else {
                fault::of_storage(&error).map_or(Exit::Failed, fault_exit)
            };
            return report_fatal(&explain(&error), exit);
        }
    };
    if args.force_pacing {
        server.broker().force_pacing();
    }
    let _alias = alias::start(args.http_alias, server.http_address());
    systemd::notify_ready();
    let parent_exited = async {
        if args.exit_with_parent {
            stdin_closed().await;
        } else {
            std::future::pending::<()>().await;
        }
    };
    let failure = tokio::select! {
        signal = Box::pin(until_stop(shutdown, pod.as_ref(), &server)) => {
            tracing::info!(signal, "stopping");
            None
        }
        () = parent_exited => {
            tracing::info!("stopping: standard input was closed");
            None
        }
        failure = server.failure() => {
            if failure.cause == Cause::Refused && pod.as_ref().is_some_and(Pod::is_leaving) {
                tracing::info!("stopping: this node has left the cluster");
                None
            } else {
                Some(failure)
            }
        }
        never = systemd::ping_watchdog() => match never {},
        never = follow_settings(&server, filter, level, hangups, args.file.as_deref(), is_pod) => match never {},
    };
    systemd::notify_stopping();
    if let Some(Failure { why: reason, cause: Cause::Disk(fault) }) = &failure {
        // Skip the graceful shutdown, whose writes would fail too. Peers notice the exit
        // immediately.
        exit_immediately(reason, fault_exit(*fault));
    }
    if pod.is_some() {
        let config = server.live().current();
        limit_shutdown(config.safe_stop_wait + config.drain + POD_SHUTDOWN_TIMEOUT);
    }
    report_exit(failure, server.shutdown().await)
}

/// Ends a start that hangs in a deleted pod, which the kubelet no longer probes.
async fn start_overdue() -> io::Error {
    let signal = match shutdown_signal() {
        Ok(signal) => signal.await,
        Err(error) => return error,
    };
    tokio::time::sleep(POD_START_TIMEOUT).await;
    io::Error::other(format!("the node has not started within {POD_START_TIMEOUT:?} of {signal}"))
}

/// Waits for `signal`, and returns its name. A pod also stops for a new address, and in either case
/// first waits until it may.
async fn until_stop(
    signal: impl Future<Output = &'static str>,
    pod: Option<&Pod>,
    server: &Server,
) -> &'static str {
    let Some(pod) = pod else { return signal.await };
    let departure = async {
        let name = tokio::select! {
            name = signal => name,
            () = pod.await_new_address(server) => "none",
        };
        pod.await_departure(server).await;
        name
    };
    tokio::select! {
        name = departure => name,
        never = pod.publish(server) => match never {},
    }
}

/// Ends the process after `limit`. A pod's grace period is sized for a scale-down, so the kubelet
/// would not end a shutdown that hangs on the disk.
fn limit_shutdown(limit: Duration) {
    let watchdog = std::thread::Builder::new().name("shutdown-limit".to_owned()).spawn(move || {
        #[expect(clippy::disallowed_methods, reason = "the runtime's timers may be blocked")]
        std::thread::sleep(limit);
        exit_immediately(&format!("shutdown failed: it took over {limit:?}"), Exit::Failed);
    });
    if let Err(error) = watchdog {
        tracing::warn!(%error, "cannot limit the time of the shutdown");
    }
}

/// Starts the node. If no Kafka address is configured and the default port is in use, the node
/// listens on a free port instead. Clients that bootstrap from another broker still discover it.
async fn start(
    mut config: Config,
    tier: Option<Arc<dyn ObjectStore>>,
    file: Option<&Path>,
) -> io::Result<Server> {
    match Server::start_node(config.clone(), tier.clone()).await {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && is_kafka_unset(&config, file) => {
            // Ports are bound first, so the failed attempt changed nothing. If another port was in
            // use, this fails too.
            config.kafka = vec![KafkaListener::new("127.0.0.1:0")];
            let server = Server::start_node(config, tier).await?;
            tracing::warn!(
                kafka = ?server.kafka_addresses(),
                "the default Kafka port 9092 is in use, so this node listens on a free port, which changes at each \
                 start; choose an address with --kafka, or pass --kafka none"
            );
            Ok(server)
        }
        started => started,
    }
}

/// Returns whether no flag, variable or file sets the address of the Kafka listener.
fn is_kafka_unset(config: &Config, file: Option<&Path>) -> bool {
    let in_arguments = arguments::command().try_get_matches().is_ok_and(|matches| {
        let source =
            matches.subcommand_matches("server").and_then(|server| server.value_source("kafka"));
        source.is_some_and(|source| source != ValueSource::DefaultValue)
    });
    let file =
        file.and_then(|path| SettingsFile::read(path, &protocol::text::read(path).ok()?).ok());
    let in_file = file.is_some_and(|file| file.names().iter().any(|name| name == "kafka"));
    let is_default = config.kafka == Config::default().kafka && config.advertise_kafka.is_empty();
    is_default && !in_arguments && !in_file
}

/// Reports why the server stopped, and returns the corresponding exit code.
fn report_exit(failure: Option<Failure>, shutdown: io::Result<()>) -> ExitCode {
    match (failure, shutdown) {
        (Some(Failure { why: reason, cause: Cause::Refused }), _) => {
            report_fatal(&reason, Exit::Configuration)
        }
        (Some(Failure { why: reason, .. }), _) => report_fatal(&reason, Exit::Failed),
        (None, Err(error)) => {
            let exit = fault::of_storage(&error).map_or(Exit::Failed, fault_exit);
            report_fatal(&format!("shutdown failed: {error}"), exit)
        }
        (None, Ok(())) => {
            tracing::info!("stopped");
            Exit::Done.into()
        }
    }
}

/// Returns the exit status for a storage fault.
fn fault_exit(fault: Fault) -> Exit {
    match fault {
        Fault::NoSpace => Exit::DiskFull,
        Fault::Damaged | Fault::Device => Exit::DiskFailed,
        Fault::NoDescriptors => Exit::Failed,
    }
}

#[expect(clippy::exit, reason = "destructors would write to the failed disk")]
fn exit_immediately(reason: &str, exit: Exit) -> ! {
    let _code = report_fatal(reason, exit);
    std::process::exit(exit.code().into())
}

/// Keeps the keys, passwords and records of a secured node out of core dumps, wherever the system
/// sends them.
fn limit_core_dumps(config: &Config) {
    if config.secure.is_some()
        && let Err(error) = server_core::process::restrict_core_dumps()
    {
        tracing::warn!(%error, "cannot restrict core dumps, so a dump of this node would contain its keys");
    }
}

/// Returns the validated settings. If there is a config file, parses the command line again with
/// the file's values as defaults.
fn configure(config: Config, file: Option<&Path>, is_pod: bool) -> Result<Config, String> {
    let mut config = match file {
        Some(path) => {
            let text = protocol::text::read(path)
                .map_err(|error| format!("config {}: {error}", path.display()))?;
            let file = SettingsFile::read(path, &text).map_err(|error| error.0)?;
            let names = file.names();
            let command =
                arguments::command().mut_subcommand("server", |server| file.apply_defaults(server));
            let matches = command.get_matches();
            let server = matches
                .subcommand_matches("server")
                .expect("the first parse found this subcommand");
            let mut config = Config::from_arg_matches(server).map_err(|error| error.to_string())?;
            config.explicit.0.extend(names);
            config
        }
        None => config,
    };
    if is_pod {
        pod::fit_memory_limit(&mut config, MemoryLimit::of_system());
    }
    config.check().map_err(|error| error.0)?;
    MemoryBudgets::of(&config).map_err(|error| error.0)?;
    Ok(config)
}

/// Prints the result of a successful `--check`.
fn report_valid() -> ExitCode {
    let mut output = Output::new(arguments::detect_format(), Colour::Never, Notes::Quiet);
    let valid = serde_json::json!({ "valid": true });
    let printed = output.result(&valid, |_| "the settings are valid".to_owned());
    output.finish(printed.map(|()| Exit::Done).map_err(Into::into)).into()
}

/// A handle for changing the log filter at runtime.
type LogFilterHandle = reload::Handle<Targets, Registry>;

/// Parses a log level or filter, and applies it on top of `LIBRARY_LOG_FILTER`.
fn parse_targets(level: &str) -> Result<Targets, String> {
    let filter = format!("{LIBRARY_LOG_FILTER},{level}").parse::<Targets>();
    let filter = filter.map_err(|error| format!("log-level {level:?}: {error}"))?;
    let private: Vec<_> = filter
        .iter()
        .flat_map(|(module, level)| private_targets(module).map(move |target| (target, level)))
        .collect();
    Ok(filter.with_targets(private))
}

/// Applies changes of the log level while the server runs, and reloads the config file and the
/// certificates on SIGHUP.
///
/// `level` is the level that `filter` currently applies.
async fn follow_settings(
    server: &Server,
    filter: LogFilterHandle,
    mut level: String,
    mut hangups: Signal,
    file: Option<&Path>,
    is_pod: bool,
) -> ! {
    let live = server.live();
    let mut changes = live.subscribe();
    loop {
        let current = changes.borrow_and_update().log_level.clone();
        if current != level {
            let reloaded = parse_targets(&current).map(|targets| filter.reload(targets));
            let done = matches!(reloaded, Ok(Ok(())));
            tracing::info!(level = current, done, "the log level setting changed");
            level = current;
        }
        tokio::select! {
            _ = changes.changed() => {}
            _ = hangups.recv() => {
                server.reload_certificates();
                reload_config(live, file, is_pod);
            }
        }
    }
}

/// Reloads the config file.
fn reload_config(live: &LiveConfig, file: Option<&Path>, is_pod: bool) {
    let Some(path) = file else {
        tracing::info!("SIGHUP: there is no config file to reload (--config)");
        return;
    };
    match configure(Config::default(), Some(path), is_pod) {
        Ok(config) => {
            live.reload(&config);
            let file = path.display();
            let live = LIVE.join(", ");
            tracing::info!(%file, "reloaded the settings {live}; other settings need a restart");
        }
        Err(error) => {
            tracing::error!("SIGHUP: reload failed, so the settings are unchanged: {error}");
        }
    }
}

/// Sets up logging to standard error.
pub(super) fn init_logging(config: &Config) -> Result<LogFilterHandle, String> {
    let (filter, handle) = reload::Layer::new(parse_targets(&config.log_level)?);
    let layer = fmt::layer().with_writer(|| QueuedStderr).with_ansi(is_stderr_coloured());
    let layer = match config.log_format {
        LogFormat::Text => layer.with_target(false).fmt_fields(escaped_fields()).boxed(),
        LogFormat::Json => layer.with_writer(JsonStderr).json().flatten_event(true).boxed(),
    };
    let installed = tracing_subscriber::registry().with(layer.with_filter(filter)).try_init();
    // This fails only if an embedding process has installed its own subscriber, which then stays in
    // use.
    drop(installed);
    Ok(handle)
}

/// Returns a future that resolves to the signal's name on SIGTERM or SIGINT.
fn shutdown_signal() -> io::Result<impl Future<Output = &'static str>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        }
    })
}

/// Requests SIGCONT for when the parent exits. POSIX sends it to an orphaned process group anyway,
/// but a group is not orphaned if a process of its session adopts it, as in a Linux container.
fn resume_without_parent() {
    // This fails only for an invalid signal.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::CONT)).ok();
}

/// Waits until standard input is closed.
pub(super) async fn stdin_closed() {
    let mut stdin = tokio::io::stdin();
    let mut buffer = [0; 256];
    while stdin.read(&mut buffer).await.is_ok_and(|read| read > 0) {}
}

/// Prints why the server cannot run, on one line, and returns `exit` as the exit code.
fn report_fatal(reason: &str, exit: Exit) -> ExitCode {
    log_queue::flush();
    if arguments::detect_format() == Format::Json {
        let output = Output::new(Format::Json, Colour::Never, Notes::Quiet);
        return output.finish(Err(cli::failure::Failure::new(exit, reason))).into();
    }
    // Ignore a write error, because there is nowhere to report it.
    drop(writeln!(io::stderr(), "ottla server: {reason}"));
    exit.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;

    #[test]
    fn a_log_filter_names_server_modules_by_their_public_paths() {
        let filter =
            parse_targets("warn,server=info,server::broker::queues=debug,server::metadata=trace")
                .unwrap();
        assert!(filter.would_enable("server_broker::queues::driver", &Level::DEBUG));
        assert!(filter.would_enable("server_core::metadata::machine", &Level::TRACE));
        assert!(filter.would_enable("server_kafka::dispatch", &Level::INFO));
        assert!(!filter.would_enable("server_broker::groups", &Level::DEBUG));
        let filter = parse_targets("warn,server::broker=debug").unwrap();
        assert!(filter.would_enable("server_broker::groups", &Level::DEBUG));
        assert!(filter.would_enable("server_admin::repair", &Level::DEBUG));
    }
}
