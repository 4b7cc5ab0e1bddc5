//! Checks the manual: its commands work, its links resolve, and its generated references are
//! current.

mod commands;
mod consumer_example;
mod links;
mod reference;

use std::path::{Path, PathBuf};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Reads a file, given its path from the root of the repository.
fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the files with an extension in a directory and its subdirectories.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            paths.extend(files(&path, extension));
        } else if path.extension().is_some_and(|it| it == extension) {
            paths.push(path);
        }
    }
    paths.sort();
    paths
}

/// Returns the path and text of the READMEs and of every page of the manual.
fn pages() -> Vec<(String, String)> {
    let manual = files(&root().join("docs"), "md");
    let manual = manual.iter().map(|path| path.strip_prefix(root()).unwrap().to_str().unwrap());
    manual
        .chain(["README.md", "jepsen/README.md"])
        .map(|path| (path.to_owned(), read(path)))
        .collect()
}
