//! The wire types of Protobuf's encoding.

use prost_reflect::Kind;

pub(super) const VARINT: u64 = 0;
pub(super) const FIXED_64: u64 = 1;
pub(super) const LENGTH_DELIMITED: u64 = 2;
pub(super) const START_GROUP: u64 = 3;
pub(super) const END_GROUP: u64 = 4;
pub(super) const FIXED_32: u64 = 5;

/// Returns the wire type of a single value that is not a group.
pub(super) const fn type_of(kind: &Kind) -> u64 {
    match kind {
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => FIXED_64,
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => FIXED_32,
        Kind::String | Kind::Bytes | Kind::Message(_) => LENGTH_DELIMITED,
        Kind::Int32
        | Kind::Int64
        | Kind::Uint32
        | Kind::Uint64
        | Kind::Sint32
        | Kind::Sint64
        | Kind::Bool
        | Kind::Enum(_) => VARINT,
    }
}
