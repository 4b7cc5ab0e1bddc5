//! Protobuf schemas and messages. `protox` parses the schema, and `prost-reflect` links it and
//! parses the messages.

pub(crate) mod builtin;
mod encode;
mod fields;
mod form;
mod json;
mod lenient;
mod measure;
pub(crate) mod prune;
mod well_known;
mod wire;

use crate::dialect::Dialect;
use crate::encoding::{Json, Payload};
use crate::error::Error;
use crate::frame::Frame;
use crate::input::Input;
use crate::reference::Reference;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use fields::FieldIndex;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, MessageOptions,
};
use prost_reflect::{DescriptorPool, FileDescriptor, MessageDescriptor};
use protox::file::File;
use std::collections::{HashMap, HashSet};
use std::sync::OnceLock;

/// The file name of the schema itself, which the registry does not store.
const ROOT_FILE: &str = "(schema)";

/// A compiled Protobuf schema.
#[derive(Debug)]
pub(crate) struct ProtobufSchema {
    file: FileDescriptor,
    /// Only encoding needs the index.
    index: OnceLock<FieldIndex>,
}

/// Collects a schema's files in a pool.
#[derive(Default)]
struct Linker {
    pool: DescriptorPool,
    pruner: prune::Pruner,
    /// For each file that only re-exports another, the file whose messages it stands for.
    re_exports: HashMap<String, FileDescriptor>,
}

impl ProtobufSchema {
    pub(crate) fn compile(text: &str, references: &[Reference]) -> Result<Self, Error> {
        let mut linker = Linker::default();
        for Reference { name, text } in references {
            if linker.pool.get_file_by_name(name).is_none() {
                linker.add(parse(name, text)?)?;
            }
        }
        linker.add(parse(ROOT_FILE, text)?)?;
        let file = linker.resolve(ROOT_FILE).expect("the file was just added");
        Ok(Self { file, index: OnceLock::new() })
    }

    pub(crate) fn decode(&self, frame: &Frame<'_>, dialect: Dialect) -> Result<String, Error> {
        let (message, payload) = self.split(frame)?;
        json::to_json(message, payload, dialect)
    }

    pub(crate) fn message_name(&self, frame: &Frame<'_>) -> Option<String> {
        self.split(frame).ok().map(|(message, _)| message.full_name().to_owned())
    }

    /// Returns the message indexes and the encoded message.
    pub(crate) fn encode(
        &self,
        name: Option<&str>,
        json: &str,
        dialect: Dialect,
    ) -> Result<Vec<u8>, Error> {
        let message = self.message_named(name)?;
        let index = self.index.get_or_init(|| FieldIndex::new(self.file.parent_pool()));
        let content = encode::Writer::new(index, dialect).message(&message, &Json::parse(json)?)?;
        let mut payload = message_indexes(&message);
        payload.bytes(&content.0);
        Ok(payload.0)
    }

    /// Finds a message that indexes can name, which excludes those of imported files.
    fn message_named(&self, name: Option<&str>) -> Result<MessageDescriptor, Error> {
        let first = self.file.messages().next();
        let first = first.ok_or_else(|| Error::new("the schema declares no message"))?;
        let Some(name) = name else { return Ok(first) };
        let message = self.file.parent_pool().get_message_by_name(name);
        message.filter(|it| it.parent_file() == self.file && !it.is_map_entry()).ok_or_else(|| {
            Error::new(format_args!(
                "the schema declares no message {name}; give a full name such as {}",
                first.full_name()
            ))
        })
    }

    /// Returns the type of a record's message, and its bytes.
    fn split<'a>(&self, frame: &Frame<'a>) -> Result<(MessageDescriptor, &'a [u8]), Error> {
        let mut payload = Input(frame.payload);
        let message = match frame.header_rest {
            Some([]) => self.find_message(&mut Input(&[0]))?,
            Some(indexes) => self.find_message(&mut Input(indexes))?,
            None => self.find_message(&mut payload)?,
        };
        Ok((message, payload.0))
    }

    /// Reads the message indexes: a count, then the position of the message at each level of
    /// nesting. A count of zero stands for the first message of the file.
    fn find_message(&self, input: &mut Input<'_>) -> Result<MessageDescriptor, Error> {
        let unknown = || Error::new("the message indexes name no message of the schema");
        let count = u64::try_from(input.zigzag()?).map_err(|_negative| unknown())?;
        let mut next_index = || usize::try_from(input.zigzag()?).map_err(|_negative| unknown());
        let first = if count == 0 { 0 } else { next_index()? };
        let mut message = self.file.messages().nth(first).ok_or_else(unknown)?;
        for _ in 1..count {
            let child = message.child_messages().nth(next_index()?);
            message = child.filter(|child| !child.is_map_entry()).ok_or_else(unknown)?;
        }
        Ok(message)
    }
}

