//! The subjects and schemas of the registry, as of one offset of its topic.
//!
//! The maps are persistent, so a clone is cheap. A request works on its own clone and holds no
//! lock.
//!
//! These invariants hold for any sequence of records, including those of other registries:
//!
//! - A subject has at least one version.
//! - `uses` lists exactly the versions, and `schemas` exactly the ids that some version uses.
//! - `identities` and `guids` index exactly `schemas`.
//! - No id is both in use and retired, and none is above `last_id`.
//! - `bytes` is the sum of the sizes of the versions, settings, retired ids and uses in contexts.

mod invariants;
mod queries;

pub use queries::{Deleted, VersionSelector};

use super::content::{Identity, StoredSchema};
use super::policy::{Config, Mode};
use super::record::{Record, UnknownRecord, context_use, id_in};
use crate::invariants::{enforce, is_small};
use rpds::{RedBlackTreeMapSync as Map, RedBlackTreeSetSync as Set};
use std::sync::Arc;
use uuid::Uuid;

/// The memory that a version takes in the maps, in addition to its texts.
const VERSION_OVERHEAD_BYTES: usize = 1024;
/// The memory that a setting or a retired id takes, in addition to its subject.
const ENTRY_OVERHEAD_BYTES: usize = 160;
/// More ids than a full registry has, including retired ones.
const LOST_IDS_MAX: i32 = 2_000_000;

/// The state of the registry.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    subjects: Map<Arc<str>, Map<i32, Version>>,
    schemas: Map<i32, Arc<StoredSchema>>,
    /// The id, subject and number of each version.
    uses: Set<(i32, Arc<str>, i32)>,
    identities: Set<(Identity, i32)>,
    guids: Set<(Uuid, i32)>,
    /// The ids whose versions were all deleted permanently. Records may still carry them.
    retired: Map<i32, Identity>,
    /// The subject and id of each version that another registry has stored in a context.
    context_uses: Set<(String, i32)>,
    /// By subject; `None` stands for the whole registry.
    configs: Map<Option<String>, Config>,
    modes: Map<Option<String>, Mode>,
    last_id: i32,
    bytes: usize,
    skipped_records: u64,
}

/// A version of a subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    pub subject: Arc<str>,
    pub number: i32,
    pub schema: Arc<StoredSchema>,
    /// Whether the version is soft-deleted. Its id still resolves.
    pub is_deleted: bool,
}

impl Version {
    fn bytes(&self) -> usize {
        VERSION_OVERHEAD_BYTES + self.subject.len() + self.schema.content.bytes()
    }
}

