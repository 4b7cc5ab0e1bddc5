//! `ottla doctor`: checks this machine and a running cluster for problems, and suggests a fix for each one.

use super::{bundle, kernel};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::output::Output;
use crate::cli::size::Size;
use crate::cli::table::Table;
use clap::Args;
use client::Client;
use jiff::Timestamp;
use jiff::fmt::rfc2822;
use protocol::api::ClusterView;
use rustix::fs::{StatFs, statfs};
use rustix::process::{Resource, getrlimit};
use serde::Serialize;
use server::security::certificate;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The recommended minimum limit on open files. Each partition needs at least one file descriptor.
const OPEN_FILES_WANTED: u64 = 65_536;
/// The recommended minimum of free disk space, in bytes.
const FREE_BYTES_WANTED: u64 = 10 << 30;
/// The free memory below which a node with default settings risks being killed by the kernel, in bytes.
const MEMORY_WANTED: u64 = 1 << 30;
/// The recommended maximum time to flush 4 KiB. Every acknowledgement waits for a flush.
const FLUSH_WANTED: Duration = Duration::from_millis(20);
/// The number of flushes to measure. The median is reported.
const FLUSHES: usize = 15;
/// The timeout for connecting to an advertised address.
const CONNECT_PATIENCE: Duration = Duration::from_secs(3);
/// The tolerated clock skew, in seconds. Brokers report their time in whole seconds.
const CLOCKS_APART_MAX: i64 = 2;
/// How far back events are examined, in milliseconds.
const RECENT_MS: i64 = 10 * 60 * 1000;
/// The maximum number of events to examine.
const EVENTS_MAX: usize = 10_000;
/// The remaining validity, in days, below which a certificate should be renewed.
const CERTIFICATE_DAYS_WANTED: i64 = 30;

/// The file systems that are unsuitable for a data directory: the `statfs` magic number, the name and the reason.
const UNFIT: &[(i64, &str, &str)] = &[
    (0x0102_1994, "tmpfs", "tmpfs is held in memory, so all data is lost on reboot"),
    (0x6969, "nfs", "flushed data may still be lost if the network fails"),
    (0xFF53_4D42, "cifs", "flushed data may still be lost if the network fails"),
    (0x6573_5546, "fuse", "a FUSE file system may report a flush that it has not done"),
    (0x794C_7630, "overlayfs", "the data is deleted with the container: use a volume"),
];

/// Flags of `ottla doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// The existing or planned data directory of a node on this machine
    #[arg(long, value_name = "DIR", default_value = "ottla-data")]
    data: PathBuf,
    /// Also write the findings and each broker's state and metrics to a new JSON file, without records or secrets
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Ok,
    Note,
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
    fn new(what: &'static str, found: impl Into<String>) -> Self {
        Self { what, level: Level::Ok, found: found.into(), advice: None }
    }

    /// Sets the severity and the suggested fix.
    fn worth(mut self, level: Level, advice: impl Into<String>) -> Self {
        (self.level, self.advice) = (level, Some(advice.into()));
        self
    }
}

/// Runs `ottla doctor`.
pub(crate) async fn run(
    args: &DoctorArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let dir = existing(&args.data);
    let mut findings = vec![kernel(), open_files(), memory()];
    findings.extend(disk(&dir));
    findings.extend(cluster(client).await);
    if let Some(path) = &args.bundle {
        let writing = bundle::write(path, serde_json::json!(findings), client);
        let written = output.waiting("querying the brokers", writing).await;
        written
            .map_err(|error| Failure::new(Exit::Failed, format!("{}: {error}", path.display())))?;
        output.note(format!("wrote {}; it does not include the node logs", path.display()));
    }
    output.result(&findings, |findings| text(findings))?;
    let is_well = findings.iter().all(|finding| finding.level != Level::Problem);
    Ok(if is_well { Exit::Done } else { Exit::Unhealthy })
}

/// Returns `dir` or its nearest existing ancestor.
fn existing(dir: &Path) -> PathBuf {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("/")).to_owned()
}

fn kernel() -> Finding {
    let Some(release) = kernel::release() else { return Finding::new("kernel", "unknown") };
    let finding = Finding::new("kernel", format!("Linux {release}"));
    match kernel::problem(&release) {
        Some(problem) => finding.worth(Level::Problem, problem),
        None => finding,
    }
}

fn open_files() -> Finding {
    // A node raises its soft limit to the hard limit at startup.
    let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    if limit == u64::MAX {
        return Finding::new("open files", "no limit");
    }
    let finding = Finding::new("open files", format!("the hard limit is {limit}"));
    if limit >= OPEN_FILES_WANTED {
        return finding;
    }
    let advice = "each partition needs at least one open file: raise the hard limit (ulimit -Hn, or LimitNOFILE= in a systemd unit)";
    finding.worth(Level::Note, advice)
}

