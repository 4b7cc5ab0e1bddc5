//! The feature level of the cluster, which determines the metadata commands and formats that all
//! its nodes understand.
//!
//! Each build serves the levels from [`FLOOR_LEVEL`] to
//! [`FEATURE_LEVEL`](crate::config::FEATURE_LEVEL), and reads the data of lower ones. A new
//! cluster starts at the level of the node that bootstraps it. `ottla cluster finalize` raises the
//! level once all brokers support a higher one. No data that requires the new level is written
//! before that, so a rolling upgrade can be rolled back until then. A build that does not support
//! the cluster's level stops applying metadata and reports the version required.

use protocol::levels::{FLOOR_LEVEL, FLOOR_VERSION};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The version of Ottla that a broker runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Software {
    /// The version number, such as `0.1.0`.
    pub version: String,
    /// The highest feature level that this version supports.
    pub level: u32,
}

impl Software {
    /// Returns the version of this build, with `level` as its highest supported feature level.
    pub fn current(level: u32) -> Self {
        Self { version: env!("CARGO_PKG_VERSION").to_owned(), level }
    }

    /// Returns the oldest version that can run beside this build.
    pub fn floor() -> Self {
        Self { version: FLOOR_VERSION.to_owned(), level: FLOOR_LEVEL }
    }

    /// Returns the numeric components of the version, for comparing versions.
    pub fn numbers(&self) -> Vec<u64> {
        self.version.split(['.', '-', '+']).map_while(|number| number.parse().ok()).collect()
    }

    /// Returns an error message if this version does not support the cluster's feature level.
    pub fn too_old_for(&self, cluster: &Self) -> Option<String> {
        (self.level < cluster.level).then(|| {
            format!(
                "the cluster has feature level {}, which version {} and later support; {self}: install version {} or \
                 later",
                cluster.level, cluster.version, cluster.version
            )
        })
    }
}

impl fmt::Display for Software {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this node runs {}, which supports feature level {}", self.version, self.level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_outdated_version_names_the_version_to_install() {
        let software = |version: &str, level| Software { version: version.to_owned(), level };
        let old = software("0.1.0", 1);
        let new = software("0.2.0", 2);
        assert_eq!(new.too_old_for(&old), None);
        assert_eq!(new.too_old_for(&new), None);
        let message = old.too_old_for(&new).unwrap();
        assert!(
            message.contains("install version 0.2.0") && message.contains("runs 0.1.0"),
            "{message}"
        );
    }
}
