//! The types of an Avro schema as a flat table, in which names are already resolved.

use super::names::{unescape, unescape_dotted};
use super::prune::Pruner;
use super::temporal::{MICROS, MILLIS, NANOS, Temporal};
use crate::error::Error;
use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, Name, UuidSchema};
use std::collections::HashMap;

/// The parts of a `duration`, each a 32-bit integer.
pub(super) const DURATION_UNITS: [&str; 3] = ["months", "days", "milliseconds"];

/// A position in [`Types`].
#[derive(Debug, Clone, Copy)]
pub(super) struct TypeId(usize);

/// The types of a schema and its references.
#[derive(Debug)]
pub(super) struct Types {
    entries: Vec<Type>,
    /// The full names of the named types, by position.
    names: HashMap<usize, String>,
}

/// How a value is read and shown. A `size` of `None` means that a length precedes the bytes.
#[derive(Debug)]
pub(super) enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    Bytes { size: Option<usize> },
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
    Record(Record),
    Enum(Vec<String>),
    Decimal { size: Option<usize>, precision: usize, scale: i64 },
    BigDecimal,
    Uuid { size: Option<usize> },
    Temporal(Temporal),
    Duration,
}

/// The fields of a record in order, and their positions by name.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) fields: Vec<Field>,
    pub(super) positions: HashMap<String, usize>,
}

#[derive(Debug)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) id: TypeId,
    /// The JSON of the default, which may not match the type.
    pub(super) default: Option<String>,
}

struct Builder<'a> {
    pruner: &'a Pruner,
    names: HashMap<usize, String>,
    types: Vec<Type>,
    named: HashMap<&'a Name, TypeId>,
}

impl Types {
    /// Builds the table of `schemas`, and returns it with the type of the last one.
    pub(super) fn build<'a>(
        schemas: impl Iterator<Item = &'a Schema>,
        pruner: &'a Pruner,
    ) -> Result<(Self, TypeId), Error> {
        let mut builder =
            Builder { pruner, names: HashMap::new(), types: Vec::new(), named: HashMap::new() };
        let mut last = Err(Error::new("there is no schema"));
        for schema in schemas {
            last = Ok(builder.add(schema)?);
        }
        Ok((Self { entries: builder.types, names: builder.names }, last?))
    }

    pub(super) fn get(&self, TypeId(index): TypeId) -> &Type {
        self.entries.get(index).expect("ids are created only for entries of the table")
    }

    /// Returns the name that tags the type in a union. A logical type has that of its underlying
    /// type.
    pub(super) fn name(&self, id: TypeId) -> &str {
        match self.get(id) {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int => "int",
            Type::Temporal(kind) if kind.is_int() => "int",
            Type::Long | Type::Temporal(_) => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::String => "string",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Union(_) => "union",
            Type::Record(_)
            | Type::Enum(_)
            | Type::Bytes { .. }
            | Type::Decimal { .. }
            | Type::BigDecimal
            | Type::Uuid { .. }
            | Type::Duration => self.names.get(&id.0).map_or("bytes", String::as_str),
        }
    }
}

impl Type {
    /// Returns the type that a logical type annotates.
    pub(super) fn underlying(&self) -> Option<Self> {
        match self {
            Self::Decimal { size, .. } | Self::Uuid { size } => Some(Self::Bytes { size: *size }),
            Self::BigDecimal => Some(Self::Bytes { size: None }),
            Self::Duration => Some(Self::Bytes { size: Some(4 * DURATION_UNITS.len()) }),
            Self::Temporal(kind) => Some(if kind.is_int() { Self::Int } else { Self::Long }),
            Self::Null
            | Self::Boolean
            | Self::Int
            | Self::Long
            | Self::Float
            | Self::Double
            | Self::String
            | Self::Bytes { .. }
            | Self::Array(_)
            | Self::Map(_)
            | Self::Union(_)
            | Self::Record(_)
            | Self::Enum(_) => None,
        }
    }

