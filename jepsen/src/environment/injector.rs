//! Attaches `strace` to a running process to make its system calls fail, falsely succeed, or take longer.
//!
//! Attaching stops the process's threads for a few milliseconds, and all its system calls are slower while `strace` is
//! attached. That is a fault in itself, and is recorded as one.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::janitor::{Janitor, Made, began};
use crate::timeouts::Patience;

/// The timeout for attaching and for detaching.
const ATTACH_PATIENCE: Duration = Duration::from_secs(10);
/// The polling interval.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// The calls that make data durable.
const SYNCS: &str = "fsync,fdatasync,syncfs,sync_file_range";
/// The calls that allocate disk space. Only positional writes are included, because plain writes also go to sockets and
/// to the node's log output.
const WRITES: &str = "pwrite64,pwritev,pwritev2,fallocate,ftruncate";
/// The marker that strace appends to a call whose result it replaced.
const MARK: &str = "(INJECTED)";
/// The marker that strace appends to a call that it delayed.
const DELAYED_MARK: &str = "(DELAYED)";

/// The fault to inject into system calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tampering {
    /// Syncs fail with `EIO`.
    SyncFails,
    /// Syncs report success without doing anything.
    SyncLies,
    /// Syncs are delayed by this duration.
    SyncSlow(Duration),
    /// Writes to files fail with `ENOSPC`.
    NoSpace,
}

impl Tampering {
    fn expression(self) -> String {
        match self {
            Self::SyncFails => format!("inject={SYNCS}:error=EIO"),
            Self::SyncLies => format!("inject={SYNCS}:retval=0"),
            Self::SyncSlow(delay) => format!("inject={SYNCS}:delay_enter={}", delay.as_micros()),
            Self::NoSpace => format!("inject={WRITES}:error=ENOSPC"),
        }
    }

    fn calls(self) -> &'static str {
        match self {
            Self::NoSpace => WRITES,
            Self::SyncFails | Self::SyncLies | Self::SyncSlow(_) => SYNCS,
        }
    }
}

/// An attached `strace`.
#[derive(Debug)]
pub struct Injector {
    child: Child,
    made: Made,
    janitor: Arc<Janitor>,
    output: PathBuf,
    paths: Vec<PathBuf>,
}

impl Injector {
    /// Attaches to a process and waits until tracing has started. A non-empty `paths` limits injection to those files.
    pub async fn attach(
        process: u32,
        tampering: Tampering,
        paths: Vec<PathBuf>,
        output: PathBuf,
        janitor: Arc<Janitor>,
    ) -> io::Result<Self> {
        let mut command = Command::new("strace");
        command
            .args(["-f", "-qq", "-o"])
            .arg(&output)
            .args(["-e", &format!("trace={}", tampering.calls())])
            .args(["-e", &tampering.expression()])
            .args(["-p", &process.to_string()]);
        for path in &paths {
            command.arg("-P").arg(path);
        }
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .map_err(|error| io::Error::other(format!("strace: {error}")))?;
        let made = Made::Process(child.id(), began(child.id()).unwrap_or_default());
        janitor.made(made.clone())?;
        let mut injector = Self { child, made, janitor, output, paths };
        let mut patience = Patience::of(ATTACH_PATIENCE);
        while tracer(process) != Some(injector.child.id()) {
            if let Some(status) = injector.child.try_wait()? {
                return Err(io::Error::other(format!("strace of {process} exited with {status}")));
            }
            if patience.is_over() {
                return Err(io::Error::other(format!("strace did not attach to {process}")));
            }
            sleep(LOOK_AGAIN).await;
        }
        Ok(injector)
    }

    /// Returns the number of system calls affected so far.
    pub fn tampered(&self) -> u64 {
        let text = fs::read_to_string(&self.output).unwrap_or_default();
        let hits = text.lines().filter(|line| line.contains(MARK) || line.contains(DELAYED_MARK));
        u64::try_from(hits.count()).unwrap_or(u64::MAX)
    }

    /// Returns the files that injection is limited to.
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Detaches from the process and returns the number of system calls affected.
    pub async fn detach(mut self) -> io::Result<u64> {
        // strace may already have exited together with the traced process.
        kill_process(Pid::from_child(&self.child), Signal::INT).ok();
        let mut patience = Patience::of(ATTACH_PATIENCE);
        while self.child.try_wait()?.is_none() {
            if patience.is_over() {
                self.child.kill()?;
                self.child.wait()?;
                break;
            }
            sleep(LOOK_AGAIN).await;
        }
        self.janitor.gone(self.made.clone())?;
        Ok(self.tampered())
    }
}

/// Returns the id of the process that traces `process`, if any.
fn tracer(process: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("TracerPid:"))?;
    line.trim().parse().ok().filter(|tracer| *tracer != 0)
}
