//! Converts JSON to Avro's binary encoding: records, collections and unions. `scalar` writes the
//! other types.

use super::scalar::{self, Notation};
use super::types::{Field, Record, Type, TypeId, Types};
use crate::encoding::{Budget, Fit, Json, Member, Payload, Rejection};
use crate::error::Error;
use crate::input::Input;
use crate::limits::{DECIMAL_SCALE_MAX, DEPTH_MAX, RECORD_BYTES_MAX};

/// The number of branches that a message lists.
const LISTED_BRANCHES_MAX: usize = 8;
/// The most JSON that one byte of a payload or a name becomes, as in `\u0001`.
const ESCAPE_BYTES: usize = 6;
/// The most JSON that a value adds in punctuation and in text of a bounded length. A duration is
/// the longest, with 69 bytes.
const VALUE_JSON_BYTES: usize = 96;

struct Writer<'a> {
    types: &'a Types,
    notation: Notation,
    budget: Budget,
    payload: Payload,
    /// An upper bound of the decoded JSON, apart from what the bytes of the payload become. It
    /// includes the branches that were tried and dropped, and is `usize::MAX` if only decoding can
    /// tell whether the value is readable.
    json_bytes: usize,
}

/// Encodes one value of the type `root`. Also returns whether the payload is certain to decode
/// within the limits.
pub(super) fn from_json(
    types: &Types,
    root: TypeId,
    text: &str,
    notation: Notation,
) -> Result<(Vec<u8>, bool), Error> {
    let json = Json::parse(text)?;
    let budget = Budget::for_record(text);
    let mut writer = Writer { types, notation, budget, payload: Payload::default(), json_bytes: 0 };
    writer.value(root, &json, 1)?;
    writer.add_json(ESCAPE_BYTES * writer.payload.0.len());
    let is_readable = writer.json_bytes <= RECORD_BYTES_MAX;
    if types.get(root).is_bytes() {
        // Confluent's serializers omit the length if the whole schema is `bytes`.
        let mut content = Input(&writer.payload.0);
        content.zigzag()?;
        return Ok((content.0.to_vec(), is_readable));
    }
    Ok((writer.payload.0, is_readable))
}

/// Returns the most JSON that `datum` writes for a value, apart from its nested values, its tag and
/// what its bytes become.
fn json_bytes_max(kind: &Type, json: &Json<'_>, depth: usize) -> usize {
    let from_schema = match kind {
        // The standard encoding wraps a union's value in its tag, which can double the depth.
        _ if 2 * depth > DEPTH_MAX => return usize::MAX,
        // The default of a big decimal is raw bytes, which may be malformed.
        Type::BigDecimal => return usize::MAX,
        Type::Record(record) => record.fields.iter().map(|field| field.name.len()).sum(),
        Type::Enum(_) => json.text().map_or(0, str::len),
        Type::Decimal { .. } => DECIMAL_SCALE_MAX,
        Type::Null
        | Type::Boolean
        | Type::Int
        | Type::Long
        | Type::Float
        | Type::Double
        | Type::String
        | Type::Bytes { .. }
        | Type::Array(_)
        | Type::Map(_)
        | Type::Union(_)
        | Type::Uuid { .. }
        | Type::Temporal(_)
        | Type::Duration => 0,
    };
    VALUE_JSON_BYTES + ESCAPE_BYTES * from_schema
}

