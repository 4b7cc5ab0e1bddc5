//! Corrections to the schemas that are derived from Rust types.

use serde_json::Value;
use server_admin::StoredPartition;
use utoipa::openapi::schema::{ArrayItems, OneOfBuilder, RefBuilder};
use utoipa::openapi::{ArrayBuilder, Components, Object, ObjectBuilder, Ref, RefOr, Schema, Type};
use utoipa::{PartialSchema as _, ToSchema as _};

/// Makes the schemas describe what a node accepts and sends.
pub(super) fn correct(components: &mut Components) {
    components.schemas.insert(StoredPartition::name().into_owned(), StoredPartition::schema());
    for (name, field, schema) in underived_fields() {
        let object = components.schemas.get_mut(name).and_then(own_fields);
        object.expect("a released schema stays").properties.insert(field.to_owned(), schema);
    }
    components.schemas.values_mut().for_each(remove_defaults);
}

/// Returns the fields that the Rust type of a schema does not describe. A handler adds all but the
/// last around the client's type, and generated clients depend on the name of its schema.
fn underived_fields() -> Vec<(&'static str, &'static str, RefOr<Schema>)> {
    let reference = |name: &str, description: &str| {
        let builder = RefBuilder::new().ref_location_from_schema_name(name);
        RefOr::Ref(builder.description(Some(description)).build())
    };
    let impact =
        reference("Impact", "In a dry run, what the change would destroy. Absent otherwise.");
    let scheduled_lost = reference(
        "JobsAtRisk",
        "After a change, the scheduled jobs that it takes away. Absent if there are none.",
    );
    let reports = ["QueueView", "Settings", "Ends", "TopicSummary"].into_iter().flat_map(|name| {
        [(name, "impact", impact.clone()), (name, "scheduled_lost", scheduled_lost.clone())]
    });
    let stored = ArrayBuilder::new()
        .items(Ref::from_schema_name(StoredPartition::name()))
        .description(Some(
            "The tiered partitions whose records in the location end after those of the survivor, \
             or cannot be counted.",
        ));
    // Two Rust types are called `Operation`, and the released schema of that name is that of ACLs.
    let operation = OneOfBuilder::new()
        .item(ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["SET", "DELETE"])))
        .item(Ref::from_schema_name("Operation"))
        .description(Some("`SET` (default) or `DELETE`. Any other operation is rejected."));
    let others = [
        ("ResetDone", "impact", impact.clone()),
        ("RecoveryView", "stored", Schema::Array(stored.build()).into()),
        ("AlterOperation", "operation", Schema::OneOf(operation.build()).into()),
    ];
    reports.chain(others).collect()
}

/// Returns the part of a struct's schema with the fields that are not flattened into it.
fn own_fields(schema: &mut RefOr<Schema>) -> Option<&mut Object> {
    match schema {
        RefOr::T(Schema::Object(object)) => Some(object),
        RefOr::T(Schema::AllOf(parts)) => parts.items.iter_mut().find_map(own_fields),
        RefOr::T(_) | RefOr::Ref(_) => None,
    }
}

/// Moves defaults into descriptions. openapi-typescript makes a field with a `default` mandatory,
/// even in a request.
fn remove_defaults(schema: &mut RefOr<Schema>) {
    match schema {
        RefOr::Ref(reference) => {
            if let Some(default) = reference.default.take() {
                mention(&default, &mut reference.description);
            }
        }
        RefOr::T(Schema::Object(object)) => {
            if let Some(default) = object.default.take() {
                mention(&default, object.description.get_or_insert_default());
            }
            object.properties.values_mut().for_each(remove_defaults);
        }
        RefOr::T(Schema::Array(array)) => {
            array.default = None;
            if let ArrayItems::RefOrSchema(items) = &mut array.items {
                remove_defaults(items);
            }
        }
        RefOr::T(Schema::OneOf(choices)) => {
            choices.default = None;
            choices.items.iter_mut().for_each(remove_defaults);
        }
        RefOr::T(Schema::AllOf(parts)) => {
            parts.default = None;
            parts.items.iter_mut().for_each(remove_defaults);
        }
        RefOr::T(_) => {}
    }
}

/// Adds a default to a description that names none, unless it only stands for an absent value.
fn mention(default: &Value, description: &mut String) {
    let is_empty = default.is_null() || default.is_object() || default == "";
    if !is_empty && !description.to_lowercase().contains("default") {
        let separator = if description.is_empty() { "" } else { " " };
        *description = format!("{description}{separator}Defaults to `{default}`.");
    }
}
