//! `ottla doctor`: checks this machine and a running cluster for problems, and suggests a fix for
//! each one.

mod access;
mod addresses;
mod checklist;
mod failures;
mod files;
mod memory;

use super::{bundle, kernel, security};
use clap::Args;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::Size;
use cli::table::Table;
use cli::{hint, probe};
use client::Client;
use jiff::Timestamp;
use jiff::fmt::rfc2822;
use protocol::api::{ClusterView, HealthReport};
use serde::Serialize;
use server_core::config::SettingsFile;
use server_core::process;
use server_core::security::certificate;
use server_core::tasks::boxed;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use storage::disk::{Disk, RealDisk, file_system_name};

/// The recommended minimum limit on open files. Each partition needs at least one file descriptor.
const OPEN_FILES_MIN: u64 = 65_536;
/// The recommended minimum of free disk space, in bytes.
const FREE_DISK_BYTES_MIN: u64 = 10 << 30;
/// The recommended maximum time to flush 4 KiB. Every acknowledgement waits for a flush.
const FLUSH_LATENCY_MAX: Duration = Duration::from_millis(20);
/// The number of flushes to measure. The median is reported.
const FLUSH_SAMPLES: usize = 15;
/// The timeout for connecting to an advertised address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The tolerated clock skew, in seconds. Brokers report their time in whole seconds.
const CLOCK_SKEW_SECS_MAX: i64 = 2;
/// How far back events are examined, in milliseconds.
const EVENT_WINDOW_MS: i64 = 10 * 60 * 1000;
/// The maximum number of events to examine.
const EVENTS_MAX: usize = 10_000;
/// The remaining validity, in days, below which a certificate should be renewed.
const CERTIFICATE_DAYS_MIN: i64 = 30;

/// The file systems that are unsuitable for a data directory: the name and the reason.
const UNSUITABLE_FILE_SYSTEMS: &[(&str, &str)] = &[
    ("tmpfs", "tmpfs is held in memory, so all data is lost on reboot"),
    ("nfs", "flushed data may still be lost if the network fails"),
    ("cifs", "flushed data may still be lost if the network fails"),
    ("smbfs", "flushed data may still be lost if the network fails"),
    ("fuse", "a FUSE file system may report a flush that it has not done"),
    ("macfuse", "a FUSE file system may report a flush that it has not done"),
    ("overlayfs", "the data is deleted with the container: use a volume"),
];

/// Flags of `ottla doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    #[command(flatten)]
    paths: files::Paths,
    /// Also write the findings and each broker's state and metrics to a new JSON file, without
    /// records or secrets
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
    /// Whether the user selected no cluster, as when checking a machine before its node first
    /// starts.
    #[arg(skip)]
    pub is_cluster_optional: bool,
}

/// Parses the arguments of this process again, with the settings of a file as the defaults of the
/// named subcommand.
pub type ParseAgain = fn(&str, SettingsFile) -> Result<clap::ArgMatches, clap::Error>;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Ok,
    Note,
    /// The check could not be made.
    Unknown,
    Problem,
}

/// The result of one check.
#[derive(Debug, Serialize)]
struct Finding {
    /// The subject of the check.
    what: &'static str,
    level: Level,
    found: String,
    /// The suggested fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
}

impl Finding {
    fn new(description: &'static str, found: impl Into<String>) -> Self {
        Self { what: description, level: Level::Ok, found: found.into(), advice: None }
    }

    /// Creates the finding for a check that could not be made.
    fn not_checked(what: &'static str, failure: Failure) -> Self {
        let found = format!("not checked: {}", failure.message);
        Self { what, level: Level::Unknown, found, advice: failure.hint }
    }

    /// Sets the severity and the suggested fix.
    fn with_advice(mut self, level: Level, advice: impl Into<String>) -> Self {
        self.level = level;
        self.advice = Some(advice.into());
        self
    }
}

