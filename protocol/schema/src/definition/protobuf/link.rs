//! Resolves the imports and type names of a file. Full names start with a dot, as they do in
//! descriptors.
//!
//! The linker of `prost-reflect` accepts the schemas of all writers only once they are pruned, and
//! pruning removes the names, options, extensions and services that a registry must keep.

use crate::error::Error;
use crate::limits::{DEFINITIONS_MAX, DEPTH_MAX, NAME_BYTES_MAX};
use crate::protobuf::prune::is_map_entry;
use crate::protobuf::{builtin, only_public_import, parse};
use crate::reference::Reference;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};
use std::collections::{BTreeMap, HashMap};

/// The import that defines the options of Confluent's converters. Serializers do not register it.
const META_PATH: &str = "confluent/meta.proto";
const META_SOURCE: &str =
    "syntax = 'proto3'; package confluent; import 'google/protobuf/descriptor.proto';
    message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
    extend google.protobuf.FileOptions { Meta file_meta = 1088; }
    extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
    extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
    extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
    extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }";

/// The definitions of a file and its imports, by full name.
#[derive(Debug, Default)]
pub(super) struct Symbols {
    kinds: HashMap<String, Kind>,
    pub(super) messages: HashMap<String, Message>,
    pub(super) enums: HashMap<String, Enum>,
    pub(super) extensions: HashMap<String, FieldDescriptorProto>,
    /// The full name of each extension, by the message that it extends and its number.
    pub(super) extension_names: HashMap<(String, i32), String>,
    /// The messages that a record of this schema can name.
    pub(super) exported: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Package,
    Message,
    Enum,
    Extension,
    Service,
}

#[derive(Debug, Default)]
pub(super) struct Message {
    pub(super) fields: BTreeMap<i32, FieldDescriptorProto>,
    pub(super) numbers: HashMap<String, i32>,
    /// The name of the oneof of each field that is in one.
    pub(super) oneofs: BTreeMap<i32, String>,
    pub(super) is_map_entry: bool,
}

#[derive(Debug, Default)]
pub(super) struct Enum {
    pub(super) numbers: HashMap<String, i32>,
    pub(super) names: HashMap<i32, String>,
}

#[derive(Default)]
struct Linker<'a> {
    references: &'a [Reference],
    symbols: Symbols,
    /// The exported messages of each file that has been imported.
    files: HashMap<String, Vec<String>>,
    /// The first import that is neither a reference nor built in. It may define only options.
    missing_import: Option<String>,
    definitions: usize,
}

impl Symbols {
    /// Replaces the type names in a file with full names.
    pub(super) fn link(
        file: &mut FileDescriptorProto,
        references: &[Reference],
    ) -> Result<Self, Error> {
        let mut linker = Linker { references, ..Linker::default() };
        linker.symbols.exported = linker.link_file(file)?;
        Ok(linker.symbols)
    }

    /// Searches for a definition of one of the `kinds`, from the innermost scope outwards.
    pub(super) fn resolve(
        &self,
        name: &str,
        mut scope: &str,
        kinds: &[Kind],
    ) -> Option<(String, Kind)> {
        loop {
            let full =
                if name.starts_with('.') { name.to_owned() } else { format!("{scope}.{name}") };
            if let Some(kind) = self.kinds.get(&full).filter(|kind| kinds.contains(kind)) {
                return Some((full, *kind));
            }
            scope = scope.rsplit_once('.')?.0;
        }
    }
}

