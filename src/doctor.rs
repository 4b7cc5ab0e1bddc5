//! `ottla doctor`: what would go wrong on this machine, and what is wrong with a cluster that runs. Each finding says what to
//! do about it.

use super::exit::Exit;
use super::failure::Failure;
use super::output::Output;
use super::size::Size;
use super::table::Table;
use super::{bundle, kernel};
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

/// Open files below which a node holds few partitions: each has one at least.
const OPEN_FILES_WANTED: u64 = 65_536;
/// Free bytes below which a disk is soon full.
const FREE_BYTES_WANTED: u64 = 10 << 30;
/// Free memory below which a node with its default settings may be killed by the system.
const MEMORY_WANTED: u64 = 1 << 30;
/// How long a disk may take to keep 4 KiB: each acknowledgement waits for that.
const FLUSH_WANTED: Duration = Duration::from_millis(20);
/// Flushes that are measured; the middle one counts.
const FLUSHES: usize = 15;
/// How long an address may take to be reached.
const CONNECT_PATIENCE: Duration = Duration::from_secs(3);
/// Clocks may differ so much: what is told has whole seconds.
const CLOCKS_APART_MAX: i64 = 2;
/// How far back events are looked at.
const RECENT_MS: i64 = 10 * 60 * 1000;
/// Events that are looked at.
const EVENTS_MAX: usize = 10_000;
/// A certificate that ends sooner is to be replaced.
const CERTIFICATE_DAYS_WANTED: i64 = 30;

/// File systems that are no place for a log, by the number that the kernel gives them, and why.
const UNFIT: &[(i64, &str, &str)] = &[
    (0x0102_1994, "tmpfs", "it is memory: everything is lost when the machine restarts"),
    (0x6969, "nfs", "what is flushed may still be lost with the network"),
    (0xFF53_4D42, "cifs", "what is flushed may still be lost with the network"),
    (0x6573_5546, "fuse", "a FUSE file system may report a flush that it has not done"),
    (0x794C_7630, "overlayfs", "it goes with its container: use a volume"),
];

/// Flags of `ottla doctor`.
#[derive(Debug, Args)]
pub(super) struct DoctorArgs {
    /// The data directory that a node on this machine has, or will have
    #[arg(long, value_name = "DIR", default_value = "ottla-data")]
    data: PathBuf,
    /// Also write the findings, and each broker's state and metrics, to a new JSON file; it has no records and no secrets
    #[arg(long, value_name = "FILE")]
    bundle: Option<PathBuf>,
}

/// How bad a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Ok,
    Note,
    Problem,
}

/// One thing that was looked at.
#[derive(Debug, Serialize)]
struct Finding {
    /// What was looked at.
    what: &'static str,
    level: Level,
    found: String,
    /// What to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
}

impl Finding {
    fn new(what: &'static str, found: impl Into<String>) -> Self {
        Self { what, level: Level::Ok, found: found.into(), advice: None }
    }

    /// If something is to be done about it.
    fn worth(mut self, level: Level, advice: impl Into<String>) -> Self {
        (self.level, self.advice) = (level, Some(advice.into()));
        self
    }
}

/// Runs `ottla doctor`.
pub(super) async fn run(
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
        let written = output.waiting("asking the brokers", writing).await;
        written
            .map_err(|error| Failure::new(Exit::Failed, format!("{}: {error}", path.display())))?;
        output.note(format!("wrote {}; the logs of the nodes are not in it", path.display()));
    }
    output.result(&findings, |findings| text(findings))?;
    let is_well = findings.iter().all(|finding| finding.level != Level::Problem);
    Ok(if is_well { Exit::Done } else { Exit::Unhealthy })
}

/// The directory, or the nearest one above it that is there.
fn existing(dir: &Path) -> PathBuf {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("/")).to_owned()
}

fn kernel() -> Finding {
    let Some(release) = kernel::release() else { return Finding::new("kernel", "not known") };
    let finding = Finding::new("kernel", format!("Linux {release}"));
    match kernel::problem(&release) {
        Some(problem) => finding.worth(Level::Problem, problem),
        None => finding,
    }
}

fn open_files() -> Finding {
    // A node raises its own limit as far as it may.
    let limit = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    if limit == u64::MAX {
        return Finding::new("open files", "no limit");
    }
    let finding = Finding::new("open files", format!("a process may open {limit}"));
    if limit >= OPEN_FILES_WANTED {
        return finding;
    }
    let advice = "each partition takes one at least: raise the hard limit (ulimit -Hn, or LimitNOFILE= of a systemd unit)";
    finding.worth(Level::Note, advice)
}

fn memory() -> Finding {
    let of_machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| available(&text));
    let Some(free) = of_machine.into_iter().chain(left_in_cgroup()).min() else {
        return Finding::new("memory", "not known");
    };
    let finding = Finding::new("memory", format!("{} are free", Size(free)));
    if free >= MEMORY_WANTED {
        return finding;
    }
    finding.worth(
        Level::Note,
        "lower --tail-cache-bytes and the limits of requests (ottla server --help)",
    )
}

/// What the control group of this process may still take (cgroups(7), version 2), if that is limited.
fn left_in_cgroup() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let path = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let bytes = |file: &str| -> Option<u64> {
        let text = fs::read_to_string(Path::new("/sys/fs/cgroup").join(path).join(file)).ok()?;
        text.trim().parse().ok()
    };
    Some(bytes("memory.max")?.saturating_sub(bytes("memory.current")?))
}

