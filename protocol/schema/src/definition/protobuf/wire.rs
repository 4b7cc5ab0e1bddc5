//! The fields of an encoded message, and the encoding of numbers.

use super::literal::Literal;
use crate::error::Error;
use crate::input::Input;
use prost_reflect::prost::encoding::encode_varint;
use prost_reflect::prost_types::field_descriptor_proto::Type;

/// The encoded value of a field.
#[derive(Debug, Clone, Copy)]
pub(super) enum WireValue<'a> {
    Varint(u64),
    Fixed64([u8; 8]),
    Delimited(&'a [u8]),
    Fixed32([u8; 4]),
}

/// Splits a message into field numbers and values.
pub(super) fn fields(bytes: &[u8]) -> Result<Vec<(i32, WireValue<'_>)>, Error> {
    let mut input = Input(bytes);
    let mut fields = Vec::new();
    while !input.0.is_empty() {
        let tag = input.varint()?;
        let number = i32::try_from(tag >> 3).map_err(Error::new)?;
        fields.push((number, WireValue::read(tag & 7, &mut input)?));
    }
    Ok(fields)
}

impl<'a> WireValue<'a> {
    fn read(wire_type: u64, input: &mut Input<'a>) -> Result<Self, Error> {
        Ok(match wire_type {
            0 => Self::Varint(input.varint()?),
            1 => Self::Fixed64(input.array()?),
            2 => Self::Delimited(input.varint().and_then(|length| input.bytes(length))?),
            5 => Self::Fixed32(input.array()?),
            _ => return Err(Error::new("a group in an option is not supported")),
        })
    }

    const fn wire_type(self) -> u64 {
        match self {
            Self::Varint(_) => 0,
            Self::Fixed64(_) => 1,
            Self::Delimited(_) => 2,
            Self::Fixed32(_) => 5,
        }
    }

    pub(super) fn write(self, number: i32, output: &mut Vec<u8>) {
        encode_varint(u64::from(number.cast_unsigned()) << 3 | self.wire_type(), output);
        match self {
            Self::Varint(value) => encode_varint(value, output),
            Self::Fixed64(bytes) => output.extend(bytes),
            Self::Fixed32(bytes) => output.extend(bytes),
            Self::Delimited(bytes) => {
                encode_varint(bytes.len().try_into().expect("a length fits in 64 bits"), output);
                output.extend(bytes);
            }
        }
    }

    /// Returns the items of a packed list, or else the value itself.
    pub(super) fn unpack(self, kind: Type) -> Result<Vec<Self>, Error> {
        let (Self::Delimited(bytes), Some(zero)) = (self, Self::from_word(kind, "0")) else {
            return Ok(vec![self]);
        };
        let mut input = Input(bytes);
        let mut items = Vec::new();
        while !input.0.is_empty() {
            items.push(Self::read(zero.wire_type(), &mut input)?);
        }
        Ok(items)
    }

    /// Encodes a number or a boolean. Returns `None` if the word is not a value of this type.
    pub(super) fn from_word(kind: Type, word: &str) -> Option<Self> {
        Some(match kind {
            Type::Bool => Self::Varint(match word {
                "true" | "True" | "t" | "1" => 1,
                "false" | "False" | "f" | "0" => 0,
                _ => return None,
            }),
            Type::Int32 | Type::Int64 | Type::Enum => {
                Self::Varint(word.parse::<i64>().ok()?.cast_unsigned())
            }
            Type::Uint32 | Type::Uint64 => Self::Varint(word.parse().ok()?),
            Type::Sint32 | Type::Sint64 => {
                let value: i64 = word.parse().ok()?;
                Self::Varint(((value << 1) ^ (value >> 63)).cast_unsigned())
            }
            Type::Fixed32 => Self::Fixed32(word.parse::<u32>().ok()?.to_le_bytes()),
            Type::Sfixed32 => Self::Fixed32(word.parse::<i32>().ok()?.to_le_bytes()),
            Type::Float => Self::Fixed32(word.parse::<f32>().ok()?.to_le_bytes()),
            Type::Fixed64 => Self::Fixed64(word.parse::<u64>().ok()?.to_le_bytes()),
            Type::Sfixed64 => Self::Fixed64(word.parse::<i64>().ok()?.to_le_bytes()),
            Type::Double => Self::Fixed64(word.parse::<f64>().ok()?.to_le_bytes()),
            Type::String | Type::Bytes | Type::Message | Type::Group => return None,
        })
    }

    /// Decodes a scalar.
    pub(super) fn to_literal(self, kind: Type) -> Literal {
        match (self, kind) {
            (Self::Varint(value), Type::Bool) => Literal::word(value != 0),
            (Self::Varint(value), Type::Uint32 | Type::Uint64) => Literal::word(value),
            (Self::Varint(value), Type::Sint32 | Type::Sint64) => {
                Literal::word((value >> 1).cast_signed() ^ -(value & 1).cast_signed())
            }
            (Self::Varint(value), _) => Literal::word(value.cast_signed()),
            (Self::Fixed32(bytes), Type::Float) => Literal::float(f32::from_le_bytes(bytes)),
            (Self::Fixed32(bytes), Type::Sfixed32) => Literal::word(i32::from_le_bytes(bytes)),
            (Self::Fixed32(bytes), _) => Literal::word(u32::from_le_bytes(bytes)),
            (Self::Fixed64(bytes), Type::Double) => Literal::float(f64::from_le_bytes(bytes)),
            (Self::Fixed64(bytes), Type::Sfixed64) => Literal::word(i64::from_le_bytes(bytes)),
            (Self::Fixed64(bytes), _) => Literal::word(u64::from_le_bytes(bytes)),
            (Self::Delimited(bytes), _) => Literal::Text(bytes.to_vec()),
        }
    }
}
