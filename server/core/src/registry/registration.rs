//! Decides whether a registration adds a version, and with which id.

use super::catalog::{Catalog, Deleted, Version};
use super::change::{ChangeOutcome, Decision, Registration, check_subject, check_writable};
use super::compatibility::Candidate;
use super::compatibility::Tolerance;
use super::content::{Content, StoredSchema, derived_guid};
use super::error::{RegistryError, RegistryErrorCode as Code};
use super::guid;
use super::limits::VERSIONS_MAX;
use super::policy::Mode;
use super::record::Record;
use schema::SchemaId;
use std::sync::Arc;

/// The `version` of a request whose schema must become the latest.
const LATEST: i32 = -1;

impl Registration {
    pub(super) fn decide(&self, catalog: &Catalog) -> Result<Decision, RegistryError> {
        let subject = self.subject.as_str();
        check_subject(subject)?;
        // Serializers register their schema at every start, so this must succeed in every mode.
        let candidate = match self.find(catalog)? {
            Ok(Version { number, schema, .. }) => {
                return Ok(Decision { records: Vec::new(), outcome: registered(schema, *number) });
            }
            Err(candidate) => candidate,
        };
        check_writable(catalog, Some(subject))?;
        let is_import = catalog.mode(Some(subject)) == Mode::Import;
        let number = self.version_number(catalog, is_import);
        let schema = match self.id {
            Some(id) if is_import => self.imported_schema(catalog, candidate.content, id)?,
            None if !is_import => {
                self.check_candidate(catalog, &candidate)?;
                self.new_schema(catalog, candidate.content, number.clone()?)?
            }
            Some(_) => {
                let message = format!(
                    "Subject '{subject}' is not in IMPORT mode, so the registry chooses the id"
                );
                return Err(Code::NotPermitted.with(message));
            }
            None => {
                let message =
                    format!("Subject '{subject}' is in IMPORT mode, so a new schema needs an id");
                return Err(Code::NotPermitted.with(message));
            }
        };
        let number = number?;
        let outcome = registered(&schema, number);
        let record =
            Record::Version { subject: subject.to_owned(), number, schema, is_deleted: false };
        Ok(Decision { records: vec![record], outcome })
    }

    /// Returns the live version that already satisfies the request, or else the parsed schema.
    fn find<'a>(
        &self,
        catalog: &'a Catalog,
    ) -> Result<Result<&'a Version, Candidate<'a>>, RegistryError> {
        let live = || catalog.versions(&self.subject, Deleted::Exclude);
        let number = match self.version {
            Some(LATEST) => live().next_back().map(|latest| latest.number),
            number => number,
        };
        let versions = live().filter(|version| {
            self.id.is_none_or(|id| id == version.schema.id)
                && number.is_none_or(|number| number == version.number)
        });
        let normalize =
            self.normalize || catalog.config(Some(&self.subject)).normalize == Some(true);
        let tolerance = if normalize { Tolerance::Normalized } else { Tolerance::Spelling };
        catalog.find(&self.subject, &self.content, &versions.collect::<Vec<_>>(), tolerance)
    }

    /// Checks that the schema may follow the subject's versions.
    fn check_candidate(
        &self,
        catalog: &Catalog,
        candidate: &Candidate<'_>,
    ) -> Result<(), RegistryError> {
        for reference in &candidate.content.references {
            if catalog.referenced(reference)?.is_deleted {
                let reason = format!("the reference {:?} names a deleted version", reference.name);
                return Err(RegistryError::invalid_schema(reason));
            }
        }
        let reasons = candidate.check_as_new(&self.subject)?;
        if !reasons.is_empty() {
            return Err(Code::Incompatible.with(format!(
                "Schema being registered is incompatible with an earlier schema for subject {:?} at level {}: {}",
                self.subject,
                candidate.level(&self.subject).name(),
                reasons.join("; ")
            )));
        }
        Ok(())
    }

    /// Returns the schema of the version `number`, with its id.
    fn new_schema(
        &self,
        catalog: &Catalog,
        mut content: Content,
        number: i32,
    ) -> Result<Arc<StoredSchema>, RegistryError> {
        let previous = catalog.versions(&self.subject, Deleted::Exclude).next_back();
        content.inherit(previous.map(|version| &version.schema.content));
        if self.version.is_some() || content.named_version().is_some() {
            content.name_version(number);
        }
        if let Some(schema) = catalog.equal_schema(content.identity()) {
            return Ok(Arc::clone(schema));
        }
        let id = catalog.last_id().checked_add(1);
        let id = id.ok_or_else(|| Code::NotPermitted.with("The highest schema id is in use"))?;
        let computed = guid::compute(&content);
        let is_taken = catalog.schema(SchemaId::Guid(computed)).is_some();
        let guid = if is_taken { derived_guid(id, &content) } else { computed };
        Ok(Arc::new(StoredSchema::new(id, Some(guid), computed, content)))
    }

    fn imported_schema(
        &self,
        catalog: &Catalog,
        mut content: Content,
        id: i32,
    ) -> Result<Arc<StoredSchema>, RegistryError> {
        content.inherit(None);
        let identity = content.identity();
        let current = catalog.schema(SchemaId::Number(id));
        // The versions that a removed schema referenced may have been replaced since.
        let is_comparable = current.is_some() || content.references.is_empty();
        if catalog.identity_of(id).is_some_and(|known| known != identity || !is_comparable) {
            return Err(Code::NotPermitted.with(format!(
                "Id {id} was assigned before; an id is not reused, even after a permanent deletion"
            )));
        }
        if let Some(schema) = current {
            return Ok(Arc::clone(schema));
        }
        let is_taken = |guid| {
            catalog.schema(SchemaId::Guid(guid)).is_some_and(|schema| schema.identity != identity)
        };
        if self.guid.is_some_and(is_taken) {
            return Err(Code::NotPermitted.with("The GUID belongs to another schema"));
        }
        // Hash the submitted text instead of the reprinted one, because the exporting registry
        // computed the GUID from its own text.
        let computed =
            guid::compute(&Content { text: self.content.text.clone(), ..content.clone() });
        let own = if is_taken(computed) { derived_guid(id, &content) } else { computed };
        let schema = StoredSchema::new(id, Some(self.guid.unwrap_or(own)), computed, content);
        Ok(Arc::new(StoredSchema { is_foreign: true, ..schema }))
    }

    fn version_number(&self, catalog: &Catalog, is_import: bool) -> Result<i32, RegistryError> {
        let subject = &self.subject;
        let numbers = || catalog.versions(subject, Deleted::Include).map(|version| version.number);
        let refuse =
            |reason: String| Code::NotPermitted.with(format!("Subject '{subject}' {reason}"));
        if numbers().count() >= VERSIONS_MAX {
            return Err(refuse(format!(
                "has the limit of {VERSIONS_MAX} versions; delete some permanently"
            )));
        }
        let next = numbers().next_back().unwrap_or(0).checked_add(1);
        match self.version.filter(|number| *number != LATEST) {
            None => next.ok_or_else(|| refuse("has the highest version number".to_owned())),
            Some(number) if numbers().any(|it| it == number) => {
                Err(refuse(format!("already has a version {number}")))
            }
            Some(number) if is_import || Some(number) == next => Ok(number),
            Some(number) => Err(refuse(format!("can get version {number} only in IMPORT mode"))),
        }
    }
}

fn registered(schema: &StoredSchema, version: i32) -> ChangeOutcome {
    ChangeOutcome::Registered { id: schema.id, guid: schema.guid, version }
}