    /// Returns whether the type is `bytes`, with or without a logical type.
    pub(super) fn is_bytes(&self) -> bool {
        matches!(self.underlying().as_ref().unwrap_or(self), Self::Bytes { size: None })
    }
}

impl<'a> Builder<'a> {
    fn add(&mut self, schema: &'a Schema) -> Result<TypeId, Error> {
        if let Schema::Ref { name } = schema {
            let unknown = || Error::new(format_args!("the type {name} is not defined"));
            return self.named.get(name).copied().ok_or_else(unknown);
        }
        // The entry is reserved first, because a record's fields may refer to the record.
        let index = self.types.len();
        self.types.push(Type::Null);
        self.named.extend(schema.name().map(|name| (name, TypeId(index))));
        self.names.extend(schema.name().map(|name| (index, unescape_dotted(&name.fullname(None)))));
        let converted = self.convert(schema)?;
        *self.types.get_mut(index).expect("the entry was reserved") = converted;
        Ok(TypeId(index))
    }

    fn convert(&mut self, schema: &'a Schema) -> Result<Type, Error> {
        Ok(match schema {
            Schema::Null => Type::Null,
            Schema::Boolean => Type::Boolean,
            Schema::Int => Type::Int,
            Schema::Long => Type::Long,
            Schema::Float => Type::Float,
            Schema::Double => Type::Double,
            Schema::String | Schema::Uuid(UuidSchema::String) => Type::String,
            Schema::Bytes => Type::Bytes { size: None },
            Schema::Fixed(fixed) => Type::Bytes { size: Some(fixed.size) },
            Schema::Array(array) => Type::Array(self.add(&array.items)?),
            Schema::Map(map) => Type::Map(self.add(&map.types)?),
            Schema::Union(union) => {
                let variants = union.variants().iter().map(|variant| self.add(variant));
                Type::Union(variants.collect::<Result<_, _>>()?)
            }
            Schema::Record(schema) => {
                let mut record = Record::default();
                for field in &schema.fields {
                    let name = unescape(&field.name);
                    let default = self.pruner.default_of(field);
                    record.positions.insert(name.clone(), record.fields.len());
                    record.fields.push(Field { name, id: self.add(&field.schema)?, default });
                }
                Type::Record(record)
            }
            Schema::Enum(schema) => {
                Type::Enum(schema.symbols.iter().map(|it| unescape(it)).collect())
            }
            Schema::Decimal(decimal) => Type::Decimal {
                size: match &decimal.inner {
                    InnerDecimalSchema::Bytes => None,
                    InnerDecimalSchema::Fixed(fixed) => Some(fixed.size),
                },
                precision: decimal.precision.get(),
                scale: i64::try_from(decimal.scale).unwrap_or(i64::MAX),
            },
            Schema::BigDecimal => Type::BigDecimal,
            Schema::Uuid(UuidSchema::Bytes) => Type::Uuid { size: None },
            Schema::Uuid(UuidSchema::Fixed(fixed)) => Type::Uuid { size: Some(fixed.size) },
            Schema::Date => Type::Temporal(Temporal::Date),
            Schema::TimeMillis => Type::Temporal(Temporal::Time { per_second: MILLIS }),
            Schema::TimeMicros => Type::Temporal(Temporal::Time { per_second: MICROS }),
            Schema::TimestampMillis => Type::Temporal(Temporal::Timestamp { per_second: MILLIS }),
            Schema::TimestampMicros => Type::Temporal(Temporal::Timestamp { per_second: MICROS }),
            Schema::TimestampNanos => Type::Temporal(Temporal::Timestamp { per_second: NANOS }),
            Schema::LocalTimestampMillis => {
                Type::Temporal(Temporal::LocalTimestamp { per_second: MILLIS })
            }
            Schema::LocalTimestampMicros => {
                Type::Temporal(Temporal::LocalTimestamp { per_second: MICROS })
            }
            Schema::LocalTimestampNanos => {
                Type::Temporal(Temporal::LocalTimestamp { per_second: NANOS })
            }
            Schema::Duration(_) => Type::Duration,
            Schema::Ref { .. } => unreachable!("`add` resolves names"),
        })
    }
}
