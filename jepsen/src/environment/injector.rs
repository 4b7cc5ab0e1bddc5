//! Attaches `strace` to a running process to make its system calls fail, falsely succeed, or take
//! longer.
//!
//! Attaching stops the process's threads for a few milliseconds, and all its system calls are
//! slower while `strace` is attached. That is a fault in itself, and is recorded as one.

use std::fs;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::sleep;

use super::janitor::{Janitor, Resource, process_start_time};
use crate::timeouts::ScaledDeadline;

/// The timeout for attaching and for detaching.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The calls that make data durable.
const SYNC_CALLS: &str = "fsync,fdatasync,syncfs,sync_file_range";
/// The calls that allocate disk space. Only positional writes are included, because plain writes
/// also go to sockets and to the node's log output.
const WRITE_CALLS: &str = "pwrite64,pwritev,pwritev2,fallocate,ftruncate";
/// The marker that strace appends to a call whose result it replaced.
const INJECTED_MARK: &str = "(INJECTED)";
/// The marker that strace appends to a call that it delayed.
const DELAYED_MARK: &str = "(DELAYED)";

/// The fault to inject into system calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyscallFault {
    /// Syncs fail with `EIO`.
    SyncFails,
    /// Syncs report success without doing anything.
    SyncLies,
    /// Syncs are delayed by this duration.
    SyncSlow(Duration),
    /// Writes to files fail with `ENOSPC`.
    NoSpace,
}

impl SyscallFault {
    fn expression(self) -> String {
        match self {
            Self::SyncFails => format!("inject={SYNC_CALLS}:error=EIO"),
            Self::SyncLies => format!("inject={SYNC_CALLS}:retval=0"),
            Self::SyncSlow(delay) => {
                format!("inject={SYNC_CALLS}:delay_enter={}", delay.as_micros())
            }
            Self::NoSpace => format!("inject={WRITE_CALLS}:error=ENOSPC"),
        }
    }

    fn calls(self) -> &'static str {
        match self {
            Self::NoSpace => WRITE_CALLS,
            Self::SyncFails | Self::SyncLies | Self::SyncSlow(_) => SYNC_CALLS,
        }
    }
}

/// An attached `strace`.
#[derive(Debug)]
pub struct Injector {
    child: Child,
    resource: Resource,
    janitor: Arc<Janitor>,
    output: PathBuf,
    paths: Vec<PathBuf>,
}

impl Injector {
    /// Attaches to a process and waits until tracing has started. A non-empty `paths` limits
    /// injection to those files.
    pub async fn attach(
        pid: u32,
        fault: SyscallFault,
        paths: Vec<PathBuf>,
        output: PathBuf,
        janitor: Arc<Janitor>,
    ) -> io::Result<Self> {
        let mut command = Command::new("strace");
        command
            .args(["-f", "-qq", "-o"])
            .arg(&output)
            .args(["-e", &format!("trace={}", fault.calls())])
            .args(["-e", &fault.expression()])
            .args(["-p", &pid.to_string()]);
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
        let resource =
            Resource::Process(child.id(), process_start_time(child.id()).unwrap_or_default());
        janitor.register(resource.clone())?;
        let mut injector = Self { child, resource, janitor, output, paths };
        let mut deadline = ScaledDeadline::after(ATTACH_TIMEOUT);
        while tracer(pid) != Some(injector.child.id()) {
            if let Some(status) = injector.child.try_wait()? {
                return Err(io::Error::other(format!("strace of {pid} exited with {status}")));
            }
            if deadline.is_expired() {
                return Err(io::Error::other(format!("strace did not attach to {pid}")));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(injector)
    }

    /// Returns the number of system calls affected so far.
    pub fn injected_count(&self) -> u64 {
        let text = fs::read_to_string(&self.output).unwrap_or_default();
        let hits =
            text.lines().filter(|line| line.contains(INJECTED_MARK) || line.contains(DELAYED_MARK));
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
        let mut deadline = ScaledDeadline::after(ATTACH_TIMEOUT);
        while self.child.try_wait()?.is_none() {
            if deadline.is_expired() {
                self.child.kill()?;
                self.child.wait()?;
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        self.janitor.unregister(self.resource.clone())?;
        Ok(self.injected_count())
    }
}

/// Returns the id of the process that traces `pid`, if any.
fn tracer(pid: u32) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("TracerPid:"))?;
    line.trim().parse().ok().filter(|tracer| *tracer != 0)
}
