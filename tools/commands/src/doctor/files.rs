//! Locates the files of a node on this machine, and checks who can read them.

use super::ParseAgain;
use super::{Finding, Level};
use crate::exposure::Content;
use clap::{Args, FromArgMatches};
use cli::exit::Exit;
use cli::failure::Failure;
use server_core::config::SettingsFile;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The subject of all findings.
const PERMISSIONS: &str = "permissions";
/// The time allowed for one path, whose mount may hang.
const PATH_TIMEOUT: Duration = Duration::from_secs(30);

/// The paths to check. Those of a node have the flags, variables and defaults of `ottla server`.
#[derive(Debug, Clone, Args)]
pub(super) struct Paths {
    /// The existing or planned data directory of a node on this machine
    #[arg(long, env = "OTTLA_DATA", value_name = "DIR", default_value = "ottla-data")]
    pub(super) data: PathBuf,
    /// The node's audit file
    #[arg(long, env = "OTTLA_AUDIT_FILE", value_name = "PATH")]
    audit_file: Option<PathBuf>,
    /// The node's tier location; only a directory is checked
    #[arg(long, env = "OTTLA_TIER_LOCATION", value_name = "LOCATION")]
    tier_location: Option<String>,
    /// Read the node's paths from its TOML file; flags and environment variables take precedence
    #[arg(long, env = "OTTLA_CONFIG", value_name = "PATH")]
    config: Option<PathBuf>,
    /// Also check who can read the backups in this directory; can be repeated
    #[arg(long, value_name = "DIR")]
    backup: Vec<PathBuf>,
}

impl Paths {
    /// Parses the command line again with the values of the config file as defaults, as the node
    /// does.
    pub(super) fn with_config(&self, parse_again: ParseAgain) -> Result<Self, Failure> {
        let Some(path) = &self.config else { return Ok(self.clone()) };
        let usage = |message: String| Failure::new(Exit::Usage, message);
        let text = protocol::text::read(path).map_err(|error| Failure::file(path, &error))?;
        let file = SettingsFile::read(path, &text).map_err(|error| usage(error.0))?;
        let matches = parse_again("doctor", file).map_err(|error| usage(error.to_string()))?;
        let doctor = matches.subcommand_matches("doctor");
        let doctor = doctor.ok_or_else(|| usage("--config needs the ottla command line".into()))?;
        Self::from_arg_matches(doctor).map_err(|error| usage(error.to_string()))
    }

    /// Returns a finding for each path that exists.
    pub(super) async fn check(&self) -> Vec<Finding> {
        let tier =
            self.tier_location.iter().filter(|it| !it.is_empty() && !it.starts_with("s3://"));
        let mut paths = vec![(Content::Data, self.data.as_path())];
        paths.extend(self.audit_file.as_deref().map(|it| (Content::Audit, it)));
        paths.extend(tier.map(|it| (Content::Tier, Path::new(it))));
        paths.extend(self.backup.iter().map(|it| (Content::Backups, it.as_path())));
        let mut findings = Vec::new();
        for (content, path) in paths {
            findings.extend(judge(content, path, find_remedy(content, path.to_owned()).await));
        }
        findings
    }
}

/// Uses a thread of its own, so that a hung mount cannot keep the runtime from shutting down.
async fn find_remedy(content: Content, path: PathBuf) -> io::Result<Option<String>> {
    let (sender, receiver) = oneshot::channel();
    thread::Builder::new().name(PERMISSIONS.to_owned()).spawn(move || {
        drop(sender.send(match (content.remedy(&path), path.metadata()) {
            (Ok(None), Err(error)) if error.kind() == ErrorKind::NotFound => Err(error),
            (remedy, _) => remedy,
        }));
    })?;
    let outcome = timeout(PATH_TIMEOUT, receiver).await.map_err(|_elapsed| {
        io::Error::other(format!("no response within {} s", PATH_TIMEOUT.as_secs()))
    })?;
    outcome.map_err(io::Error::other)?
}

fn judge(content: Content, path: &Path, remedy: io::Result<Option<String>>) -> Option<Finding> {
    let subject = content.describe(path);
    Some(match remedy {
        Ok(None) => Finding::new(PERMISSIONS, format!("no world-readable files: {subject}")),
        Ok(Some(command)) => Finding::new(PERMISSIONS, format!("every user can read {subject}"))
            .with_advice(Level::Problem, format!("run {command}")),
        // A node creates its own paths at its first start.
        Err(error) if error.kind() == ErrorKind::NotFound && content != Content::Backups => {
            return None;
        }
        Err(error) => Finding::new(PERMISSIONS, format!("not checked: {subject}: {error}"))
            .with_advice(Level::Unknown, "check the path, and run ottla doctor as its owner"),
    })
}
