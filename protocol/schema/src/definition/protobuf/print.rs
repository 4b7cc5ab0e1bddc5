//! Prints a file, whose options are uninterpreted, as source text.
//!
//! Invariant: every declared message keeps its index. The indexes of source text do not count the
//! messages behind maps and groups, but those of a descriptor do. A map entry that precedes a
//! declared message is therefore printed as a message with the option `map_entry`, and such a group
//! leaves an empty message in its place.

use super::link::{oneof_index, package_scope};
use super::literal::{Literal, Quoted};
use crate::error::Error;
use crate::limits::NAME_BYTES_MAX;
use crate::protobuf::prune::is_map_entry;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto, UninterpretedOption,
};
use std::collections::{HashMap, HashSet};
use std::fmt::{Display, Write};
use std::iter;

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

/// Returns the options of any part of a descriptor. The types of the parts have no trait in common.
macro_rules! options {
    ($part:expr) => {
        $part.options.as_ref().map(|it| it.uninterpreted_option.as_slice()).unwrap_or_default()
    };
}

/// The map entries and groups that are printed as part of a field, by the number of the field.
type Inlined<'a> = HashMap<i32, &'a DescriptorProto>;

struct Printer {
    text: String,
    depth: usize,
    is_proto3: bool,
}

pub(super) fn print(file: &FileDescriptorProto) -> Result<String, Error> {
    let mut printer =
        Printer { text: String::new(), depth: 0, is_proto3: file.syntax() == "proto3" };
    printer.file(file)?;
    Ok(printer.text.trim_end().to_owned() + "\n")
}

impl Printer {
    fn line(&mut self, line: impl Display) {
        self.text.extend(iter::repeat_n("  ", self.depth));
        writeln!(self.text, "{line}").expect("writing to a string cannot fail");
    }

    fn blank_line(&mut self) {
        if !self.text.ends_with("\n\n") && !self.text.ends_with("{\n") {
            self.text.push('\n');
        }
    }

    fn block(
        &mut self,
        head: impl Display,
        body: impl FnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.blank_line();
        self.line(format_args!("{head} {{"));
        self.depth += 1;
        body(self)?;
        self.depth -= 1;
        self.line("}");
        Ok(())
    }

    fn file(&mut self, file: &FileDescriptorProto) -> Result<(), Error> {
        self.line(if self.is_proto3 { "syntax = \"proto3\";" } else { "syntax = \"proto2\";" });
        if !file.package().is_empty() {
            self.line(format_args!("package {};", file.package()));
        }
        self.blank_line();
        // Other registries print public imports last, and cannot parse weak ones.
        let public: HashSet<_> = file.public_dependency.iter().collect();
        for (keyword, is_public) in [("import", false), ("import public", true)] {
            for (path, index) in file.dependency.iter().zip(0..) {
                if public.contains(&index) == is_public {
                    self.line(format_args!("{keyword} {};", Quoted(path.as_bytes())));
                }
            }
        }
        self.blank_line();
        self.options(options!(file))?;
        let scope = package_scope(file.package());
        file.message_type.iter().try_for_each(|it| self.message(it, &scope))?;
        file.enum_type.iter().try_for_each(|it| self.enumeration(it))?;
        self.extensions(&file.extension, &scope)?;
        file.service.iter().try_for_each(|it| self.service(it))
    }

    fn options(&mut self, options: &[UninterpretedOption]) -> Result<(), Error> {
        for option in options {
            self.line(format_args!("option {};", assignment(option)?));
        }
        Ok(())
    }

    fn message(&mut self, message: &DescriptorProto, scope: &str) -> Result<(), Error> {
        self.block(format_args!("message {}", message.name()), |printer| {
            printer.message_body(message, scope)
        })
    }

    fn message_body(&mut self, message: &DescriptorProto, scope: &str) -> Result<(), Error> {
        let scope = format!("{scope}.{}", message.name());
        if scope.len() > NAME_BYTES_MAX {
            return Err(Error::name_too_long());
        }
        self.options(options!(message))?;
        let ranges = message.reserved_range.iter().map(|it| field_range(it.start(), it.end()));
        self.reserved(ranges, &message.reserved_name);
        let (declared, inlined) = split_nested(message, &scope);
        let groups: HashSet<&str> = inlined.values().map(|it| it.name()).collect();
        self.fields(message, inlined, &scope)?;
        // Other registries cannot parse the options of a range.
        for range in &message.extension_range {
            self.line(format_args!("extensions {};", field_range(range.start(), range.end())));
        }
        for nested in declared {
            if groups.contains(nested.name()) {
                self.block(format_args!("message {}_Placeholder", nested.name()), |_| Ok(()))?;
            } else {
                self.message(nested, &scope)?;
            }
        }
        message.enum_type.iter().try_for_each(|it| self.enumeration(it))?;
        self.extensions(&message.extension, &scope)
    }

