//! Builds the graph of a JSON Schema, and checks the form of its keywords. The keywords of all
//! drafts are accepted in every draft, and unknown keywords are ignored.

use super::graph::{
    BOUND_KEYWORDS, Bound, Choice, Condition, Contains, Graph, Node, NodeId, Side, Types,
};
use super::resolve::{Resolver, Scope};
use crate::definition::document;
use crate::error::Error;
use crate::limits::DEFINITIONS_MAX;
use crate::reference::Reference;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::{mem, ptr, slice};

/// A dynamic reference is resolved like a static one.
const REFERENCE_KEYWORDS: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];

struct Parser<'a> {
    graph: Graph,
    resolver: Resolver<'a>,
    ids: HashMap<*const Value, NodeId>,
    /// The references that wait until all identifiers are known.
    unresolved: Vec<(NodeId, &'a str, Scope<'a>)>,
    /// The subschemas that each schema applies, which its definitions are not.
    applied: HashMap<NodeId, Vec<NodeId>>,
}

/// The subschema that is being parsed.
struct Source<'a> {
    schema: &'a Value,
    scope: Scope<'a>,
}

pub(in crate::definition) fn parse(text: &str, references: &[Reference]) -> Result<Graph, Error> {
    let root = document::parse(text)?;
    let documents = references.iter().map(|reference| document::parse(&reference.text));
    let documents = documents.collect::<Result<Vec<_>, _>>()?;
    let mut parser = Parser {
        graph: Graph::new(),
        resolver: Resolver::default(),
        ids: HashMap::new(),
        unresolved: Vec::new(),
        applied: HashMap::new(),
    };
    parser.graph.root = parser.document("", &root)?;
    for (reference, document) in references.iter().zip(&documents) {
        parser.document(&reference.name, document)?;
    }
    let mut dangling = HashMap::new();
    while let Some((id, reference, scope)) = parser.unresolved.pop() {
        let Some((target, scope)) = parser.resolver.resolve(reference, &scope) else {
            dangling.insert(id, reference);
            continue;
        };
        let target = parser.subschema(target, &scope)?;
        parser.graph.get_mut(id).all_of.push(target);
        parser.applied.entry(id).or_default().push(target);
    }
    let mut reached = vec![parser.graph.root];
    while let Some(id) = reached.pop() {
        if let Some(reference) = dangling.get(&id) {
            return Err(Error::new(format_args!(
                "the $ref \"{reference}\" is neither in the schema nor in its references"
            )));
        }
        reached.extend(parser.applied.remove(&id).unwrap_or_default());
    }
    Ok(parser.graph)
}

impl<'a> Parser<'a> {
    fn document(&mut self, name: &'a str, schema: &'a Value) -> Result<NodeId, Error> {
        let scope = self.resolver.add_document(name, schema)?;
        self.add(&Source { schema, scope })
    }

    fn subschema(&mut self, schema: &'a Value, outer: &Scope<'a>) -> Result<NodeId, Error> {
        if let Some(id) = self.ids.get(&ptr::from_ref(schema)) {
            return Ok(*id);
        }
        let scope = self.resolver.enter(schema, outer)?;
        self.add(&Source { schema, scope })
    }

    fn applied_subschema(
        &mut self,
        schema: &'a Value,
        parent: &Source<'a>,
    ) -> Result<NodeId, Error> {
        let id = self.subschema(schema, &parent.scope)?;
        if let Some(parent) = self.ids.get(&ptr::from_ref(parent.schema)) {
            self.applied.entry(*parent).or_default().push(id);
        }
        Ok(id)
    }

