//! The process of one node.

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, WaitIdStatus, kill_process, waitid};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// The interval between checks for whether a process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The maximum number of bytes that are read from the end of a log.
const LOG_TAIL_BYTES: u64 = 8 * 1024;

/// Returns `binary server` for a node that exits when this process does, even after SIGKILL,
/// because the pipe to its standard input then closes. The node has its own process group, so that
/// Ctrl-C reaches only this process.
pub fn node_command(binary: &Path) -> Command {
    let mut command = Command::new(binary);
    command.args(["server", "--exit-with-parent"]).env("NO_COLOR", "1");
    command.stdin(Stdio::piped()).process_group(0);
    command
}

/// A child process, which is killed on drop.
#[derive(Debug)]
pub struct Process {
    child: Child,
    /// Whether the exit was collected. The id may then belong to another process.
    is_reaped: bool,
}

impl Process {
    /// Starts `command`, and writes both of its outputs to `log`. This needs no runtime.
    pub fn spawn(mut command: Command, log: File) -> io::Result<Self> {
        command.stdout(log.try_clone()?).stderr(log).spawn().map(Self::from)
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal, unless the process has exited.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            // The process may have just exited on its own.
            kill_process(pid, signal).ok();
        }
    }

    /// Sends SIGKILL, and blocks until the process is gone.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        // This fails only if the process is gone already.
        self.child.wait().ok();
        self.is_reaped = true;
    }

    /// Returns the exit status, if the process has exited.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        let status = self.child.try_wait();
        self.is_reaped = !matches!(status, Ok(None));
        status
    }

    /// Waits for the process to exit. Its standard input stays open. This is cancellation-safe.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.try_wait()? {
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether SIGSTOP has stopped every thread, unless [`Self::take_pause_change`] has
    /// reported that.
    pub fn is_paused(&self) -> bool {
        self.event(WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT).is_some()
    }

    /// Returns whether the process is paused, if any signal has changed that since the last call.
    pub fn take_pause_change(&self) -> Option<bool> {
        self.event(WaitIdOptions::STOPPED | WaitIdOptions::CONTINUED).map(|event| event.stopped())
    }

    fn event(&self, options: WaitIdOptions) -> Option<WaitIdStatus> {
        waitid(WaitId::Pid(self.pid()?), options | WaitIdOptions::NOHANG).ok()?
    }

    fn pid(&self) -> Option<Pid> {
        (!self.is_reaped).then(|| Pid::from_child(&self.child))
    }
}

impl From<Child> for Process {
    /// Takes over a child that nothing has waited for.
    fn from(child: Child) -> Self {
        Self { child, is_reaped: false }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns the last `count` lines of a log, or fewer if they are very long.
pub fn log_tail(log: &Path, count: usize) -> io::Result<Vec<String>> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
    let mut lines: Vec<_> = String::from_utf8_lossy(&bytes).lines().map(str::to_owned).collect();
    Ok(lines.split_off(lines.len().saturating_sub(count)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;
    use tempfile::NamedTempFile;
    use tokio::time::{sleep, timeout};

    /// Starts a script whose standard input is a pipe, as that of a node is.
    fn spawn(script: &str) -> (Process, NamedTempFile) {
        let log = NamedTempFile::new().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdin(Stdio::piped());
        (Process::spawn(command, log.reopen().unwrap()).unwrap(), log)
    }

    #[tokio::test]
    async fn the_log_has_both_outputs() {
        let (mut process, log) = spawn("echo one; echo two >&2; echo three; exit 3");
        assert_eq!(process.wait().await.unwrap().code(), Some(3));
        assert_eq!(log_tail(log.path(), 2).unwrap(), ["two", "three"]);
        assert_eq!(process.pid(), None, "a reaped process gets no signals");
    }

    #[tokio::test]
    async fn a_pause_is_reported_once_and_a_wait_keeps_the_input_open() {
        let (mut process, _log) = spawn("read line");
        assert!(!process.is_paused());
        process.signal(Signal::STOP);
        while !process.is_paused() {
            sleep(POLL_INTERVAL).await;
        }
        assert_eq!([(); 2].map(|()| process.take_pause_change()), [Some(true), None]);
        process.signal(Signal::CONT);
        timeout(10 * POLL_INTERVAL, process.wait()).await.unwrap_err();
        process.signal(Signal::TERM);
        assert_eq!(process.wait().await.unwrap().signal(), Some(Signal::TERM.as_raw()));
    }

    #[test]
    fn a_dropped_process_is_gone_even_if_it_was_paused() {
        let (process, _log) = spawn("read line");
        let pid = process.pid().unwrap();
        process.signal(Signal::STOP);
        drop(process);
        assert_eq!(rustix::process::test_kill_process(pid), Err(rustix::io::Errno::SRCH));
    }
}
