//! Converts the options of a file between their uninterpreted form, which mirrors source text, and
//! their binary form.
//!
//! An option without a definition is not an error, because other registries accept it. It has no
//! binary form if it comes from text, and no name if it comes from a descriptor, so the other form
//! leaves it out.

use super::link::{Enum, Kind, Message, Symbols, package_scope};
use super::literal::{Literal, Members};
use super::wire::{self, WireValue};
use crate::compile::check_size;
use crate::error::Error;
use crate::limits::DEPTH_MAX;
use crate::protobuf::builtin;
use prost_reflect::prost::Message as _;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorProto, UninterpretedOption};
use std::collections::BTreeMap;
use std::sync::LazyLock;

const FILE: &str = ".google.protobuf.FileDescriptorProto";
const MESSAGE: &str = ".google.protobuf.DescriptorProto";
/// The field number of a message's name.
const NAME: i32 = 1;
/// The field number of the uninterpreted options, in every kind of options.
const UNINTERPRETED: i32 = 999;

/// The definitions of descriptors and of the standard options, which need no import.
static STANDARD: LazyLock<Symbols> = LazyLock::new(|| {
    let mut file = builtin::find("google/protobuf/descriptor.proto").expect("the file is built in");
    Symbols::link(&mut file, &[]).expect("the built-in files are valid")
});

/// What becomes of an option that has no binary form. Some runtimes reject a descriptor that keeps
/// one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unknown {
    Keep,
    Drop,
    /// Custom options are dropped too, except those of Confluent's converters.
    DropWithCustom,
}

/// An encoded part of a descriptor.
#[derive(Clone, Copy)]
struct Element<'a> {
    bytes: &'a [u8],
    type_name: &'a str,
    /// The scope in which the names of custom options are resolved.
    scope: &'a str,
}

struct Converter<'a> {
    symbols: &'a Symbols,
    /// The length of all names that have been decoded. One byte of a descriptor can stand for a
    /// long name.
    name_bytes: usize,
}

/// Encodes a linked file, with its options in binary form.
pub(super) fn encode(
    file: &FileDescriptorProto,
    symbols: &Symbols,
    unknown: Unknown,
) -> Result<Vec<u8>, Error> {
    let converter = Converter { symbols, name_bytes: 0 };
    let file = Element {
        bytes: &file.encode_to_vec(),
        type_name: FILE,
        scope: &package_scope(file.package()),
    };
    rewrite(file, &mut |options| converter.encode_options(options, unknown))
}

/// Decodes a file that has been linked before, with its options uninterpreted and sorted by name.
pub(super) fn decode(bytes: &[u8], symbols: &Symbols) -> Result<FileDescriptorProto, Error> {
    let mut converter = Converter { symbols, name_bytes: 0 };
    let file = Element { bytes, type_name: FILE, scope: "" };
    let bytes = rewrite(file, &mut |options| converter.decode_options(options))?;
    FileDescriptorProto::decode(bytes.as_slice()).map_err(Error::new)
}

/// Copies a part of a descriptor, and converts all options in it. Linking has limited its depth.
fn rewrite(
    element: Element<'_>,
    convert: &mut impl FnMut(Element<'_>) -> Result<Vec<u8>, Error>,
) -> Result<Vec<u8>, Error> {
    let message = STANDARD.messages.get(element.type_name);
    let mut scope = element.scope.to_owned();
    let mut output = Vec::new();
    for (number, value) in wire::fields(element.bytes)? {
        match (message.and_then(|it| it.fields.get(&number)), value) {
            (Some(field), WireValue::Delimited(bytes)) if field.r#type() == Type::Message => {
                let child = Element { bytes, type_name: field.type_name(), scope: &scope };
                let bytes = if field.name() == "options" {
                    convert(child)?
                } else {
                    rewrite(child, convert)?
                };
                WireValue::Delimited(&bytes).write(number, &mut output);
            }
            (_, WireValue::Delimited(name)) if element.type_name == MESSAGE && number == NAME => {
                scope = format!("{}.{}", element.scope, String::from_utf8_lossy(name));
                value.write(number, &mut output);
            }
            _ => value.write(number, &mut output),
        }
    }
    Ok(output)
}

