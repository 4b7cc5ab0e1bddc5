//! Reads of the catalog.

use super::{Catalog, Map, Version};
use crate::registry::content::{Content, Identity, SchemaReference, StoredSchema};
use crate::registry::error::{RegistryError, RegistryErrorCode};
use crate::registry::policy::{Config, Mode};
use schema::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use schema::{Reference, SchemaId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Whether a read sees soft-deleted versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deleted {
    Exclude,
    Include,
}

/// A version, as a request names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum VersionSelector {
    Latest,
    Number(i32),
}

impl Deleted {
    /// Returns whether a read sees this version.
    pub fn shows(self, version: &Version) -> bool {
        self == Self::Include || !version.is_deleted
    }
}

impl VersionSelector {
    /// Parses a number, `latest` or `-1`.
    pub fn parse(text: &str) -> Result<Self, RegistryError> {
        match text.trim().parse() {
            Ok(number @ (-1 | 1..)) => Ok(Self::of(number)),
            _ if text.trim().eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(RegistryErrorCode::InvalidVersion.with(format!(
                "The specified version '{text}' is not a valid version id: expected latest, or 1 to {}",
                i32::MAX
            ))),
        }
    }

    /// Converts a number, where -1 stands for the latest version.
    pub const fn of(number: i32) -> Self {
        if number == -1 { Self::Latest } else { Self::Number(number) }
    }
}

impl Catalog {
    /// Returns the subjects in ascending order, including the soft-deleted ones.
    pub fn subjects(&self) -> impl Iterator<Item = &str> {
        self.subjects.keys().map(AsRef::as_ref)
    }

