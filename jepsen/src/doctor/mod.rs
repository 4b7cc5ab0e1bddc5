//! Probes which environments and faults this machine supports, and reports what is missing.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use crate::environment::{
    Host, Injector, Janitor, Kind, Namespace, SyscallFault, Volume, address_of, tool,
};
use crate::timeouts::ScaledDeadline;

/// The size of the probe volume.
const PROBE_VOLUME_BYTES: u64 = 16 << 20;
/// How long to wait for an injected failure in a process that syncs in a loop.
const INJECTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The data that is written and flushed to the probe volume.
const FLUSHED: &[u8] = b"flushed";
/// The number of probe namespaces that this process has created, used to make their names unique.
static PROBE_COUNT: AtomicU32 = AtomicU32::new(0);

/// A prerequisite of a fault or an environment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Prerequisite {
    /// A network namespace with a TUN device.
    Packets,
    /// A loop-mounted file system that supports simulated power cuts.
    Volumes,
    /// `strace`, with permission to attach to a process and inject faults.
    Tampering,
    /// A library that shifts a process's clock.
    Clock,
    /// At least five nodes.
    FiveNodes,
    /// The storage engine `segment`.
    Segments,
    /// The workload `group`.
    Groups,
    /// A secured cluster, whose clients authenticate.
    Closed,
    /// An unsecured cluster, whose nodes use a shared secret instead of certificates.
    Open,
    /// A cluster with tiered storage.
    Tiering,
}

impl Prerequisite {
    /// Returns a human-readable description.
    pub fn name(self) -> &'static str {
        match self {
            Self::Packets => "network namespaces with TUN devices",
            Self::Volumes => "loop-mounted file systems",
            Self::Tampering => "strace attached to a process",
            Self::Clock => "libfaketime",
            Self::FiveNodes => "five nodes",
            Self::Segments => "the storage engine `segment`",
            Self::Groups => "the workload `group`",
            Self::Closed => "a cluster with --secure",
            Self::Open => "a cluster without --secure",
            Self::Tiering => "a cluster with --tier-location",
        }
    }

    /// Returns whether this is a capability of the machine, as opposed to a setting of the run.
    pub fn is_machine_capability(self) -> bool {
        match self {
            Self::Packets | Self::Volumes | Self::Tampering | Self::Clock => true,
            Self::FiveNodes
            | Self::Segments
            | Self::Groups
            | Self::Closed
            | Self::Open
            | Self::Tiering => false,
        }
    }
}

/// The result of probing one prerequisite.
#[derive(Debug)]
pub struct Finding {
    /// The prerequisite that was probed.
    pub need: Prerequisite,
    /// The reason why it is unavailable, or `None` if it is available.
    pub missing: Option<String>,
}

/// The capabilities of this machine.
#[derive(Debug)]
pub struct Findings {
    /// One result for each prerequisite that depends on the machine.
    pub all: Vec<Finding>,
}

impl Findings {
    /// Probes all capabilities, and releases the resources used for it.
    pub async fn gather(janitor_program: &Path, dir: &Path) -> io::Result<Self> {
        let janitor = Arc::new(Janitor::start(janitor_program)?);
        fs::create_dir_all(dir)?;
        let tampering = probe_strace(dir, &janitor).await;
        let all = [
            (Prerequisite::Packets, probe_namespaces(&janitor)),
            (Prerequisite::Volumes, probe_volume(dir, &janitor)),
            (Prerequisite::Tampering, tampering),
            (Prerequisite::Clock, faketime().map(drop)),
        ];
        janitor.finish()?;
        let finding = |(need, result): (Prerequisite, io::Result<()>)| {
            let missing = result.err().map(|error| error.to_string());
            Finding { need, missing }
        };
        Ok(Self { all: all.into_iter().map(finding).collect() })
    }

    /// Returns why `need` is unavailable, or `None` if it is available.
    pub fn missing(&self, need: Prerequisite) -> Option<&str> {
        let finding = self.all.iter().find(|finding| finding.need == need)?;
        finding.missing.as_deref()
    }

    /// Returns the most capable environment that this machine supports.
    pub fn best(&self) -> Kind {
        let is_missing = |need| self.missing(need).is_some();
        if is_missing(Prerequisite::Packets) || is_missing(Prerequisite::Volumes) {
            Kind::Loopback
        } else {
            Kind::Namespaces
        }
    }
}

fn probe_namespaces(janitor: &Janitor) -> io::Result<()> {
    let number = PROBE_COUNT.fetch_add(1, Ordering::Relaxed);
    let name = format!("jepsen-{}-trial{number}", std::process::id());
    let created = Namespace::create(&name, &[address_of(Host::Admin)], janitor);
    drop(created?);
    tool::run("ip", &["netns", "delete", &name])?;
    Ok(())
}

fn probe_volume(dir: &Path, janitor: &Janitor) -> io::Result<()> {
    let volume = Volume::create(dir, "trial", PROBE_VOLUME_BYTES, janitor)?;
    let flushed = volume.path().join("flushed");
    let mut file = File::create(&flushed)?;
    file.write_all(FLUSHED)?;
    file.sync_all()?;
    File::open(volume.path())?.sync_all()?;
    drop(file);
    volume.cut_power()?;
    let lost = volume.recover()?;
    let surviving = fs::read(&flushed)?;
    if lost == 0 || surviving != FLUSHED {
        return Err(io::Error::other(format!(
            "a power cut lost {lost} unflushed bytes and kept {} of {} flushed bytes",
            surviving.len(),
            FLUSHED.len()
        )));
    }
    Ok(())
}

async fn probe_strace(dir: &Path, janitor: &Arc<Janitor>) -> io::Result<()> {
    if tool::find("strace").is_none() {
        return Err(io::Error::other("strace is not installed"));
    }
    let script = "while true; do sync -f . ; done";
    let mut child = Command::new("sh")
        .args(["-c", script])
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    let output = dir.join("trial.strace");
    let probe = async {
        let tampering = SyscallFault::SyncFails;
        let injector = Injector::attach(
            child.id(),
            tampering,
            Vec::new(),
            output.clone(),
            Arc::clone(janitor),
        );
        let injector = injector.await?;
        let mut deadline = ScaledDeadline::after(INJECTION_TIMEOUT);
        let injected = deadline.until(async || match injector.injected_count() {
            0 => Err(String::new()),
            _ => Ok(()),
        });
        injected.await.ok();
        match injector.detach().await? {
            0 => Err(io::Error::other("strace attached, but no system call failed")),
            _ => Ok(()),
        }
    };
    let result = probe.await;
    child.kill()?;
    child.wait()?;
    drop(fs::remove_file(output));
    result
}

/// Searches the usual library directories for libfaketime, and returns its path.
pub fn faketime() -> io::Result<PathBuf> {
    const LIBRARY_DIRS: &[&str] = &["/usr/lib", "/usr/lib64", "/usr/local/lib"];
    let library_in = |dir: &Path| dir.join("faketime/libfaketime.so.1");
    for root in LIBRARY_DIRS.iter().map(Path::new) {
        let children = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
        let mut candidates = children.filter(|path| path.is_dir()).chain([root.to_owned()]);
        if let Some(dir) = candidates.find(|dir| library_in(dir).is_file()) {
            return Ok(library_in(&dir));
        }
    }
    Err(io::Error::new(io::ErrorKind::NotFound, "libfaketime is not installed (package faketime)"))
}
