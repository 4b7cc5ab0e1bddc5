//! Parses stored schemas, and remembers in memory what later requests need of the result. These
//! calls block.

use super::catalog::Catalog;
use super::content::{Content, Identity, Parsed, StoredSchema};
use super::error::RegistryError;
use schema::{Definition, Reference};
use sha2::{Digest, Sha256};

/// A stored schema with its dependencies in a catalog.
pub(super) struct Resolved<'a> {
    stored: &'a StoredSchema,
    dependencies: Vec<Reference>,
    hash: Identity,
}

impl<'a> Resolved<'a> {
    /// Adds the size of the schema and its dependencies to `parsed_bytes`. It does so even if the
    /// schema need not be parsed, so that no verdict depends on earlier requests.
    pub(super) fn new(
        catalog: &Catalog,
        stored: &'a StoredSchema,
        parsed_bytes: &mut usize,
    ) -> Result<Self, RegistryError> {
        let dependencies = catalog.dependencies(&stored.content)?;
        *parsed_bytes += stored.content.text.len();
        let mut hash = Sha256::new();
        for Reference { name, text } in &dependencies {
            *parsed_bytes += text.len();
            for part in [name, text] {
                hash.update(part.len().to_le_bytes());
                hash.update(part);
            }
        }
        Ok(Self { stored, dependencies, hash: hash.finalize().into() })
    }

    fn remembered(&self) -> Option<Parsed> {
        self.stored.memo.first.get().copied().filter(|parsed| parsed.dependencies == self.hash)
    }

    pub(super) fn definition(&self) -> Result<Definition, RegistryError> {
        let Content { schema_type, text, .. } = &self.stored.content;
        let is_new = self.remembered().is_none();
        #[cfg(test)]
        {
            let mut counts = self.stored.memo.counts.lock();
            counts.0 += 1;
            counts.1 += usize::from(is_new);
        }
        let parse = if is_new { Definition::parse } else { Definition::parse_again };
        let definition = parse(schema_type.format(), text, &self.dependencies)
            .map_err(RegistryError::invalid_schema)?;
        self.stored.memo.first.get_or_init(|| Parsed {
            dependencies: self.hash,
            normalized_fingerprint: definition.normalized_fingerprint(),
        });
        Ok(definition)
    }

    /// Returns `None` if the schema is invalid.
    pub(super) fn normalized_fingerprint(&self) -> Option<Identity> {
        match self.remembered() {
            Some(parsed) => Some(parsed.normalized_fingerprint),
            None => Some(self.definition().ok()?.normalized_fingerprint()),
        }
    }
}
