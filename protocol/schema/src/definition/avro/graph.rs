//! The types of an Avro schema, with the aliases and defaults that schema resolution needs and
//! decoding does not.
//!
//! The characters of names are not checked, and the defaults of fields only where a reader needs
//! them, because common writers break those rules.

use crate::avro::full_name as name;
use crate::avro::resolve::{Resolver, without_comments};
use crate::definition::document;
use crate::error::Error;
use crate::limits::{DEFINITIONS_MAX, DEPTH_MAX};
use crate::reference::Reference;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::{self, Display};

/// The position of a type in its [`Graph`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct TypeId(usize);

/// The types of a schema and its references.
#[derive(Debug, Default)]
pub(in crate::definition) struct Graph {
    types: Vec<Type>,
    pub(super) root: TypeId,
}

#[derive(Debug)]
pub(super) enum Type {
    Primitive(&'static str),
    Array(TypeId),
    Map(TypeId),
    /// The branches, by their [`Type::name`].
    Union(BTreeMap<String, TypeId>),
    Named(Named),
}

#[derive(Debug)]
pub(super) struct Named {
    pub(super) name: String,
    pub(super) aliases: BTreeSet<String>,
    pub(super) content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    Record(BTreeMap<String, Field>),
    Enum { symbols: BTreeSet<String>, has_default: bool },
    Fixed(u64),
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) aliases: Vec<String>,
    pub(super) schema: TypeId,
    pub(super) default: Option<Value>,
}

#[derive(Default)]
struct Parser {
    graph: Graph,
    names: HashMap<String, TypeId>,
    definitions: usize,
}

impl Graph {
    pub(in crate::definition) fn parse(
        text: &str,
        references: &[Reference],
    ) -> Result<Self, Error> {
        let mut parser = Parser::default();
        let mut resolver = Resolver::default();
        for text in references.iter().map(|reference| reference.text.as_str()).chain([text]) {
            let schema = resolver.resolve(document::parse(&without_comments(text))?)?;
            parser.graph.root = parser.parse(&schema, "", 1)?;
        }
        Ok(parser.graph)
    }

    pub(super) fn get(&self, TypeId(index): TypeId) -> &Type {
        self.types.get(index).expect("ids are created only for entries of the table")
    }
}

impl Type {
    /// Returns the name that must be unique among the branches of a union.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Primitive(name) => name,
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Named(named) => &named.name,
        }
    }
}

impl Display for Type {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Named(named) = self else { return formatter.write_str(self.name()) };
        let kind = match named.content {
            Content::Record(_) => "record",
            Content::Enum { .. } => "enum",
            Content::Fixed(_) => "fixed",
        };
        write!(formatter, "{kind} {}", named.name)
    }
}

impl Parser {
    fn parse(&mut self, schema: &Value, namespace: &str, depth: usize) -> Result<TypeId, Error> {
        self.count(1)?;
        if depth > DEPTH_MAX {
            return Err(Error::too_deep());
        }
        let attributes = match schema {
            Value::String(name) => return self.find(name, namespace),
            Value::Array(branches) => return self.parse_union(branches, namespace, depth),
            Value::Object(attributes) => attributes,
            Value::Null | Value::Bool(_) | Value::Number(_) => {
                return Err(Error::new(format_args!("{schema} is not a type")));
            }
        };
        let kind = attributes.get("type").and_then(Value::as_str);
        let kind = kind.ok_or_else(|| missing("a schema", "type"))?;
        let nested = |owner, key| attributes.get(key).ok_or_else(|| missing(owner, key));
        let parsed = match kind {
            "array" => {
                Type::Array(self.parse(nested("an array", "items")?, namespace, depth + 1)?)
            }
            "map" => Type::Map(self.parse(nested("a map", "values")?, namespace, depth + 1)?),
            "record" | "error" | "enum" | "fixed" => {
                return self.parse_named(kind, attributes, namespace, depth);
            }
            name => return self.find(name, namespace),
        };
        Ok(self.push(parsed))
    }

    fn count(&mut self, definitions: usize) -> Result<(), Error> {
        self.definitions += definitions;
        if self.definitions > DEFINITIONS_MAX { Err(Error::too_many_definitions()) } else { Ok(()) }
    }

