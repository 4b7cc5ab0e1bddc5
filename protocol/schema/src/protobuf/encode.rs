//! Converts JSON to a Protobuf message. Each value is visited once, so the size of the JSON bounds
//! the work.
//!
//! The deserializer of `prost-reflect` is not used, because it reads only the standard mapping and
//! rounds numbers.

use super::fields::FieldIndex;
use super::form::{Form, is_null_value, wrapped_field};
use super::prune::is_text;
use super::{well_known, wire};
use crate::dialect::Dialect;
use crate::encoding::{Json, Member, Payload, Rejection, double, float, integer, rounded};
use crate::error::Error;
use crate::limits::DEPTH_MAX;
use prost_reflect::{EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};
use std::collections::{BTreeMap, HashMap, HashSet};

/// Writes the messages at one level of nesting.
#[derive(Clone, Copy)]
pub(super) struct Writer<'a> {
    index: &'a FieldIndex,
    dialect: Dialect,
    depth: usize,
}

impl<'a> Writer<'a> {
    pub(super) const fn new(index: &'a FieldIndex, dialect: Dialect) -> Self {
        Self { index, dialect, depth: 0 }
    }

    pub(super) fn message(
        self,
        message: &MessageDescriptor,
        json: &Json<'_>,
    ) -> Result<Payload, Rejection> {
        let writer = self.nested()?;
        let is_object = matches!(json, Json::Object(_));
        let only_field = match Form::of(message, Dialect::Native) {
            Form::Wrapper => wrapped_field(message),
            Form::Variant => message.get_field(well_known::variant(json)),
            Form::Text if !is_object => {
                return writer.fields(message, &well_known::expand_text(message.name(), json)?);
            }
            Form::Decimal if !is_object || json.get("unscaled").is_some() => {
                return writer.fields(message, &well_known::expand_decimal(json)?);
            }
            Form::Any if let Some(url) = json.get("@type") => {
                return writer.any(message, url, json);
            }
            Form::Fields | Form::Text | Form::Decimal | Form::Any => None,
        };
        let Some(field) = only_field else { return writer.fields(message, json.object()?) };
        let mut payload = Payload::default();
        writer.field(&mut payload, &field, json)?;
        Ok(payload)
    }

    fn nested(self) -> Result<Self, Rejection> {
        if self.depth == DEPTH_MAX {
            return Err(Rejection::limit(Error::too_deep()));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }

    fn fields<'j>(
        self,
        message: &MessageDescriptor,
        members: impl IntoIterator<Item = &'j Member<'j>>,
    ) -> Result<Payload, Rejection> {
        let mut payload = Payload::default();
        for (field, (name, value)) in self.assign(message, members)?.into_values() {
            self.field(&mut payload, &field, value)
                .map_err(|rejection| rejection.in_field(name))?;
        }
        Ok(payload)
    }

