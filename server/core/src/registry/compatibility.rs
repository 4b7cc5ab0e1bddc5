//! Compares the schema of a request with the versions of a subject. These calls parse schemas, so
//! they block.

use super::catalog::{Catalog, Deleted, Version, VersionSelector};
use super::content::{Content, SchemaType};
use super::error::RegistryError;
use super::limits::{COMPARED_BYTES_MAX, METADATA_BYTES_MAX, REASONS_MAX, SUBJECT_BYTES_MAX};
use super::parsed::Resolved;
use super::policy::Level;
use crate::error::Error;
use base64::prelude::{BASE64_STANDARD, Engine};
use schema::limits::{REFERENCES_MAX, SCHEMA_BYTES_MAX};
use schema::{Budget, Definition};

/// How much a version may differ from a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tolerance {
    /// Only in spelling, and in what the request does not mention.
    Spelling,
    /// Also in how it describes the same data.
    Normalized,
    /// Also by lacking the rules, which the free edition of Confluent's registry drops.
    Lookup,
}

/// A valid schema from a request.
pub struct Candidate<'a> {
    pub(super) catalog: &'a Catalog,
    /// The schema as it would be stored, before it inherits metadata and rules.
    pub(super) content: Content,
    pub(super) definition: Definition,
    /// Whether the request has a Protobuf descriptor instead of source text.
    pub(super) is_descriptor: bool,
}

impl<'a> Candidate<'a> {
    /// Validates a schema, and pins its references to the latest version where they ask for it.
    pub fn parse(catalog: &'a Catalog, mut content: Content) -> Result<Self, RegistryError> {
        check_limits(&content)?;
        for reference in &mut content.references {
            let referenced = catalog.referenced(reference)?;
            if referenced.schema.content.schema_type != content.schema_type {
                return Err(RegistryError::invalid_schema(format_args!(
                    "the reference {:?} has another schemaType",
                    reference.name
                )));
            }
            reference.version = referenced.number;
        }
        let definition = catalog.definition(&content)?;
        let is_descriptor = content.schema_type == SchemaType::Protobuf
            && BASE64_STANDARD.decode(&content.text).is_ok();
        definition.text().clone_into(&mut content.text);
        Ok(Self { catalog, content, definition, is_descriptor })
    }

