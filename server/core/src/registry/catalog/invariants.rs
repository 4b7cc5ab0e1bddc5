//! Checks the invariants that the catalog's module lists.

use super::{Catalog, ENTRY_OVERHEAD_BYTES, setting_bytes};
use crate::invariants::{CheckResult, ensure};
use std::sync::Arc;

impl Catalog {
    pub(super) fn check_invariants(&self) -> CheckResult {
        let mut version_count = 0;
        let mut bytes = self.retired.size() * ENTRY_OVERHEAD_BYTES;
        for (subject, versions) in &self.subjects {
            ensure!(!versions.is_empty(), "subject {subject:?} has no versions");
            for (number, version) in versions {
                let id = version.schema.id;
                let is_listed = self.uses.contains(&(id, Arc::clone(subject), *number));
                ensure!(is_listed, "version {number} of {subject:?} is not among the uses");
                ensure!(self.schemas.contains_key(&id), "id {id} does not resolve");
                version_count += 1;
                bytes += version.bytes();
            }
        }
        ensure!(self.uses.size() == version_count, "a use has no version");
        let mut guid_count = 0;
        for (id, schema) in &self.schemas {
            let guids = schema.guids();
            guid_count += guids.len();
            ensure!(self.versions_of(*id).next().is_some(), "no version uses id {id}");
            ensure!(!self.retired.contains_key(id), "id {id} is in use and retired");
            let is_indexed = self.identities.contains(&(schema.identity, *id))
                && guids.iter().all(|guid| self.guids.contains(&(*guid, *id)));
            ensure!(is_indexed, "id {id} is not indexed");
        }
        let sizes = [self.identities.size(), self.guids.size()];
        ensure!(
            sizes == [self.schemas.size(), guid_count],
            "an index has an id that is not in use"
        );
        let highest = self.schemas.keys().chain(self.retired.keys()).max();
        ensure!(highest.is_none_or(|id| *id <= self.last_id), "an id is above the last one");
        let settings = self.configs.keys().chain(self.modes.keys());
        bytes += settings.map(|subject| setting_bytes(subject.as_deref())).sum::<usize>();
        bytes += self.context_uses.iter().map(|usage| setting_bytes(Some(&usage.0))).sum::<usize>();
        ensure!(bytes == self.bytes, "{} bytes are counted instead of {bytes}", self.bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Map, Set};
    use super::*;
    use crate::invariants::testing::assert_detects;

    #[test]
    fn each_corruption_of_the_catalog_is_detected() {
        let valid = || {
            let mut catalog = Catalog::default();
            let value = br#"{"subject":"s","version":1,"id":7,"schema":"\"int\""}"#;
            catalog.replay(Some(br#"{"keytype":"SCHEMA"}"#), Some(value)).unwrap();
            catalog
        };
        assert_detects(
            valid,
            Catalog::check_invariants,
            &[
                ("has no versions", |catalog| {
                    catalog.subjects.insert_mut("t".into(), Map::default());
                }),
                ("not among the uses", |catalog| catalog.uses = Set::default()),
                ("has no version", |catalog| catalog.uses.insert_mut((7, "t".into(), 1))),
                ("does not resolve", |catalog| catalog.schemas = Map::default()),
                ("in use and retired", |catalog| catalog.retired.insert_mut(7, [0; 32])),
                ("not indexed", |catalog| catalog.guids = Set::default()),
                ("not in use", |catalog| catalog.identities.insert_mut(([0; 32], 8))),
                ("above the last", |catalog| catalog.last_id = 6),
                ("are counted", |catalog| catalog.bytes += 1),
            ],
        );
    }
}
