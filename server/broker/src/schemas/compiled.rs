//! The cache of compiled schemas. When it is full, the schemas that were compiled first leave
//! first.

use parking_lot::Mutex;
use schema::limits::PATTERN_MEMORY_MAX;
use schema::{Lookup, Schema};
use server_core::error::Error;
use server_core::registry::{Catalog, StoredSchema};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of cached schemas.
const SCHEMAS_MAX: usize = 4096;
/// The maximum total size of their texts, including those of their references.
const TEXT_BYTES_MAX: usize = 8 << 20;
/// The maximum sum of the size limits of their patterns. Short patterns can compile to many
/// megabytes.
const PATTERN_BYTES_MAX: usize = 16 * PATTERN_MEMORY_MAX;

#[derive(Default)]
pub(super) struct CompiledSchemas(Mutex<Cache>);

#[derive(Default)]
struct Cache {
    entries: BTreeMap<i32, Entry>,
    /// The ids of the entries, oldest first.
    order: VecDeque<i32>,
    text_bytes: usize,
    pattern_bytes: usize,
}

#[derive(Clone)]
struct Entry {
    /// An entry is valid only for its own source, because an id changes its meaning if the topic is
    /// replaced.
    source: Arc<StoredSchema>,
    lookup: Lookup,
    text_bytes: usize,
    /// `None` until the schema is used for encoding, because decoding compiles no pattern.
    pattern_bytes: Option<usize>,
}

impl CompiledSchemas {
    pub(super) fn decoder(&self, catalog: &Catalog, stored: &Arc<StoredSchema>) -> Lookup {
        self.entry(catalog, stored)?.lookup
    }

    pub(super) fn encoder(&self, catalog: &Catalog, stored: &Arc<StoredSchema>) -> Lookup {
        let entry = self.entry(catalog, stored)?;
        let schema = entry.lookup.clone()?;
        if entry.pattern_bytes.is_none() {
            let pattern_bytes = Some(schema.compile_patterns());
            self.0.lock().insert(Entry { pattern_bytes, ..entry });
        }
        Ok(schema)
    }

    fn entry(&self, catalog: &Catalog, stored: &Arc<StoredSchema>) -> Result<Entry, schema::Error> {
        if let Some(entry) = self.0.lock().entries.get(&stored.id)
            && Arc::ptr_eq(&entry.source, stored)
        {
            return Ok(entry.clone());
        }
        let content = &stored.content;
        let dependencies = catalog
            .dependencies(content)
            .map_err(|error| schema::Error::new(Error::from(error)))?;
        let lookup = Schema::compile(content.schema_type.format(), &content.text, &dependencies)
            .map(Arc::new);
        let text_bytes =
            content.bytes() + dependencies.iter().map(|it| it.text.len()).sum::<usize>();
        let entry = Entry { source: Arc::clone(stored), lookup, text_bytes, pattern_bytes: None };
        self.0.lock().insert(entry.clone());
        Ok(entry)
    }
}

impl Cache {
    fn insert(&mut self, entry: Entry) {
        let id = entry.source.id;
        let pattern_bytes = entry.pattern_bytes.unwrap_or(0);
        self.remove(id);
        while (self.order.len() >= SCHEMAS_MAX
            || self.text_bytes + entry.text_bytes > TEXT_BYTES_MAX
            || self.pattern_bytes + pattern_bytes > PATTERN_BYTES_MAX)
            && let Some(oldest) = self.order.front().copied()
        {
            self.remove(oldest);
        }
        self.order.push_back(id);
        self.text_bytes += entry.text_bytes;
        self.pattern_bytes += pattern_bytes;
        self.entries.insert(id, entry);
    }

    fn remove(&mut self, id: i32) {
        if let Some(entry) = self.entries.remove(&id) {
            self.order.retain(|other| *other != id);
            self.text_bytes -= entry.text_bytes;
            self.pattern_bytes -= entry.pattern_bytes.unwrap_or(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use schema::SchemaId;
    use serde_json::{Map, Value, json};
    use server_core::registry::{Change, Content, Registration, SchemaType};

    /// Returns a catalog with the ids 1 to 20, whose schemas have `patterns` patterns each.
    fn catalog_with(patterns: usize) -> Catalog {
        let mut catalog = Catalog::default();
        let field = |number| (format!("f{number}"), json!({"pattern": format!("^a{number}$")}));
        let properties: Map<String, Value> = (0..patterns).map(field).collect();
        for id in 1..=20 {
            let subject = format!("s{id}");
            let text = json!({"title": subject, "properties": properties}).to_string();
            let content = Content { schema_type: SchemaType::Json, text, ..Content::default() };
            let request = Registration { subject, content, ..Registration::default() };
            for record in Change::Register(request).decide(&catalog).unwrap().records {
                catalog.replay(Some(&record.key()), record.value().as_deref()).unwrap();
            }
        }
        catalog
    }

    /// Uses all schemas in turn twice, and returns how many the second round compiles again.
    fn recompilations(
        catalog: &Catalog,
        get: fn(&CompiledSchemas, &Catalog, &Arc<StoredSchema>) -> Lookup,
    ) -> usize {
        let cache = CompiledSchemas::default();
        let get = |id| get(&cache, catalog, catalog.schema(SchemaId::Number(id)).unwrap()).unwrap();
        let first: Vec<Arc<Schema>> = (1..=20).map(get).collect();
        (1..=20).zip(first).filter(|(id, schema)| !Arc::ptr_eq(schema, &get(*id))).count()
    }

    #[test]
    fn schemas_with_a_few_patterns_are_compiled_once() {
        assert_eq!(recompilations(&catalog_with(3), CompiledSchemas::encoder), 0);
    }

    #[test]
    fn patterns_count_towards_their_limit_only_once_they_are_compiled() {
        let catalog = catalog_with(128);
        assert_eq!(recompilations(&catalog, CompiledSchemas::decoder), 0);
        assert!(recompilations(&catalog, CompiledSchemas::encoder) > 0);
    }
}
