//! The rules for properties.
//!
//! A content model is open if it allows undeclared properties with any value, closed if it allows
//! none, and partially open otherwise. An open writer may already use the name of a property that
//! the reader adds, for a value of any type.

use super::compare::{Comparison, Mode, Outcome, holds};
use super::graph::{Node, NodeId, Types};
use super::patterns::are_disjoint;
use super::unevaluated::Members;
use super::writer::Writer;
use crate::definition::report::{Path, steps_for};
use crate::error::Error;

impl<'a> Comparison<'a, '_> {
    pub(super) fn check_object(&mut self, id: NodeId, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let reader = self.reader.get(id);
        let writer = &writer.with_types(Types::OBJECT);
        self.check_required(reader, writer, mode)?;
        // Check enum properties first. They usually distinguish the branches of a choice, so the
        // trial of a wrong branch fails early.
        self.report.spend(reader.properties.len())?;
        let mut properties = Vec::from_iter(&reader.properties);
        properties.sort_by_key(|(_, schema)| self.reader.get(**schema).values.is_none());
        for (name, schema) in properties {
            self.check_declared(name, *schema, writer, &mode.at(|path| path.field(name)))?;
        }
        if reader.additional_properties != NodeId::ANYTHING || !reader.pattern_properties.is_empty()
        {
            for name in writer.parts().flat_map(|part| part.properties.keys()) {
                self.check_written(name, reader, writer, &mode.at(|path| path.field(name)))?;
            }
            self.check_undeclared(reader, writer, &mode.at(Path::any_key))?;
        }
        self.check_dependencies(reader, writer, mode)?;
        let names = self.written(writer.parts().map(|part| part.property_names))?;
        if !self.accepts(reader.property_names, &names.with_types(Types::STRING))? {
            self.fail(
                mode,
                "PROPERTY_NAMES_NARROWED",
                "the reader rejects property names that the writer allows",
            )?;
        }
        self.check_unevaluated(Members::Properties, id, writer, mode)
    }

    /// Charges for looking up a name in each part of the writer.
    fn spend_on_lookup(&mut self, name: &str, writer: &Writer<'a>) -> Result<(), Error> {
        self.report.spend(steps_for(name.len()).saturating_mul(writer.size()))
    }

    /// Returns the subschemas that the writer's property with this name is known to satisfy.
    fn property(&mut self, name: &str, writer: &Writer<'a>) -> Result<Vec<NodeId>, Error> {
        self.spend_on_lookup(name, writer)?;
        let mut schemas = Vec::new();
        for part in writer.parts() {
            schemas.extend(part.properties.get(name));
            let mut is_additional = !part.properties.contains_key(name);
            for (pattern, schema) in &part.pattern_properties {
                let matches = self.patterns.matches(pattern, name, self.report)?;
                schemas.extend((matches == Some(true)).then_some(schema));
                is_additional &= matches == Some(false);
            }
            schemas.extend(is_additional.then_some(part.additional_properties));
        }
        Ok(schemas)
    }

    fn check_required(&mut self, reader: &Node, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        for name in &reader.required {
            self.spend_on_lookup(name, writer)?;
            let schema = reader.properties.get(name).copied().unwrap_or_default();
            if !writer.parts().any(|part| part.required.contains(name))
                && !self.expected(schema)?.parts().any(|part| part.has_default)
            {
                let message = "the reader requires this property and has no default, but the writer may omit it";
                self.fail(&mode.at(|path| path.field(name)), "REQUIRED_ATTRIBUTE_ADDED", message)?;
            }
        }
        Ok(())
    }

    /// Checks a property that the reader declares.
    fn check_declared(
        &mut self,
        name: &str,
        schema: NodeId,
        writer: &Writer<'a>,
        mode: &Mode,
    ) -> Outcome {
        let written = self.property(name, writer).and_then(|schemas| self.written(schemas))?;
        if writer.parts().any(|part| part.properties.contains_key(name)) {
            self.check(schema, &written, mode)
        } else if self.accepts(schema, &written)? {
            Ok(())
        } else if written.parts().next().is_none() {
            let message = "the reader adds this property, but the writer allows it with any value, because it does not set \"additionalProperties\" to false";
            self.fail(mode, "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", message)
        } else {
            let message =
                "the reader adds this property, but the writer allows it with other values";
            self.fail(mode, "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", message)
        }
    }

    /// Checks a property that the writer declares against the reader's patterns and additional
    /// properties.
    fn check_written(
        &mut self,
        name: &str,
        reader: &'a Node,
        writer: &Writer<'a>,
        mode: &Mode,
    ) -> Outcome {
        let schemas = self.property(name, writer)?;
        let mut is_additional = !reader.properties.contains_key(name);
        for (pattern, schema) in &reader.pattern_properties {
            let matches = self.patterns.matches(pattern, name, self.report)?;
            is_additional &= matches != Some(true);
            if matches != Some(false) {
                // Include the writer's schema for the same pattern. Even if the pattern cannot be
                // evaluated, the name matches it in both schemas or in neither.
                let same = writer.parts().filter_map(|part| part.pattern_properties.get(pattern));
                let written = self.written(same.chain(&schemas).copied())?;
                self.check(*schema, &written, mode)?;
            }
        }
        let written = self.written(schemas)?;
        if !is_additional || self.accepts(reader.additional_properties, &written)? {
            Ok(())
        } else if reader.additional_properties == NodeId::NOTHING {
            let message =
                "the reader lacks this property of the writer, and allows no additional ones";
            self.fail(mode, "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", message)
        } else {
            let message =
                "the reader lacks this property of the writer, and rejects it as an additional one";
            self.fail(mode, "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", message)
        }
    }

    /// Checks the properties that the writer allows without declaring them. One part that limits
    /// them enough suffices.
    fn check_undeclared(&mut self, reader: &Node, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let mut closest = self.writer.get(NodeId::ANYTHING);
        for part in writer.parts() {
            if part.additional_properties != NodeId::ANYTHING || !part.pattern_properties.is_empty()
            {
                if holds(self.check_content_model(reader, part, &Mode::Trial))? {
                    return Ok(());
                }
                closest = part;
            }
        }
        self.check_content_model(reader, closest, mode)
    }

    fn check_content_model(&mut self, reader: &Node, writer: &Node, mode: &Mode) -> Outcome {
        for (pattern, schema) in &reader.pattern_properties {
            self.report.spend_on(pattern)?;
            if let Some(same) = writer.pattern_properties.get(pattern) {
                let written = self.written([*same])?;
                self.check(*schema, &written, mode)?;
                continue;
            }
            let mut is_covered = self.is_wider(*schema, writer.additional_properties)?;
            for (other, written) in &writer.pattern_properties {
                self.report.spend(steps_for(pattern.len() + other.len()))?;
                is_covered &= are_disjoint(pattern, other) || self.is_wider(*schema, *written)?;
            }
            if !is_covered {
                let message = format_args!(
                    "the reader rejects values that the writer allows under names that match {pattern}"
                );
                self.fail(mode, "PATTERN_PROPERTY_ADDED", message)?;
            }
        }
        let additional = reader.additional_properties;
        for (pattern, written) in &writer.pattern_properties {
            self.report.spend_on(pattern)?;
            if !reader.pattern_properties.contains_key(pattern)
                && !self.is_wider(additional, *written)?
            {
                let message =
                    format_args!("the reader rejects the writer's properties that match {pattern}");
                self.fail(mode, "PATTERN_PROPERTY_REMOVED", message)?;
            }
        }
        let written = self.written([writer.additional_properties])?;
        if self.accepts(additional, &written)? {
            Ok(())
        } else if additional == NodeId::NOTHING {
            self.fail(
                mode,
                "ADDITIONAL_PROPERTIES_REMOVED",
                "the reader allows no additional properties, but the writer does",
            )
        } else if written.parts().next().is_none() {
            self.fail(
                mode,
                "ADDITIONAL_PROPERTIES_NARROWED",
                "the reader restricts additional properties, but the writer does not",
            )
        } else {
            self.check(additional, &written, mode)
        }
    }

    fn check_dependencies(&mut self, reader: &Node, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        for (trigger, names) in &reader.dependent_required {
            if self.property(trigger, writer)?.contains(&NodeId::NOTHING) {
                continue;
            }
            let dependent = writer.parts().filter_map(|part| part.dependent_required.get(trigger));
            let present: Vec<_> =
                dependent.chain(writer.parts().map(|part| &part.required)).collect();
            for name in names {
                self.spend_on_lookup(name, writer)?;
                if !present.iter().any(|names| names.contains(name)) {
                    let message = format_args!(
                        "the reader requires this property beside {trigger}, but the writer does not"
                    );
                    self.fail(
                        &mode.at(|path| path.field(name)),
                        "DEPENDENCY_ARRAY_EXTENDED",
                        message,
                    )?;
                }
            }
        }
        for (trigger, schema) in &reader.dependent_schemas {
            if !self.property(trigger, writer)?.contains(&NodeId::NOTHING) {
                let dependent =
                    writer.parts().filter_map(|part| part.dependent_schemas.get(trigger));
                let written = self.written(dependent.copied().chain(writer.ids()))?;
                self.check(*schema, &written.with_types(Types::OBJECT), mode)?;
            }
        }
        Ok(())
    }
}
