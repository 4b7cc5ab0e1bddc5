//! The cache of compiled schemas. When it is full, the schemas that were compiled first leave
//! first.

use parking_lot::Mutex;
use schema::{Lookup, Schema};
use server_core::error::Error;
use server_core::registry::{Catalog, SchemaType, StoredSchema};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of cached schemas.
const SCHEMAS_MAX: usize = 4096;
/// The maximum total size of their texts, including those of their references.
const TEXT_BYTES_MAX: usize = 8 << 20;
/// The size that a JSON Schema with patterns counts as at least. Short patterns can compile to many
/// megabytes.
const PATTERN_SCHEMA_BYTES: usize = TEXT_BYTES_MAX / 16;

#[derive(Default)]
pub(super) struct CompiledSchemas(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    /// By id. An entry is valid only for its own source, because an id changes its meaning if the
    /// topic is replaced.
    entries: BTreeMap<i32, (Arc<StoredSchema>, Lookup)>,
    /// The id and the text size of each insertion.
    order: VecDeque<(i32, usize)>,
    text_bytes: usize,
}

impl CompiledSchemas {
    pub(super) fn get(&self, catalog: &Catalog, stored: &Arc<StoredSchema>) -> Lookup {
        if let Some((source, lookup)) = self.0.lock().entries.get(&stored.id)
            && Arc::ptr_eq(source, stored)
        {
            return lookup.clone();
        }
        let content = &stored.content;
        let dependencies = catalog
            .dependencies(content)
            .map_err(|error| schema::Error::new(Error::from(error)))?;
        let lookup = Schema::compile(content.schema_type.format(), &content.text, &dependencies)
            .map(Arc::new);
        let mut bytes =
            content.bytes() + dependencies.iter().map(|it| it.text.len()).sum::<usize>();
        let mut texts = dependencies.iter().map(|it| &it.text).chain([&content.text]);
        if content.schema_type == SchemaType::Json && texts.any(|it| it.contains("\"pattern")) {
            bytes = bytes.max(PATTERN_SCHEMA_BYTES);
        }
        self.0.lock().insert(Arc::clone(stored), lookup.clone(), bytes);
        lookup
    }
}

impl Cache {
    fn insert(&mut self, source: Arc<StoredSchema>, lookup: Lookup, text_bytes: usize) {
        while (self.order.len() >= SCHEMAS_MAX || self.text_bytes + text_bytes > TEXT_BYTES_MAX)
            && let Some((oldest, bytes)) = self.order.pop_front()
        {
            self.entries.remove(&oldest);
            self.text_bytes -= bytes;
        }
        self.order.push_back((source.id, text_bytes));
        self.text_bytes += text_bytes;
        self.entries.insert(source.id, (source, lookup));
    }
}
