//! The command line of a demo's node, and the report of its death.

use super::plan::{self, NodePlan, Plan};
use cli::exit::Exit;
use cli::failure::Failure;
use server_core::config::WebOrigin;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use testbed::{Process, log_tail, node_command};

/// The maximum number of lines shown from the end of a dead node's log.
const LOG_TAIL_LINES: usize = 8;

/// The settings that all nodes of a cluster share.
#[derive(Debug)]
pub(super) struct NodeOptions {
    /// The path of this binary. It is looked up once, because that fails after a reinstallation.
    pub(super) binary: PathBuf,
    pub data: PathBuf,
    pub engine: Option<String>,
    pub tier_location: Option<String>,
    pub cors_origins: Vec<WebOrigin>,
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

/// Starts `ottla server` for a node.
pub(super) fn start(node: &NodePlan, plan: &Plan, options: &NodeOptions) -> io::Result<Process> {
    let NodeOptions { binary, data, engine, tier_location, cors_origins } = options;
    let log = plan::log_path(data, node.id);
    let log = storage::private::file_options().create(true).append(true).open(log)?;
    let security_dir = plan::security_dir(data).join(format!("node-{}", node.id));
    let secret = plan::secret_path(data);
    let mut command = node_command(binary);
    command
        .args(["--node-id", &node.id.to_string(), "--http", &node.http])
        .args(node.http_alias().map(|alias| format!("--http-alias={alias}")))
        .args(["--peer", node.proxied_peer.as_ref().unwrap_or(&node.peer)])
        .args(node.proxied_peer.is_some().then(|| format!("--advertise-peer={}", node.peer)))
        .args(["--kafka", &node.kafka, "--auto-create-topics"])
        .args(["--initial", &plan.initial_members(), "--resume-without-parent"])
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
        .env_remove("OTTLA_ADDRESSES_FILE");
    Process::spawn(command, log)
}

/// Returns a failure with the exit status of node `id` and the last lines of its log.
pub(super) fn death(data: &Path, id: u64, status: io::Result<ExitStatus>) -> Failure {
    let log = plan::log_path(data, id);
    let status = match status {
        Ok(status) if status.success() => "stopped".to_owned(),
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    let lines = log_tail(&log, LOG_TAIL_LINES).unwrap_or_else(|error| vec![format!("({error})")]);
    let lines: Vec<String> = lines.iter().map(|line| format!("  {line}")).collect();
    let message =
        format!("node {id} died: {status}; end of {}:\n{}", log.display(), lines.join("\n"));
    Failure::new(Exit::Failed, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn a_crash_message_ends_with_the_last_lines_of_the_node_log() {
        let data = tempfile::tempdir().unwrap();
        let log = plan::log_path(data.path(), 1);
        let lines: Vec<String> = (0..5000).map(|n| format!("line {n}")).collect();
        std::fs::write(&log, lines.join("\n")).unwrap();
        let message = death(data.path(), 1, Ok(ExitStatus::from_raw(9))).message;
        assert!(message.starts_with("node 1 died: signal: 9 (SIGKILL); end of "), "{message}");
        assert!(message.ends_with("  line 4999"), "{message}");
        assert_eq!(message.lines().count(), 1 + LOG_TAIL_LINES);
    }
}
