//! Defines requests and responses as structs whose fields depend on the version, following Kafka's
//! protocol guide.

use super::wire::{Field, Input, Malformed, Output};
use bytes::Bytes;
use std::ops::RangeInclusive;

/// A Kafka request type, with its API key, versions and response type.
pub trait Request: Field {
    /// The API key of the request.
    const KEY: i16;
    /// The name of the API, as in Kafka.
    const NAME: &'static str;
    /// The versions that can be read and written.
    const VERSIONS: RangeInclusive<i16>;
    /// The first flexible version.
    const FLEXIBLE: i16;
    /// The type of the response.
    type Response: Field;

    /// Decodes a request body. Trailing bytes are ignored, as in Kafka.
    fn decode(body: Bytes, version: i16) -> Result<Self, Malformed> {
        Self::read(&mut Input::new(body, version, version >= Self::FLEXIBLE))
    }

    /// Decodes the body of a response to this request.
    fn decode_response(body: Bytes, version: i16) -> Result<Self::Response, Malformed> {
        Self::Response::read(&mut Input::new(body, version, version >= Self::FLEXIBLE))
    }
}

/// Encodes a message as a sequence of chunks.
pub fn encode(message: &impl Field, version: i16, flexible: bool) -> Vec<Bytes> {
    let mut output = Output::new(version, flexible);
    message.write(&mut output);
    output.finish()
}

/// Expands to the value of a field in versions that do not have the field.
macro_rules! absent {
    () => {
        Default::default()
    };
    ($value:expr) => {
        $value
    };
}

/// Defines one module per API, containing `Request`, `Response` and their nested structs. A field
/// is declared as `versions => name: type`, followed by `= value` if its value in versions that
/// lack it is not the type's default. Tagged fields come last.
macro_rules! apis {
    ($(
        $(#[$doc:meta])*
        $module:ident = $key:literal $name:ident $versions:expr, flexible $flexible:expr => {
            $( $struct:ident {
                $( $has:pat => $field:ident: $type:ty $(= $value:expr)?, )*
                $( #[tag $tag:literal] $tag_has:pat => $tag_field:ident: $tag_type:ty, )*
            } )*
        }
    )*) => { $(
        $(#[$doc])*
        pub mod $module {
            #![allow(missing_docs, reason = "Kafka's protocol guide describes the fields")]
            #[allow(unused_imports, reason = "most modules need most of them")]
            use $crate::kafka::wire::{Batches, Double, Field, Input, Malformed, Nullable, Output};
            #[allow(unused_imports, reason = "most modules need most of them")]
            use bytes::Bytes;
            #[allow(unused_imports, reason = "most modules need most of them")]
            use uuid::Uuid;

            impl $crate::kafka::Request for Request {
                const KEY: i16 = $key;
                const NAME: &'static str = stringify!($name);
                const VERSIONS: std::ops::RangeInclusive<i16> = $versions;
                const FLEXIBLE: i16 = $flexible;
                type Response = Response;
            }

            $(
                #[derive(Debug, Clone, PartialEq, Eq)]
                pub struct $struct {
                    $( pub $field: $type, )*
                    $( pub $tag_field: Option<$tag_type>, )*
                }

                impl Default for $struct {
                    fn default() -> Self {
                        Self {
                            $( $field: $crate::kafka::message::absent!($($value)?), )*
                            $( $tag_field: None, )*
                        }
                    }
                }

                impl Field for $struct {
                    #[allow(clippy::wildcard_in_or_patterns, reason = "the versions of a field")]
                    fn read(input: &mut Input) -> Result<Self, Malformed> {
                        #[allow(unused_mut, reason = "a struct may have no fields")]
                        let mut message = Self::default();
                        $( if matches!(input.version(), $has) {
                            message.$field = Field::read(input)?;
                        } )*
                        input.tags(&mut |_tag, _field| {
                            $( if _tag == $tag {
                                message.$tag_field = Some(Field::read(_field)?);
                            } )*
                            Ok(())
                        })?;
                        Ok(message)
                    }

                    fn write(&self, output: &mut Output) {
                        $( if matches!(output.version(), $has) {
                            self.$field.write(output);
                        } )*
                        #[allow(unused_mut, reason = "most structs have no tagged fields")]
                        let mut tags = Vec::new();
                        $( if let Some(value) = &self.$tag_field
                            && matches!(output.version(), $tag_has)
                            && *value != <$tag_type>::default()
                        {
                            let mut field = output.tagged();
                            value.write(&mut field);
                            tags.push(($tag, field));
                        } )*
                        output.tags(tags);
                    }

                    #[cfg(test)]
                    fn sample(sampler: &mut $crate::kafka::wire::Sampler) -> Self {
                        #[allow(unused_mut, reason = "a struct may have no fields")]
                        let mut message = Self::default();
                        $( if matches!(sampler.version, $has) {
                            message.$field = Field::sample(sampler);
                        } )*
                        $( if matches!(sampler.version, $tag_has) {
                            let value: $tag_type = Field::sample(sampler);
                            message.$tag_field = Some(value).filter(|it| *it != <$tag_type>::default());
                        } )*
                        message
                    }
                }
            )*
        }
    )* };
}

pub(super) use {absent, apis};
