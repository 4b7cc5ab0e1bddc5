//! `ottla generate`: files for the programs around it, made for this version.

mod dashboard;

use super::exit::Exit;
use super::failure::Failure;
use super::output::{Format, Output};
use super::words;
use clap::Subcommand;
use server::config::sample;
use std::fs;
use std::path::PathBuf;

/// What to make.
#[derive(Debug, Clone, Subcommand)]
pub(super) enum GenerateCommand {
    /// Alert rules for Prometheus
    Alerts,
    /// A dashboard for Grafana
    Dashboard,
    /// A unit for systemd
    Systemd,
    /// Manifests for Kubernetes: three brokers
    Kubernetes,
    /// A file to build a container image with podman or Docker
    Containerfile,
    /// A file for `ottla server --config` with every setting, its help and its default
    Config,
    /// Manual pages, one for each command
    Man {
        /// Where they go
        folder: PathBuf,
    },
}

/// Prints a file, or writes the manual.
pub(super) fn run(command: &GenerateCommand, output: &mut Output) -> Result<Exit, Failure> {
    let text = match command {
        GenerateCommand::Alerts => include_str!("alerts.yaml").to_owned(),
        GenerateCommand::Dashboard => format!("{:#}", dashboard::dashboard()),
        GenerateCommand::Systemd => include_str!("ottla.service").to_owned(),
        GenerateCommand::Kubernetes => include_str!("kubernetes.yaml").to_owned(),
        GenerateCommand::Containerfile => include_str!("Containerfile").to_owned(),
        GenerateCommand::Config => sample(),
        GenerateCommand::Man { folder } => {
            fs::create_dir_all(folder).map_err(|error| Failure::file(folder, &error))?;
            let written = clap_mangen::generate_to(words::command(), folder);
            written.map_err(|error| Failure::file(folder, &error))?;
            output.done(folder, |folder| format!("the manual is in {}", folder.display()))?;
            return Ok(Exit::Done);
        }
    };
    match output.format() {
        Format::Text => output.line(text.trim_end())?,
        Format::Json => output.json(&serde_json::json!({ "text": text }))?,
    }
    Ok(Exit::Done)
}
