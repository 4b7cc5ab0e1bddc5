//! Reduces a Protobuf file to the definitions that determine how its messages are read, and checks
//! its limits.
//!
//! Most options, defaults, extensions and reserved ranges are removed. The linker parses option
//! values recursively without a limit, and compares every field with every range.
//!
//! The linker is also stricter than writers are. It rejects fields whose names differ only in case
//! and underscores, so each field is named after its number, and its declared name becomes its JSON
//! name. The message parser rejects invalid UTF-8, which proto2 allows, so such strings are read as
//! bytes. A field's name in the standard JSON mapping follows its number. The values of
//! sibling enums may share a name, so each is prefixed with the name of its enum.

use crate::error::Error;
use crate::limits::{DEFINITIONS_MAX, NAME_BYTES_MAX};
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, FieldDescriptorProto, FieldOptions,
    FileDescriptorProto, MessageOptions, UninterpretedOption,
};
use prost_reflect::{EnumDescriptor, EnumValueDescriptor, FieldDescriptor};
use std::collections::HashMap;

/// Starts the name of a proto2 string field, whose type is changed to bytes.
const TEXT_PREFIX: &str = "#text";

/// Returns whether a field of bytes was declared as a string.
pub(super) fn is_text(field: &FieldDescriptor) -> bool {
    field.name().starts_with(TEXT_PREFIX)
}

/// Returns the name of a field in the standard JSON mapping.
pub(super) fn standard_name(field: &FieldDescriptor) -> &str {
    field.name().split_once(' ').map_or("", |(_number, name)| name)
}

/// Returns the declared name of an enum's value.
pub(super) fn symbol_name(value: &EnumValueDescriptor) -> &str {
    value.name().split_once(' ').map_or("", |(_owner, name)| name)
}

/// Returns the value of an enum with a declared name.
pub(super) fn symbol_named(owner: &EnumDescriptor, name: &str) -> Option<EnumValueDescriptor> {
    owner.get_value_by_name(&format!("{} {name}", owner.name()))
}

/// The running total of a schema and its references.
#[derive(Debug, Default)]
pub(super) struct Pruner {
    definitions: usize,
    /// Whether the current file is in proto2.
    is_proto2: bool,
}

impl Pruner {
    pub(super) fn prune(&mut self, file: &mut FileDescriptorProto) -> Result<(), Error> {
        self.is_proto2 = file.syntax() != "proto3";
        file.options = None;
        file.source_code_info = None;
        file.service.clear();
        file.extension.clear();
        file.public_dependency.clear();
        file.weak_dependency.clear();
        let scope = self.count(0, file.package())?;
        file.enum_type.iter_mut().try_for_each(|it| self.prune_enum(it, scope))?;
        file.message_type.iter_mut().try_for_each(|it| self.prune_message(it, scope))
    }

    /// Counts a definition, and returns the length of its full name, given that of the enclosing
    /// scope.
    fn count(&mut self, scope: usize, name: &str) -> Result<usize, Error> {
        self.definitions += 1;
        if self.definitions > DEFINITIONS_MAX {
            return Err(Error::too_many_definitions());
        }
        let length = scope + 1 + name.len();
        if length > NAME_BYTES_MAX { Err(Error::name_too_long()) } else { Ok(length) }
    }