    fn push(&mut self, parsed: Type) -> TypeId {
        self.graph.types.push(parsed);
        TypeId(self.graph.types.len() - 1)
    }

    fn find(&mut self, name: &str, namespace: &str) -> Result<TypeId, Error> {
        if let Some(primitive) = name::primitive(name) {
            return Ok(self.push(Type::Primitive(primitive)));
        }
        let found = self.names.get(&name::qualify(name, namespace));
        found.copied().ok_or_else(|| Error::new(format_args!("the type {name} is not defined")))
    }

    fn parse_union(
        &mut self,
        schemas: &[Value],
        namespace: &str,
        depth: usize,
    ) -> Result<TypeId, Error> {
        let mut branches = BTreeMap::new();
        for schema in schemas {
            if schema.is_array() {
                return Err(Error::new("a union contains another union"));
            }
            let id = self.parse(schema, namespace, depth + 1)?;
            let name = self.graph.get(id).name();
            if branches.insert(name.to_owned(), id).is_some() {
                return Err(Error::new(format_args!("a union contains {name} twice")));
            }
        }
        Ok(self.push(Type::Union(branches)))
    }

    fn parse_named(
        &mut self,
        kind: &str,
        attributes: &Map<String, Value>,
        enclosing: &str,
        depth: usize,
    ) -> Result<TypeId, Error> {
        let name = name::declared(attributes, enclosing)?;
        let aliases =
            strings(attributes.get("aliases")).ok_or_else(|| missing(&name, "aliases"))?;
        self.count(aliases.len())?;
        let aliases = aliases.iter().map(|it| name::qualify(it, name::split(&name).0)).collect();
        // The name is known before the content, because the fields of a record may refer to it.
        let content = Content::Record(BTreeMap::new());
        let id = self.push(Type::Named(Named { name: name.clone(), aliases, content }));
        self.names.insert(name.clone(), id);
        let content = match kind {
            "enum" => parse_enum(&name, attributes)?,
            "fixed" => {
                let size = attributes.get("size").and_then(Value::as_u64);
                Content::Fixed(size.ok_or_else(|| missing(&name, "size"))?)
            }
            _ => self.parse_record(&name, attributes, depth)?,
        };
        if let Some(Type::Named(named)) = self.graph.types.get_mut(id.0) {
            named.content = content;
        }
        Ok(id)
    }

    fn parse_record(
        &mut self,
        record: &str,
        attributes: &Map<String, Value>,
        depth: usize,
    ) -> Result<Content, Error> {
        let declared = attributes.get("fields").and_then(Value::as_array);
        let mut fields = BTreeMap::new();
        for field in declared.ok_or_else(|| missing(record, "fields"))? {
            let name = field.get("name").and_then(Value::as_str).filter(|name| !name.is_empty());
            let name = name.ok_or_else(|| missing(&format!("a field of {record}"), "name"))?;
            let invalid = |key| missing(&format!("the field {record}.{name}"), key);
            let schema = field.get("type").ok_or_else(|| invalid("type"))?;
            let field = Field {
                aliases: strings(field.get("aliases")).ok_or_else(|| invalid("aliases"))?,
                schema: self.parse(schema, name::split(record).0, depth + 1)?,
                default: field.get("default").cloned(),
            };
            if fields.insert(name.to_owned(), field).is_some() {
                return Err(Error::new(format_args!("the field {record}.{name} is defined twice")));
            }
        }
        Ok(Content::Record(fields))
    }
}

fn parse_enum(name: &str, attributes: &Map<String, Value>) -> Result<Content, Error> {
    let symbols = strings(attributes.get("symbols")).ok_or_else(|| missing(name, "symbols"))?;
    let symbols = BTreeSet::from_iter(symbols);
    let default = attributes.get("default").and_then(Value::as_str);
    if default.is_some_and(|default| !symbols.contains(default)) {
        return Err(Error::new(format_args!("the default of {name} is not one of its symbols")));
    }
    Ok(Content::Enum { symbols, has_default: default.is_some() })
}

/// Reads an optional list of strings. Returns `None` for any other value.
fn strings(list: Option<&Value>) -> Option<Vec<String>> {
    let Some(list) = list else { return Some(Vec::new()) };
    list.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}

fn missing(owner: &str, key: &str) -> Error {
    Error::new(format_args!("{owner} has no valid \"{key}\""))
}