    /// Returns the fields that the members set, by number.
    fn assign<'j>(
        self,
        message: &MessageDescriptor,
        members: impl IntoIterator<Item = &'j Member<'j>>,
    ) -> Result<BTreeMap<u32, (FieldDescriptor, &'j Member<'j>)>, Rejection> {
        let fields = self.index.of(message);
        let mut assigned = BTreeMap::new();
        let mut oneofs = HashMap::new();
        for member @ (name, value) in members {
            let reject = |reason: String| Rejection::new(reason).in_field(name);
            let unknown = || reject(format!("{} has no such field", message.full_name()));
            let field = fields.find(name, self.dialect).ok_or_else(unknown)?;
            let oneof = field.containing_oneof().filter(|_| sets(&field, value));
            if let Some((_, (other, _))) = assigned.insert(field.number(), (field, member)) {
                return Err(reject(format!("the field also appears as {other}")));
            }
            if let Some(oneof) = oneof
                && let Some(other) = oneofs.insert(oneof.name().to_owned(), name)
            {
                return Err(reject(format!("{other} already sets the oneof {}", oneof.name())));
            }
        }
        assigned.retain(|_, (field, (_, value))| sets(field, value));
        match fields.required.iter().find(|field| !assigned.contains_key(&field.number())) {
            Some(field) => {
                Err(Rejection::new("the required field is missing").in_field(field.json_name()))
            }
            None => Ok(assigned),
        }
    }

    fn any(
        self,
        any: &MessageDescriptor,
        url: &Json<'_>,
        json: &Json<'_>,
    ) -> Result<Payload, Rejection> {
        let url = url.string().map_err(|rejection| rejection.in_field("@type"))?;
        let name = url.rsplit('/').next().unwrap_or_default();
        let members = json.object()?;
        let value = json.get("value").filter(|_| members.len() == 2);
        let content = match (any.parent_pool().get_message_by_name(name), value) {
            (None, _) => Err(Rejection::new(
                "the schema does not import this type, so give only a value in base64",
            )
            .in_field("@type")),
            (Some(message), Some(value)) if Form::of(&message, self.dialect) != Form::Fields => {
                self.message(&message, value).map_err(|rejection| rejection.in_field("value"))
            }
            (Some(message), _) => {
                self.nested()?.fields(&message, members.iter().filter(|(name, _)| name != "@type"))
            }
        };
        // The decoder shows unknown and malformed content in base64.
        let content = match content {
            Ok(content) => content.0,
            Err(rejection) if rejection.is_limit() => return Err(rejection),
            Err(rejection) => value.and_then(|it| it.base64().ok()).ok_or(rejection)?,
        };
        let mut payload = Payload::default();
        for (number, bytes) in [(1, url.as_bytes()), (2, &content)] {
            if !bytes.is_empty() {
                delimited(&mut payload, number, bytes);
            }
        }
        Ok(payload)
    }

    fn field(
        self,
        payload: &mut Payload,
        field: &FieldDescriptor,
        json: &Json<'_>,
    ) -> Result<(), Rejection> {
        if field.is_map() {
            return self.map(payload, field, json.object()?);
        }
        if field.is_list() {
            return self.list(payload, field, json.array()?);
        }
        if field.supports_presence() {
            return self.tagged(payload, field, json);
        }
        // A default is left out, as other serializers do, so that equal keys go to the same
        // partition. Only defaults are encoded as zeros.
        let mut value = Payload::default();
        scalar(&mut value, field, json, self.dialect)?;
        if value.0.iter().any(|byte| *byte != 0) {
            tag(payload, field.number(), wire::type_of(&field.kind()));
            payload.bytes(&value.0);
        }
        Ok(())
    }

    fn list(
        self,
        payload: &mut Payload,
        field: &FieldDescriptor,
        items: &[Json<'_>],
    ) -> Result<(), Rejection> {
        let mut packed = Payload::default();
        for (index, item) in items.iter().enumerate() {
            let written = if field.is_packed() {
                scalar(&mut packed, field, item, self.dialect)
            } else {
                self.tagged(payload, field, item)
            };
            written.map_err(|rejection| rejection.in_element(index))?;
        }
        if !packed.0.is_empty() {
            delimited(payload, field.number(), &packed.0);
        }
        Ok(())
    }

    fn map(
        self,
        payload: &mut Payload,
        field: &FieldDescriptor,
        members: &[Member<'_>],
    ) -> Result<(), Rejection> {
        let kind = field.kind();
        let entry = kind.as_message().expect("the entry of a map is a message");
        let (keys, values) = (entry.map_entry_key_field(), entry.map_entry_value_field());
        let mut seen = HashSet::new();
        for (name, value) in members {
            let key = match (keys.kind(), name.parse()) {
                (Kind::Bool, Ok(key)) => Json::Bool(key),
                _ => Json::String(name.as_ref().into()),
            };
            let mut entry = Payload::default();
            self.tagged(&mut entry, &keys, &key).map_err(|rejection| rejection.in_field(name))?;
            // Compare the encoded keys, because different names can spell the same number.
            if !seen.insert(entry.0.clone()) {
                return Err(Rejection::new("the key appears twice").in_field(name));
            }
            self.nested()?
                .tagged(&mut entry, &values, value)
                .map_err(|rejection| rejection.in_field(name))?;
            delimited(payload, field.number(), &entry.0);
        }
        Ok(())
    }

    /// Writes one value with its tag.
    fn tagged(
        self,
        payload: &mut Payload,
        field: &FieldDescriptor,
        json: &Json<'_>,
    ) -> Result<(), Rejection> {
        let kind = field.kind();
        match kind.as_message() {
            Some(group) if field.is_group() => {
                tag(payload, field.number(), wire::START_GROUP);
                payload.bytes(&self.message(group, json)?.0);
                tag(payload, field.number(), wire::END_GROUP);
            }
            Some(message) => delimited(payload, field.number(), &self.message(message, json)?.0),
            None => {
                tag(payload, field.number(), wire::type_of(&kind));
                scalar(payload, field, json, self.dialect)?;
            }
        }
        payload.check_room(0)
    }
}

/// Returns whether the JSON sets the field. `null` leaves it unset, unless its type can hold a
/// null.
fn sets(field: &FieldDescriptor, json: &Json<'_>) -> bool {
    let holds_null = |kind: Kind| {
        kind.as_enum().is_some_and(is_null_value)
            || kind.as_message().is_some_and(|it| Form::of(it, Dialect::Native) == Form::Variant)
    };
    !matches!(json, Json::Null) || (!field.is_list() && holds_null(field.kind()))
}

fn tag(payload: &mut Payload, number: u32, wire_type: u64) {
    payload.varint(u64::from(number) << 3 | wire_type);
}

fn delimited(payload: &mut Payload, number: u32, bytes: &[u8]) {
    tag(payload, number, wire::LENGTH_DELIMITED);
    payload.delimited(bytes);
}

/// Writes a value that is not a message, without a tag.
fn scalar(
    payload: &mut Payload,
    field: &FieldDescriptor,
    json: &Json<'_>,
    dialect: Dialect,
) -> Result<(), Rejection> {
    // Confluent's REST Proxy rounds a number with too many digits.
    let rounds = dialect == Dialect::Standard;
    match field.kind() {
        Kind::Double => {
            let (value, _) = double(json)
                .or_else(|rejection| rounded(json).filter(|_| rounds).ok_or(rejection))?;
            payload.bytes(&value.to_le_bytes());
        }
        Kind::Float => {
            let (value, _) = float(json)
                .or_else(|rejection| rounded(json).filter(|_| rounds).ok_or(rejection))?;
            payload.bytes(&value.to_le_bytes());
        }
        Kind::Int32 => payload.varint(i64::from(integer::<i32>(json)?.0).cast_unsigned()),
        Kind::Int64 => payload.varint(integer::<i64>(json)?.0.cast_unsigned()),
        Kind::Uint32 => payload.varint(integer::<u32>(json)?.0.into()),
        Kind::Uint64 => payload.varint(integer(json)?.0),
        Kind::Sint32 => payload.zigzag(integer::<i32>(json)?.0.into()),
        Kind::Sint64 => payload.zigzag(integer(json)?.0),
        Kind::Fixed32 => payload.bytes(&integer::<u32>(json)?.0.to_le_bytes()),
        Kind::Fixed64 => payload.bytes(&integer::<u64>(json)?.0.to_le_bytes()),
        Kind::Sfixed32 => payload.bytes(&integer::<i32>(json)?.0.to_le_bytes()),
        Kind::Sfixed64 => payload.bytes(&integer::<i64>(json)?.0.to_le_bytes()),
        Kind::Bool => payload.varint(json.boolean()?.into()),
        Kind::Bytes if !is_text(field) => payload.delimited(&json.any_base64()?),
        Kind::Bytes | Kind::String => payload.delimited(json.string()?.as_bytes()),
        Kind::Enum(symbols) => payload.varint(i64::from(symbol(&symbols, json)?).cast_unsigned()),
        Kind::Message(_) => unreachable!("a message has presence and is never packed"),
    }
    Ok(())
}

/// Reads the name of a symbol or any number, which may come from a later version of the enum.
fn symbol(symbols: &EnumDescriptor, json: &Json<'_>) -> Result<i32, Rejection> {
    if matches!(json, Json::Null) && is_null_value(symbols) {
        return Ok(0);
    }
    let named = json.text().and_then(|name| super::prune::symbol_named(symbols, name));
    let number = named.map(|it| it.number()).or_else(|| Some(integer(json).ok()?.0));
    number.ok_or_else(|| {
        Rejection::expected(format_args!("a symbol of {}", symbols.full_name()), json)
    })
}
