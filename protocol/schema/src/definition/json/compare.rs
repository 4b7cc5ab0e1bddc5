//! Searches for a proof that the reader accepts every value of the writer. A change without a proof
//! is incompatible.
//!
//! Three changes pass without one, because users of Confluent's registry rely on them: a branch may
//! join a `oneOf` even if it overlaps another, a property with a default may become required, and
//! `"type": "object"` may join `properties`.
//!
//! Each rule is written once and runs in two modes. A trial has no path and stops at the first
//! mismatch. Where a trial fails, an explanation with a path follows and reports every mismatch.

use super::graph::{Choice, Condition, Graph, NodeId, Types};
use super::patterns::Patterns;
use super::writer::{Facts, Writer};
use crate::definition::report::{Path, Report};
use crate::error::Error;
use crate::limits::COMPARISON_DEPTH_MAX;
use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::mem;
use std::rc::Rc;

/// The charge for the memory of a remembered verdict.
const VERDICT_STEPS: usize = 24;

/// The reason why a rule ends early.
pub(super) enum Stop {
    /// A trial has found a mismatch.
    Mismatch,
    Limit(Error),
}

pub(super) type Outcome = Result<(), Stop>;

pub(super) enum Mode {
    Trial,
    Explain(Path),
}

/// A part of a reader's subschema that is proved on its own.
#[derive(Clone, Copy)]
enum Goal<'a> {
    Keywords(NodeId),
    Choice(&'a Choice),
}

#[derive(PartialEq, Eq, Hash)]
struct Pair<'a> {
    reader: NodeId,
    writer: Facts<'a>,
    is_reversed: bool,
}

pub(super) struct Comparison<'a, 'b> {
    pub(super) reader: &'a Graph,
    pub(super) writer: &'a Graph,
    pub(super) report: &'a mut Report<'b>,
    pub(super) patterns: Patterns<'a>,
    /// Whether the schemas have swapped roles, as they do inside `not`.
    is_reversed: bool,
    verdicts: HashMap<Rc<Pair<'a>>, bool>,
    /// The pairs that count as compatible, oldest first. A pair is assumed to be so while it is on
    /// trial, which ends recursion. If it fails, the later verdicts may rest on that assumption,
    /// and are withdrawn.
    accepted: Vec<Rc<Pair<'a>>>,
    explained: HashSet<Pair<'a>>,
    depth: usize,
}

pub(in crate::definition) fn compare(
    reader: &Graph,
    writer: &Graph,
    report: &mut Report<'_>,
) -> Result<(), Error> {
    let mut comparison = Comparison {
        reader,
        writer,
        report,
        patterns: Patterns::default(),
        is_reversed: false,
        verdicts: HashMap::new(),
        accepted: Vec::new(),
        explained: HashSet::new(),
        depth: 0,
    };
    let written = comparison.written([writer.root])?;
    if !comparison.accepts(reader.root, &written)? {
        holds(comparison.check(reader.root, &written, &Mode::Explain(Path::root())))?;
        // Circular references can leave the explanation empty. Add a generic reason then, because
        // an empty report means that the schemas are compatible.
        if report.is_empty() {
            report.add(
                &Path::root(),
                "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
                "the reader rejects values that the writer allows",
            );
        }
    }
    Ok(())
}

/// Returns the verdict of a trial.
pub(super) fn holds(outcome: Outcome) -> Result<bool, Error> {
    match outcome {
        Ok(()) => Ok(true),
        Err(Stop::Mismatch) => Ok(false),
        Err(Stop::Limit(error)) => Err(error),
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Limit(error)
    }
}

impl Mode {
    pub(super) fn at(&self, step: impl FnOnce(&Path) -> Path) -> Self {
        match self {
            Self::Trial => Self::Trial,
            Self::Explain(path) => Self::Explain(step(path)),
        }
    }
}