/// Runs `ottla doctor`.
#[boxed(?Send)]
pub async fn run(
    args: &DoctorArgs,
    parse_again: ParseAgain,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let paths = args.paths.with_config(parse_again)?;
    let dir = nearest_existing_dir(&paths.data);
    let mut findings = vec![check_kernel(), check_open_files(), memory::check_machine()];
    findings.extend(check_disk(&dir));
    findings.extend(paths.check().await);
    findings.extend(check_cluster(client, args.is_cluster_optional).await);
    if let Some(path) = &args.bundle {
        let write_bundle = bundle::write(path, serde_json::json!(findings), client);
        let written = output.with_spinner("querying the brokers", write_bundle).await;
        written
            .map_err(|error| Failure::new(Exit::Failed, format!("{}: {error}", path.display())))?;
        output.note(format!("wrote {}; it does not include the node logs", path.display()));
    }
    output.result(&findings, |findings| format_findings(findings))?;
    let has = |level| findings.iter().any(|finding| finding.level == level);
    Ok(match (has(Level::Problem), has(Level::Unknown)) {
        (true, _) => Exit::Unhealthy,
        (false, true) => Exit::Failed,
        (false, false) => Exit::Done,
    })
}

/// Returns `dir` or its nearest existing ancestor.
fn nearest_existing_dir(dir: &Path) -> PathBuf {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("/")).to_owned()
}

fn check_kernel() -> Finding {
    let running = process::kernel();
    let finding = Finding::new("kernel", format!("{} {}", running.name, running.release));
    match kernel::problem(&running) {
        Some(problem) => finding.with_advice(Level::Problem, problem),
        None => finding,
    }
}

fn check_open_files() -> Finding {
    // A node raises its soft limit to the hard limit at startup.
    let limit = process::open_files_max().unwrap_or(u64::MAX);
    if limit == u64::MAX {
        return Finding::new("open files", "no limit");
    }
    let finding = Finding::new("open files", format!("the hard limit is {limit}"));
    if limit >= OPEN_FILES_MIN {
        return finding;
    }
    let advice = "each partition needs at least one open file: raise the hard limit (ulimit -Hn, or LimitNOFILE= in a systemd unit)";
    finding.with_advice(Level::Note, advice)
}

fn check_disk(dir: &Path) -> Vec<Finding> {
    let path = dir.display();
    let mut findings = Vec::new();
    match file_system_name(dir).and_then(|name| Ok((name, RealDisk.room(dir)?.free))) {
        Ok((name, free)) => {
            findings.extend([check_file_system(name.as_deref()), check_space(free)]);
        }
        Err(error) => findings.push(
            Finding::new("disk", format!("{path}: {error}"))
                .with_advice(Level::Problem, "specify another directory with --data"),
        ),
    }
    findings.push(match flush_latency(dir) {
        Ok(latency) => {
            let millis = latency.as_secs_f64() * 1e3;
            let finding = Finding::new("flush", format!("{path} flushes 4 KiB in {millis:.1} ms"));
            if latency <= FLUSH_LATENCY_MAX {
                finding
            } else {
                finding.with_advice(
                    Level::Note,
                    "every acknowledgement waits for a flush: use a faster disk",
                )
            }
        }
        Err(error) => Finding::new("flush", format!("{path}: {error}"))
            .with_advice(Level::Problem, "the user that runs the node must own the data directory"),
    });
    findings
}

fn check_file_system(name: Option<&str>) -> Finding {
    match UNSUITABLE_FILE_SYSTEMS.iter().find(|(unsuitable, _)| Some(*unsuitable) == name) {
        Some((name, reason)) => {
            Finding::new("file system", *name).with_advice(Level::Note, *reason)
        }
        None => Finding::new("file system", "no known durability problems"),
    }
}

fn check_space(free: u64) -> Finding {
    let finding = Finding::new("space", format!("{} free", Size(free)));
    if free >= FREE_DISK_BYTES_MIN {
        return finding;
    }
    finding.with_advice(
        Level::Note,
        "set retention.bytes or retention.ms on topics, or use a larger disk",
    )
}

