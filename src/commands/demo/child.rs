//! One node of a demo: a child process that runs `ottla server`.

use super::plan::{self, NodePlan, Plan};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use rustix::process::{Pid, Signal, kill_process};
use server::config::WebOrigin;
use std::fs::{self, File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::process::Stdio;
use tokio::process::{ChildStdin, Command};

/// The maximum number of lines, and of bytes, shown from the end of a dead node's log.
const LOG_TAIL_LINES: usize = 8;
const LOG_TAIL_BYTES: u64 = 8 * 1024;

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
    pub(crate) fn start(
        node: &NodePlan,
        plan: &Plan,
        data: &Path,
        engine: Option<&str>,
        tier_location: Option<&str>,
        cors_origins: &[WebOrigin],
    ) -> Result<Self, Failure> {
        let to_failure = |error: std::io::Error| {
            Failure::new(Exit::Failed, format!("node {} cannot be started: {error}", node.id))
        };
        fs::create_dir_all(data).map_err(to_failure)?;
        let log = plan::log_path(data, node.id);
        let log = OpenOptions::new().create(true).append(true).open(log).map_err(to_failure)?;
        let security_dir = plan::security_dir(data).join(format!("node-{}", node.id));
        let secret = plan::secret_path(data);
        let mut command = Command::new(std::env::current_exe().map_err(to_failure)?);
        command
            .arg("server")
            .args(["--node-id", &node.id.to_string(), "--http", &node.http])
            .args(node.http_alias().map(|alias| format!("--http-alias={alias}")))
            .args(["--peer", node.proxied_peer.as_ref().unwrap_or(&node.peer)])
            .args(node.proxied_peer.is_some().then(|| format!("--advertise-peer={}", node.peer)))
            .args(["--kafka", &node.kafka, "--auto-create-topics"])
            .args(["--initial", &plan.initial_members(), "--exit-with-parent"])
            .arg("--data")
            .arg(plan::node_dir(data, node.id))
            .args(engine.map(|engine| format!("--engine={engine}")))
            .args(tier_location.map(|location| format!("--tier-location={location}")))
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
            .stdout(log.try_clone().map_err(to_failure)?)
            .stderr(log)
            .process_group(0)
            .kill_on_drop(true);
        let mut process = command.spawn().map_err(to_failure)?;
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
        let exit_status = match self.process.wait().await {
            Ok(status) if status.success() => NodeExitStatus::Success,
            Ok(status) => NodeExitStatus::Error(status.to_string()),
            Err(error) => NodeExitStatus::Error(error.to_string()),
        };
        ExitedNode { id: self.id, status: exit_status }
    }

    /// Sends SIGTERM to request a graceful shutdown.
    pub(crate) fn terminate(&mut self) {
        let pid = self.process.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        if let Some(pid) = pid {
            // The process may have just exited on its own.
            kill_process(pid, Signal::TERM).ok();
        }
    }

    /// Kills the process and waits for it to exit.
    pub(crate) async fn kill(&mut self) {
        // The process may have just exited on its own.
        drop(self.process.kill().await);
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

fn last_lines(log: &Path) -> std::io::Result<String> {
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
        fs::write(&log, lines.join("\n")).unwrap();
        let exited =
            ExitedNode { id: 1, status: NodeExitStatus::Error("signal: 9 (SIGKILL)".to_owned()) };
        let message = exited.failure(data.path()).message;
        assert!(message.starts_with("node 1 died: signal: 9 (SIGKILL); end of "), "{message}");
        assert!(message.ends_with("  line 4999"), "{message}");
        assert_eq!(message.lines().count(), 1 + LOG_TAIL_LINES);
    }
}
