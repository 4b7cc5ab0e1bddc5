//! A node's successive processes, each of which is known to the janitor and the proxies.

use std::fs::File;
use std::io;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use testbed::Process;

use super::janitor::{Janitor, Resource, process_start_time};
use super::links::Host;
use super::namespace::Namespace;
use super::proxy::NodeProcessIds;
use crate::timeouts::ScaledDeadline;

/// How long to wait for a killed process to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);

/// A handle to a node's process, which may or may not be running.
#[derive(Debug)]
pub struct Server {
    /// The node's identity on the test network.
    pub host: Host,
    running: Option<ServerProcess>,
    janitor: Arc<Janitor>,
    node_pids: NodeProcessIds,
}

#[derive(Debug)]
struct ServerProcess {
    process: Process,
    resource: Resource,
    is_paused: bool,
}

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessState {
    /// The node has no process.
    None,
    /// The process is running.
    Runs,
    /// The process is paused by SIGSTOP.
    Paused,
    /// The process has exited with this status.
    Ended(ExitStatus),
}

impl Server {
    pub(crate) fn new(host: Host, janitor: Arc<Janitor>, node_pids: NodeProcessIds) -> Self {
        Self { host, running: None, janitor, node_pids }
    }

    /// Starts the process, inside `namespace` if there is one.
    pub fn start(
        &mut self,
        command: Command,
        log: File,
        namespace: Option<&Namespace>,
    ) -> io::Result<()> {
        if self.running.is_some() {
            return Err(io::Error::other(format!("{} is already running", self.host)));
        }
        let process = match namespace {
            Some(namespace) => namespace.run_inside(|| Process::spawn(command, log))??,
            None => Process::spawn(command, log)?,
        };
        let pid = process.id();
        let resource = Resource::Process(pid, process_start_time(pid).unwrap_or_default());
        self.janitor.register(resource.clone())?;
        self.node_pids.lock().insert(self.host, pid);
        self.running = Some(ServerProcess { process, resource, is_paused: false });
        Ok(())
    }

    /// Returns the process id, if there is a process.
    pub fn process(&self) -> Option<u32> {
        self.running.as_ref().map(|running| running.process.id())
    }

    /// Returns the current state of the process.
    pub fn state(&mut self) -> io::Result<ProcessState> {
        let Some(running) = &mut self.running else { return Ok(ProcessState::None) };
        if let Some(status) = running.process.try_wait()? {
            self.forget()?;
            return Ok(ProcessState::Ended(status));
        }
        Ok(if running.is_paused { ProcessState::Paused } else { ProcessState::Runs })
    }

    /// Pauses the process with SIGSTOP, or resumes it. Its connections stay open.
    pub fn set_paused(&mut self, is_paused: bool) -> io::Result<()> {
        let running = self.running()?;
        running.process.signal(if is_paused { Signal::STOP } else { Signal::CONT });
        running.is_paused = is_paused;
        Ok(())
    }

    /// Sends SIGKILL and waits for the process to exit. Does nothing if there is no process.
    pub async fn kill(&mut self) -> io::Result<()> {
        if self.running.is_none() {
            return Ok(());
        }
        self.running()?.process.signal(Signal::KILL);
        self.wait_exit(KILL_TIMEOUT).await.map(drop)
    }

    /// Sends SIGTERM, waits for the process to exit, and returns its exit status.
    pub async fn terminate(&mut self, timeout: Duration) -> io::Result<ExitStatus> {
        self.running()?.process.signal(Signal::TERM);
        self.wait_exit(timeout).await
    }

    /// Waits for the process to exit, and returns its exit status.
    pub async fn wait_exit(&mut self, timeout: Duration) -> io::Result<ExitStatus> {
        let exit = self.running()?.process.wait();
        let Some(status) = ScaledDeadline::after(timeout).within(exit).await.transpose()? else {
            let message = format!("{} did not exit within {timeout:?}", self.host);
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        };
        self.forget()?;
        Ok(status)
    }

    fn running(&mut self) -> io::Result<&mut ServerProcess> {
        self.running
            .as_mut()
            .ok_or_else(|| io::Error::other(format!("{} is not running", self.host)))
    }

    fn forget(&mut self) -> io::Result<()> {
        if let Some(running) = self.running.take() {
            self.janitor.unregister(running.resource)?;
        }
        Ok(())
    }
}