/// Returns the median time to flush a 4 KiB write in `dir`.
fn flush_latency(dir: &Path) -> io::Result<Duration> {
    let mut file = tempfile::tempfile_in(dir)?;
    let mut latencies = Vec::new();
    for _ in 0..FLUSH_SAMPLES {
        file.write_all(&[1; 4096])?;
        let start = Instant::now();
        file.sync_data()?;
        latencies.push(start.elapsed());
    }
    latencies.sort_unstable();
    Ok(latencies.get(FLUSH_SAMPLES / 2).copied().unwrap_or_default())
}

/// Checks the cluster. With `is_optional`, it is not an error if no broker is running.
async fn check_cluster(client: &Client, is_optional: bool) -> Vec<Finding> {
    let view = match client.cluster().await.map_err(Failure::from) {
        Ok(view) => view,
        Err(failure) if is_optional && failure.hint.as_deref() == Some(hint::NO_BROKER) => {
            let finding = Finding::new("cluster", format!("not checked: {}", failure.message));
            return vec![finding.with_advice(
                Level::Note,
                "to check a cluster too, specify a broker with --server",
            )];
        }
        Err(failure) => {
            let failure = probe::explain(failure, client, "--server").await;
            return vec![Finding::not_checked("cluster", failure)];
        }
    };
    let mut findings = match client.health_report().await {
        Ok(health) => check_health(health, &view),
        Err(error) => vec![Finding::not_checked("cluster", error.into())],
    };
    findings.push(check_versions(&view));
    findings.extend(memory::check_brokers(client, &view).await);
    findings.extend(checklist::check(client, &view).await);
    findings.extend(failures::check(client, &view).await);
    findings.extend(access::check(client).await);
    findings.extend(check_events(client).await);
    findings.extend(addresses::check(client, &view).await);
    findings.extend(check_handshakes(&view, client).await);
    findings
}

fn check_health(health: HealthReport, view: &ClusterView) -> Vec<Finding> {
    let mut findings = Vec::new();
    if health.healthy {
        findings.push(Finding::new("cluster", format!("{} brokers, healthy", view.brokers.len())));
    }
    for reason in health.reasons {
        let advice = "run ottla cluster health for details";
        findings.push(Finding::new("cluster", reason).with_advice(Level::Problem, advice));
    }
    for warning in health.warnings {
        let advice = "fix this before it causes an outage";
        findings.push(Finding::new("cluster", warning).with_advice(Level::Note, advice));
    }
    findings
}

/// Returns findings for recent events that are worth noting but raise no alert.
async fn check_events(client: &Client) -> Vec<Finding> {
    let since_ms = Timestamp::now().as_millisecond() - EVENT_WINDOW_MS;
    let events = match client.events(since_ms, EVENTS_MAX).await {
        Ok(events) => events,
        Err(error) => return vec![Finding::not_checked("events", error.into())],
    };
    let last =
        |kind: &str| events.iter().rfind(|event| event.kind == kind).map(|event| &event.text);
    let slow = last("slow-requests").map(|text| {
        let advice = "the node logs show what each slow request waited for";
        Finding::new("slow requests", text).with_advice(Level::Note, advice)
    });
    let traces = last("traces-dropped").map(|text| {
        let advice = "set an address that every broker can reach: ottla config set trace-url URL";
        Finding::new("traces", text).with_advice(Level::Note, advice)
    });
    slow.into_iter().chain(traces).collect()
}

fn check_versions(view: &ClusterView) -> Finding {
    let mut versions: Vec<&str> =
        view.brokers.iter().filter_map(|broker| broker.version.as_deref()).collect();
    versions.sort_unstable();
    versions.dedup();
    let finding = Finding::new("versions", versions.join(", "));
    if versions.len() > 1 {
        return finding.with_advice(
            Level::Note,
            "upgrade the remaining brokers, then run ottla cluster finalize",
        );
    }
    let level = view.brokers.iter().filter_map(|broker| broker.feature_level).min();
    if level.is_some_and(|level| level > view.feature_level) {
        return finding
            .with_advice(Level::Note, "the upgrade is not finalized: run ottla cluster finalize");
    }
    finding
}