impl Linker {
    /// Adds a file and the built-in files that it imports. Other missing imports are ignored,
    /// because they often define only options. A type from such a file is reported as undefined.
    fn add(&mut self, mut file: FileDescriptorProto) -> Result<(), Error> {
        let re_exported = only_public_import(&file).cloned();
        self.pruner.prune(&mut file)?;
        file.dependency.iter().try_for_each(|import| self.add_builtin(import))?;
        for (name, path) in builtin::implied_imports(&file) {
            if self.pool.get_message_by_name(&name).is_none()
                && self.pool.get_enum_by_name(&name).is_none()
            {
                self.add_builtin(path)?;
            }
        }
        if let Some(target) = re_exported.and_then(|name| self.resolve(&name)) {
            self.re_exports.insert(file.name().to_owned(), target);
        }
        // Every earlier file is visible, which covers public imports without the linker's
        // exponential search for them.
        file.dependency = self.pool.files().map(|file| file.name().to_owned()).collect();
        self.pool.add_file_descriptor_proto(file).map_err(Error::new)
    }

    fn add_builtin(&mut self, path: &str) -> Result<(), Error> {
        if self.pool.get_file_by_name(path).is_none()
            && let Some(builtin) = builtin::find(path)
            && self.pool.get_file_by_name(builtin.name()).is_none()
        {
            self.add(builtin)?;
        }
        Ok(())
    }

    /// Returns the file that message indexes refer to, for a schema with this file name.
    fn resolve(&self, name: &str) -> Option<FileDescriptor> {
        self.re_exports.get(name).cloned().or_else(|| self.pool.get_file_by_name(name))
    }
}

/// Writes the indexes that [`ProtobufSchema::find_message`] reads.
fn message_indexes(message: &MessageDescriptor) -> Payload {
    // A descriptor's path alternates between a field number of `descriptor.proto` and a position.
    let mut indexes: Vec<i32> = message.path().iter().copied().skip(1).step_by(2).collect();
    if indexes == [0] {
        indexes.clear();
    }
    let mut payload = Payload::default();
    payload.count(indexes.len());
    for index in indexes {
        payload.zigzag(index.into());
    }
    payload
}

/// Returns the public import of a file that has exactly one, and defines no types itself.
pub(crate) fn only_public_import(file: &FileDescriptorProto) -> Option<&String> {
    let [index] = file.public_dependency.as_slice() else { return None };
    let import = file.dependency.get(usize::try_from(*index).ok()?)?;
    (file.message_type.is_empty() && file.enum_type.is_empty()).then_some(import)
}

/// Parses a file in either form that registries return: source text, or a descriptor in base64.
pub(crate) fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, Error> {
    let mut file = match BASE64_STANDARD.decode(text) {
        Ok(bytes) => FileDescriptorProto::decode(bytes.as_slice()).map_err(Error::new)?,
        Err(_not_base64) => {
            let mut file = match File::from_source(name, text) {
                Ok(file) => file.into(),
                Err(error) => lenient::parse(name, text).ok_or_else(|| Error::new(error))?,
            };
            file.message_type.iter_mut().for_each(move_implicit_messages_last);
            file
        }
    };
    file.name = Some(name.to_owned());
    Ok(file)
}

/// Message indexes count only the messages that a schema declares. In source text, these exclude
/// the messages that the parser adds for maps and groups.
fn move_implicit_messages_last(message: &mut DescriptorProto) {
    let groups = message.field.iter().filter(|field| field.r#type() == Type::Group);
    let groups: HashSet<&str> = groups.map(FieldDescriptorProto::type_name).collect();
    // An explicit `option map_entry` is still uninterpreted here, so such a message keeps its
    // place.
    message.nested_type.sort_by_key(|nested| {
        nested.options.as_ref().is_some_and(MessageOptions::map_entry)
            || groups.contains(nested.name())
    });
    message.nested_type.iter_mut().for_each(move_implicit_messages_last);
}