    /// Prints the fields in order, with each oneof at the position of its first field.
    fn fields(
        &mut self,
        message: &DescriptorProto,
        mut inlined: Inlined<'_>,
        scope: &str,
    ) -> Result<(), Error> {
        let mut oneofs: HashMap<usize, Vec<&FieldDescriptorProto>> = HashMap::new();
        for field in &message.field {
            if let Some(index) = oneof_index(field) {
                oneofs.entry(index).or_default().push(field);
            }
        }
        for field in &message.field {
            let Some(index) = oneof_index(field) else {
                self.field(field, inlined.remove(&field.number()), scope)?;
                continue;
            };
            let Some(members) = oneofs.remove(&index) else { continue };
            let undefined =
                || Error::new(format_args!("the oneof of {} is not defined", field.name()));
            let oneof = message.oneof_decl.get(index).ok_or_else(undefined)?;
            self.block(format_args!("oneof {}", oneof.name()), |printer| {
                printer.options(options!(oneof))?;
                members
                    .iter()
                    .try_for_each(|it| printer.field(it, inlined.remove(&it.number()), scope))
            })?;
        }
        Ok(())
    }

    fn field(
        &mut self,
        field: &FieldDescriptorProto,
        inlined: Option<&DescriptorProto>,
        scope: &str,
    ) -> Result<(), Error> {
        let (name, number) = (field.name(), field.number());
        let options = bracketed(pseudo_options(field), options!(field))?;
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() => "optional ",
            Label::Optional if self.is_proto3 || field.oneof_index.is_some() => "",
            Label::Optional => "optional ",
        };
        if field.r#type() == Type::Group {
            let misplaced = || {
                Error::new(format_args!(
                    "the group {name} is supported only as a field of a message"
                ))
            };
            let group = inlined.ok_or_else(misplaced)?;
            let head = format_args!("{label}group {} = {number}{options}", group.name());
            return self.block(head, |printer| printer.message_body(group, scope));
        }
        if let Some([key, value]) = inlined.map(|entry| entry.field.as_slice()) {
            let (key, value) = (type_name(key), type_name(value));
            self.line(format_args!("map<{key}, {value}> {name} = {number}{options};"));
        } else {
            self.line(format_args!("{label}{} {name} = {number}{options};", type_name(field)));
        }
        Ok(())
    }

    fn reserved(&mut self, ranges: impl Iterator<Item = String>, names: &[String]) {
        let names = names.iter().map(|name| Quoted(name.as_bytes()).to_string());
        for list in [ranges.collect::<Vec<_>>(), names.collect()] {
            if !list.is_empty() {
                self.line(format_args!("reserved {};", list.join(", ")));
            }
        }
    }

    fn enumeration(&mut self, item: &EnumDescriptorProto) -> Result<(), Error> {
        self.block(format_args!("enum {}", item.name()), |printer| {
            printer.options(options!(item))?;
            let ranges = item.reserved_range.iter().map(|it| range(it.start(), it.end()));
            printer.reserved(ranges, &item.reserved_name);
            for value in &item.value {
                let options = bracketed(Vec::new(), options!(value))?;
                printer.line(format_args!("{} = {}{options};", value.name(), value.number()));
            }
            Ok(())
        })
    }

    fn extensions(&mut self, fields: &[FieldDescriptorProto], scope: &str) -> Result<(), Error> {
        for fields in fields.chunk_by(|left, right| left.extendee == right.extendee) {
            let extendee = fields.first().map_or_default(FieldDescriptorProto::extendee);
            self.block(format_args!("extend {extendee}"), |printer| {
                fields.iter().try_for_each(|field| printer.field(field, None, scope))
            })?;
        }
        Ok(())
    }

    fn service(&mut self, service: &ServiceDescriptorProto) -> Result<(), Error> {
        let argument =
            |is_stream, name: &str| [if is_stream { "stream " } else { "" }, name].concat();
        self.block(format_args!("service {}", service.name()), |printer| {
            printer.options(options!(service))?;
            for method in &service.method {
                let input = argument(method.client_streaming(), method.input_type());
                let output = argument(method.server_streaming(), method.output_type());
                let head = format!("rpc {} ({input}) returns ({output})", method.name());
                match options!(method) {
                    [] => printer.line(head + ";"),
                    options => printer.block(head, |it| it.options(options))?,
                }
            }
            Ok(())
        })
    }
}