    fn prune_message(&mut self, message: &mut DescriptorProto, scope: usize) -> Result<(), Error> {
        let scope = self.count(scope, message.name())?;
        let map_entry = MessageOptions { map_entry: Some(true), ..MessageOptions::default() };
        let is_map_entry = is_map_entry(message);
        message.options = is_map_entry.then_some(map_entry);
        message.extension.clear();
        message.extension_range.clear();
        message.reserved_range.clear();
        message.reserved_name.clear();
        let standard_names = standard_names(&message.field);
        for (field, standard) in message.field.iter_mut().zip(standard_names) {
            self.count(scope, field.name())?;
            if field.type_name().len() > NAME_BYTES_MAX {
                return Err(Error::name_too_long());
            }
            field.options = field.options.as_ref().and_then(only_packed);
            field.default_value = None;
            field.json_name = Some(field.name().to_owned());
            let number = field.number();
            field.name = Some(format!("#{number} {standard}"));
            // The key of a map cannot be bytes.
            let is_key = is_map_entry && number == 1;
            if self.is_proto2 && field.r#type() == Type::String && !is_key {
                field.set_type(Type::Bytes);
                field.name = Some(format!("{TEXT_PREFIX}{number} {standard}"));
            }
        }
        for oneof in &mut message.oneof_decl {
            self.count(scope, oneof.name())?;
            oneof.options = None;
        }
        message.enum_type.iter_mut().try_for_each(|it| self.prune_enum(it, scope))?;
        message.nested_type.iter_mut().try_for_each(|it| self.prune_message(it, scope))
    }

    fn prune_enum(&mut self, item: &mut EnumDescriptorProto, scope: usize) -> Result<(), Error> {
        self.count(scope, item.name())?;
        item.options = Some(EnumOptions { allow_alias: Some(true), ..EnumOptions::default() });
        item.reserved_range.clear();
        item.reserved_name.clear();
        let owner = item.name().to_owned();
        for value in &mut item.value {
            self.count(scope, value.name())?;
            value.name = Some(format!("{owner} {}", value.name()));
            value.options = None;
        }
        Ok(())
    }
}

/// Returns whether a message is marked as the entry of a map and has the shape of one. The message
/// parser panics on an entry of any other shape.
pub(crate) fn is_map_entry(message: &DescriptorProto) -> bool {
    // Some registries print the entry as an ordinary message with this option.
    let sets_map_entry = |option: &UninterpretedOption| {
        matches!(option.name.as_slice(), [name] if name.name_part == "map_entry")
            && option.identifier_value() == "true"
    };
    let is_marked = message.options.as_ref().is_some_and(|options| {
        options.map_entry() || options.uninterpreted_option.iter().any(sets_map_entry)
    });
    let [key, value] = message.field.as_slice() else { return false };
    let is_valid_key = key.type_name.is_none()
        && !matches!(
            key.r#type(),
            Type::Double | Type::Float | Type::Bytes | Type::Message | Type::Group | Type::Enum
        );
    is_marked
        && is_valid_key
        && (key.number(), value.number()) == (1, 2)
        && key.label() != Label::Repeated
        && value.label() != Label::Repeated
}

/// Keeps the option `packed`, so that the encoder writes the same bytes as other serializers.
fn only_packed(options: &FieldOptions) -> Option<FieldOptions> {
    let from_text = |option: &UninterpretedOption| {
        let [name] = option.name.as_slice() else { return None };
        let is_packed = name.name_part == "packed" && !name.is_extension;
        option.identifier_value().parse().ok().filter(|_| is_packed)
    };
    let packed =
        options.packed.or_else(|| options.uninterpreted_option.iter().find_map(from_text))?;
    Some(FieldOptions { packed: Some(packed), ..FieldOptions::default() })
}

/// Returns each field's `json_name`, or else its name in camel case. Fields that would share a name
/// keep their own.
fn standard_names(fields: &[FieldDescriptorProto]) -> Vec<String> {
    let preferred = |field: &FieldDescriptorProto| {
        field.json_name.clone().unwrap_or_else(|| camel_case(field.name()))
    };
    let mut uses = HashMap::<_, usize>::new();
    for field in fields {
        *uses.entry(preferred(field)).or_default() += 1;
    }
    let unique = |field| Some(preferred(field)).filter(|name| uses.get(name) == Some(&1));
    fields.iter().map(|field| unique(field).unwrap_or_else(|| field.name().to_owned())).collect()
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for mut word in words.map(str::chars) {
        joined.extend(word.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(word);
    }
    joined
}
