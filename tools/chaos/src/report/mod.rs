//! Presents a run: as text for the terminal, as JSON for CI, and as one HTML file with a timeline.

mod html;
mod summary;
mod text;
mod timeline;

pub(super) use summary::Report;
pub(super) use text::render as to_text;

use super::history::History;
use super::proxy::NODES;
use cli::failure::Failure;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

pub(super) const HTML: &str = "report.html";
const JSON: &str = "report.json";
pub(super) const PROGRAM_LOG: &str = "program.log";
pub(super) const CHECK_LOG: &str = "check.log";

/// The results contain the program's arguments and output, and so perhaps its passwords. Each file
/// is private too, because the directory may exist already.
const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;

/// Creates the directory, and removes the results of an earlier run, which could be mistaken for
/// those of this one. A file that is created anew also loses its earlier mode.
pub(super) fn prepare(directory: &Path) -> Result<(), Failure> {
    let created = DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(directory);
    created.map_err(|error| Failure::file(directory, &error))?;
    let names = [HTML, JSON, PROGRAM_LOG, CHECK_LOG].map(str::to_owned);
    for path in names.into_iter().chain(node_logs()).map(|name| directory.join(name)) {
        if let Err(error) = fs::remove_file(&path)
            && error.kind() != ErrorKind::NotFound
        {
            return Err(Failure::file(&path, &error));
        }
    }
    Ok(())
}

/// Creates a file that only its owner can read.
pub(super) fn create_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(FILE_MODE).open(path)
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
        let written = create_file(&path).and_then(|mut file| file.write_all(contents.as_bytes()));
        written.map_err(|error| Failure::file(&path, &error))?;
    }
    for name in node_logs() {
        let (original, path) = (data.join(&name), directory.join(&name));
        // Set the mode on the original, because `fs::copy` gives the copy the same mode.
        fs::set_permissions(&original, Permissions::from_mode(FILE_MODE))
            .and_then(|()| fs::copy(&original, &path))
            .map_err(|error| Failure::file(&path, &error))?;
    }
    Ok(())
}

fn node_logs() -> impl Iterator<Item = String> {
    NODES.into_iter().map(|id| format!("node-{id}.log"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_private_even_if_that_of_an_earlier_run_was_not() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join(PROGRAM_LOG);
        fs::write(&log, "earlier").unwrap();
        fs::set_permissions(&log, Permissions::from_mode(0o644)).unwrap();
        assert!(prepare(directory.path()).is_ok());
        let metadata = create_file(&log).unwrap().metadata().unwrap();
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    }
}
