//! The rules of "Schema Resolution" in Avro's specification. As in Java, logical types do not take
//! part.
//!
//! A reader picks the branch of a union by kind and name, and does not try another if the content
//! differs. Every pair of types that is reached must therefore match, and a queue can visit each
//! pair once, by its shortest path.

use super::graph::{Content, Field, Graph, Named, Type, TypeId};
use crate::avro::full_name as name;
use crate::definition::report::{Path, Report};
use crate::error::Error;
use crate::limits::DEPTH_MAX;
use serde_json::Value;
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::mem::discriminant;

/// The charge for the memory of a queued pair, without its path.
const PAIR_STEPS: usize = 4;

struct Comparison<'a, 'b> {
    reader: &'a Graph,
    writer: &'a Graph,
    report: &'a mut Report<'b>,
    seen: HashSet<(TypeId, TypeId)>,
    queue: VecDeque<(TypeId, TypeId, Path)>,
}

pub(in crate::definition) fn compare(
    reader: &Graph,
    writer: &Graph,
    report: &mut Report<'_>,
) -> Result<(), Error> {
    let mut comparison =
        Comparison { reader, writer, report, seen: HashSet::new(), queue: VecDeque::new() };
    comparison.enqueue(reader.root, writer.root, Path::root())?;
    while !comparison.report.is_full()
        && let Some((reader, writer, path)) = comparison.queue.pop_front()
    {
        comparison.compare(reader, writer, path)?;
    }
    Ok(())
}

impl Comparison<'_, '_> {
    fn enqueue(&mut self, reader: TypeId, writer: TypeId, path: Path) -> Result<(), Error> {
        self.report.spend_on(path.as_str())?;
        if self.seen.insert((reader, writer)) {
            self.report.spend(PAIR_STEPS)?;
            self.queue.push_back((reader, writer, path));
        }
        Ok(())
    }

    fn compare(&mut self, reader_id: TypeId, writer_id: TypeId, path: Path) -> Result<(), Error> {
        match (self.reader.get(reader_id), self.writer.get(writer_id)) {
            (_, Type::Union(branches)) => {
                branches.values().try_for_each(|it| self.enqueue(reader_id, *it, path.clone()))?;
            }
            (Type::Union(branches), writer) => {
                if let Some(branch) = self.pick_branch(branches, writer)? {
                    return self.enqueue(branch, writer_id, path);
                }
                let message =
                    format_args!("the reader's union has no branch for the writer's {writer}");
                self.report.add(&path, "MISSING_UNION_BRANCH", message);
            }
            (Type::Array(reader), Type::Array(writer)) => {
                self.enqueue(*reader, *writer, path.any_item())?;
            }
            (Type::Map(reader), Type::Map(writer)) => {
                self.enqueue(*reader, *writer, path.any_key())?;
            }
            (Type::Named(reader), Type::Named(writer)) if is_same_kind(reader, writer) => {
                let is_root = path.as_str() == Path::root().as_str();
                let path = if is_root { Path::new(name::split(&reader.name).1) } else { path };
                self.compare_named(reader, writer, &path)?;
            }
            (reader, writer) if is_match(reader, writer) => {}
            (reader, writer) => {
                let message =
                    format_args!("the reader's {reader} cannot read the writer's {writer}");
                self.report.add(&path, "TYPE_MISMATCH", message);
            }
        }
        Ok(())
    }

    /// Prefers the branch with the writer's full name to the first one that matches in another way.
    fn pick_branch(
        &mut self,
        branches: &BTreeMap<String, TypeId>,
        writer: &Type,
    ) -> Result<Option<TypeId>, Error> {
        self.report.spend_on(writer.name())?;
        let is_candidate = |branch: &TypeId| is_match(self.reader.get(*branch), writer);
        if let Some(exact) = branches.get(writer.name()).copied().filter(is_candidate) {
            return Ok(Some(exact));
        }
        branches.keys().try_for_each(|name| self.report.spend_on(name))?;
        Ok(branches.values().copied().filter(is_candidate).min())
    }

    fn compare_named(&mut self, reader: &Named, writer: &Named, path: &Path) -> Result<(), Error> {
        if !is_same_name(reader, writer) {
            let (reader, writer) = (&reader.name, &writer.name);
            let message =
                format_args!("the reader's {reader} has no alias for the writer's {writer}");
            self.report.add(path, "NAME_MISMATCH", message);
        }
        match (&reader.content, &writer.content) {
            (Content::Record(reader), Content::Record(writer)) => {
                self.compare_fields(reader, writer, path)?;
            }
            (
                Content::Enum { symbols: known, has_default: false },
                Content::Enum { symbols, .. },
            ) => {
                symbols.iter().try_for_each(|symbol| self.report.spend_on(symbol))?;
                let unknown = symbols.iter().filter(|symbol| !known.contains(*symbol));
                let unknown: Vec<&str> = unknown.map(String::as_str).collect();
                if !unknown.is_empty() {
                    let unknown = unknown.join(", ");
                    let message = format_args!(
                        "the reader's enum has no default, and lacks the writer's {unknown}"
                    );
                    self.report.add(path, "MISSING_ENUM_SYMBOLS", message);
                }
            }
            (Content::Fixed(reader), Content::Fixed(writer)) if reader != writer => {
                let message =
                    format_args!("the reader's size is {reader}, but the writer's is {writer}");
                self.report.add(path, "FIXED_SIZE_MISMATCH", message);
            }
            _ => {}
        }
        Ok(())
    }

