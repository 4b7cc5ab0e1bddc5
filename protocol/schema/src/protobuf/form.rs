//! The types that have a JSON form of their own.

use crate::dialect::Dialect;
use prost_reflect::{EnumDescriptor, FieldDescriptor, MessageDescriptor};

/// The JSON form of a message type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// An object with the fields.
    Fields,
    /// The value of field 1.
    Wrapper,
    /// The value of the one field that is set.
    Variant,
    /// A string, such as a time.
    Text,
    Decimal,
    Any,
}

impl Form {
    pub(super) fn of(descriptor: &MessageDescriptor, dialect: Dialect) -> Self {
        match descriptor.full_name().strip_prefix("google.protobuf.") {
            Some(
                "BoolValue" | "BytesValue" | "DoubleValue" | "FloatValue" | "Int32Value"
                | "Int64Value" | "ListValue" | "StringValue" | "Struct" | "UInt32Value"
                | "UInt64Value",
            ) => Self::Wrapper,
            Some("Value") => Self::Variant,
            Some("Duration" | "FieldMask" | "Timestamp") => Self::Text,
            Some("Any") => Self::Any,
            None if dialect == Dialect::Standard => Self::Fields,
            None if descriptor.full_name() == "confluent.type.Decimal" => Self::Decimal,
            _ => Self::Fields,
        }
    }
}

/// Returns the field that a wrapper stands for.
pub(super) fn wrapped_field(wrapper: &MessageDescriptor) -> Option<FieldDescriptor> {
    // A schema may redefine a wrapper so that it contains itself, and its default would never end.
    wrapper.get_field(1).filter(|field| !field.supports_presence())
}

/// Returns whether this is the enum that the standard mapping writes as `null`.
pub(super) fn is_null_value(symbols: &EnumDescriptor) -> bool {
    symbols.full_name() == "google.protobuf.NullValue"
}