    /// Returns the last version of a subject that has this schema. With `normalize`, a version also
    /// matches if it describes the same data in another way.
    pub fn find(&self, subject: &str, deleted: Deleted, normalize: bool) -> Option<&'a Version> {
        let versions: Vec<&Version> = self.catalog.versions(subject, deleted).collect();
        let tolerance = if normalize { Tolerance::Normalized } else { Tolerance::Spelling };
        let groups = self.catalog.by_extras(subject, &self.content, &versions, tolerance);
        let mut parsed_bytes = 0;
        groups.iter().find_map(|group| self.closest(group, tolerance, &mut parsed_bytes))
    }

    /// Returns the reasons why a registration under `subject` would be refused as incompatible.
    pub fn check_subject(
        &self,
        subject: &str,
        normalize: bool,
    ) -> Result<Vec<String>, RegistryError> {
        let normalize = normalize || self.catalog.config(Some(subject)).normalize == Some(true);
        if self.find(subject, Deleted::Exclude, normalize).is_some() {
            return Ok(Vec::new());
        }
        self.check_as_new(subject)
    }

    /// Returns the reasons why the schema cannot be the next version of a subject.
    pub(super) fn check_as_new(&self, subject: &str) -> Result<Vec<String>, RegistryError> {
        let level = self.level(subject);
        let count = if level.is_transitive() { usize::MAX } else { 1 };
        self.check(level, self.catalog.versions(subject, Deleted::Exclude).rev().take(count))
    }

    /// Returns the reasons why the schema is incompatible with one version, at the subject's level.
    pub fn check_version(
        &self,
        subject: &str,
        selector: VersionSelector,
    ) -> Result<Vec<String>, RegistryError> {
        // Accept any schema for an empty subject, because build tools check against `latest` before
        // the first registration.
        if selector == VersionSelector::Latest
            && !self.catalog.has_subject(subject, Deleted::Exclude)
        {
            return Ok(Vec::new());
        }
        self.check(
            self.level(subject),
            [self.catalog.version(subject, selector, Deleted::Exclude)?],
        )
    }

    pub(super) fn level(&self, subject: &str) -> Level {
        self.catalog.config(Some(subject)).level.unwrap_or_default()
    }

    /// Returns the reasons for the first of `versions` that the schema is incompatible with.
    fn check(
        &self,
        level: Level,
        versions: impl IntoIterator<Item = &'a Version>,
    ) -> Result<Vec<String>, RegistryError> {
        let versions: Vec<&Version> = versions.into_iter().collect();
        if level == Level::None || versions.is_empty() {
            return Ok(Vec::new());
        }
        schema::on_parser_thread(|| self.compare_with(level, &versions))
            .map_err(RegistryError::invalid_schema)?
    }

    fn compare_with(
        &self,
        level: Level,
        versions: &[&Version],
    ) -> Result<Vec<String>, RegistryError> {
        let mut reasons = Vec::new();
        let mut budget = Budget::default();
        let mut parsed_bytes = 0;
        for Version { number, schema, .. } in versions {
            let failed = |reason: String| {
                RegistryError::invalid_schema(format_args!(
                    "it cannot be compared with version {number}: {reason}; delete that version, or \
                     lower the subject's compatibility level"
                ))
            };
            if parsed_bytes > COMPARED_BYTES_MAX {
                return Err(failed(format!(
                    "the versions exceed the limit of {COMPARED_BYTES_MAX} bytes"
                )));
            }
            let earlier = Resolved::new(self.catalog, schema, &mut parsed_bytes)
                .and_then(|resolved| resolved.definition())
                .map_err(|error| failed(Error::from(error).message))?;
            let mut compare = |reader: &Definition, writer: &Definition, direction: String| {
                let found = reader
                    .can_read(writer, &mut budget)
                    .map_err(|error| failed(error.to_string()))?;
                reasons.extend(found.iter().map(|reason| format!("{direction}: {reason}")));
                Ok::<_, RegistryError>(())
            };
            if level.is_backward() {
                compare(
                    &self.definition,
                    &earlier,
                    format!("the new schema cannot read version {number}"),
                )?;
            }
            if level.is_forward() {
                compare(
                    &earlier,
                    &self.definition,
                    format!("version {number} cannot read the new schema"),
                )?;
            }
            if !reasons.is_empty() {
                break;
            }
        }
        reasons.truncate(REASONS_MAX);
        Ok(reasons)
    }
}

impl Catalog {
    /// Parses a schema with its dependencies.
    pub fn definition(&self, content: &Content) -> Result<Definition, RegistryError> {
        Definition::parse(content.schema_type.format(), &content.text, &self.dependencies(content)?)
            .map_err(RegistryError::invalid_schema)
    }
}

fn check_limits(content: &Content) -> Result<(), RegistryError> {
    let names = content.references.iter().map(|it| it.name.len().max(it.subject.len()));
    let limits = [
        (content.text.len(), SCHEMA_BYTES_MAX, "bytes"),
        (content.references.len(), REFERENCES_MAX, "references"),
        (names.max().unwrap_or(0), SUBJECT_BYTES_MAX, "bytes in the name of a reference"),
        (content.metadata.as_ref().map_or(0, String::len), METADATA_BYTES_MAX, "bytes of metadata"),
        (content.rule_set.as_ref().map_or(0, String::len), METADATA_BYTES_MAX, "bytes of rules"),
    ];
    for (count, limit, unit) in limits {
        if count > limit {
            let reason = format!("it has {count} {unit}; the limit is {limit}");
            return Err(RegistryError::invalid_schema(reason));
        }
    }
    Ok(())
}
