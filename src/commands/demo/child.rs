//! One node of a demo: a child process that runs `ottla server`.

use super::plan::{self, NodePlan, Plan};
use super::state::State;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use server_core::config::WebOrigin;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use tokio::process::{ChildStdin, Command};

/// The maximum number of lines, and of bytes, shown from the end of a dead node's log.
const LOG_TAIL_LINES: usize = 8;
const LOG_TAIL_BYTES: u64 = 8 * 1024;

/// The settings that all nodes of a cluster share.
#[derive(Debug)]
pub(super) struct NodeOptions {
    /// The path of this binary. It is looked up once, because that fails after a reinstallation.
    pub(super) binary: PathBuf,
    pub(super) data: PathBuf,
    pub(super) engine: Option<String>,
    pub(super) tier_location: Option<String>,
    pub(super) cors_origins: Vec<WebOrigin>,
}

impl NodeOptions {
    /// Returns the default settings for a cluster in `data`.
    pub(super) fn new(data: &Path) -> Result<Self, Failure> {
        let binary = std::env::current_exe().map_err(|error| {
            Failure::new(Exit::Failed, format!("the path of this program is unknown: {error}"))
        })?;
        let data = data.to_owned();
        Ok(Self { binary, data, engine: None, tier_location: None, cors_origins: Vec::new() })
    }
}

/// A running node process, which is killed on drop.
#[derive(Debug)]
pub(crate) struct Child {
    id: u64,
    process: tokio::process::Child,
    /// The pipe to the node's standard input. The node exits when the pipe is closed.
    #[expect(dead_code, reason = "the field only keeps the pipe open")]
    pipe: Option<ChildStdin>,
}

/// A node process that has exited.
#[derive(Debug)]
pub(crate) struct ExitedNode {
    /// The id of the node.
    pub(crate) id: u64,
    /// The exit status of the process.
    pub(crate) status: NodeExitStatus,
}

/// The exit status of a node process.
#[derive(Debug)]
pub(crate) enum NodeExitStatus {
    /// The process exited successfully.
    Success,
    /// The process failed. Contains the operating system's description of the status.
    Error(String),
}