/// The line of free memory, in bytes.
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
                .worth(Level::Problem, "name another directory with --data"),
        ),
    }
    findings.push(match flush(dir) {
        Ok(took) => {
            let millis = took.as_secs_f64() * 1e3;
            let finding = Finding::new("flush", format!("{shown} keeps 4 KiB in {millis:.1} ms"));
            if took <= FLUSH_WANTED {
                finding
            } else {
                finding.worth(Level::Note, "each acknowledgement waits for that: use a faster disk")
            }
        }
        Err(error) => Finding::new("flush", format!("{shown}: {error}"))
            .worth(Level::Problem, "the user of the node has to own its data directory"),
    });
    findings
}

fn file_system(stat: &StatFs) -> Finding {
    match UNFIT.iter().find(|(number, ..)| *number == stat.f_type) {
        Some((_, name, why)) => Finding::new("file system", *name).worth(Level::Note, *why),
        None => Finding::new("file system", "of a kind that keeps what is flushed"),
    }
}

fn space(stat: &StatFs) -> Finding {
    let free = stat.f_bavail.saturating_mul(u64::try_from(stat.f_bsize).unwrap_or(0));
    let finding = Finding::new("space", format!("{} are free", Size(free)));
    if free >= FREE_BYTES_WANTED {
        return finding;
    }
    finding
        .worth(Level::Note, "set retention.bytes or retention.ms on topics, or use a larger disk")
}

/// How long the disk takes to keep a little, in the middle of some tries.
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
            let found = format!("none was looked at: {error}");
            return vec![Finding::new("cluster", found)];
        }
    };
    let mut findings = Vec::new();
    if health.healthy {
        findings.push(Finding::new("cluster", format!("{} brokers, healthy", view.brokers.len())));
    }
    for reason in health.reasons {
        let advice = "ottla cluster health says which ones";
        findings.push(Finding::new("cluster", reason).worth(Level::Problem, advice));
    }
    for warning in health.warnings {
        let advice = "see to it before it stops something";
        findings.push(Finding::new("cluster", warning).worth(Level::Note, advice));
    }
    findings.push(versions(&view));
    findings.extend(troubles(client).await);
    findings.extend(addresses(&view).await);
    findings.extend(handshakes(&view, client).await);
    findings
}

/// What brokers have told of lately that needs no alert.
async fn troubles(client: &Client) -> Vec<Finding> {
    let since_ms = Timestamp::now().as_millisecond() - RECENT_MS;
    let Ok(events) = client.events(since_ms, EVENTS_MAX).await else { return Vec::new() };
    let last = |kind: &str| events.iter().rfind(|event| event.kind == kind).map(|it| &it.text);
    let slow = last("slow-requests").map(|text| {
        let advice = "the logs of the nodes say of each slow request what it waited for";
        Finding::new("slow requests", text).worth(Level::Note, advice)
    });
    let traces = last("traces-dropped").map(|text| {
        let advice = "name an address that each broker reaches: ottla config set trace-url URL";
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
        return finding.worth(Level::Note, "upgrade the others too, then: ottla cluster finalize");
    }
    let level = view.brokers.iter().filter_map(|broker| broker.feature_level).min();
    if level.is_some_and(|level| level > view.feature_level) {
        return finding.worth(Level::Note, "the upgrade has not ended: ottla cluster finalize");
    }
    finding
}

/// The addresses that brokers give to clients, if this machine does not reach them.
async fn addresses(view: &ClusterView) -> Vec<Finding> {
    let mut findings = Vec::new();
    for broker in view.brokers.iter().filter(|broker| broker.alive) {
        let given = [("http", &broker.http)].into_iter();
        let given = given.chain(broker.kafka.values().map(|address| ("kafka", address)));
        for (kind, address) in given {
            let why = match timeout(CONNECT_PATIENCE, TcpStream::connect(address.as_str())).await {
                Ok(Ok(_)) => continue,
                Ok(Err(error)) => error.to_string(),
                Err(_elapsed) => "no answer".to_owned(),
            };
            let found = format!("broker {} sends clients to {address}: {why}", broker.id);
            let advice = format!("start it with --advertise-{kind} HOST:PORT, as clients reach it");
            findings.push(Finding::new("addresses", found).worth(Level::Problem, advice));
        }
    }
    if findings.is_empty() {
        findings
            .push(Finding::new("addresses", "this machine reaches all that clients are sent to"));
    }
    findings
}

/// The brokers whose clocks are not as this machine's, and the certificate that ends first.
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
            let found =
                format!("the clock of broker {} is {apart} s from this machine's", broker.id);
            let advice =
                "run chrony or systemd-timesyncd: retention and timestamps follow the clock";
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
        "ottla security issue makes a new one, which the node takes while it runs",
    )
}

fn text(findings: &[Finding]) -> String {
    let mut table = Table::new(["", "LOOKED AT", "FOUND"]);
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
    fn a_certificate_that_ends_soon_is_to_be_replaced() {
        assert_eq!(validity(30, 1).level, Level::Ok);
        assert_eq!(validity(29, 1).level, Level::Note);
    }

    #[test]
    fn the_nearest_directory_is_looked_at() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(existing(&dir.path().join("not/there")), dir.path());
        assert!(flush(dir.path()).unwrap() > Duration::ZERO);
    }
}
