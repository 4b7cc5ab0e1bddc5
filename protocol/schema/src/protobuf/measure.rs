//! Checks the depth and the memory needs of an encoded message before it is parsed. A few bytes of
//! nested messages take hundreds of times as much memory once parsed.

use super::wire::{END_GROUP, FIXED_32, FIXED_64, LENGTH_DELIMITED, START_GROUP, VARINT};
use crate::error::Error;
use crate::input::Input;
use crate::limits::{DEPTH_MAX, MESSAGE_MEMORY_MAX};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

/// The estimated memory of a parsed message without its values.
const MESSAGE_BYTES: usize = 768;
/// The estimated memory of a parsed value, including the spare capacity of its container.
const VALUE_BYTES: usize = 128;
/// The charge for visiting a field that the data does not contain, which takes time instead of
/// memory.
const VISIT_BYTES: usize = 8;

/// The estimated memory of the messages of one record.
#[derive(Debug, Default)]
pub(super) struct MemoryEstimate {
    bytes: usize,
    is_too_deep: bool,
}

impl MemoryEstimate {
    /// Adds a message of the type `descriptor`, or an unknown group. Reads to the end of the input
    /// or of the group.
    pub(super) fn add_message(
        &mut self,
        descriptor: Option<&MessageDescriptor>,
        input: &mut Input<'_>,
        depth: usize,
    ) -> Result<(), Error> {
        if depth > DEPTH_MAX {
            self.is_too_deep = true;
            return Err(Error::too_deep());
        }
        self.add(MESSAGE_BYTES)?;
        while !input.0.is_empty() {
            let tag = input.varint()?;
            let number = u32::try_from(tag >> 3).map_err(Error::new)?;
            let field = descriptor.and_then(|descriptor| descriptor.get_field(number));
            let oneof = field.as_ref().and_then(FieldDescriptor::containing_oneof);
            // The parser visits all members of a oneof whenever it sets one.
            self.add_visits(oneof.map_or(0, |oneof| oneof.fields().len()))?;
            self.add(VALUE_BYTES)?;
            let kind = field.as_ref().map(FieldDescriptor::kind);
            match tag & 7 {
                VARINT => _ = input.varint()?,
                FIXED_64 => _ = input.array::<8>()?,
                FIXED_32 => _ = input.array::<4>()?,
                LENGTH_DELIMITED => {
                    let length = input.varint()?;
                    self.add_delimited(kind.as_ref(), input.bytes(length)?, depth)?;
                }
                START_GROUP => {
                    self.add_message(kind.as_ref().and_then(Kind::as_message), input, depth + 1)?;
                }
                END_GROUP => break,
                other => return Err(Error::new(format_args!("{other} is not a wire type"))),
            }
        }
        Ok(())
    }

    /// Adds a length-delimited field: a nested message, a string, or a packed list.
    fn add_delimited(
        &mut self,
        kind: Option<&Kind>,
        bytes: &[u8],
        depth: usize,
    ) -> Result<(), Error> {
        let values = match kind {
            Some(Kind::Message(nested)) => {
                return self.add_message(Some(nested), &mut Input(bytes), depth + 1);
            }
            None | Some(Kind::String | Kind::Bytes) => 0,
            Some(Kind::Double | Kind::Fixed64 | Kind::Sfixed64) => bytes.len() / 8,
            Some(Kind::Float | Kind::Fixed32 | Kind::Sfixed32) => bytes.len() / 4,
            Some(_varints) => bytes.iter().filter(|byte| **byte < 0x80).count(),
        };
        self.add(values * VALUE_BYTES + bytes.len())
    }

    /// Adds the charge for visiting `fields` fields of the schema.
    pub(super) fn add_visits(&mut self, fields: usize) -> Result<(), Error> {
        self.add(fields * VISIT_BYTES)
    }

    /// Returns whether a message has exceeded a limit, as opposed to being malformed.
    pub(super) fn has_exceeded_limit(&self) -> bool {
        self.is_too_deep || self.bytes > MESSAGE_MEMORY_MAX
    }

    fn add(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes > MESSAGE_MEMORY_MAX {
            return Err(Error::new(format_args!(
                "its values need more than the limit of {MESSAGE_MEMORY_MAX} bytes of memory"
            )));
        }
        Ok(())
    }
}
