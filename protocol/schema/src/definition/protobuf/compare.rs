//! The compatibility of Protobuf schemas. Messages match by name and fields by number. Enums count
//! as integers, because a reader keeps values that it does not know.

use super::LinkedFile;
use super::link::{Message, package_scope};
use super::print::type_name;
use crate::definition::report::{Path, Report};
use crate::error::Error;
use prost_reflect::prost_types::FieldDescriptorProto as Field;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use std::collections::{HashMap, HashSet, VecDeque};

/// What a field holds.
enum Kind<'a> {
    /// A scalar, represented by one of the types that have its encoding.
    Scalar(Type),
    Message,
    Group,
    Map(&'a Message),
}

struct Comparison<'a, 'b> {
    reader: &'a LinkedFile,
    writer: &'a LinkedFile,
    report: &'a mut Report<'b>,
    /// The names of the writer's own messages, and of the imported ones that both schemas use.
    seen: HashSet<&'a str>,
    queue: VecDeque<&'a str>,
}

pub(in crate::definition) fn compare(
    reader: &LinkedFile,
    writer: &LinkedFile,
    report: &mut Report<'_>,
) -> Result<(), Error> {
    if reader.package != writer.package {
        let (reader, writer) = (&reader.package, &writer.package);
        let message =
            format_args!("the reader's package is \"{reader}\", but the writer's is \"{writer}\"");
        report.add(&Path::root(), "PACKAGE_CHANGED", message);
        return Ok(());
    }
    let prefix = package_scope(&writer.package) + ".";
    let exported = writer.symbols.exported.iter().map(String::as_str);
    let mut comparison = Comparison {
        reader,
        writer,
        report,
        seen: exported.clone().collect(),
        queue: exported.collect(),
    };
    while let Some(name) = comparison.queue.pop_front() {
        comparison.report.spend_on(name)?;
        let path = Path::new(name.strip_prefix(&prefix).unwrap_or(name).trim_start_matches('.'));
        match reader.symbols.messages.get(name).zip(writer.symbols.messages.get(name)) {
            Some((reader, writer)) => comparison.compare_messages(reader, writer, &path)?,
            None => comparison.report.add(
                &path,
                "MESSAGE_REMOVED",
                "the reader lacks this message of the writer",
            ),
        }
    }
    Ok(())
}

