//! The authorization checks on the schema registry. A subject has the ACLs of the topic that it is
//! named after.

use super::Principal;
use schema::SchemaId;
use server_core::error::Error;
use server_core::registry::{Catalog, RegistryError, Version, topic_of};
use server_core::security::{Operation, ResourceKind};

impl Principal {
    /// Checks that the client may perform an operation on a subject.
    pub fn check_subject(&self, operation: Operation, subject: &str) -> Result<(), Error> {
        self.check_topic(operation, topic_of(subject))
    }

    /// Returns whether the client may read the schemas of a subject.
    pub fn sees_subject(&self, subject: &str) -> bool {
        self.sees(ResourceKind::Topic, topic_of(subject))
    }

    /// Returns a version with this id in a subject that the client may read.
    pub fn readable_version<'a>(
        &self,
        catalog: &'a Catalog,
        id: SchemaId,
    ) -> Result<&'a Version, RegistryError> {
        let schema = catalog.schema(id).ok_or_else(|| RegistryError::schema_not_found(id))?;
        let readable =
            catalog.versions_of(schema.id).find(|version| self.sees_subject(&version.subject));
        let denied =
            || self.denied(Operation::Describe, &format!("a topic whose subject has schema {id}"));
        Ok(readable.ok_or_else(denied)?)
    }
}
