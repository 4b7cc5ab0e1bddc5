//! Fetches a schema with its references, and compiles it for encoding.

use super::registry::{LATEST, RegisteredSchema, Registry, SchemaReference, parse_subject};
use cli::exit::Exit;
use cli::failure::Failure;
use schema::limits::REFERENCES_MAX;
use schema::{Reference, Schema, SchemaId};
use std::collections::BTreeSet;

/// Names a schema by its id, or else by a version of the subject, which is the latest by default.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct SchemaSelector {
    pub(crate) subject: String,
    pub(crate) version: Option<i32>,
    pub(crate) id: Option<SchemaId>,
}

/// A compiled schema, with the id that its records start with.
pub(crate) struct LoadedSchema {
    pub(crate) id: i32,
    pub(crate) schema: Schema,
}

impl SchemaSelector {
    pub(crate) async fn load(&self, registry: &Registry) -> Result<LoadedSchema, Failure> {
        let subject =
            parse_subject(&self.subject).map_err(|reason| Failure::new(Exit::Failed, reason))?;
        let RegisteredSchema { id, schema_type, references, schema: text, .. } = match self.id {
            Some(SchemaId::Number(id)) => registry.by_id(id, Some(&subject)).await?,
            Some(SchemaId::Guid(guid)) => registry.get(format!("/schemas/guids/{guid}")).await?,
            None => registry.live_version(&subject, self.version.unwrap_or(LATEST)).await?,
        };
        let dependencies = dependencies(registry, references).await?;
        let schema = Schema::compile(schema_type.format(), &text, &dependencies)
            .map_err(|error| Failure::new(Exit::Failed, format!("schema {id}: {error}")))?;
        Ok(LoadedSchema { id, schema })
    }
}

/// Returns the referenced texts, each after its own dependencies. As on the nodes, only the first
/// reference of each name counts.
async fn dependencies(
    registry: &Registry,
    references: Vec<SchemaReference>,
) -> Result<Vec<Reference>, Failure> {
    let mut dependencies = Vec::new();
    let mut seen = BTreeSet::new();
    // The schemas whose references are being followed, starting with the root.
    let mut path = vec![(None, references.into_iter())];
    while let Some((_, remaining)) = path.last_mut() {
        let Some(SchemaReference { name, subject, version }) = remaining.next() else {
            dependencies.extend(path.pop().and_then(|(complete, _)| complete));
            continue;
        };
        if !seen.insert(name.clone()) {
            continue;
        }
        if seen.len() > REFERENCES_MAX {
            let message = format!("the schema exceeds the limit of {REFERENCES_MAX} references");
            return Err(Failure::new(Exit::Failed, message));
        }
        let found = registry.any_version(&subject, version).await?;
        path.push((Some(Reference { name, text: found.schema }), found.references.into_iter()));
    }
    Ok(dependencies)
}
