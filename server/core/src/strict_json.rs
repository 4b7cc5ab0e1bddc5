//! Strict JSON deserialization of structs. A derived `Deserialize` also accepts an array for a
//! struct, and assigns its elements to the fields in order: `[null, "v"]` would be a record, and
//! `{"records": [["k", "v"]]}` a list of records. This module accepts only an object for a struct,
//! at any depth.

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error as _, Expected, MapAccess,
    SeqAccess, Visitor,
};
use std::fmt;
use std::marker::PhantomData;

/// The type name prefix that `serde_json` uses for raw JSON values. These are passed to the parser
/// unwrapped.
const RAW_VALUE_PREFIX: &str = "$serde_json::private::";

/// Deserializes a complete JSON document, accepting only objects for structs.
pub fn from_slice<'de, T: Deserialize<'de>>(text: &'de [u8]) -> serde_json::Result<T> {
    let mut json = serde_json::Deserializer::from_slice(text);
    let value = T::deserialize(StrictObjects(&mut json))?;
    json.end()?;
    Ok(value)
}

/// A wrapper that applies the strict rule to a serde deserializer, seed, visitor or accessor.
pub struct StrictObjects<T>(pub T);

macro_rules! forward {
    ($($method:ident($($arg:ident: $kind:ty),*);)*) => {
        $(fn $method<V: Visitor<'de>>(self, $($arg: $kind,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.0.$method($($arg,)* StrictObjects(visitor))
        })*
    };
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for StrictObjects<D> {
    type Error = D::Error;

    forward! {
        deserialize_any(); deserialize_bool(); deserialize_i8(); deserialize_i16();
        deserialize_i32(); deserialize_i64(); deserialize_i128(); deserialize_u8();
        deserialize_u16(); deserialize_u32(); deserialize_u64(); deserialize_u128();
        deserialize_f32(); deserialize_f64(); deserialize_char(); deserialize_str();
        deserialize_string(); deserialize_bytes(); deserialize_byte_buf(); deserialize_option();
        deserialize_unit(); deserialize_unit_struct(name: &'static str); deserialize_seq();
        deserialize_tuple(len: usize); deserialize_tuple_struct(name: &'static str, len: usize);
        deserialize_map(); deserialize_identifier(); deserialize_ignored_any();
        deserialize_enum(name: &'static str, variants: &'static [&'static str]);
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        if name.starts_with(RAW_VALUE_PREFIX) {
            self.0.deserialize_newtype_struct(name, visitor)
        } else {
            self.0.deserialize_newtype_struct(name, StrictObjects(visitor))
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        self.0.deserialize_map(StrictObjects(visitor))
    }

    fn is_human_readable(&self) -> bool {
        self.0.is_human_readable()
    }
}

macro_rules! visit {
    ($($method:ident($kind:ty);)*) => {
        $(fn $method<E: serde::de::Error>(self, value: $kind) -> Result<V::Value, E> {
            self.0.$method(value)
        })*
    };
}

impl<'de, V: Visitor<'de>> Visitor<'de> for StrictObjects<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Rust struct names mean nothing to a client.
        let expected: &dyn Expected = &self.0;
        let expected = expected.to_string();
        f.write_str(if expected.starts_with("struct ") { "an object" } else { &expected })
    }

    visit! {
        visit_bool(bool); visit_i64(i64); visit_i128(i128); visit_u64(u64); visit_u128(u128);
        visit_f64(f64); visit_char(char); visit_str(&str); visit_borrowed_str(&'de str);
        visit_string(String); visit_bytes(&[u8]); visit_borrowed_bytes(&'de [u8]);
        visit_byte_buf(Vec<u8>);
    }

    fn visit_none<E: serde::de::Error>(self) -> Result<V::Value, E> {
        self.0.visit_none()
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<V::Value, E> {
        self.0.visit_unit()
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.0.visit_some(StrictObjects(deserializer))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<V::Value, D::Error> {
        self.0.visit_newtype_struct(StrictObjects(inner))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, seq: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(StrictObjects(seq))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(StrictObjects(map))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<V::Value, A::Error> {
        self.0.visit_enum(data)
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for StrictObjects<A> {
    type Error = A::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, A::Error> {
        self.0.next_element_seed(StrictObjects(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for StrictObjects<A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, A::Error> {
        self.0.next_key_seed(seed)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        self.0.next_value_seed(StrictObjects(seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

impl<'de, T: DeserializeSeed<'de>> DeserializeSeed<'de> for StrictObjects<T> {
    type Value = T::Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<T::Value, D::Error> {
        self.0.deserialize(StrictObjects(deserializer))
    }
}

/// Deserializes a list of at most `CAPACITY` elements, and fails at the first element beyond that.
pub fn at_most<'de, const CAPACITY: usize, T, D>(deserializer: D) -> Result<Vec<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    struct BoundedListVisitor<const CAPACITY: usize, T>(PhantomData<T>);

    impl<'de, const CAPACITY: usize, T: Deserialize<'de>> Visitor<'de>
        for BoundedListVisitor<CAPACITY, T>
    {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "a list of at most {CAPACITY}")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<T>, A::Error> {
            let mut list = Vec::new();
            while let Some(element) = seq.next_element()? {
                if list.len() == CAPACITY {
                    return Err(A::Error::invalid_length(CAPACITY + 1, &self));
                }
                list.push(element);
            }
            Ok(list)
        }
    }

    deserializer.deserialize_seq(BoundedListVisitor::<CAPACITY, T>(PhantomData))
}

/// A setting's value as text. It deserializes from a JSON string, number or boolean.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SettingText(pub String);

impl<'de> Deserialize<'de> for SettingText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match serde_json::Value::deserialize(deserializer)? {
            serde_json::Value::String(text) => Ok(Self(text)),
            serde_json::Value::Number(number) => Ok(Self(number.to_string())),
            serde_json::Value::Bool(flag) => Ok(Self(flag.to_string())),
            other @ (serde_json::Value::Null
            | serde_json::Value::Array(_)
            | serde_json::Value::Object(_)) => Err(D::Error::custom(format_args!(
                "a setting's value must be a string, a number, true or false, not {other}"
            ))),
        }
    }
}

impl serde::Serialize for SettingText {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::value::RawValue;
    use std::collections::BTreeMap;

    #[derive(Debug, PartialEq, serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Inner {
        a: u32,
    }

    #[derive(Debug, PartialEq, serde::Deserialize)]
    struct Newtype(Inner);

    #[derive(Debug, PartialEq, serde::Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Kind {
        One,
    }

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Outer {
        one: Option<Inner>,
        list: Vec<Inner>,
        map: BTreeMap<String, Inner>,
        newtype: Option<Newtype>,
        pair: Option<(u32, u32)>,
        kind: Option<Kind>,
        scalar: Option<SettingText>,
        any: Option<serde_json::Value>,
        #[serde(deserialize_with = "at_most::<2, _, _>")]
        few: Vec<u32>,
    }

    #[test]
    fn an_array_is_rejected_where_an_object_is_expected_at_any_depth() {
        for text in [
            "[]",
            "[null]",
            r#"{"one":[1]}"#,
            r#"{"list":[[1]]}"#,
            r#"{"map":{"x":[1]}}"#,
            r#"{"newtype":[1]}"#,
            r#"{"list":{"a":1}}"#,
            r#"{"scalar":[1]}"#,
            r#"{"scalar":{}}"#,
            r#"{"few":[1,2,3]}"#,
            r#"{"b":1}"#,
            r#"{"one":{"b":1}}"#,
            "{} x",
            "null",
        ] {
            assert!(from_slice::<Outer>(text.as_bytes()).is_err(), "{text}");
        }
    }

    #[test]
    fn well_typed_json_deserializes_normally() {
        let text = r#"{"one":{"a":1},"list":[{"a":2}],"map":{"x":{"a":3}},"newtype":{"a":4},
            "pair":[5,6],"kind":"one","scalar":7,"any":[[{"b":[]}]],"few":[1,2]}"#;
        let parsed: Outer = from_slice(text.as_bytes()).unwrap();
        assert_eq!(parsed.one, Some(Inner { a: 1 }));
        assert_eq!(parsed.list, [Inner { a: 2 }]);
        assert_eq!(parsed.map["x"], Inner { a: 3 });
        assert_eq!(parsed.newtype, Some(Newtype(Inner { a: 4 })));
        assert_eq!((parsed.pair, parsed.kind), (Some((5, 6)), Some(Kind::One)));
        assert_eq!(parsed.scalar, Some(SettingText("7".to_owned())));
        assert_eq!(parsed.any, Some(serde_json::json!([[{"b": []}]])));
        assert_eq!(parsed.few, [1, 2]);
        assert_eq!(from_slice::<Outer>(b"{\"one\":null}").unwrap(), Outer::default());
    }

    #[test]
    fn raw_json_values_are_preserved_verbatim() {
        let values: Vec<&RawValue> = from_slice(b"[ [1, 2] , {\"a\" : 1}]").unwrap();
        assert_eq!(
            values.iter().map(|raw| raw.get()).collect::<Vec<_>>(),
            ["[1, 2]", "{\"a\" : 1}"]
        );
    }

    #[test]
    fn a_json_error_reports_its_line_and_column() {
        let error = from_slice::<Outer>(b"{\n\"list\":[[1]]}").unwrap_err();
        assert_eq!((error.line(), error.column()), (2, 8), "{error}");
        assert!(error.to_string().contains("sequence, expected an object"), "{error}");
    }
}