/// Checks each live broker for clock skew, and reports the certificate that expires first.
async fn check_handshakes(view: &ClusterView, client: &Client) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut earliest_expiry = None;
    for broker in view.brokers.iter().filter(|broker| broker.alive) {
        // Pin the client to this broker, so that no other broker responds in its place.
        let client = client.at_broker(&broker.http, CONNECT_TIMEOUT);
        let handshake = match client.handshake(&broker.http).await {
            Ok(handshake) => handshake,
            Err(error) => {
                let found = format!("not checked for broker {}: {error}", broker.id);
                let advice = "the broker must be reachable at its advertised address";
                findings.push(Finding::new("clock", found).with_advice(Level::Unknown, advice));
                continue;
            }
        };
        let now = Timestamp::now().as_second();
        let certificate = handshake.certificate.and_then(|der| certificate::read(&der).ok());
        let expiry =
            certificate.map(|certificate| ((certificate.expires - now) / 86_400, broker.id));
        earliest_expiry = earliest_expiry.into_iter().chain(expiry).min();
        let broker_time = handshake.date.and_then(|date| rfc2822::parse(&date).ok());
        let skew =
            broker_time.map_or(0, |broker_time| (broker_time.timestamp().as_second() - now).abs());
        if skew > CLOCK_SKEW_SECS_MAX {
            let found = format!(
                "the clock of broker {} differs from this machine's by {skew} s",
                broker.id
            );
            let advice =
                "run chrony or systemd-timesyncd: retention and timestamps depend on the clock";
            findings.push(Finding::new("clock", found).with_advice(Level::Problem, advice));
        }
    }
    if findings.is_empty() {
        let found = format!(
            "the clocks of all live brokers agree with this machine's, within {CLOCK_SKEW_SECS_MAX} s"
        );
        findings.push(Finding::new("clock", found));
    }
    if let Some((days, broker)) = earliest_expiry {
        let chain = check_chains(client, days).await;
        findings.push(chain.unwrap_or_else(|| check_validity(days, broker)));
    }
    findings
}

/// Reports the certificate or CA that expires first, if it has fewer days left than the
/// certificates that the handshakes showed.
async fn check_chains(client: &Client, handshake_days: i64) -> Option<Finding> {
    let brokers = security::broker_certificates(client).await.ok()?;
    let earliest = brokers.iter().filter_map(|it| Some((it.broker, it.expiries.first()?)));
    let (broker, expiry) = earliest.min_by_key(|(_, expiry)| expiry.expires)?;
    if expiry.days() >= handshake_days {
        return None;
    }
    let finding = Finding::new("certificates", format!("broker {broker}: {}", expiry.describe()));
    Some(if expiry.is_due() { finding.with_advice(Level::Note, &expiry.remedy) } else { finding })
}

fn check_validity(days: i64, broker: u64) -> Finding {
    let found = format!("the certificate of broker {broker} is valid for {days} more days");
    let finding = Finding::new("certificates", found);
    if days >= CERTIFICATE_DAYS_MIN {
        return finding;
    }
    finding.with_advice(
        Level::Note,
        "create a new certificate with ottla security issue; the node loads it without a restart",
    )
}

fn format_findings(findings: &[Finding]) -> String {
    let mut table = Table::new(["STATUS", "CHECK", "RESULT"]);
    let mut advice = Vec::new();
    for finding in findings {
        let status = match finding.level {
            Level::Ok => "ok",
            Level::Note => "note",
            Level::Unknown => "UNKNOWN",
            Level::Problem => "PROBLEM",
        };
        table.row([status.to_owned(), finding.what.to_owned(), finding.found.clone()]);
        advice.extend(finding.advice.as_ref().map(|advice| format!("{}: {advice}", finding.what)));
    }
    advice.dedup();
    if advice.is_empty() {
        return table.render();
    }
    format!("{}\n\n{}", table.render(), advice.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_expires_soon_is_flagged() {
        assert_eq!(check_validity(30, 1).level, Level::Ok);
        assert_eq!(check_validity(29, 1).level, Level::Note);
    }

    #[test]
    fn the_nearest_existing_ancestor_directory_is_checked() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(nearest_existing_dir(&dir.path().join("not/there")), dir.path());
        assert!(flush_latency(dir.path()).unwrap() > Duration::ZERO);
    }
}