fn memory() -> Finding {
    let of_machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| available(&text));
    let Some(free) = of_machine.into_iter().chain(left_in_cgroup()).min() else {
        return Finding::new("memory", "unknown");
    };
    let finding = Finding::new("memory", format!("{} free", Size(free)));
    if free >= MEMORY_WANTED {
        return finding;
    }
    finding.worth(
        Level::Note,
        "lower --tail-cache-bytes and the request limits (see ottla server --help)",
    )
}

/// Returns the memory left under the limit of this process's control group (cgroups(7), version 2), if it has a limit.
fn left_in_cgroup() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let path = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let bytes = |file: &str| -> Option<u64> {
        let text = fs::read_to_string(Path::new("/sys/fs/cgroup").join(path).join(file)).ok()?;
        text.trim().parse().ok()
    };
    Some(bytes("memory.max")?.saturating_sub(bytes("memory.current")?))
}

/// Parses `MemAvailable` from the contents of `/proc/meminfo`, and returns it in bytes.
fn available(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find(|line| line.starts_with("MemAvailable:"))?;
    let kilobytes: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kilobytes << 10)
}

fn disk(dir: &Path) -> Vec<Finding> {
    let shown = dir.display();
    let mut findings = Vec::new();
    match statfs(dir) {
        Ok(stat) => findings.extend([file_system(&stat), space(&stat)]),
        Err(error) => findings.push(
            Finding::new("disk", format!("{shown}: {error}"))
                .worth(Level::Problem, "specify another directory with --data"),
        ),
    }
    findings.push(match flush(dir) {
        Ok(took) => {
            let millis = took.as_secs_f64() * 1e3;
            let finding = Finding::new("flush", format!("{shown} flushes 4 KiB in {millis:.1} ms"));
            if took <= FLUSH_WANTED {
                finding
            } else {
                finding.worth(
                    Level::Note,
                    "every acknowledgement waits for a flush: use a faster disk",
                )
            }
        }
        Err(error) => Finding::new("flush", format!("{shown}: {error}"))
            .worth(Level::Problem, "the user that runs the node must own the data directory"),
    });
    findings
}

fn file_system(stat: &StatFs) -> Finding {
    match UNFIT.iter().find(|(number, ..)| *number == stat.f_type) {
        Some((_, name, why)) => Finding::new("file system", *name).worth(Level::Note, *why),
        None => Finding::new("file system", "no known durability problems"),
    }
}

fn space(stat: &StatFs) -> Finding {
    let free = stat.f_bavail.saturating_mul(u64::try_from(stat.f_bsize).unwrap_or(0));
    let finding = Finding::new("space", format!("{} free", Size(free)));
    if free >= FREE_BYTES_WANTED {
        return finding;
    }
    finding
        .worth(Level::Note, "set retention.bytes or retention.ms on topics, or use a larger disk")
}

/// Returns the median time to flush a 4 KiB write in `dir`.
fn flush(dir: &Path) -> io::Result<Duration> {
    let mut file = tempfile::tempfile_in(dir)?;
    let mut took = Vec::new();
    for _ in 0..FLUSHES {
        file.write_all(&[1; 4096])?;
        let began = Instant::now();
        file.sync_data()?;
        took.push(began.elapsed());
    }
    took.sort_unstable();
    Ok(took.get(FLUSHES / 2).copied().unwrap_or_default())
}

async fn cluster(client: &Client) -> Vec<Finding> {
    let (view, health) = match futures::future::join(client.cluster(), client.health()).await {
        (Ok(view), Ok(health)) => (view, health),
        (Err(error), _) | (_, Err(error)) => {
            let found = format!("not checked: {error}");
            return vec![Finding::new("cluster", found)];
        }
    };
    let mut findings = Vec::new();
    if health.healthy {
        findings.push(Finding::new("cluster", format!("{} brokers, healthy", view.brokers.len())));
    }
    for reason in health.reasons {
        let advice = "run ottla cluster health for details";
        findings.push(Finding::new("cluster", reason).worth(Level::Problem, advice));
    }
    for warning in health.warnings {
        let advice = "fix this before it causes an outage";
        findings.push(Finding::new("cluster", warning).worth(Level::Note, advice));
    }
    findings.push(versions(&view));
    findings.extend(troubles(client).await);
    findings.extend(addresses(&view).await);
    findings.extend(handshakes(&view, client).await);
    findings
}

/// Returns findings for recent events that are worth noting but raise no alert.
async fn troubles(client: &Client) -> Vec<Finding> {
    let since_ms = Timestamp::now().as_millisecond() - RECENT_MS;
    let Ok(events) = client.events(since_ms, EVENTS_MAX).await else { return Vec::new() };
    let last = |kind: &str| events.iter().rfind(|event| event.kind == kind).map(|it| &it.text);
    let slow = last("slow-requests").map(|text| {
        let advice = "the node logs show what each slow request waited for";
        Finding::new("slow requests", text).worth(Level::Note, advice)
    });
    let traces = last("traces-dropped").map(|text| {
        let advice = "set an address that every broker can reach: ottla config set trace-url URL";
        Finding::new("traces", text).worth(Level::Note, advice)
    });
    slow.into_iter().chain(traces).collect()
}

