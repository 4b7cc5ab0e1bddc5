//! The pod's volume, and the label on it that names its node.

use cli::failure::Failure;
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use tempfile::NamedTempFile;

const LABEL_FILE: &str = "pod.json";
/// The start of the name of a directory with the files of a node that has left.
const SET_ASIDE_PREFIX: &str = "removed-node-";
/// The directories of which a node's data has at least one.
const DATA_DIRECTORIES: [&str; 3] = ["state", "segments", "entries"];

/// The node that a volume belongs to. It gives the pod its id even if the roster was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Label {
    pub(super) node: u64,
    /// Whether the node has requested its decommission in a scale-down.
    pub(super) is_leaving: bool,
}

impl Label {
    pub(super) fn write(self, data: &Path) -> io::Result<()> {
        let mut file = NamedTempFile::new_in(data)?;
        file.write_all(&serde_json::to_vec(&self)?)?;
        file.as_file().sync_all()?;
        file.persist(data.join(LABEL_FILE))?;
        sync_directory(data)
    }
}

/// The state of the volume at startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Volume {
    pub(super) has_data: bool,
    pub(super) label: Option<Label>,
}

impl Volume {
    pub(super) fn read(data: &Path) -> Result<Self, Failure> {
        let mut has_data = false;
        for name in DATA_DIRECTORIES {
            has_data |=
                data.join(name).try_exists().map_err(|error| Failure::file(data, &error))?;
        }
        // Without a label, the roster gives the id, and the node refuses data of another id.
        let text = protocol::text::read(data.join(LABEL_FILE)).unwrap_or_default();
        Ok(Self { has_data, label: serde_json::from_str(&text).ok() })
    }

    pub(super) fn holds(self, node: u64) -> bool {
        self.has_data && self.label.is_some_and(|label| label.node == node)
    }
}

/// Moves the files of a removed node into a subdirectory. They are not deleted, because the
/// operator may keep others there too, such as an audit log.
///
/// The label goes last, so that the next start completes an interrupted move.
pub(super) fn set_aside(data: &Path, node: u64) -> io::Result<()> {
    let aside = data.join(format!("{SET_ASIDE_PREFIX}{node}"));
    DirBuilder::new().recursive(true).mode(0o700).create(&aside)?;
    for entry in fs::read_dir(data)?.collect::<io::Result<Vec<_>>>()? {
        let name = entry.file_name();
        let text = name.to_string_lossy();
        let is_of_file_system = text == "lost+found" || text.starts_with('.');
        if !is_of_file_system && text != LABEL_FILE && !text.starts_with(SET_ASIDE_PREFIX) {
            fs::rename(entry.path(), aside.join(&name))?;
        }
    }
    sync_directory(&aside)?;
    sync_directory(data)?;
    fs::rename(data.join(LABEL_FILE), aside.join(LABEL_FILE))?;
    sync_directory(data)?;
    tracing::info!("node {node} has left the cluster; its files are now in {}", aside.display());
    Ok(())
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_a_node_aside_empties_the_volume_and_deletes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path();
        // Simulate an interrupted earlier attempt, which has moved one directory.
        for name in ["lost+found", "segments", "removed-node-4/state", "removed-node-104/state"] {
            fs::create_dir_all(data.join(name)).unwrap();
        }
        fs::write(data.join("audit.log"), "kept").unwrap();
        Label { node: 104, is_leaving: true }.write(data).unwrap();
        assert!(Volume::read(data).unwrap().holds(104));

        set_aside(data, 104).unwrap();
        assert_eq!(Volume::read(data).unwrap(), Volume { has_data: false, label: None });
        assert_eq!(fs::read_dir(data).unwrap().count(), 3);
        for name in ["state", "segments", "audit.log"] {
            assert!(data.join("removed-node-104").join(name).exists(), "{name}");
        }
    }
}