    fn add(&mut self, source: &Source<'a>) -> Result<NodeId, Error> {
        let schema = source.schema;
        if let Some(accepts) = schema.as_bool() {
            return Ok(if accepts { NodeId::TRUE } else { NodeId::NOTHING });
        }
        if !schema.is_object() {
            return Err(Error::new(format_args!(
                "a schema must be an object or a boolean, not {schema}"
            )));
        }
        if self.ids.len() >= DEFINITIONS_MAX {
            return Err(Error::too_many_definitions());
        }
        let id = self.graph.add();
        self.ids.insert(ptr::from_ref(schema), id);
        for key in ["definitions", "$defs"] {
            let definitions = schema.get(key).and_then(Value::as_object).into_iter().flatten();
            for (_, definition) in definitions.filter(|(_, it)| it.is_object()) {
                self.subschema(definition, &source.scope)?;
            }
        }
        for key in REFERENCE_KEYWORDS {
            let reference = source.get(key, "a string", Value::as_str)?;
            self.unresolved.extend(reference.map(|it| (id, it, source.scope.clone())));
        }
        let mut node = Node { has_default: schema.get("default").is_some(), ..Node::default() };
        if schema.get("$ref").is_none() || !source.scope.is_early_draft() {
            source.read_values(&mut node)?;
            self.read_properties(source, &mut node)?;
            self.read_items(source, &mut node)?;
            self.read_combinations(source, &mut node)?;
            simplify_unevaluated(schema, &mut node);
        }
        node.is_transparent = node == Node::default();
        *self.graph.get_mut(id) = node;
        Ok(id)
    }

    fn read_properties(&mut self, source: &Source<'a>, node: &mut Node) -> Result<(), Error> {
        node.properties = self.map(source, "properties")?;
        node.pattern_properties = self.map(source, "patternProperties")?;
        node.additional_properties = self.one(source, "additionalProperties")?.unwrap_or_default();
        node.unevaluated_properties =
            self.one(source, "unevaluatedProperties")?.unwrap_or_default();
        node.property_names = self.one(source, "propertyNames")?.unwrap_or_default();
        node.required = source.get("required", "a list of names", names)?.unwrap_or_default();
        for key in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, value) in
                source.get(key, "an object", Value::as_object)?.into_iter().flatten()
            {
                if let Some(required) = names(value) {
                    node.dependent_required.insert(name.clone(), required);
                } else {
                    node.dependent_schemas
                        .insert(name.clone(), self.applied_subschema(value, source)?);
                }
            }
        }
        Ok(())
    }

    fn read_items(&mut self, source: &Source<'a>, node: &mut Node) -> Result<(), Error> {
        // Draft 2020-12 renamed both keywords of a tuple.
        let is_early_tuple = source.schema.get("items").is_some_and(Value::is_array);
        let (prefix, rest) =
            if is_early_tuple { ("items", "additionalItems") } else { ("prefixItems", "items") };
        node.prefix_items = self.list(source, prefix)?.unwrap_or_default();
        node.additional_items = self.one(source, rest)?.unwrap_or_default();
        node.unevaluated_items = self.one(source, "unevaluatedItems")?.unwrap_or_default();
        node.has_unique_items =
            source.get("uniqueItems", "a boolean", Value::as_bool)? == Some(true);
        if let Some(schema) = self.one(source, "contains")? {
            let min = source.number("minContains")?.unwrap_or(1.0);
            let max = source.number("maxContains")?.unwrap_or(f64::INFINITY);
            node.contains = Some(Contains { schema, min, max });
        }
        Ok(())
    }

    fn read_combinations(&mut self, source: &Source<'a>, node: &mut Node) -> Result<(), Error> {
        node.all_of = self.list(source, "allOf")?.unwrap_or_default();
        for (key, is_exclusive) in [("anyOf", false), ("oneOf", true)] {
            node.choices
                .extend(self.list(source, key)?.map(|branches| Choice { branches, is_exclusive }));
        }
        node.not = self.one(source, "not")?;
        let then = self.one(source, "then")?.unwrap_or_default();
        let otherwise = self.one(source, "else")?.unwrap_or_default();
        node.condition = self.one(source, "if")?.map(|test| Condition { test, then, otherwise });
        Ok(())
    }

    fn one(&mut self, source: &Source<'a>, key: &str) -> Result<Option<NodeId>, Error> {
        source.schema.get(key).map(|schema| self.applied_subschema(schema, source)).transpose()
    }

    fn list(&mut self, source: &Source<'a>, key: &str) -> Result<Option<Vec<NodeId>>, Error> {
        let list = source.get(key, "a list of schemas", Value::as_array)?;
        list.map(|list| list.iter().map(|it| self.applied_subschema(it, source)).collect())
            .transpose()
    }

    fn map(&mut self, source: &Source<'a>, key: &str) -> Result<BTreeMap<String, NodeId>, Error> {
        let members = source.get(key, "an object", Value::as_object)?.into_iter().flatten();
        members.map(|(name, it)| Ok((name.clone(), self.applied_subschema(it, source)?))).collect()
    }
}

