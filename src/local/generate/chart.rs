//! The Helm chart. The binary contains it, so that a chart always matches its version.

use cli::exit::Exit;
use cli::failure::Failure;
use std::fs;
use std::path::Path;

macro_rules! chart_files {
    ($($path:literal),* $(,)?) => {
        &[$(($path, include_str!(concat!("../../../charts/ottla/", $path)))),*]
    };
}

/// The path and the text of each file.
const FILES: &[(&str, &str)] = chart_files![
    "Chart.yaml",
    "files/alerts.yaml",
    "files/start.sh",
    "templates/NOTES.txt",
    "templates/_names.tpl",
    "templates/certificates.yaml",
    "templates/checks.yaml",
    "templates/external.yaml",
    "templates/permissions.yaml",
    "templates/prometheus.yaml",
    "templates/services.yaml",
    "templates/state.yaml",
    "templates/statefulset.yaml",
    "values.schema.json",
    "values.yaml",
];

/// Writes the chart. It refuses a directory with files, which may be edited values, or templates of
/// another version that Helm would also install.
pub(super) fn write(folder: &Path) -> Result<(), Failure> {
    if fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some()) {
        let message = format!("{} is not empty", folder.display());
        return Err(Failure::new(Exit::Conflict, message).hint("name a new directory"));
    }
    for (name, text) in FILES {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap_or(folder))
            .and_then(|()| fs::write(&path, text))
            .map_err(|error| Failure::file(&path, &error))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn the_chart_is_complete_has_this_version_and_overwrites_nothing() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path()).unwrap();
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/charts/ottla");
        let diff = Command::new("diff").args(["-r", source]).arg(dir.path()).output().unwrap();
        assert!(diff.status.success(), "{}", String::from_utf8_lossy(&diff.stdout));
        let version = env!("CARGO_PKG_VERSION");
        assert!(FILES[0].1.contains(&format!("version: {version}\nappVersion: {version}\n")));
        assert_eq!(write(dir.path()).unwrap_err().exit, Exit::Conflict);
    }
}