    fn compare_fields(
        &mut self,
        reader: &BTreeMap<String, Field>,
        writer: &BTreeMap<String, Field>,
        path: &Path,
    ) -> Result<(), Error> {
        for (name, field) in reader {
            let mut names = [name].into_iter().chain(&field.aliases);
            names.clone().try_for_each(|name| self.report.spend_on(name))?;
            if let Some(written) = names.find_map(|name| writer.get(name)) {
                self.enqueue(field.schema, written.schema, path.field(name))?;
                continue;
            }
            let message = match &field.default {
                Some(default) if self.fits(field.schema, default, 1)? => continue,
                Some(_) => {
                    "the writer lacks this field, and the reader's default does not fit its type"
                }
                None => "the writer lacks this field, and the reader has no default for it",
            };
            self.report.add(&path.field(name), "READER_FIELD_MISSING_DEFAULT_VALUE", message);
        }
        Ok(())
    }

    /// Returns whether a reader can use a default as a value of one of its types.
    fn fits(&mut self, id: TypeId, value: &Value, depth: usize) -> Result<bool, Error> {
        self.report.spend(1)?;
        if depth > DEPTH_MAX {
            return Ok(false);
        }
        let reader = self.reader;
        let parts: Vec<(TypeId, Option<&Value>)> = match (reader.get(id), value) {
            (Type::Primitive(name), _) => return Ok(fits_primitive(name, value)),
            (Type::Union(branches), _) => {
                for branch in branches.values() {
                    if self.fits(*branch, value, depth + 1)? {
                        return Ok(true);
                    }
                }
                return Ok(false);
            }
            (Type::Array(item), Value::Array(items)) => {
                items.iter().map(|it| (*item, Some(it))).collect()
            }
            (Type::Map(item), Value::Object(items)) => {
                items.values().map(|it| (*item, Some(it))).collect()
            }
            (Type::Named(named), _) => match (&named.content, value) {
                (Content::Record(fields), Value::Object(given)) => fields
                    .iter()
                    .map(|(name, it)| (it.schema, given.get(name).or(it.default.as_ref())))
                    .collect(),
                (Content::Enum { symbols, .. }, Value::String(symbol)) => {
                    return Ok(symbols.contains(symbol));
                }
                (content, _) => {
                    return Ok(matches!(content, Content::Fixed(_)) && value.is_string());
                }
            },
            (Type::Array(_) | Type::Map(_), _) => return Ok(false),
        };
        self.report.spend(parts.len())?;
        for (id, value) in parts {
            if !value.map_or(Ok(false), |value| self.fits(id, value, depth + 1))? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn fits_primitive(name: &str, value: &Value) -> bool {
    match name {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "int" => value.as_i64().is_some_and(|it| i32::try_from(it).is_ok()),
        "long" => value.is_i64(),
        // Java reads a number in quotes, such as "NaN".
        "float" | "double" => {
            value.is_number() || value.as_str().is_some_and(|it| it.parse::<f64>().is_ok())
        }
        _ => value.is_string(),
    }
}

/// Returns whether two types match, without looking at their content.
fn is_match(reader: &Type, writer: &Type) -> bool {
    match (reader, writer) {
        (Type::Primitive(reader), Type::Primitive(writer)) => {
            reader == writer || promotions(writer).contains(reader)
        }
        (Type::Named(reader), Type::Named(writer)) => {
            is_same_kind(reader, writer) && is_same_name(reader, writer)
        }
        _ => discriminant(reader) == discriminant(writer),
    }
}

fn promotions(written: &str) -> &'static [&'static str] {
    match written {
        "int" => &["long", "float", "double"],
        "long" => &["float", "double"],
        "float" => &["double"],
        "string" => &["bytes"],
        "bytes" => &["string"],
        _ => &[],
    }
}

fn is_same_kind(reader: &Named, writer: &Named) -> bool {
    discriminant(&reader.content) == discriminant(&writer.content)
}

fn is_same_name(reader: &Named, writer: &Named) -> bool {
    name::split(&reader.name).1 == name::split(&writer.name).1
        || reader.aliases.contains(&writer.name)
}