impl Linker<'_> {
    fn import(&mut self, path: &str) -> Result<(), Error> {
        if self.files.contains_key(path) {
            return Ok(());
        }
        let mut file = match self.references.iter().find(|reference| reference.name == path) {
            Some(reference) => parse(path, &reference.text)?,
            None if path == META_PATH => parse(path, META_SOURCE)?,
            None => {
                let Some(file) = builtin::find(path) else {
                    self.missing_import.get_or_insert_with(|| path.to_owned());
                    return Ok(());
                };
                file
            }
        };
        // Register the file before linking it, so that a cycle of imports terminates.
        self.files.insert(path.to_owned(), Vec::new());
        if file.name() != path {
            // This path is an alias of a built-in file, so import the file under its own name.
            return self.import(file.name());
        }
        let exported = self.link_file(&mut file)?;
        self.files.insert(path.to_owned(), exported);
        Ok(())
    }

    /// Returns the file's exported messages.
    fn link_file(&mut self, file: &mut FileDescriptorProto) -> Result<Vec<String>, Error> {
        if !matches!(file.syntax(), "" | "proto2" | "proto3") {
            return Err(Error::new(format_args!(
                "the syntax \"{}\" is not supported; use proto2 or proto3",
                file.syntax()
            )));
        }
        file.dependency.iter().try_for_each(|path| self.import(path))?;
        for (name, path) in builtin::implied_imports(file) {
            if !self.symbols.kinds.contains_key(&format!(".{name}")) {
                self.import(path)?;
                file.dependency.push(path.to_owned());
            }
        }
        let mut scope = String::new();
        for part in file.package().split_terminator('.') {
            scope = self.declare(&scope, part, Kind::Package)?;
        }
        let re_exported = only_public_import(file).and_then(|path| self.files.get(path));
        let mut exported = re_exported.cloned().unwrap_or_default();
        file.enum_type.iter().try_for_each(|it| self.declare_enum(it, &scope))?;
        file.message_type
            .iter()
            .try_for_each(|it| self.declare_message(it, &scope, &mut exported))?;
        file.message_type.iter_mut().try_for_each(|it| self.link_message(it, &scope))?;
        file.extension.iter_mut().try_for_each(|it| self.link_extension(it, &scope))?;
        for service in &mut file.service {
            let scope = self.declare(&scope, service.name(), Kind::Service)?;
            for method in &mut service.method {
                self.check_name(&scope, method.name())?;
                self.link_name(&mut method.input_type, &scope, &[Kind::Message])?;
                self.link_name(&mut method.output_type, &scope, &[Kind::Message])?;
            }
        }
        Ok(exported)
    }

    /// Counts a definition. The names in a descriptor have not passed a parser, and must be
    /// printable as source text.
    fn check_name(&mut self, scope: &str, name: &str) -> Result<(), Error> {
        self.definitions += 1;
        if self.definitions > DEFINITIONS_MAX {
            Err(Error::too_many_definitions())
        } else if scope.len() + name.len() > NAME_BYTES_MAX {
            Err(Error::name_too_long())
        } else if name.is_empty()
            || !name.bytes().all(|it| it.is_ascii_alphanumeric() || matches!(it, b'_' | b'-'))
        {
            Err(Error::new(format_args!("\"{name}\" is not a valid name")))
        } else {
            Ok(())
        }
    }

    fn declare(&mut self, scope: &str, name: &str, kind: Kind) -> Result<String, Error> {
        self.check_name(scope, name)?;
        if scope.matches('.').count() >= DEPTH_MAX {
            return Err(Error::too_deep());
        }
        let full = format!("{scope}.{name}");
        match (self.symbols.kinds.insert(full.clone(), kind), kind) {
            (None, _) | (Some(Kind::Package), Kind::Package) => Ok(full),
            (Some(_), _) => Err(defined_twice(&full)),
        }
    }

    fn declare_message(
        &mut self,
        message: &DescriptorProto,
        scope: &str,
        exported: &mut Vec<String>,
    ) -> Result<(), Error> {
        let name = self.declare(scope, message.name(), Kind::Message)?;
        if !is_map_entry(message) {
            exported.push(name.clone());
        }
        message.oneof_decl.iter().try_for_each(|it| self.check_name(&name, it.name()))?;
        message.enum_type.iter().try_for_each(|it| self.declare_enum(it, &name))?;
        message.nested_type.iter().try_for_each(|it| self.declare_message(it, &name, exported))
    }

    fn declare_enum(&mut self, item: &EnumDescriptorProto, scope: &str) -> Result<(), Error> {
        let name = self.declare(scope, item.name(), Kind::Enum)?;
        let mut values = Enum::default();
        for value in &item.value {
            self.check_name(scope, value.name())?;
            values.numbers.insert(value.name().to_owned(), value.number());
            values.names.entry(value.number()).or_insert_with(|| value.name().to_owned());
        }
        self.symbols.enums.insert(name, values);
        Ok(())
    }

    fn link_message(&mut self, message: &mut DescriptorProto, scope: &str) -> Result<(), Error> {
        let name = format!("{scope}.{}", message.name());
        let mut linked = Message { is_map_entry: is_map_entry(message), ..Message::default() };
        for field in &mut message.field {
            self.check_name(&name, field.name())?;
            self.link_type(field, &name)?;
            let number = field.number();
            if linked.numbers.insert(field.name().to_owned(), number).is_some() {
                return Err(defined_twice(&format!("{name}.{}", field.name())));
            }
            if linked.fields.insert(number, field.clone()).is_some() {
                return Err(defined_twice(&format!("{name}'s field number {number}")));
            }
            if let Some(oneof) = oneof_index(field).and_then(|index| message.oneof_decl.get(index))
            {
                linked.oneofs.insert(number, oneof.name().to_owned());
            }
        }
        message.extension.iter_mut().try_for_each(|it| self.link_extension(it, &name))?;
        message.nested_type.iter_mut().try_for_each(|it| self.link_message(it, &name))?;
        self.symbols.messages.insert(name, linked);
        Ok(())
    }

    fn link_extension(
        &mut self,
        field: &mut FieldDescriptorProto,
        scope: &str,
    ) -> Result<(), Error> {
        let name = self.declare(scope, field.name(), Kind::Extension)?;
        self.link_type(field, scope)?;
        self.link_name(&mut field.extendee, scope, &[Kind::Message])?;
        let key = (field.extendee().to_owned(), field.number());
        self.symbols.extension_names.insert(key, name.clone());
        self.symbols.extensions.insert(name, field.clone());
        Ok(())
    }

    fn link_type(&self, field: &mut FieldDescriptorProto, scope: &str) -> Result<(), Error> {
        if field.type_name().is_empty() {
            return Ok(());
        }
        if self.link_name(&mut field.type_name, scope, &[Kind::Message, Kind::Enum])? == Kind::Enum
        {
            field.set_type(Type::Enum);
        } else if field.r#type() != Type::Group {
            field.set_type(Type::Message);
        }
        let Some(default) = &field.default_value else { return Ok(()) };
        if self
            .symbols
            .enums
            .get(field.type_name())
            .is_some_and(|it| it.numbers.contains_key(default))
        {
            return Ok(());
        }
        Err(Error::new(format_args!("the default of {} is not a value of its type", field.name())))
    }

    fn link_name(
        &self,
        name: &mut Option<String>,
        scope: &str,
        kinds: &[Kind],
    ) -> Result<Kind, Error> {
        let written = name.as_deref().unwrap_or_default();
        let undefined = || match &self.missing_import {
            None => Error::new(format_args!("the type {written} is not defined")),
            Some(path) => Error::new(format_args!(
                "the type {written} is not defined, and the import \"{path}\" is not one of its references"
            )),
        };
        let (full, kind) = self.symbols.resolve(written, scope, kinds).ok_or_else(undefined)?;
        *name = Some(full);
        Ok(kind)
    }
}

/// Returns the position of a field's oneof, unless that only stands for the `optional` label of
/// proto3.
pub(super) fn oneof_index(field: &FieldDescriptorProto) -> Option<usize> {
    usize::try_from(field.oneof_index?).ok().filter(|_| !field.proto3_optional())
}

/// Returns the scope of a file's top-level definitions.
pub(super) fn package_scope(package: &str) -> String {
    if package.is_empty() { String::new() } else { format!(".{package}") }
}

fn defined_twice(name: &str) -> Error {
    Error::new(format_args!("{} is defined twice", name.trim_start_matches('.')))
}
