//! Configures and runs the validator of the `jsonschema` crate.

use super::meter;
use super::metered::{Metered, MeteredJson};
use super::survey::{Survey, Weights};
use crate::encoding::{Budget, Rejection};
use crate::error::Error;
use crate::limits::{JSON_MEMORY_MAX, PATTERN_MEMORY_MAX};
use crate::reference::Reference;
use crate::stack::with_stack;
use jsonschema::error::ValidationErrorKind;
use jsonschema::{Draft, PatternOptions, Retrieve, Uri, ValidationError};
use serde_json::Value;

/// The URI against which a schema without an `$id` resolves its references.
const BASE_URI: &str = "schema:///";
/// The most links that a schema may have to run on the caller's stack. The validator can follow a
/// chain of links without looking at the value, and so without reaching the meter.
const SHALLOW_LINKS_MAX: usize = 128;
/// The stack size for the longest possible chain of links. Only the part that is used takes memory.
const DEEP_STACK_BYTES: usize = 128 << 20;
/// The size limit with which each pattern is first compiled, and the factor by which it then grows.
/// The library does not report the size of a pattern, but a limit that it has met bounds it.
const PATTERN_LIMIT_MIN: usize = 256 << 10;
const PATTERN_LIMIT_GROWTH: usize = 8;

/// A compiled JSON Schema.
#[derive(Debug)]
pub(super) struct Validator {
    /// This is `None` only while the validator is dropped.
    compiled: Option<jsonschema::Validator<MeteredJson>>,
    weights: Weights,
    is_deep: bool,
    /// The sum of the size limits of the patterns.
    pub(super) pattern_bytes: usize,
}

/// The references of a schema by name, which are the only documents that it can reach.
#[derive(Clone)]
struct Documents(Vec<(String, Value)>);

impl Validator {
    pub(super) fn build(text: &str, references: &[Reference]) -> Result<Self, Error> {
        with_stack(DEEP_STACK_BYTES, || {
            let mut survey = Survey::default();
            let mut parse = |text: &str| {
                let document = serde_json::from_str(text).map_err(Error::new)?;
                survey.add(&document).map(|()| document)
            };
            let schema = parse(text)?;
            let documents = references.iter().map(|it| Ok((it.name.clone(), parse(&it.text)?)));
            let documents = Documents(documents.collect::<Result<_, Error>>()?);
            let patterns = survey.patterns.len();
            let share = PATTERN_MEMORY_MAX / patterns.max(1);
            let mut limit = if patterns == 0 { share } else { PATTERN_LIMIT_MIN.min(share) };
            // Raise the size limit of the patterns after each failure. The schema is invalid only
            // if it fails with the full `share`.
            let compiled = loop {
                match compile(&schema, documents.clone(), limit) {
                    Err(_) if limit < share => limit = share.min(limit * PATTERN_LIMIT_GROWTH),
                    result => break result?,
                }
            };
            Ok(Self {
                compiled: Some(compiled),
                pattern_bytes: patterns * limit,
                weights: survey.weights,
                is_deep: survey.links > SHALLOW_LINKS_MAX,
            })
        })?
    }

    pub(super) fn validate(&self, json: &str) -> Result<(), Error> {
        let compiled = self.compiled.as_ref().expect("the validator has not been dropped");
        let value: Value = serde_json::from_str(json).map_err(Error::new)?;
        let budget = Budget::for_record(json);
        let validate = || {
            if meter::run(budget, self.weights, usize::MAX, || compiled.is_valid(Metered(&value)))?
            {
                return Ok(());
            }
            // Finding the reason can take far more steps than finding the verdict, and an `anyOf`
            // keeps all its errors.
            let errors_max = 1 + JSON_MEMORY_MAX / self.weights.schema_bytes;
            let explain = || compiled.validate(Metered(&value)).err().map(|it| locate(&it, &value));
            let reason = meter::run(budget, self.weights, errors_max, explain).ok().flatten();
            Err(reason.unwrap_or_else(|| Rejection::new("it does not match the schema")).into())
        };
        if self.is_deep { with_stack(DEEP_STACK_BYTES, validate)? } else { validate() }
    }
}

impl Drop for Validator {
    fn drop(&mut self) {
        // Dropping the validator recurses along chains of links, so it needs the deep stack too.
        if self.is_deep {
            with_stack(DEEP_STACK_BYTES, || self.compiled = None).ok();
        }
    }
}

fn compile(
    schema: &Value,
    documents: Documents,
    limit: usize,
) -> Result<jsonschema::Validator<MeteredJson>, Error> {
    // Confluent's registry reads a schema that names no known draft as draft 7.
    let draft = Some(Draft::Draft7.detect(schema)).filter(|draft| *draft != Draft::Unknown);
    let built = jsonschema::options_for::<MeteredJson>()
        .with_draft(draft.unwrap_or(Draft::Draft7))
        .with_base_uri(BASE_URI)
        .with_retriever(documents)
        // This engine takes linear time, which rules out lookaround and backreferences.
        .with_pattern_options(PatternOptions::regex().size_limit(limit).dfa_size_limit(limit))
        // These checks are optional, so other producers write records that would fail them.
        .should_validate_formats(false)
        .without_content_media_type_support("application/json")
        .without_content_encoding_support("base64")
        .build(schema);
    built.map_err(|error| {
        if matches!(error.kind(), ValidationErrorKind::Format { format } if format == "regex") {
            return Error::new(format_args!(
                "a pattern is invalid, uses lookaround or a backreference, or exceeds the limit of {limit} bytes: {}",
                error.instance()
            ));
        }
        match error.instance_path().to_string().as_str() {
            "" => Error::new(error),
            path => Error::new(format_args!("{path}: {error}")),
        }
    })
}

/// Converts an error with a JSON Pointer to one with the path that the other formats use.
fn locate(error: &ValidationError<'_>, record: &Value) -> Rejection {
    let mut rejection = Rejection::new(error.masked_with("the value"));
    let pointer = error.instance_path().to_string();
    let mut rest = pointer.as_str();
    while let Some((parent, step)) = rest.rsplit_once('/') {
        rejection = match (record.pointer(parent), step.parse()) {
            (Some(Value::Array(_)), Ok(index)) => rejection.in_element(index),
            _ => rejection.in_field(&step.replace("~1", "/").replace("~0", "~")),
        };
        rest = parent;
    }
    rejection
}

impl Retrieve for Documents {
    /// A reference is named as its `$ref` is written, but `uri` is already resolved against an
    /// `$id`. The longest name that ends the URI wins, and the first among equals.
    fn retrieve(
        &self,
        uri: &Uri<String>,
    ) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
        let matches = self.0.iter().rev().filter_map(|(name, document)| {
            let path = name.split('#').next()?.rsplit("./").next()?.trim_start_matches('/');
            let base = uri.as_str().strip_suffix(path)?;
            (base.is_empty() || base.ends_with('/')).then_some((path.len(), document))
        });
        let best = matches.max_by_key(|(length, _)| *length);
        Ok(best.ok_or("it is not one of the schema's references")?.1.clone())
    }
}
