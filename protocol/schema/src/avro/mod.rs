//! Avro schemas and data.
//!
//! `apache-avro` parses and validates the schema. Its datum reader is not used, because its limits
//! are global to the process and are fixed by whichever code uses them first. `datum` writes JSON
//! directly from the bytes instead.

mod datum;
mod encode;
pub(crate) mod full_name;
mod names;
mod prune;
pub(crate) mod resolve;
mod scalar;
mod temporal;
mod types;

use crate::dialect::Dialect;
use crate::error::Error;
use crate::reference::Reference;
use apache_avro::Schema;
use scalar::Notation;
use serde_json::json;
use types::{TypeId, Types};

/// The name of the record that wraps a schema and its references.
const WRAPPER: &str = "__SchemaWithReferences";

/// A compiled Avro schema.
#[derive(Debug)]
pub(crate) struct AvroSchema {
    types: Types,
    root: TypeId,
}

impl AvroSchema {
    pub(crate) fn compile(text: &str, references: &[Reference]) -> Result<Self, Error> {
        // As fields of one record, the schemas are parsed in order. Given a list, the parser would
        // recurse from one schema into the next, and their depths would add up.
        let mut pruner = prune::Pruner::default();
        let mut resolver = resolve::Resolver::default();
        let mut fields = Vec::new();
        for text in references.iter().map(|reference| reference.text.as_str()).chain([text]) {
            let schema =
                serde_json::from_str(&resolve::without_comments(text)).map_err(Error::new)?;
            let schema = pruner.prune(resolver.resolve(schema)?, 1)?;
            fields.push(json!({ "name": format!("schema{}", fields.len()), "type": schema }));
        }
        let wrapper = json!({ "type": "record", "name": WRAPPER, "fields": fields });
        let Schema::Record(wrapper) = Schema::parse(wrapper).map_err(Error::new)? else {
            unreachable!("the wrapper is a record");
        };
        let schemas = wrapper.fields.iter().map(|field| &field.schema);
        let (types, root) = Types::build(schemas, &pruner)?;
        Ok(Self { types, root })
    }

    pub(crate) fn decode(&self, payload: &[u8], dialect: Dialect) -> Result<String, Error> {
        datum::to_json(&self.types, self.root, payload, dialect)
    }

    /// Returns the payload, and whether [`Self::decode`] is certain to accept it.
    pub(crate) fn encode(&self, json: &str, dialect: Dialect) -> Result<(Vec<u8>, bool), Error> {
        let notation = match dialect {
            Dialect::Native => Notation::Native,
            Dialect::Standard => Notation::Standard,
        };
        encode::from_json(&self.types, self.root, json, notation)
    }
}