    /// Returns the versions of a subject in ascending order.
    pub fn versions<'a>(
        &'a self,
        subject: &str,
        deleted: Deleted,
    ) -> impl DoubleEndedIterator<Item = &'a Version> + use<'a> {
        let all = self.subjects.get(subject).into_iter().flat_map(Map::values);
        all.filter(move |version| deleted.shows(version))
    }

    /// Returns whether a subject has a version.
    pub fn has_subject(&self, subject: &str, deleted: Deleted) -> bool {
        self.versions(subject, deleted).next_back().is_some()
    }

    /// Returns one version of a subject.
    pub fn version(
        &self,
        subject: &str,
        selector: VersionSelector,
        deleted: Deleted,
    ) -> Result<&Version, RegistryError> {
        let latest = self.versions(subject, deleted).next_back();
        let latest = latest.ok_or_else(|| RegistryError::subject_not_found(subject))?;
        let VersionSelector::Number(number) = selector else { return Ok(latest) };
        let version = self.subjects.get(subject).and_then(|versions| versions.get(&number));
        version.filter(|version| deleted.shows(version)).ok_or_else(|| {
            RegistryErrorCode::VersionNotFound.with(format!("Version {number} not found."))
        })
    }

    /// Returns the schema with an id or a GUID.
    pub fn schema(&self, id: SchemaId) -> Option<&Arc<StoredSchema>> {
        let guid = match id {
            SchemaId::Number(number) => return self.schemas.get(&number),
            SchemaId::Guid(guid) => guid,
        };
        // Several schemas can match, because equal texts in two formats have the same computed
        // GUID. Prefer the schema whose own GUID is the requested one.
        let holders = self.guids.range((guid, 0)..=(guid, i32::MAX));
        holders.filter_map(|(_, id)| self.schemas.get(id)).min_by_key(|schema| schema.guid != guid)
    }

    /// Returns whether another registry has stored schemas in contexts.
    pub fn has_contexts(&self) -> bool {
        !self.context_uses.is_empty()
    }

    /// Fails if a subject has an id only in a context, where it stands for another schema than
    /// here.
    pub fn check_context(&self, subject: &str, id: SchemaId) -> Result<(), RegistryError> {
        let SchemaId::Number(number) = id else { return Ok(()) };
        if self.context_uses.contains(&(subject.to_owned(), number))
            && self.version_with(subject, id).is_none()
        {
            return Err(RegistryErrorCode::InvalidSubject.with(format!(
                "Subject '{subject}' has schema {number} in a context, and schema contexts are not supported"
            )));
        }
        Ok(())
    }

    /// Returns the versions that use an id, including the soft-deleted ones, in ascending order.
    pub fn versions_of(&self, id: i32) -> impl Iterator<Item = &Version> {
        let uses =
            self.uses.range((id, Arc::default(), 0)..).take_while(move |usage| usage.0 == id);
        uses.filter_map(|(_, subject, number)| self.subjects.get(subject)?.get(number))
    }

    /// Returns the last version of a subject that uses an id, even if it is soft-deleted.
    pub fn version_with(&self, subject: &str, id: SchemaId) -> Option<&Version> {
        let id = self.schema(id)?.id;
        let (subject, versions) = self.subjects.get_key_value(subject)?;
        let range = (id, Arc::clone(subject), 0)..=(id, Arc::clone(subject), i32::MAX);
        versions.get(&self.uses.range(range).next_back()?.2)
    }

    /// Returns every reference to a subject, with the version that makes it. This visits the whole
    /// catalog.
    pub fn references_to<'a>(
        &'a self,
        subject: &'a str,
    ) -> impl Iterator<Item = (&'a Version, &'a SchemaReference)> {
        let versions = self.subjects.values().flat_map(Map::values);
        let references = versions.flat_map(|version| {
            version.schema.content.references.iter().map(move |reference| (version, reference))
        });
        references.filter(move |(_, reference)| reference.subject == subject)
    }

    /// Returns the version that a reference names.
    pub(in crate::registry) fn referenced(
        &self,
        reference: &SchemaReference,
    ) -> Result<&Version, RegistryError> {
        let SchemaReference { name, subject, version } = reference;
        let selector = VersionSelector::of(*version);
        let live = self.version(subject, selector, Deleted::Exclude);
        live.or_else(|_| self.version(subject, selector, Deleted::Include)).map_err(|_missing| {
            RegistryError::invalid_schema(format_args!(
                "the reference {name:?} names version {version} of subject {subject:?}, which does not exist"
            ))
        })
    }

    /// Returns the texts that a schema depends on, each after its own dependencies. Only the first
    /// reference of each name counts, as in Confluent's serializers.
    pub fn dependencies(&self, content: &Content) -> Result<Vec<Reference>, RegistryError> {
        let mut dependencies = Vec::new();
        let mut seen = BTreeSet::new();
        let mut bytes = content.text.len();
        // The schemas whose references are being followed, starting with the root.
        let mut path = vec![(None, content.references.iter())];
        while let Some((_, remaining)) = path.last_mut() {
            let Some(reference) = remaining.next() else {
                dependencies.extend(path.pop().and_then(|(complete, _)| complete));
                continue;
            };
            if !seen.insert(&reference.name) {
                continue;
            }
            let Content { text, references, .. } = &self.referenced(reference)?.schema.content;
            bytes += text.len();
            if seen.len() > REFERENCES_MAX || bytes > SCHEMA_BYTES_MAX {
                return Err(RegistryError::invalid_schema(format_args!(
                    "it exceeds the limit of {REFERENCES_MAX} references and {SCHEMA_BYTES_MAX} bytes in total"
                )));
            }
            let dependency = Reference { name: reference.name.clone(), text: text.clone() };
            path.push((Some(dependency), references.iter()));
        }
        Ok(dependencies)
    }

    /// Returns the settings that were set for a subject, or for the registry.
    pub fn own_config(&self, subject: Option<&str>) -> Option<Config> {
        self.configs.get(&subject.map(str::to_owned)).copied()
    }

    /// Returns the settings that apply to a subject, or to the registry.
    pub fn config(&self, subject: Option<&str>) -> Config {
        let global = self.own_config(None).unwrap_or_default();
        self.own_config(subject).unwrap_or_default().or(global)
    }

    /// Returns the mode that was set for a subject, or for the registry.
    pub fn own_mode(&self, subject: Option<&str>) -> Option<Mode> {
        self.modes.get(&subject.map(str::to_owned)).copied()
    }

    /// Returns the mode that applies to a subject, or to the registry.
    pub fn mode(&self, subject: Option<&str>) -> Mode {
        let global = self.own_mode(None).unwrap_or_default();
        if global == Mode::ReadOnlyOverride {
            return global;
        }
        self.own_mode(subject).unwrap_or(global)
    }

    /// Returns the schema with the lowest id among those with this identity.
    pub(in crate::registry) fn equal_schema(
        &self,
        identity: Identity,
    ) -> Option<&Arc<StoredSchema>> {
        let (_, id) = self.identities.range((identity, 0)..=(identity, i32::MAX)).next()?;
        self.schemas.get(id)
    }

    /// Returns the identity of the schema that has or had an id.
    pub(in crate::registry) fn identity_of(&self, id: i32) -> Option<Identity> {
        self.schemas.get(&id).map(|it| it.identity).or_else(|| self.retired.get(&id).copied())
    }

    /// Returns the highest id that was ever assigned.
    pub const fn last_id(&self) -> i32 {
        self.last_id
    }

    /// Returns the number of ids that resolve.
    pub fn schema_count(&self) -> usize {
        self.schemas.size()
    }

    /// Returns the number of subjects, including the soft-deleted ones.
    pub fn subject_count(&self) -> usize {
        self.subjects.size()
    }

    /// Returns the estimated memory of the catalog. A schema counts once for each of its versions.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of records of the topic that were not understood.
    pub const fn skipped_records(&self) -> u64 {
        self.skipped_records
    }
}