impl Writer<'_> {
    fn add_json(&mut self, bytes: usize) {
        self.json_bytes = self.json_bytes.saturating_add(bytes);
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "`scalar` lists the other types")]
    fn value(&mut self, id: TypeId, json: &Json<'_>, depth: usize) -> Result<Fit, Rejection> {
        self.budget.spend(1)?;
        let kind = self.types.get(id);
        self.add_json(json_bytes_max(kind, json, depth));
        match kind {
            // A default can contain itself, so the depth of the JSON does not limit the recursion.
            Type::Record(_) | Type::Array(_) | Type::Map(_) if depth > DEPTH_MAX => {
                Err(Rejection::limit(Error::too_deep()))
            }
            Type::Record(record) => self.record(record, json.object()?, depth),
            Type::Array(item) => self.array(*item, json.array()?, depth),
            Type::Map(value) => self.map(*value, json.object()?, depth),
            Type::Union(branches) => self.union(branches, json, depth),
            other => {
                self.budget.scan(scalar::cost(other, json))?;
                self.payload.check_room(0)?;
                scalar::write(&mut self.payload, other, json, self.notation)
            }
        }
    }

    fn record(
        &mut self,
        record: &Record,
        members: &[Member<'_>],
        depth: usize,
    ) -> Result<Fit, Rejection> {
        self.budget.scan(record.fields.len())?;
        let mut values = vec![None; record.fields.len()];
        for (name, value) in members {
            self.budget.scan(name.len())?;
            let slot = record.positions.get(name.as_ref()).and_then(|at| values.get_mut(*at));
            let unknown = || Rejection::new("the schema has no such field").in_field(name);
            *slot.ok_or_else(unknown)? = Some(value);
        }
        let mut fit = Fit::Exact;
        for (field, value) in record.fields.iter().zip(values) {
            let written = match value {
                Some(value) => self.value(field.id, value, depth + 1),
                None => self.default(field, depth + 1),
            };
            fit = fit.max(written.map_err(|rejection| rejection.in_field(&field.name))?);
        }
        Ok(fit)
    }

    fn default(&mut self, field: &Field, depth: usize) -> Result<Fit, Rejection> {
        let missing = || Rejection::new("the field is missing, and has no default");
        let text = field.default.as_deref().ok_or_else(missing)?;
        self.budget.scan(text.len())?;
        let json = Json::parse(text)?;
        let outer = std::mem::replace(&mut self.notation, Notation::Default);
        let written = self.value(field.id, &json, depth);
        self.notation = outer;
        match written {
            Ok(_) => Ok(Fit::Converted),
            Err(rejection) if rejection.is_limit() => Err(rejection),
            Err(_) => {
                Err(Rejection::new("the field is missing, and its default does not match its type"))
            }
        }
    }

    fn array(&mut self, id: TypeId, items: &[Json<'_>], depth: usize) -> Result<Fit, Rejection> {
        self.block(items, |writer, index, item| {
            writer.value(id, item, depth + 1).map_err(|rejection| rejection.in_element(index))
        })
    }

    fn map(&mut self, id: TypeId, members: &[Member<'_>], depth: usize) -> Result<Fit, Rejection> {
        self.block(members, |writer, _, (key, value)| {
            writer.budget.scan(key.len())?;
            writer.payload.count(key.len());
            writer.payload.bytes(key.as_bytes());
            writer.value(id, value, depth + 1).map_err(|rejection| rejection.in_field(key))
        })
    }

    /// Writes the items of an array or a map as one block.
    fn block<T>(
        &mut self,
        items: &[T],
        write: impl Fn(&mut Self, usize, &T) -> Result<Fit, Rejection>,
    ) -> Result<Fit, Rejection> {
        if !items.is_empty() {
            self.payload.count(items.len());
        }
        let mut fit = Fit::Exact;
        for (index, item) in items.iter().enumerate() {
            fit = fit.max(write(self, index, item)?);
        }
        self.payload.count(0);
        Ok(fit)
    }

    /// Writes the first of the candidates that fit best. A tag counts as a conversion, because a
    /// decoded map or record can look like a tagged value and must stay what it is.
    fn union(
        &mut self,
        branches: &[TypeId],
        json: &Json<'_>,
        depth: usize,
    ) -> Result<Fit, Rejection> {
        self.budget.scan(branches.len())?;
        let start = self.payload.0.len();
        let mut best: Option<(Fit, Vec<u8>)> = None;
        let mut closest: Option<(usize, Rejection)> = None;
        for Candidate { index, id, value, tag } in
            candidates(self.types, branches, json, self.notation)
        {
            self.payload.count(index);
            self.add_json(ESCAPE_BYTES * self.types.name(id).len());
            let written = match (self.value(id, value, depth), tag) {
                (written, None) => written,
                (written, Some(tag)) => {
                    written.map(|_| Fit::Converted).map_err(|rejection| rejection.in_field(tag))
                }
            };
            match written {
                Ok(fit) if fit == Fit::Exact || self.notation != Notation::Native => {
                    return Ok(fit);
                }
                Ok(fit) if best.as_ref().is_none_or(|(best, _)| fit < *best) => {
                    best = Some((fit, self.payload.0.split_off(start)));
                }
                Ok(_) => {}
                Err(rejection) if rejection.is_limit() => return Err(rejection),
                Err(rejection) => {
                    // The branch that got furthest is probably the one that was meant.
                    let progress = rejection.depth() + self.payload.0.len();
                    if closest.as_ref().is_none_or(|(furthest, _)| progress > *furthest) {
                        closest = Some((progress, rejection));
                    }
                }
            }
            self.payload.0.truncate(start);
        }
        let Some((fit, bytes)) = best else {
            return Err(closest.map_or_else(|| self.no_branch(branches, json), |(_, it)| it));
        };
        self.payload.bytes(&bytes);
        Ok(fit)
    }

    fn no_branch(&self, branches: &[TypeId], json: &Json<'_>) -> Rejection {
        let mut names: Vec<_> =
            branches.iter().take(LISTED_BRANCHES_MAX).map(|id| self.types.name(*id)).collect();
        names.extend((branches.len() > LISTED_BRANCHES_MAX).then_some("…"));
        let form = if self.notation == Notation::Standard { " as {\"TYPE\": VALUE}" } else { "" };
        Rejection::expected(format_args!("one of [{}]{form}", names.join(", ")), json)
    }
}

/// One way to read the value of a union.
struct Candidate<'a> {
    index: usize,
    id: TypeId,
    value: &'a Json<'a>,
    tag: Option<&'a str>,
}

/// Lists the branch that the value's tag names, and then the branches for its kind of JSON.
fn candidates<'a>(
    types: &'a Types,
    branches: &'a [TypeId],
    json: &'a Json<'a>,
    notation: Notation,
) -> impl Iterator<Item = Candidate<'a>> {
    let numbered = || branches.iter().copied().enumerate();
    let mut tagged = None;
    if let Json::Object(members) = json
        && let [(tag, value)] = members.as_slice()
        && notation != Notation::Default
        && let Some((index, id)) = numbered().find(|(_, id)| types.name(*id) == tag)
    {
        tagged = Some(Candidate { index, id, value, tag: Some(tag) });
    }
    let needs_tag = notation == Notation::Standard && !matches!(json, Json::Null);
    let untagged = numbered()
        .filter(move |(_, id)| !needs_tag && scalar::has_shape(types.get(*id), json))
        .map(move |(index, id)| Candidate { index, id, value: json, tag: None });
    tagged.into_iter().chain(untagged)
}
