//! The rules for types, enums, numbers, strings and sizes.

use super::compare::{Comparison, Mode, Outcome};
use super::graph::{Bound, Node, Side, Types};
use super::writer::Writer;
use crate::definition::report::steps_for;
use serde_json::Value;

impl<'a> Comparison<'a, '_> {
    pub(super) fn check_values(
        &mut self,
        reader: &'a Node,
        writer: &Writer<'a>,
        mode: &Mode,
    ) -> Outcome {
        let (read, written) = (reader.types, writer.types());
        let shared = read.and(written);
        if shared != written {
            let rule = if shared == Types::NONE { "TYPE_CHANGED" } else { "TYPE_NARROWED" };
            return self.fail(
                mode,
                rule,
                format_args!("the reader accepts {read}, but the writer allows {written}"),
            );
        }
        self.check_enum(reader, writer, mode)?;
        for bound in reader.bounds.iter().filter(|bound| shared.overlaps(bound.keyword.types)) {
            self.check_bound(bound, &writer.with_types(bound.keyword.types), mode)?;
        }
        if let Some(divisor) = reader.multiple_of.filter(|_| shared.overlaps(Types::NUMBER)) {
            self.check_multiple(divisor, &writer.with_types(Types::NUMBER), mode)?;
        }
        if let Some(pattern) = reader.pattern.as_ref().filter(|_| shared.overlaps(Types::STRING)) {
            self.check_pattern(pattern, &writer.with_types(Types::STRING), mode)?;
        }
        Ok(())
    }

    fn check_enum(&mut self, reader: &Node, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let Some(known) = &reader.values else { return Ok(()) };
        let types = writer.types();
        let written: Vec<&str> = if let Some(values) = writer.values(self.report)? {
            values.iter().map(|(text, _)| text.as_str()).collect()
        } else if types.without(Types::NULL.or(Types::BOOLEAN)) == Types::NONE {
            let all = [("null", Types::NULL), ("false", Types::BOOLEAN), ("true", Types::BOOLEAN)];
            all.iter().filter_map(|(text, kind)| types.overlaps(*kind).then_some(*text)).collect()
        } else {
            return self.fail(
                mode,
                "ENUM_ADDED",
                "the reader accepts only listed values, but the writer allows others",
            );
        };
        let Some(unknown) = written.iter().find(|text| !known.contains_key(**text)) else {
            return Ok(());
        };
        self.fail(
            mode,
            "ENUM_ARRAY_NARROWED",
            format_args!("the reader lacks the writer's value {unknown}"),
        )
    }

    fn check_bound(&mut self, bound: &Bound, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let Bound { keyword, limit, .. } = *bound;
        let is_whole = !writer.facts.types.overlaps(Types::FRACTION);
        let is_within = |other: &Bound| reach(other, is_whole) <= reach(bound, is_whole);
        let allows = |limit| is_within(&Bound { keyword, limit, is_exclusive: false });
        let bounds = writer.parts().flat_map(|part| &part.bounds);
        let bounds = bounds
            .filter(|it| (it.keyword.types, it.keyword.side) == (keyword.types, keyword.side));
        let bounds: Vec<Bound> = bounds.copied().collect();
        let is_void = keyword.types != Types::NUMBER && keyword.side == Side::Lower && allows(0.0);
        if is_void || bounds.iter().any(is_within) {
            return Ok(());
        }
        let values = writer.values(self.report)?;
        if values.is_some_and(|values| values.iter().all(|(_, it)| measure(it).is_some_and(allows)))
        {
            return Ok(());
        }
        let (rule, written) = match bounds.first() {
            Some(existing) => {
                (keyword.tightened, format!("{} {}", existing.keyword.name, existing.limit))
            }
            None => (keyword.added, "no such limit".to_owned()),
        };
        self.fail(
            mode,
            rule,
            format_args!("the reader has {} {limit}, but the writer has {written}", keyword.name),
        )
    }

    fn check_multiple(&mut self, divisor: f64, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        // Decimal fractions are not exact in binary, so 0.3 / 0.1 is only close to 3.
        let is_multiple = |number: f64| {
            let quotient = number / divisor;
            (quotient - quotient.round()).abs() <= quotient.abs() * 2.0 * f64::EPSILON
        };
        let steps: Vec<f64> = writer.parts().filter_map(|part| part.multiple_of).collect();
        let values = writer.values(self.report)?;
        if steps.iter().copied().any(is_multiple)
            || writer.facts.types == Types::INTEGER && is_multiple(1.0)
            || values.is_some_and(|values| {
                values.iter().all(|(_, it)| it.as_f64().is_some_and(is_multiple))
            })
        {
            return Ok(());
        }
        let rule = if steps.is_empty() { "MULTIPLE_OF_ADDED" } else { "MULTIPLE_OF_CHANGED" };
        self.fail(mode, rule, format_args!("the reader accepts only multiples of {divisor}, but the writer allows other numbers"))
    }

    fn check_pattern(&mut self, pattern: &'a str, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let patterns: Vec<&str> =
            writer.parts().filter_map(|part| part.pattern.as_deref()).collect();
        self.report.spend(patterns.len() * steps_for(pattern.len()))?;
        if patterns.contains(&pattern) {
            return Ok(());
        }
        let values = writer.values(self.report)?;
        let mut is_matched = values.is_some();
        for text in values.iter().flatten().filter_map(|(_, value)| value.as_str()) {
            is_matched &= self.patterns.matches(pattern, text, self.report)? == Some(true);
        }
        if is_matched {
            return Ok(());
        }
        let rule = if patterns.is_empty() { "PATTERN_ADDED" } else { "PATTERN_CHANGED" };
        self.fail(mode, rule, format_args!("the writer lacks the reader's pattern {pattern}"))
    }
}

/// Returns how far a bound lets values go, and whether it includes that point. A looser bound
/// compares as greater.
fn reach(bound: &Bound, is_whole: bool) -> (f64, bool) {
    let limit = if bound.keyword.side == Side::Upper { bound.limit } else { -bound.limit };
    match (is_whole, bound.is_exclusive) {
        (true, true) => (limit.ceil() - 1.0, true),
        (true, false) => (limit.floor(), true),
        (false, is_exclusive) => (limit, !is_exclusive),
    }
}

/// Returns the quantity that the bounds of a value's type limit.
fn measure(value: &Value) -> Option<f64> {
    let size = match value {
        Value::String(text) => text.chars().count(),
        Value::Array(items) => items.len(),
        Value::Object(members) => members.len(),
        Value::Null | Value::Bool(_) | Value::Number(_) => return value.as_f64(),
    };
    u32::try_from(size).ok().map(f64::from)
}
