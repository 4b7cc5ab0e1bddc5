//! Converts a Protobuf message to JSON.
//!
//! The serializer of `prost-reflect` is used only for the well-known types that become text. For
//! other messages it would follow nested `Any` values without a depth limit, fail on an `Any` of an
//! unknown type, write maps in random order, and turn NaN into `null`.

use super::form::{Form, is_null_value, wrapped_field};
use super::measure::MemoryEstimate;
use super::prune::{is_text, standard_name};
use super::well_known;
use crate::dialect::Dialect;
use crate::error::Error;
use crate::input::Input;
use crate::output::Output;
use prost_reflect::{
    DynamicMessage, FieldDescriptor, MapKey, MessageDescriptor, ReflectMessage, Value,
};
use std::collections::{BTreeMap, HashMap};

struct Writer {
    dialect: Dialect,
    memory: MemoryEstimate,
    output: Output,
}

/// Converts an encoded message of the type `descriptor`.
pub(super) fn to_json(
    descriptor: MessageDescriptor,
    payload: &[u8],
    dialect: Dialect,
) -> Result<String, Error> {
    let mut writer =
        Writer { dialect, memory: MemoryEstimate::default(), output: Output::default() };
    let message = writer.parse(descriptor, payload, 1)?;
    writer.message(&message, 1)?;
    writer.output.finish()
}

impl Writer {
    fn parse(
        &mut self,
        descriptor: MessageDescriptor,
        bytes: &[u8],
        depth: usize,
    ) -> Result<DynamicMessage, Error> {
        self.memory.add_message(Some(&descriptor), &mut Input(bytes), depth)?;
        DynamicMessage::decode(descriptor, bytes).map_err(Error::new)
    }

    /// Writes a message that is nested `depth` messages deep. A value that does not fit the form of
    /// its type, such as a timestamp after the year 9999, is written as its fields.
    fn message(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), Error> {
        let descriptor = message.descriptor();
        let form = Form::of(&descriptor, self.dialect);
        match form {
            Form::Wrapper => {
                if let Some(field) = wrapped_field(&descriptor) {
                    return self.value(&message.get_field(&field), &field, depth);
                }
            }
            Form::Variant => {
                return match message.fields().next() {
                    None | Some((_, Value::EnumNumber(_))) => self.output.value(&()),
                    Some((field, value)) => self.value(value, &field, depth),
                };
            }
            Form::Text => {
                if let Some(text) = well_known::to_text(message) {
                    return self.output.value(&text);
                }
            }
            Form::Decimal => {
                if let Some(Value::Bytes(unscaled)) = message.get_field_by_number(1).as_deref()
                    && let Some(Value::I32(scale)) = message.get_field_by_number(3).as_deref()
                {
                    return self.output.decimal(unscaled, i64::from(*scale));
                }
            }
            Form::Fields | Form::Any => {}
        }
        self.output.open(b'{')?;
        if form == Form::Any {
            self.any(message, depth)?;
        } else {
            self.fields(message, depth)?;
        }
        self.output.close(b'}')
    }

    /// Writes the fields that are set, and those without presence even if they have their default
    /// value.
    fn fields(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), Error> {
        let descriptor = message.descriptor();
        self.memory.add_visits(descriptor.fields().len())?;
        for field in descriptor.fields() {
            if !field.supports_presence() || message.has_field(&field) {
                self.output.field(match self.dialect {
                    Dialect::Native => field.json_name(),
                    Dialect::Standard => standard_name(&field),
                })?;
                self.value(&message.get_field(&field), &field, depth)?;
            }
        }
        Ok(())
    }

    /// Writes the fields of an `Any`. Its content stays in base64 if the schema does not define its
    /// type, or if it is not a message of that type.
    fn any(&mut self, any: &DynamicMessage, depth: usize) -> Result<(), Error> {
        let url = any.get_field_by_number(1);
        let bytes = any.get_field_by_number(2);
        let (Some(Value::String(url)), Some(Value::Bytes(bytes))) =
            (url.as_deref(), bytes.as_deref())
        else {
            return self.fields(any, depth);
        };
        if self.dialect == Dialect::Standard && url.is_empty() && bytes.is_empty() {
            return Ok(());
        }
        self.output.field("@type")?;
        self.output.value(url)?;
        let name = url.rsplit('/').next().unwrap_or_default();
        let descriptor = any.descriptor().parent_pool().get_message_by_name(name);
        match descriptor.map(|descriptor| self.parse(descriptor, bytes, depth + 1)) {
            Some(Ok(content)) if Form::of(&content.descriptor(), self.dialect) == Form::Fields => {
                self.fields(&content, depth + 1)
            }
            Some(Ok(content)) => {
                self.output.field("value")?;
                self.message(&content, depth + 1)
            }
            Some(Err(error)) if self.memory.has_exceeded_limit() => Err(error),
            Some(Err(_)) | None => {
                self.output.field("value")?;
                self.output.base64(bytes)
            }
        }
    }

    fn value(&mut self, value: &Value, field: &FieldDescriptor, depth: usize) -> Result<(), Error> {
        let is_standard = self.dialect == Dialect::Standard;
        match value {
            Value::I64(value) if is_standard => self.output.text(value),
            Value::U64(value) if is_standard => self.output.text(value),
            Value::EnumNumber(0)
                if is_standard && field.kind().as_enum().is_some_and(is_null_value) =>
            {
                self.output.value(&())
            }
            Value::Bool(value) => self.output.value(value),
            Value::I32(value) => self.output.value(value),
            Value::I64(value) => self.output.value(value),
            Value::U32(value) => self.output.value(value),
            Value::U64(value) => self.output.value(value),
            Value::F32(value) => self.output.float(*value),
            Value::F64(value) => self.output.float(*value),
            Value::String(value) => self.output.value(value),
            Value::Bytes(text) if is_text(field) => {
                self.output.value(&String::from_utf8_lossy(text))
            }
            Value::Bytes(value) => self.output.base64(value),
            Value::EnumNumber(number) => {
                match field.kind().as_enum().and_then(|it| it.get_value(*number)) {
                    Some(symbol) => self.output.value(super::prune::symbol_name(&symbol)),
                    None => self.output.value(number),
                }
            }
            Value::Message(message) => self.message(message, depth + 1),
            Value::List(items) => {
                self.output.open(b'[')?;
                for item in items {
                    self.output.element()?;
                    self.value(item, field, depth)?;
                }
                self.output.close(b']')
            }
            Value::Map(entries) => self.map(entries, field, depth),
        }
    }

    fn map(
        &mut self,
        map: &HashMap<MapKey, Value>,
        field: &FieldDescriptor,
        depth: usize,
    ) -> Result<(), Error> {
        let kind = field.kind();
        let values =
            kind.as_message().expect("the entry of a map is a message").map_entry_value_field();
        self.output.open(b'{')?;
        for (key, value) in map.iter().collect::<BTreeMap<_, _>>() {
            self.output.field(&match key {
                MapKey::Bool(key) => key.to_string(),
                MapKey::I32(key) => key.to_string(),
                MapKey::I64(key) => key.to_string(),
                MapKey::U32(key) => key.to_string(),
                MapKey::U64(key) => key.to_string(),
                MapKey::String(key) => key.clone(),
            })?;
            self.value(value, &values, depth)?;
        }
        self.output.close(b'}')
    }
}