impl<'a> Comparison<'a, '_> {
    pub(super) fn fail(
        &mut self,
        mode: &Mode,
        rule: &'static str,
        message: impl Display,
    ) -> Outcome {
        let Mode::Explain(path) = mode else { return Err(Stop::Mismatch) };
        self.report.add(path, rule, message);
        Ok(())
    }

    /// Describes a value that satisfies all of these subschemas of the writer.
    pub(super) fn written(
        &mut self,
        schemas: impl IntoIterator<Item = NodeId>,
    ) -> Result<Writer<'a>, Error> {
        Writer::anything(self.writer).and(schemas, self.report)
    }

    /// Describes a value that satisfies a subschema of the reader.
    pub(super) fn expected(&mut self, schema: NodeId) -> Result<Writer<'a>, Error> {
        Writer::anything(self.reader).and([schema], self.report)
    }

    pub(super) fn check(&mut self, reader: NodeId, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        if self.accepts(reader, writer)? {
            return Ok(());
        }
        if matches!(mode, Mode::Trial) {
            return Err(Stop::Mismatch);
        }
        if !self.report.is_full() && self.explained.insert(self.pair(reader, writer)) {
            self.nested(|comparison| comparison.check_node(reader, writer, mode))?;
        }
        Ok(())
    }

    pub(super) fn accepts(&mut self, reader: NodeId, writer: &Writer<'a>) -> Result<bool, Error> {
        self.report.spend(writer.size())?;
        if reader == NodeId::ANYTHING || writer.facts.types == Types::NONE {
            return Ok(true);
        }
        let pair = Rc::new(self.pair(reader, writer));
        if let Some(verdict) = self.verdicts.get(&pair) {
            return Ok(*verdict);
        }
        self.report.spend(VERDICT_STEPS)?;
        let start = self.accepted.len();
        self.accepted.push(Rc::clone(&pair));
        self.verdicts.insert(Rc::clone(&pair), true);
        let verdict =
            holds(self.nested(|comparison| comparison.check_node(reader, writer, &Mode::Trial)))?;
        if !verdict {
            for withdrawn in self.accepted.drain(start..) {
                self.verdicts.remove(&withdrawn);
            }
            self.verdicts.insert(pair, false);
        }
        Ok(verdict)
    }

    /// Returns whether a subschema of the reader accepts every value of one of the writer.
    pub(super) fn is_wider(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Error> {
        let writer = self.written([writer])?;
        self.accepts(reader, &writer)
    }

    /// Returns whether a subschema of the writer accepts every value of one of the reader.
    pub(super) fn is_narrower(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, Error> {
        self.reverse();
        let verdict = self.is_wider(writer, reader);
        self.reverse();
        verdict
    }

    fn reverse(&mut self) {
        mem::swap(&mut self.reader, &mut self.writer);
        self.is_reversed = !self.is_reversed;
    }

    fn pair(&self, reader: NodeId, writer: &Writer<'a>) -> Pair<'a> {
        Pair { reader, writer: writer.facts.clone(), is_reversed: self.is_reversed }
    }

    pub(super) fn nested(&mut self, check: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        if self.depth >= COMPARISON_DEPTH_MAX {
            let message = format_args!(
                "comparing the schemas exceeds the limit of {COMPARISON_DEPTH_MAX} levels"
            );
            return Err(Error::new(message).into());
        }
        self.depth += 1;
        let outcome = check(self);
        self.depth -= 1;
        outcome
    }

    fn check_node(&mut self, id: NodeId, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let reader = self.reader.get(id);
        self.prove(Goal::Keywords(id), writer, mode)?;
        reader.all_of.iter().try_for_each(|member| self.check(*member, writer, mode))?;
        for choice in &reader.choices {
            self.check_exclusiveness(choice, writer, mode)?;
            self.prove(Goal::Choice(choice), writer, mode)?;
        }
        Ok(())
    }

    /// A goal holds if it follows from what is known, or holds in every branch of one of the
    /// writer's choices.
    fn prove(&mut self, goal: Goal<'a>, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let Some(first) = writer.undecided().next() else {
            return self.prove_directly(goal, writer, mode);
        };
        // Try the likelier proof first. A keyword usually holds in all of the writer's branches,
        // whereas a choice of the reader usually mirrors one of the writer's choices.
        let is_choice = matches!(goal, Goal::Choice(_));
        if !is_choice && holds(self.prove_directly(goal, writer, &Mode::Trial))? {
            return Ok(());
        }
        for choice in writer.undecided() {
            if holds(self.prove_by_branch(goal, writer, choice, &Mode::Trial))? {
                return Ok(());
            }
        }
        if is_choice && holds(self.prove_directly(goal, writer, &Mode::Trial))? {
            return Ok(());
        }
        match mode {
            Mode::Trial => Err(Stop::Mismatch),
            Mode::Explain(_) => self.prove_by_branch(goal, writer, first, mode),
        }
    }

    fn prove_by_branch(
        &mut self,
        goal: Goal<'a>,
        writer: &Writer<'a>,
        choice: &Choice,
        mode: &Mode,
    ) -> Outcome {
        for (position, branch) in choice.branches.iter().enumerate() {
            let mut writer = writer.and([*branch], self.report)?;
            writer.position = position;
            if writer.facts.types != Types::NONE {
                self.nested(|comparison| comparison.prove(goal, &writer, mode))?;
            }
        }
        Ok(())
    }

    fn prove_directly(&mut self, goal: Goal<'a>, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        match goal {
            Goal::Keywords(id) => self.check_keywords(id, writer, mode),
            Goal::Choice(choice) => self.check_choice(choice, writer, mode),
        }
    }

    fn check_keywords(&mut self, id: NodeId, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        let reader = self.reader.get(id);
        self.check_values(reader, writer, mode)?;
        let shared = reader.types.and(writer.types());
        if shared.overlaps(Types::OBJECT) {
            self.check_object(id, writer, mode)?;
        }
        if shared.overlaps(Types::ARRAY) {
            self.check_array(id, writer, mode)?;
        }
        reader.not.map_or(Ok(()), |excluded| self.check_not(excluded, writer, mode))?;
        reader.condition.map_or(Ok(()), |condition| self.check_condition(condition, writer, mode))
    }

    fn check_choice(&mut self, choice: &Choice, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        self.report.spend(writer.size())?;
        let (before, after) = choice.branches.split_at(writer.position.min(choice.branches.len()));
        let at_distance = |distance| [after.get(distance), before.iter().nth_back(distance)];
        for branch in (0..choice.branches.len()).flat_map(at_distance).flatten() {
            if self.accepts(*branch, writer)? {
                return Ok(());
            }
        }
        // Different branches may accept different types, or different members of an enum.
        let types = writer.types();
        if types.members().count() > 1 {
            return types
                .members()
                .try_for_each(|it| self.check_choice(choice, &writer.with_types(it), mode));
        }
        if let Some(values) = writer.values(self.report)?.filter(|values| values.len() != 1) {
            return values
                .into_iter()
                .try_for_each(|it| self.check_choice(choice, &writer.with_value(it), mode));
        }
        if matches!(mode, Mode::Trial) {
            return Err(Stop::Mismatch);
        }
        let mut candidates = Vec::new();
        for branch in &choice.branches {
            if self.expected(*branch)?.facts.types.overlaps(types) {
                candidates.push(*branch);
            }
        }
        let rule = match candidates.as_slice() {
            [] => "SUM_TYPE_NARROWED",
            [only] => return self.check(*only, writer, mode),
            _ => "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
        };
        self.fail(
            mode,
            rule,
            format_args!("no branch of the reader accepts every {types} of the writer"),
        )
    }

    /// A value that matches two branches of the writer's `anyOf` fails the reader's `oneOf`.
    fn check_exclusiveness(
        &mut self,
        choice: &Choice,
        writer: &Writer<'a>,
        mode: &Mode,
    ) -> Outcome {
        let was_exclusive =
            writer.parts().flat_map(|part| &part.choices).any(|choice| choice.is_exclusive);
        if !choice.is_exclusive || was_exclusive || writer.undecided().next().is_none() {
            return Ok(());
        }
        let mut taken = Types::NONE;
        for branch in &choice.branches {
            let types = self.expected(*branch)?.facts.types;
            if taken.overlaps(types) {
                let message =
                    "the reader allows one matching branch, but the writer allows several";
                return self.fail(mode, "COMBINED_TYPE_CHANGED", message);
            }
            taken = taken.or(types);
        }
        Ok(())
    }

    fn check_not(&mut self, excluded: NodeId, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        if !self.expected(excluded)?.facts.types.overlaps(writer.types()) {
            return Ok(());
        }
        for unwritten in writer.parts().filter_map(|part| part.not) {
            if self.is_narrower(excluded, unwritten)? {
                return Ok(());
            }
        }
        self.fail(
            mode,
            "NOT_TYPE_EXTENDED",
            "the reader's \"not\" excludes values that the writer allows",
        )
    }

    fn check_condition(&mut self, reader: Condition, writer: &Writer<'a>, mode: &Mode) -> Outcome {
        if self.accepts(reader.then, writer)? && self.accepts(reader.otherwise, writer)? {
            return Ok(());
        }
        for written in writer.parts().filter_map(|part| part.condition) {
            if self.is_wider(reader.test, written.test)?
                && self.is_narrower(reader.test, written.test)?
                && self.is_wider(reader.then, written.then)?
                && self.is_wider(reader.otherwise, written.otherwise)?
            {
                return Ok(());
            }
        }
        self.fail(
            mode,
            "CONDITION_CHANGED",
            "the reader's \"if\" rejects values that the writer allows",
        )
    }
}
