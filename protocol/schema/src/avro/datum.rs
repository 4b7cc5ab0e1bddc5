//! Converts Avro's binary encoding to JSON. Counts and lengths in the data never determine the size
//! of an allocation.

use super::types::{DURATION_UNITS, Field, Type, TypeId, Types};
use crate::dialect::Dialect;
use crate::error::Error;
use crate::input::Input;
use crate::output::Output;
use std::borrow::Cow;
use uuid::Uuid;

struct Reader<'a> {
    types: &'a Types,
    input: Input<'a>,
    output: Output,
    dialect: Dialect,
    /// Whether the whole schema is `bytes`. Confluent's serializers then write the bytes without
    /// their length.
    is_raw: bool,
}

/// Converts one value of the type `root`, which must fill the whole payload.
pub(super) fn to_json(
    types: &Types,
    root: TypeId,
    payload: &[u8],
    dialect: Dialect,
) -> Result<String, Error> {
    let is_raw = types.get(root).is_bytes();
    let mut reader =
        Reader { types, input: Input(payload), output: Output::default(), dialect, is_raw };
    reader.value(root)?;
    match reader.input.0.len() {
        0 => reader.output.finish(),
        rest => Err(Error::new(format_args!("{rest} bytes remain after the value"))),
    }
}

impl<'a> Reader<'a> {
    /// Converts one value. [`Output::open`] limits the recursion, as a union cannot directly
    /// contain a union.
    fn value(&mut self, id: TypeId) -> Result<(), Error> {
        let kind = self.types.get(id);
        let underlying = kind.underlying().filter(|_| self.dialect == Dialect::Standard);
        match underlying.as_ref().unwrap_or(kind) {
            Type::Null => self.output.value(&()),
            Type::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.output.value(&(byte == 1)),
                [byte] => Err(Error::new(format_args!("the byte {byte} is not a boolean"))),
            },
            Type::Int | Type::Long => self.output.value(&self.input.zigzag()?),
            Type::Float => self.output.float(f32::from_le_bytes(self.input.array()?)),
            Type::Double => self.output.float(f64::from_le_bytes(self.input.array()?)),
            Type::String => self.string().and_then(|text| self.output.value(&text)),
            Type::Bytes { size } if self.dialect == Dialect::Standard => {
                let latin1: String = self.bytes(*size)?.iter().copied().map(char::from).collect();
                self.output.value(&latin1)
            }
            Type::Bytes { size } => self.bytes(*size).and_then(|bytes| self.output.base64(bytes)),
            Type::Array(item) => self.blocks(*b"[]", |reader| {
                reader.output.element()?;
                reader.value(*item)
            }),
            Type::Map(value) => self.blocks(*b"{}", |reader| {
                let key = reader.string()?;
                reader.output.field(&key)?;
                reader.value(*value)
            }),
            Type::Union(variants) => self.choose(variants, "union").and_then(|id| self.branch(*id)),
            Type::Record(record) => self.record(&record.fields),
            Type::Enum(symbols) => {
                self.choose(symbols, "enum").and_then(|symbol| self.output.value(symbol))
            }
            Type::Decimal { size, scale, .. } => {
                self.bytes(*size).and_then(|unscaled| self.output.decimal(unscaled, *scale))
            }
            Type::BigDecimal => self.big_decimal(),
            Type::Uuid { size } => {
                let bytes = self.bytes(*size)?;
                match Uuid::from_slice(bytes) {
                    Ok(uuid) => self.output.text(uuid),
                    Err(_wrong_length) => self.output.base64(bytes),
                }
            }
            Type::Temporal(kind) => {
                let units = self.input.zigzag()?;
                match kind.format(units) {
                    Some(text) => self.output.value(&text),
                    None => self.output.value(&units),
                }
            }
            Type::Duration => self.duration(),
        }
    }

    fn branch(&mut self, id: TypeId) -> Result<(), Error> {
        if self.dialect == Dialect::Native || matches!(self.types.get(id), Type::Null) {
            return self.value(id);
        }
        self.output.open(b'{')?;
        self.output.field(self.types.name(id))?;
        self.value(id)?;
        self.output.close(b'}')
    }

    fn record(&mut self, fields: &[Field]) -> Result<(), Error> {
        self.output.open(b'{')?;
        for Field { name, id, .. } in fields {
            self.output.field(name)?;
            self.value(*id)?;
        }
        self.output.close(b'}')
    }

    /// Converts the items of an array or a map, which come in counted blocks.
    fn blocks(
        &mut self,
        [open, close]: [u8; 2],
        item: impl Fn(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.output.open(open)?;
        loop {
            let count = self.input.zigzag()?;
            if count == 0 {
                return self.output.close(close);
            }
            if count < 0 {
                // The block's size in bytes follows a negative count.
                self.input.zigzag()?;
            }
            (0..count.unsigned_abs()).try_for_each(|_| item(self))?;
        }
    }

    /// Reads an index and returns that one of the `options`.
    fn choose<'t, T>(&mut self, options: &'t [T], kind: &str) -> Result<&'t T, Error> {
        let index = self.input.zigzag()?;
        let chosen = usize::try_from(index).ok().and_then(|index| options.get(index));
        chosen.ok_or_else(|| Error::new(format_args!("the {kind} has no index {index}")))
    }

    fn bytes(&mut self, size: Option<usize>) -> Result<&'a [u8], Error> {
        if let Some(size) = size {
            return self.input.bytes(size);
        }
        if self.is_raw {
            return self.input.bytes(self.input.0.len());
        }
        let length = self.input.zigzag()?;
        self.input.bytes(length)
    }

    /// Reads a string. Invalid UTF-8 becomes U+FFFD, as in Avro's Java reader.
    fn string(&mut self) -> Result<Cow<'a, str>, Error> {
        self.bytes(None).map(String::from_utf8_lossy)
    }

    fn big_decimal(&mut self) -> Result<(), Error> {
        let mut content = Input(self.bytes(None)?);
        let length = content.zigzag()?;
        let unscaled = content.bytes(length)?;
        self.output.decimal(unscaled, content.zigzag()?)
    }

    fn duration(&mut self) -> Result<(), Error> {
        self.output.open(b'{')?;
        for unit in DURATION_UNITS {
            self.output.field(unit)?;
            self.output.value(&u32::from_le_bytes(self.input.array()?))?;
        }
        self.output.close(b'}')
    }
}