impl Catalog {
    /// Applies a record of the topic. One that is not understood is counted, and the reason is
    /// returned.
    pub fn replay(
        &mut self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<(), UnknownRecord> {
        match Record::parse(key.unwrap_or_default(), value) {
            Ok(Some(record)) => self.apply(record),
            Ok(None) => {}
            Err(reason) => {
                // Records may carry the id of a schema that this release cannot load.
                self.last_id = self.last_id.max(value.and_then(id_in).unwrap_or(0));
                self.skipped_records += 1;
                if let Some(used) = value.and_then(context_use)
                    && !self.context_uses.contains(&used)
                {
                    self.bytes += setting_bytes(Some(&used.0));
                    self.context_uses.insert_mut(used);
                }
                return Err(reason);
            }
        }
        Ok(())
    }

    /// Skips the ids that the records which recoveries have lost may have assigned. They can still
    /// be imported.
    pub fn skip_lost_ids(&mut self, recoveries: u64) {
        let skipped = i32::try_from(recoveries).unwrap_or(i32::MAX).saturating_mul(LOST_IDS_MAX);
        self.last_id = self.last_id.saturating_add(skipped);
    }

    /// Skips the ids that another history may have assigned. That history may have begun with a
    /// skip from the same id, so `random` decides where this one ends.
    pub fn skip_other_history(&mut self, random: i32) {
        self.skip_lost_ids(1);
        self.last_id = self.last_id.saturating_add(random.rem_euclid(LOST_IDS_MAX / 2));
    }

    pub(super) fn apply(&mut self, record: Record) {
        match record {
            Record::Version { subject, number, schema, is_deleted } => {
                self.put_version(Version { subject: subject.into(), number, schema, is_deleted });
            }
            Record::RemoveVersion { subject, number } => self.remove_version(&subject, number),
            Record::DeleteSubject { subject, up_to } => {
                let live = self.versions(&subject, Deleted::Exclude);
                let live: Vec<Version> = live.filter(|it| it.number <= up_to).cloned().collect();
                for version in live {
                    self.put_version(Version { is_deleted: true, ..version });
                }
            }
            Record::Config { subject, config } => {
                put_setting(&mut self.configs, &mut self.bytes, subject, config);
            }
            Record::Mode { subject, mode } => {
                put_setting(&mut self.modes, &mut self.bytes, subject, mode);
            }
        }
        let settings = self.configs.size() + self.modes.size();
        if is_small(self.uses.size() + self.retired.size() + settings) {
            self.enforce_invariants();
        }
    }

    /// Checks all invariants, in builds that do so.
    pub fn enforce_invariants(&self) {
        enforce(|| self.check_invariants());
    }

    fn put_version(&mut self, mut version: Version) {
        let id = version.schema.id;
        let versions = self.subjects.get_mut(&version.subject);
        let existing = versions.and_then(|versions| versions.get_mut(&version.number));
        // Karapace prints a schema anew when it soft-deletes it, so the text of such a record is
        // ignored.
        if let Some(existing) = existing.filter(|it| it.schema.id == id) {
            existing.is_deleted = version.is_deleted;
            return;
        }
        self.remove_version(&version.subject, version.number);
        match self.schemas.get(&id) {
            Some(known) if known.identity == version.schema.identity => {
                version.schema = Arc::clone(known);
            }
            // Another registry has used this id for two texts. The version keeps its own text, and
            // a lookup by id returns the first text.
            Some(known) => {
                let content = version.schema.content.clone();
                let guid = Some(known.level5_guid());
                let schema = StoredSchema::new(id, guid, known.computed_guid, content);
                version.schema = Arc::new(StoredSchema { is_foreign: true, ..schema });
            }
            None => self.add_schema(Arc::clone(&version.schema)),
        }
        self.bytes += version.bytes();
        let subject = Arc::clone(&version.subject);
        self.uses.insert_mut((id, Arc::clone(&subject), version.number));
        let versions = self.subjects.get(&subject).cloned().unwrap_or_default();
        self.subjects.insert_mut(subject, versions.insert(version.number, version));
    }

    fn add_schema(&mut self, schema: Arc<StoredSchema>) {
        let id = schema.id;
        self.last_id = self.last_id.max(id);
        if self.retired.remove_mut(&id) {
            self.bytes -= ENTRY_OVERHEAD_BYTES;
        }
        self.identities.insert_mut((schema.identity, id));
        for guid in schema.guids() {
            self.guids.insert_mut((guid, id));
        }
        self.schemas.insert_mut(id, schema);
    }

    fn remove_version(&mut self, subject: &str, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else { return };
        let Some(version) = versions.get(&number).cloned() else { return };
        versions.remove_mut(&number);
        if versions.is_empty() {
            self.subjects.remove_mut(subject);
        }
        self.bytes -= version.bytes();
        let id = version.schema.id;
        self.uses.remove_mut(&(id, version.subject, number));
        if self.versions_of(id).next().is_none() {
            self.retire(id);
        }
    }

    fn retire(&mut self, id: i32) {
        let Some(schema) = self.schemas.get(&id).cloned() else { return };
        self.schemas.remove_mut(&id);
        self.identities.remove_mut(&(schema.identity, id));
        for guid in schema.guids() {
            self.guids.remove_mut(&(guid, id));
        }
        self.retired.insert_mut(id, schema.identity);
        self.bytes += ENTRY_OVERHEAD_BYTES;
    }
}

fn put_setting<T>(
    settings: &mut Map<Option<String>, T>,
    total_bytes: &mut usize,
    subject: Option<String>,
    value: Option<T>,
) {
    let bytes = setting_bytes(subject.as_deref());
    if settings.remove_mut(&subject) {
        *total_bytes -= bytes;
    }
    if let Some(value) = value {
        settings.insert_mut(subject, value);
        *total_bytes += bytes;
    }
}

fn setting_bytes(subject: Option<&str>) -> usize {
    ENTRY_OVERHEAD_BYTES + subject.map_or(0, str::len)
}