impl<'a> Source<'a> {
    fn get<T>(
        &self,
        key: &str,
        expected: &str,
        convert: impl FnOnce(&'a Value) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let Some(value) = self.schema.get(key) else { return Ok(None) };
        let invalid = || Error::new(format_args!("\"{key}\" must be {expected}, not {value}"));
        convert(value).map(Some).ok_or_else(invalid)
    }

    fn number(&self, key: &str) -> Result<Option<f64>, Error> {
        self.get(key, "a number", Value::as_f64)
    }

    fn read_values(&self, node: &mut Node) -> Result<(), Error> {
        node.types = self.get("type", "one or more JSON types", types)?.unwrap_or_default();
        let listed = self.get("enum", "a list", Value::as_array)?.map(Vec::as_slice);
        if let Some(values) = self.schema.get("const").map(slice::from_ref).or(listed) {
            let entry = |value: &Value| (document::canonical_text(value.clone()), value.clone());
            node.values = Some(values.iter().map(entry).collect());
            node.types = node.types.and(values.iter().map(Types::of).fold(Types::NONE, Types::or));
        }
        node.pattern = self.get("pattern", "a string", Value::as_str)?.map(str::to_owned);
        node.multiple_of = self.get("multipleOf", "a positive number", |value| {
            value.as_f64().filter(|it| *it > 0.0)
        })?;
        for keyword in &BOUND_KEYWORDS {
            // In draft 4, the exclusive keywords are flags that modify `minimum` and `maximum`.
            let exclusive =
                if keyword.side == Side::Lower { "exclusiveMinimum" } else { "exclusiveMaximum" };
            let flag = self.schema.get(exclusive).and_then(Value::as_bool);
            if keyword.name == exclusive && flag.is_some() {
                continue;
            }
            let is_exclusive =
                keyword.name == exclusive || keyword.types == Types::NUMBER && flag == Some(true);
            node.bounds.extend(self.number(keyword.name)?.map(|limit| Bound {
                keyword,
                limit,
                is_exclusive,
            }));
        }
        Ok(())
    }
}

/// Without other subschemas for the same value, the unevaluated properties and items are just the
/// additional ones.
fn simplify_unevaluated(schema: &Value, node: &mut Node) {
    let is_alone = node.combined().next().is_none()
        && node.condition.is_none()
        && node.dependent_schemas.is_empty()
        && REFERENCE_KEYWORDS.iter().all(|key| schema.get(key).is_none());
    if is_alone && node.additional_properties == NodeId::ANYTHING {
        node.additional_properties = mem::take(&mut node.unevaluated_properties);
    }
    if is_alone && node.contains.is_none() && node.additional_items == NodeId::ANYTHING {
        node.additional_items = mem::take(&mut node.unevaluated_items);
    }
}

fn types(value: &Value) -> Option<Types> {
    let names = value.as_array().map_or(slice::from_ref(value), Vec::as_slice);
    names.iter().try_fold(Types::NONE, |all, name| Some(all.or(Types::from_name(name.as_str()?)?)))
}

fn names(value: &Value) -> Option<BTreeSet<String>> {
    value.as_array()?.iter().map(|name| name.as_str().map(str::to_owned)).collect()
}
