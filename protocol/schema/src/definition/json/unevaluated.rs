//! The rules for `unevaluatedProperties` and `unevaluatedItems` beside keywords that combine
//! schemas.
//!
//! What these apply to depends on which subschemas a value matches. The reader must therefore
//! mirror the writer's structure, and evaluate at least as much in each place.

use super::compare::{Comparison, Mode, Outcome, Stop, holds};
use super::graph::{Node, NodeId};
use super::writer::Writer;
use crate::error::Error;

#[derive(Clone, Copy)]
pub(super) enum Members {
    Properties,
    Items,
}

impl Members {
    /// Returns the subschemas for the additional members and for the unevaluated ones.
    const fn rest(self, node: &Node) -> [NodeId; 2] {
        match self {
            Self::Properties => [node.additional_properties, node.unevaluated_properties],
            Self::Items => [node.additional_items, node.unevaluated_items],
        }
    }
}

impl<'a> Comparison<'a, '_> {
    pub(super) fn check_unevaluated(
        &mut self,
        members: Members,
        reader: NodeId,
        writer: &Writer<'a>,
        mode: &Mode,
    ) -> Outcome {
        let [additional, unevaluated] = members.rest(self.reader.get(reader));
        if additional != NodeId::ANYTHING || self.is_wider(unevaluated, NodeId::ANYTHING)? {
            return Ok(());
        }
        for (id, part) in writer.ids().zip(writer.parts()) {
            let rest = self.written(
                members.rest(part).into_iter().find(|schema| *schema != NodeId::ANYTHING),
            )?;
            if self.accepts(unevaluated, &rest)?
                && holds(self.check_evaluated(members, reader, id, &[]))?
            {
                return Ok(());
            }
        }
        let (rule, noun) = match members {
            Members::Properties => ("UNEVALUATED_PROPERTIES_NARROWED", "properties"),
            Members::Items => ("UNEVALUATED_ITEMS_NARROWED", "items"),
        };
        self.fail(
            mode,
            rule,
            format_args!("the reader may reject {noun} of the writer as unevaluated"),
        )
    }

    /// Checks that the reader evaluates all that the writer does. `outer` lists the writer's
    /// enclosing subschemas.
    fn check_evaluated(
        &mut self,
        members: Members,
        reader_id: NodeId,
        writer_id: NodeId,
        outer: &[NodeId],
    ) -> Outcome {
        self.report.spend(outer.len())?;
        if outer.contains(&writer_id) {
            return Ok(());
        }
        let outer = [outer, &[writer_id]].concat();
        let (reader, writer) = (self.reader.get(reader_id), self.writer.get(writer_id));
        require(self.declares_as_much(members, reader, writer)?)?;
        let mirrors = |this: &mut Self, read, written| {
            require(this.is_wider(read, written)?)?;
            this.nested(|it| it.check_evaluated(members, read, written, &outer))
        };
        for written in writer.combined() {
            let mut trials = reader
                .combined()
                .chain([NodeId::ANYTHING])
                .map(|read| mirrors(self, read, written));
            trials.find(|it| !matches!(it, Err(Stop::Mismatch))).ok_or(Stop::Mismatch)??;
        }
        for (trigger, written) in &writer.dependent_schemas {
            self.report.spend_on(trigger)?;
            mirrors(
                self,
                reader.dependent_schemas.get(trigger).copied().unwrap_or_default(),
                *written,
            )?;
        }
        let Some(written) = writer.condition else { return Ok(()) };
        let read = reader.condition.ok_or(Stop::Mismatch)?;
        require(self.is_narrower(read.test, written.test)?)?;
        mirrors(self, read.test, written.test)?;
        mirrors(self, read.then, written.then)?;
        mirrors(self, read.otherwise, written.otherwise)
    }

    fn declares_as_much(
        &mut self,
        members: Members,
        reader: &Node,
        writer: &Node,
    ) -> Result<bool, Error> {
        let has_rest = |node| members.rest(node) != [NodeId::ANYTHING; 2];
        if has_rest(writer) && !has_rest(reader) {
            return Ok(false);
        }
        match members {
            Members::Properties => {
                let (mut names, mut patterns) =
                    (writer.properties.keys(), writer.pattern_properties.keys());
                names
                    .clone()
                    .chain(patterns.clone())
                    .try_for_each(|text| self.report.spend_on(text))?;
                Ok(names.all(|it| reader.properties.contains_key(it))
                    && patterns.all(|it| reader.pattern_properties.contains_key(it)))
            }
            Members::Items => {
                let contained = |node: &Node| node.contains.map_or(NodeId::NOTHING, |it| it.schema);
                Ok(reader.prefix_items.len() >= writer.prefix_items.len()
                    && self.is_wider(contained(reader), contained(writer))?)
            }
        }
    }
}

fn require(is_true: bool) -> Outcome {
    if is_true { Ok(()) } else { Err(Stop::Mismatch) }
}