fn versions(view: &ClusterView) -> Finding {
    let mut versions: Vec<&str> =
        view.brokers.iter().filter_map(|broker| broker.version.as_deref()).collect();
    versions.sort_unstable();
    versions.dedup();
    let finding = Finding::new("versions", versions.join(", "));
    if versions.len() > 1 {
        return finding
            .worth(Level::Note, "upgrade the remaining brokers, then run ottla cluster finalize");
    }
    let level = view.brokers.iter().filter_map(|broker| broker.feature_level).min();
    if level.is_some_and(|level| level > view.feature_level) {
        return finding
            .worth(Level::Note, "the upgrade is not finalized: run ottla cluster finalize");
    }
    finding
}

/// Checks that this machine can connect to every address that the live brokers advertise to clients.
async fn addresses(view: &ClusterView) -> Vec<Finding> {
    let mut findings = Vec::new();
    for broker in view.brokers.iter().filter(|broker| broker.alive) {
        let given = [("http", &broker.http)].into_iter();
        let given = given.chain(broker.kafka.values().map(|address| ("kafka", address)));
        for (kind, address) in given {
            let why = match timeout(CONNECT_PATIENCE, TcpStream::connect(address.as_str())).await {
                Ok(Ok(_)) => continue,
                Ok(Err(error)) => error.to_string(),
                Err(_elapsed) => "timed out".to_owned(),
            };
            let found = format!("broker {} advertises {address}: {why}", broker.id);
            let advice = format!(
                "start the broker with --advertise-{kind} HOST:PORT, using an address that clients can reach"
            );
            findings.push(Finding::new("addresses", found).worth(Level::Problem, advice));
        }
    }
    if findings.is_empty() {
        findings.push(Finding::new(
            "addresses",
            "all advertised addresses are reachable from this machine",
        ));
    }
    findings
}

/// Checks each live broker for clock skew, and reports the certificate that expires first.
async fn handshakes(view: &ClusterView, client: &Client) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut first_to_end = None;
    for broker in view.brokers.iter().filter(|broker| broker.alive) {
        let Ok(shown) = client.handshake(&broker.http).await else { continue };
        let now = Timestamp::now().as_second();
        let certificate = shown.certificate.and_then(|der| certificate::read(&der).ok());
        let end = certificate.map(|certificate| ((certificate.expires - now) / 86_400, broker.id));
        first_to_end = first_to_end.into_iter().chain(end).min();
        let there = shown.date.and_then(|date| rfc2822::parse(&date).ok());
        let apart = there.map_or(0, |there| (there.timestamp().as_second() - now).abs());
        if apart > CLOCKS_APART_MAX {
            let found = format!(
                "the clock of broker {} differs from this machine's by {apart} s",
                broker.id
            );
            let advice =
                "run chrony or systemd-timesyncd: retention and timestamps depend on the clock";
            findings.push(Finding::new("clock", found).worth(Level::Problem, advice));
        }
    }
    if findings.is_empty() {
        let found = format!(
            "the clocks of all brokers agree with this machine's, within {CLOCKS_APART_MAX} s"
        );
        findings.push(Finding::new("clock", found));
    }
    findings.extend(first_to_end.map(|(days, broker)| validity(days, broker)));
    findings
}

fn validity(days: i64, broker: u64) -> Finding {
    let found = format!("the certificate of broker {broker} is valid for {days} more days");
    let finding = Finding::new("certificates", found);
    if days >= CERTIFICATE_DAYS_WANTED {
        return finding;
    }
    finding.worth(
        Level::Note,
        "create a new certificate with ottla security issue; the node loads it without a restart",
    )
}

fn text(findings: &[Finding]) -> String {
    let mut table = Table::new(["STATUS", "CHECK", "RESULT"]);
    let mut advice = Vec::new();
    for finding in findings {
        let sign = match finding.level {
            Level::Ok => "ok",
            Level::Note => "note",
            Level::Problem => "PROBLEM",
        };
        table.row([sign.to_owned(), finding.what.to_owned(), finding.found.clone()]);
        advice.extend(finding.advice.as_ref().map(|advice| format!("{}: {advice}", finding.what)));
    }
    advice.dedup();
    if advice.is_empty() {
        return table.lines();
    }
    format!("{}\n\n{}", table.lines(), advice.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_memory_is_in_bytes() {
        assert_eq!(available("MemTotal: 9 kB\nMemAvailable:   12 kB\n"), Some(12 << 10));
        assert_eq!(available("MemTotal: 9 kB"), None);
    }

    #[test]
    fn a_certificate_that_expires_soon_is_flagged() {
        assert_eq!(validity(30, 1).level, Level::Ok);
        assert_eq!(validity(29, 1).level, Level::Note);
    }

    #[test]
    fn the_nearest_existing_ancestor_directory_is_checked() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(existing(&dir.path().join("not/there")), dir.path());
        assert!(flush(dir.path()).unwrap() > Duration::ZERO);
    }
}
