//! `ottla generate`: prints monitoring, deployment and configuration files that match this version.

mod chart;
mod containers;
mod dashboard;

use crate::arguments;
use clap::Subcommand;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::output::{Format, Output};
use server_core::config::sample;
use std::fs;
use std::path::PathBuf;

/// The subcommands of `ottla generate`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum GenerateCommand {
    /// Print Prometheus alerting rules
    Alerts,
    /// Print a Grafana dashboard
    Dashboard,
    /// Print a systemd unit
    Systemd,
    /// Print Kubernetes manifests for three brokers
    Kubernetes(containers::KubernetesArgs),
    /// Write the Helm chart
    Chart {
        /// The output directory, which must be new or empty
        folder: PathBuf,
    },
    /// Print a Compose file for three brokers on one machine
    Compose(containers::ImageArgs),
    /// Print a Containerfile for building an image with Podman or Docker
    Containerfile,
    /// Print a config file for `ottla server --config` with every setting, its description and its
    /// default
    Config,
    /// Write a man page for each command
    Man {
        /// The output directory
        folder: PathBuf,
    },
}

/// Prints the requested file, or writes the chart or the man pages.
pub(crate) fn run(command: &GenerateCommand, output: &mut Output) -> Result<Exit, Failure> {
    let text = match command {
        GenerateCommand::Alerts => {
            include_str!("../../../charts/ottla/files/alerts.yaml").to_owned()
        }
        GenerateCommand::Dashboard => format!("{:#}", dashboard::dashboard()),
        GenerateCommand::Systemd => include_str!("ottla.service").to_owned(),
        GenerateCommand::Kubernetes(args) => containers::kubernetes(args),
        GenerateCommand::Chart { folder } => {
            chart::write(folder)?;
            output.done(folder, |folder| format!("wrote the chart to {}", folder.display()))?;
            return Ok(Exit::Done);
        }
        GenerateCommand::Compose(image) => containers::compose(image),
        GenerateCommand::Containerfile => include_str!("Containerfile").to_owned(),
        GenerateCommand::Config => sample(),
        GenerateCommand::Man { folder } => {
            fs::create_dir_all(folder).map_err(|error| Failure::file(folder, &error))?;
            let written = clap_mangen::generate_to(arguments::command(), folder);
            written.map_err(|error| Failure::file(folder, &error))?;
            output.done(folder, |folder| format!("wrote the man pages to {}", folder.display()))?;
            return Ok(Exit::Done);
        }
    };
    match output.format() {
        Format::Text => output.line(text.trim_end())?,
        Format::Json => output.json(&serde_json::json!({ "text": text }))?,
    }
    Ok(Exit::Done)
}