/// Returns the nested messages that need an index, and those that are printed as part of a field.
fn split_nested<'a>(
    message: &'a DescriptorProto,
    scope: &str,
) -> (Vec<&'a DescriptorProto>, Inlined<'a>) {
    let mut owners = HashMap::new();
    for field in message.field.iter().filter(|field| field.type_name.is_some()) {
        let relative =
            field.type_name().strip_prefix(scope).and_then(|rest| rest.strip_prefix('.'));
        let name = relative.unwrap_or(field.type_name());
        let may_be_map =
            field.label() == Label::Repeated && name == camel_case(field.name(), true) + "Entry";
        if may_be_map || field.r#type() == Type::Group {
            owners.insert(name, field);
        }
    }
    let (mut declared, mut inlined) = (Vec::new(), Inlined::new());
    for nested in message.nested_type.iter().rev() {
        let is_last = declared.is_empty();
        let owner = owners.remove(nested.name());
        let owner =
            owner.filter(|it| it.r#type() == Type::Group || is_last && is_plain_entry(nested));
        inlined.extend(owner.map(|field| (field.number(), nested)));
        if owner.is_none() || !is_last {
            declared.push(nested);
        }
    }
    declared.reverse();
    (declared, inlined)
}

/// Returns whether `map<K, V>` says all there is to say about a message.
fn is_plain_entry(message: &DescriptorProto) -> bool {
    is_map_entry(message)
        && message.field.iter().map(FieldDescriptorProto::name).eq(["key", "value"])
        && message.field.iter().all(|field| options!(field).is_empty())
        && options!(message).len() <= 1
        && message.nested_type.is_empty()
        && message.enum_type.is_empty()
}

pub(super) fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_ascii_lowercase(),
        name => name.to_owned(),
    }
}

/// Returns the attributes of a field that source text writes like options.
fn pseudo_options(field: &FieldDescriptorProto) -> Vec<String> {
    let default = field.default_value.as_ref().map(|value| {
        if field.r#type() == Type::String {
            format!("default = {}", Quoted(value.as_bytes()))
        } else if field.r#type() == Type::Bytes {
            // A descriptor stores a default of type `bytes` already escaped.
            format!("default = \"{value}\"")
        } else {
            format!("default = {value}")
        }
    });
    // Some compilers fill in the implied JSON name, and others do not.
    let json_name = field.json_name.as_ref().filter(|it| **it != camel_case(field.name(), false));
    default
        .into_iter()
        .chain(json_name.map(|it| format!("json_name = {}", Quoted(it.as_bytes()))))
        .collect()
}

fn bracketed(mut list: Vec<String>, options: &[UninterpretedOption]) -> Result<String, Error> {
    for option in options {
        list.push(assignment(option)?);
    }
    Ok(if list.is_empty() { String::new() } else { format!(" [{}]", list.join(", ")) })
}

fn assignment(option: &UninterpretedOption) -> Result<String, Error> {
    let spell = |NamePart { name_part, is_extension }: &NamePart| {
        if *is_extension { format!("({name_part})") } else { name_part.clone() }
    };
    let name: Vec<String> = option.name.iter().map(spell).collect();
    Ok(format!("{} = {}", name.join("."), Literal::from_option(option)?))
}

fn field_range(start: i32, exclusive_end: i32) -> String {
    range(start, exclusive_end.saturating_sub(1).min(FIELD_NUMBER_MAX))
}

/// Karapace cannot parse `max` in a reserved range, so the end is always a number.
fn range(first: i32, last: i32) -> String {
    if first == last { first.to_string() } else { format!("{first} to {last}") }
}

fn camel_case(name: &str, mut is_upper: bool) -> String {
    let mut converted = String::new();
    for char in name.chars() {
        if char != '_' {
            converted.push(if is_upper { char.to_ascii_uppercase() } else { char });
        }
        is_upper = char == '_';
    }
    converted
}
