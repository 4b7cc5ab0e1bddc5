//! Everything that is known about a written value.

use super::graph::{Choice, Graph, Node, NodeId, Types};
use crate::definition::report::{Report, steps_for};
use crate::error::Error;
use serde_json::Value;
use std::collections::BTreeSet;

/// A value that satisfies several subschemas at once. To disregard any of them only makes a verdict
/// stricter.
#[derive(Clone)]
pub(super) struct Writer<'a> {
    graph: &'a Graph,
    pub(super) facts: Facts<'a>,
    /// The position of the branch that the value took last. The reader's matching branch is usually
    /// close to it.
    pub(super) position: usize,
}

/// The part of a [`Writer`] that decides a verdict.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Facts<'a> {
    parts: BTreeSet<NodeId>,
    /// The parts whose choices have not been made yet.
    undecided: Vec<NodeId>,
    pub(super) types: Types,
    /// The canonical text of the value, if it is one member of an enum.
    value: Option<&'a str>,
}

/// A member of an enum, with its canonical text.
pub(super) type Member<'a> = (&'a String, &'a Value);

impl<'a> Writer<'a> {
    pub(super) fn anything(graph: &'a Graph) -> Self {
        Self { graph, facts: Facts::default(), position: 0 }
    }

    /// Adds subschemas. Only their own choices remain to be made, because all combinations would be
    /// too many to try.
    pub(super) fn and(
        &self,
        schemas: impl IntoIterator<Item = NodeId>,
        report: &mut Report<'_>,
    ) -> Result<Self, Error> {
        report.spend(self.size())?;
        let mut writer = self.clone();
        writer.facts.undecided.clear();
        let mut queue = Vec::from_iter(schemas);
        // All references to one definition give the same facts, so it is compared once.
        let mut skipped = BTreeSet::new();
        while let Some(id) = queue.pop() {
            report.spend(1)?;
            let node = self.graph.get(id);
            let seen = if node.is_transparent { &mut skipped } else { &mut writer.facts.parts };
            if id != NodeId::ANYTHING && seen.insert(id) {
                writer.facts.types = writer.facts.types.and(node.types);
                writer.facts.undecided.extend((!node.choices.is_empty()).then_some(id));
                queue.extend(&node.all_of);
            }
        }
        Ok(writer)
    }

    pub(super) fn with_types(&self, types: Types) -> Self {
        let mut writer = self.clone();
        writer.facts.types = self.facts.types.and(types);
        writer
    }

    pub(super) fn with_value(&self, (text, value): Member<'a>) -> Self {
        let mut writer = self.with_types(Types::of(value));
        writer.facts.value = Some(text);
        writer
    }

    /// Returns the charge for one pass over the parts.
    pub(super) fn size(&self) -> usize {
        self.facts.parts.len() + steps_for(self.facts.value.map_or(0, str::len))
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.facts.parts.iter().copied()
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = &'a Node> {
        self.ids().map(|id| self.graph.get(id))
    }

    pub(super) fn undecided(&self) -> impl Iterator<Item = &'a Choice> {
        self.facts.undecided.iter().flat_map(|id| &self.graph.get(*id).choices)
    }

    /// Returns the possible types. A schema with `properties` and no `type` is taken to describe an
    /// object, as Confluent's registry does.
    pub(super) fn types(&self) -> Types {
        let is_implied =
            self.facts.types == Types::ALL && self.parts().any(|it| !it.properties.is_empty());
        if is_implied { Types::OBJECT } else { self.facts.types }
    }

    /// Returns the possible values, if an enum lists them.
    pub(super) fn values(&self, report: &mut Report<'_>) -> Result<Option<Vec<Member<'a>>>, Error> {
        let enums: Vec<_> = self.parts().filter_map(|part| part.values.as_ref()).collect();
        let Some(first) = enums.first() else { return Ok(None) };
        let mut values: Vec<Member<'a>> = match self.facts.value {
            Some(text) => first.get_key_value(text).into_iter().collect(),
            None => first.iter().collect(),
        };
        values
            .iter()
            .try_for_each(|(text, _)| report.spend(enums.len() * steps_for(text.len())))?;
        values.retain(|(text, value)| {
            self.facts.types.overlaps(Types::of(value))
                && enums.iter().all(|it| it.contains_key(*text))
        });
        Ok(Some(values))
    }
}