impl<'a> Converter<'a> {
    fn message(&self, name: &str) -> Option<&'a Message> {
        STANDARD.messages.get(name).or_else(|| self.symbols.messages.get(name))
    }

    fn enumeration(&self, name: &str) -> Option<&'a Enum> {
        STANDARD.enums.get(name).or_else(|| self.symbols.enums.get(name))
    }

    fn field_by_name(
        &self,
        owner: &str,
        name: &str,
        scope: &str,
    ) -> Option<&'a FieldDescriptorProto> {
        if let Some(extension) = extension_name(name) {
            let (name, _) = self.symbols.resolve(extension, scope, &[Kind::Extension])?;
            return self.symbols.extensions.get(&name).filter(|field| field.extendee() == owner);
        }
        let message = self.message(owner)?;
        message.fields.get(message.numbers.get(name)?)
    }

    fn field_by_number(
        &self,
        owner: &str,
        number: i32,
    ) -> Option<(String, &'a FieldDescriptorProto)> {
        if let Some(field) = self.message(owner)?.fields.get(&number) {
            return Some((field.name().to_owned(), field));
        }
        let name = self.symbols.extension_names.get(&(owner.to_owned(), number))?;
        Some((format!("[{}]", name.trim_start_matches('.')), self.symbols.extensions.get(name)?))
    }

    fn encode_options(&self, options: Element<'_>, unknown: Unknown) -> Result<Vec<u8>, Error> {
        let mut output = Vec::new();
        for (number, value) in wire::fields(options.bytes)? {
            let (UNINTERPRETED, WireValue::Delimited(bytes)) = (number, value) else {
                value.write(number, &mut output);
                continue;
            };
            let option = UninterpretedOption::decode(bytes).map_err(Error::new)?;
            let is_custom =
                |it: &NamePart| it.is_extension && !it.name_part.starts_with("confluent.");
            if unknown == Unknown::DropWithCustom && option.name.first().is_some_and(is_custom) {
                continue;
            }
            match self.encode_message(options.type_name, &as_message(&option)?, options.scope) {
                Some(encoded) => output.extend(encoded),
                None if unknown == Unknown::Keep => value.write(number, &mut output),
                None => {}
            }
        }
        Ok(output)
    }

    fn encode_message(&self, type_name: &str, message: &Literal, scope: &str) -> Option<Vec<u8>> {
        let Literal::Message(members) = message else { return None };
        let mut output = Vec::new();
        for (name, value) in members {
            let field = self.field_by_name(type_name, name, scope)?;
            for item in value.items() {
                let nested;
                let encoded = match (field.r#type(), item) {
                    (Type::Message, _) => {
                        nested = self.encode_message(field.type_name(), item, scope)?;
                        WireValue::Delimited(&nested)
                    }
                    (Type::String | Type::Bytes, Literal::Text(bytes)) => {
                        WireValue::Delimited(bytes)
                    }
                    (kind, _) => {
                        let word = item.as_word()?;
                        match self
                            .enumeration(field.type_name())
                            .and_then(|enumeration| enumeration.numbers.get(word))
                        {
                            Some(number) => WireValue::Varint(i64::from(*number).cast_unsigned()),
                            None => WireValue::from_word(kind, word)?,
                        }
                    }
                };
                encoded.write(field.number(), &mut output);
            }
        }
        Some(output)
    }

    fn decode_options(&mut self, options: Element<'_>) -> Result<Vec<u8>, Error> {
        let fields = wire::fields(options.bytes)?.into_iter();
        let (kept, binary): (Vec<_>, Vec<_>) =
            fields.partition(|(number, _)| *number == UNINTERPRETED);
        let mut output = Vec::new();
        for (name, value) in self.decode_message(options.type_name, binary, 0)? {
            let extension = extension_name(&name);
            let part = NamePart {
                name_part: extension.unwrap_or(&name).to_owned(),
                is_extension: extension.is_some(),
            };
            for item in value.items() {
                self.count(&name)?;
                let option = UninterpretedOption { name: vec![part.clone()], ..item.to_option() };
                WireValue::Delimited(&option.encode_to_vec()).write(UNINTERPRETED, &mut output);
            }
        }
        for (number, value) in kept {
            value.write(number, &mut output);
        }
        Ok(output)
    }

    fn decode_message(
        &mut self,
        type_name: &str,
        fields: Vec<(i32, WireValue<'_>)>,
        depth: usize,
    ) -> Result<Members, Error> {
        if depth > DEPTH_MAX {
            return Err(Error::too_deep());
        }
        let mut by_number: BTreeMap<i32, Vec<WireValue<'_>>> = BTreeMap::new();
        for (number, value) in fields {
            by_number.entry(number).or_default().push(value);
        }
        let mut members = Members::new();
        for (number, values) in by_number {
            let Some((name, field)) = self.field_by_number(type_name, number) else { continue };
            if depth > 0 {
                self.count(&name)?;
            }
            let value = if field.label() == Label::Repeated {
                let mut items = Vec::new();
                for value in values {
                    for item in value.unpack(field.r#type())? {
                        items.push(self.decode_value(field, &[item], depth)?);
                    }
                }
                Literal::List(items)
            } else {
                self.decode_value(field, &values, depth)?
            };
            members.insert(name, value);
        }
        Ok(members)
    }

    /// Decodes the occurrences of one value. Those of a message are merged, and the last one of a
    /// scalar counts.
    fn decode_value(
        &mut self,
        field: &FieldDescriptorProto,
        values: &[WireValue<'_>],
        depth: usize,
    ) -> Result<Literal, Error> {
        if field.r#type() == Type::Message {
            let mut fields = Vec::new();
            for value in values {
                if let WireValue::Delimited(bytes) = value {
                    fields.extend(wire::fields(bytes)?);
                }
            }
            return self.decode_message(field.type_name(), fields, depth + 1).map(Literal::Message);
        }
        let value = values.last().expect("a field is decoded only if it occurs");
        if let WireValue::Varint(number) = value
            && let Ok(number) = i32::try_from(number.cast_signed())
            && let Some(name) = self
                .enumeration(field.type_name())
                .and_then(|enumeration| enumeration.names.get(&number))
        {
            self.count(name)?;
            return Ok(Literal::word(name));
        }
        Ok(value.to_literal(field.r#type()))
    }

    fn count(&mut self, name: &str) -> Result<(), Error> {
        self.name_bytes += name.len();
        check_size(self.name_bytes, 0)
    }
}

/// Turns `(a).b = 1` into `{[a]: {b: 1}}`.
fn as_message(option: &UninterpretedOption) -> Result<Literal, Error> {
    if option.name.len() > DEPTH_MAX {
        return Err(Error::too_deep());
    }
    Ok(option.name.iter().rfold(Literal::from_option(option)?, |value, part| {
        let name = &part.name_part;
        let name = if part.is_extension { format!("[{name}]") } else { name.clone() };
        Literal::Message(Members::from([(name, value)]))
    }))
}

fn extension_name(member: &str) -> Option<&str> {
    member.strip_prefix('[')?.strip_suffix(']')
}
