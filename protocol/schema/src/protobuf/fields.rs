//! Finds the fields of a message without scanning them, as a message can have thousands.

use super::prune::standard_name;
use crate::dialect::Dialect;
use prost_reflect::{Cardinality, DescriptorPool, FieldDescriptor, MessageDescriptor};
use std::collections::HashMap;

/// The fields of every message of a schema, by the message's full name.
#[derive(Debug)]
pub(super) struct FieldIndex(HashMap<String, Fields>);

/// The fields of one message.
#[derive(Debug)]
pub(super) struct Fields {
    message: MessageDescriptor,
    by_standard_name: HashMap<String, FieldDescriptor>,
    pub(super) required: Vec<FieldDescriptor>,
}

impl FieldIndex {
    pub(super) fn new(pool: &DescriptorPool) -> Self {
        Self(pool.all_messages().map(|it| (it.full_name().to_owned(), Fields::new(it))).collect())
    }

    pub(super) fn of(&self, message: &MessageDescriptor) -> &Fields {
        self.0.get(message.full_name()).expect("the index covers the whole pool")
    }
}

impl Fields {
    fn new(message: MessageDescriptor) -> Self {
        let by_standard_name =
            message.fields().map(|it| (standard_name(&it).to_owned(), it)).collect();
        let required =
            message.fields().filter(|it| it.cardinality() == Cardinality::Required).collect();
        Self { message, by_standard_name, required }
    }

    /// Finds a field by either of its names. The name that the dialect writes takes precedence.
    pub(super) fn find(&self, name: &str, dialect: Dialect) -> Option<FieldDescriptor> {
        let declared = || self.message.get_field_by_json_name(name);
        let standard = || self.by_standard_name.get(name).cloned();
        match dialect {
            Dialect::Native => declared().or_else(standard),
            Dialect::Standard => standard().or_else(declared),
        }
    }
}
