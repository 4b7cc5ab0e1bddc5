//! Presents a run: as text for the terminal, as JSON for CI, and as one HTML file with a timeline.

mod html;
mod summary;
mod text;
mod timeline;

pub(super) use summary::Report;
pub(super) use text::render as to_text;

use super::history::History;
use super::proxy::NODES;
use crate::cli::failure::Failure;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

pub(super) const HTML: &str = "report.html";
const JSON: &str = "report.json";
pub(super) const PROGRAM_LOG: &str = "program.log";
pub(super) const CHECK_LOG: &str = "check.log";

/// Creates the directory, and removes the results of an earlier run, which could be mistaken for
/// those of this one.
pub(super) fn prepare(directory: &Path) -> Result<(), Failure> {
    fs::create_dir_all(directory).map_err(|error| Failure::file(directory, &error))?;
    for path in [HTML, JSON, CHECK_LOG].map(|name| directory.join(name)) {
        if let Err(error) = fs::remove_file(&path)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(Failure::file(&path, &error));
        }
    }
    Ok(())
}

/// Writes the report, and copies the logs of the nodes from `data`.
pub(super) fn save(
    report: &Report,
    history: &History,
    data: &Path,
    directory: &Path,
) -> Result<(), Failure> {
    let json = serde_json::to_string_pretty(report).expect("a report always serializes");
    for (name, contents) in [(JSON, json + "\n"), (HTML, html::render(report, history))] {
        let path = directory.join(name);
        fs::write(&path, contents).map_err(|error| Failure::file(&path, &error))?;
    }
    for name in NODES.map(|id| format!("node-{id}.log")) {
        let path = directory.join(&name);
        fs::copy(data.join(name), &path).map_err(|error| Failure::file(&path, &error))?;
    }
    Ok(())
}