impl<'a> Comparison<'a, '_> {
    fn compare_messages(
        &mut self,
        reader: &'a Message,
        writer: &'a Message,
        path: &Path,
    ) -> Result<(), Error> {
        let is_required = |field: &Field| field.label() == Label::Required;
        for (number, field) in &reader.fields {
            let path = path.field(field.name());
            self.report.spend_on(path.as_str())?;
            let written = writer.fields.get(number);
            if is_required(field) && !written.is_some_and(is_required) {
                let message =
                    format_args!("the reader requires field {number}, but the writer does not");
                self.report.add(&path, "REQUIRED_FIELD_ADDED", message);
            }
            if let Some(written) = written {
                self.compare_fields(field, written, &path);
            }
        }
        for (number, field) in &writer.fields {
            self.report.spend_on(field.type_name())?;
            if is_required(field) && !reader.fields.contains_key(number) {
                let message =
                    format_args!("the writer requires field {number}, but the reader lacks it");
                self.report.add(&path.field(field.name()), "REQUIRED_FIELD_REMOVED", message);
            }
        }
        self.check_removals_from_oneofs(reader, writer, path);
        self.check_moves_into_oneofs(reader, writer, path);
        Ok(())
    }

    fn compare_fields(&mut self, reader: &'a Field, writer: &'a Field, path: &Path) {
        let (Kind::Map(read), Kind::Map(written)) =
            (kind(self.reader, reader), kind(self.writer, writer))
        else {
            return self.compare_types(reader, writer, path);
        };
        for (reader, writer) in read.fields.values().zip(written.fields.values()) {
            self.compare_types(reader, writer, &path.field(reader.name()));
        }
    }

    fn compare_types(&mut self, reader: &'a Field, writer: &'a Field, path: &Path) {
        let is_repeated = |field: &Field| field.label() == Label::Repeated;
        let rule = match (kind(self.reader, reader), kind(self.writer, writer)) {
            (Kind::Scalar(read), Kind::Scalar(written)) if read != written => {
                "FIELD_SCALAR_KIND_CHANGED"
            }
            // A list of numbers may be packed, which a single number never is.
            (Kind::Scalar(read), Kind::Scalar(_))
                if read != Type::Bytes && is_repeated(reader) != is_repeated(writer) =>
            {
                "FIELD_NUMERIC_LABEL_CHANGED"
            }
            (Kind::Scalar(_), Kind::Scalar(_)) => return,
            (Kind::Message, Kind::Message)
            | (Kind::Group, Kind::Group)
            | (Kind::Map(_), Kind::Map(_)) => {
                if reader.type_name == writer.type_name {
                    return self.enqueue(writer.type_name());
                }
                "FIELD_NAMED_TYPE_CHANGED"
            }
            _ => "FIELD_KIND_CHANGED",
        };
        let number = reader.number();
        let (reader, writer) = (describe(self.reader, reader), describe(self.writer, writer));
        self.report.add(
            path,
            rule,
            format_args!("the reader's field {number} is {reader}, but the writer's is {writer}"),
        );
    }

    fn enqueue(&mut self, message: &'a str) {
        if self.seen.insert(message) {
            self.queue.push_back(message);
        }
    }

    /// A reader that lacks a member of a oneof cannot tell that member from an empty oneof.
    fn check_removals_from_oneofs(&mut self, reader: &Message, writer: &Message, path: &Path) {
        let kept: HashSet<&String> = reader.oneofs.values().collect();
        for (number, field) in &writer.fields {
            if let Some(oneof) = writer.oneofs.get(number)
                && kept.contains(oneof)
                && reader.oneofs.get(number) != Some(oneof)
            {
                let message =
                    format_args!("the reader's oneof {oneof} lacks the writer's field {number}");
                self.report.add(&path.field(field.name()), "ONEOF_FIELD_REMOVED", message);
            }
        }
    }

    /// A reader keeps one member of a oneof, so it loses data if the writer can set two of them.
    fn check_moves_into_oneofs(&mut self, reader: &Message, writer: &Message, path: &Path) {
        let mut first_members = HashMap::new();
        for (number, oneof) in reader.oneofs.iter().filter(|(it, _)| writer.fields.contains_key(it))
        {
            let first = *first_members.entry(oneof).or_insert(number);
            let rule = match (writer.oneofs.get(first), writer.oneofs.get(number)) {
                (None, None) if first != number => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
                (left, right) if left != right => "FIELD_MOVED_TO_EXISTING_ONEOF",
                _ => continue,
            };
            let message = format_args!(
                "the writer can set both fields {first} and {number}, but the reader keeps only one"
            );
            self.report.add(&path.field(oneof), rule, message);
        }
    }
}

fn kind<'a>(file: &'a LinkedFile, field: &Field) -> Kind<'a> {
    match field.r#type() {
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum => {
            Kind::Scalar(Type::Int64)
        }
        Type::Sint32 | Type::Sint64 => Kind::Scalar(Type::Sint64),
        Type::Fixed32 | Type::Sfixed32 => Kind::Scalar(Type::Fixed32),
        Type::Fixed64 | Type::Sfixed64 => Kind::Scalar(Type::Fixed64),
        Type::String | Type::Bytes => Kind::Scalar(Type::Bytes),
        float @ (Type::Float | Type::Double) => Kind::Scalar(float),
        Type::Group => Kind::Group,
        Type::Message => {
            let message = file.symbols.messages.get(field.type_name());
            message.filter(|it| it.is_map_entry).map_or(Kind::Message, Kind::Map)
        }
    }
}

fn describe(file: &LinkedFile, field: &Field) -> String {
    let label = if field.label() == Label::Repeated { "repeated " } else { "" };
    match kind(file, field) {
        Kind::Map(_) => "a map".to_owned(),
        Kind::Group => "a group".to_owned(),
        Kind::Scalar(_) | Kind::Message => {
            [label, type_name(field).trim_start_matches('.')].concat()
        }
    }
}