impl Child {
    /// Starts a node in its own process group, so that Ctrl-C reaches only the parent, which then
    /// stops the node.
    pub(super) fn start(node: &NodePlan, plan: &Plan, options: &NodeOptions) -> io::Result<Self> {
        let NodeOptions { binary, data, engine, tier_location, cors_origins } = options;
        let log = plan::log_path(data, node.id);
        let log = storage::private::file_options().create(true).append(true).open(log)?;
        let security_dir = plan::security_dir(data).join(format!("node-{}", node.id));
        let secret = plan::secret_path(data);
        let mut command = Command::new(binary);
        command
            .arg("server")
            .args(["--node-id", &node.id.to_string(), "--http", &node.http])
            .args(node.http_alias().map(|alias| format!("--http-alias={alias}")))
            .args(["--peer", node.proxied_peer.as_ref().unwrap_or(&node.peer)])
            .args(node.proxied_peer.is_some().then(|| format!("--advertise-peer={}", node.peer)))
            .args(["--kafka", &node.kafka, "--auto-create-topics"])
            .args(["--initial", &plan.initial_members(), "--exit-with-parent"])
            .arg("--resume-without-parent")
            .args(node.advertised.iter().map(|it| format!("--advertise-http={}", it.http)))
            .args(node.advertised.iter().map(|it| format!("--advertise-kafka={}", it.kafka)))
            .arg("--data")
            .arg(plan::node_dir(data, node.id))
            .args(engine.iter().map(|engine| format!("--engine={engine}")))
            .args(tier_location.iter().map(|location| format!("--tier-location={location}")))
            .args(cors_origins.iter().map(|origin| format!("--cors-origin={origin}")))
            .args(security_dir.exists().then(|| format!("--secure={}", security_dir.display())))
            .args(secret.exists().then(|| format!("--cluster-secret-file={}", secret.display())))
            .env_remove("OTTLA_SECURE")
            .env_remove("OTTLA_ALLOW_PLAINTEXT")
            .env_remove("OTTLA_CONFIG")
            .env_remove("OTTLA_TIER_LOCATION")
            .env_remove("OTTLA_JOIN")
            .env_remove("OTTLA_ADVERTISE_HTTP")
            .env_remove("OTTLA_ADVERTISE_PEER")
            .env_remove("OTTLA_ADVERTISE_KAFKA")
            .env_remove("OTTLA_ADDRESSES_FILE")
            .env("NO_COLOR", "1")
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true);
        let mut process = command.spawn()?;
        // Take the pipe out of the process handle, because `wait` would close it.
        let pipe = process.stdin.take();
        Ok(Self { id: node.id, process, pipe })
    }

    /// Returns the process id, or `None` once the process has been reaped.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.id()
    }

    /// Waits for the process to exit.
    pub(crate) async fn wait(&mut self) -> ExitedNode {
        let status = self.process.wait().await;
        self.exited(status)
    }

    /// Returns the exit of the process, if it has exited.
    pub(super) fn try_wait(&mut self) -> Option<ExitedNode> {
        let status = self.process.try_wait().transpose()?;
        Some(self.exited(status))
    }

    /// Returns the new state, if a signal has paused or resumed the process since the last call.
    pub(super) fn take_state_change(&self) -> Option<State> {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::CONTINUED | WaitIdOptions::NOHANG;
        let status = waitid(WaitId::Pid(self.raw_pid()?), options).ok()??;
        Some(if status.stopped() { State::Paused } else { State::Running })
    }

    /// Sends a signal, unless the process has been reaped.
    pub(super) fn signal(&self, signal: Signal) {
        if let Some(pid) = self.raw_pid() {
            // The process may have just exited on its own.
            kill_process(pid, signal).ok();
        }
    }

    fn raw_pid(&self) -> Option<Pid> {
        Pid::from_raw(self.pid()?.cast_signed())
    }

    fn exited(&self, status: io::Result<ExitStatus>) -> ExitedNode {
        let status = match status {
            Ok(status) if status.success() => NodeExitStatus::Success,
            Ok(status) => NodeExitStatus::Error(status.to_string()),
            Err(error) => NodeExitStatus::Error(error.to_string()),
        };
        ExitedNode { id: self.id, status }
    }
}

impl ExitedNode {
    /// Returns a failure with the exit status and the last lines of the node's log.
    pub(crate) fn failure(&self, data: &Path) -> Failure {
        let log = plan::log_path(data, self.id);
        let status = match &self.status {
            NodeExitStatus::Success => "stopped",
            NodeExitStatus::Error(status) => status.as_str(),
        };
        let log_tail = last_lines(&log).unwrap_or_else(|error| format!("  ({error})"));
        let message =
            format!("node {} died: {status}; end of {}:\n{log_tail}", self.id, log.display());
        Failure::new(Exit::Failed, message)
    }
}

fn last_lines(log: &Path) -> io::Result<String> {
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let mut lines: Vec<&str> = text.lines().rev().take(LOG_TAIL_LINES).collect();
    lines.reverse();
    Ok(lines.iter().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_message_ends_with_the_last_lines_of_the_node_log() {
        let data = tempfile::tempdir().unwrap();
        let log = plan::log_path(data.path(), 1);
        let lines: Vec<String> = (0..5000).map(|n| format!("line {n}")).collect();
        std::fs::write(&log, lines.join("\n")).unwrap();
        let exited =
            ExitedNode { id: 1, status: NodeExitStatus::Error("signal: 9 (SIGKILL)".to_owned()) };
        let message = exited.failure(data.path()).message;
        assert!(message.starts_with("node 1 died: signal: 9 (SIGKILL); end of "), "{message}");
        assert!(message.ends_with("  line 4999"), "{message}");
        assert_eq!(message.lines().count(), 1 + LOG_TAIL_LINES);
    }
}
