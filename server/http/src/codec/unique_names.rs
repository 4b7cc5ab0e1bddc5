//! Finds a name that a JSON object has twice. A map would keep its last value, and ignore the
//! other.

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use std::collections::BTreeSet;
use std::fmt;

/// Fails if an object at any depth of a document repeats a name.
pub(crate) fn check(text: &[u8]) -> serde_json::Result<()> {
    serde_json::from_slice(text).map(|UniqueNames| ())
}

/// Any JSON value whose objects repeat no name.
struct UniqueNames;

impl<'de> Deserialize<'de> for UniqueNames {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

macro_rules! accept {
    ($($method:ident($($kind:ty)?);)*) => {
        $(fn $method<E: Error>(self $(, _: $kind)?) -> Result<Self, E> {
            Ok(self)
        })*
    };
}

impl<'de> Visitor<'de> for UniqueNames {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON")
    }

    accept! {
        visit_unit(); visit_bool(bool); visit_i64(i64); visit_u64(u64); visit_f64(f64);
        visit_str(&str);
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self, A::Error> {
        while elements.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self, A::Error> {
        let mut names = BTreeSet::new();
        while let Some((name, Self)) = entries.next_entry::<String, Self>()? {
            if let Some(name) = names.replace(name) {
                return Err(A::Error::custom(format!("{name:?} is specified twice")));
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_that_repeats_within_one_object_is_refused() {
        for (text, is_accepted) in [
            (r#"{"a": {"a": 1.5}, "b": [{"a": null}, {"a": "a"}, true, -1]}"#, true),
            (r#"{"a": 1, "a": 1}"#, false),
            (r#"[{"config": {"a": 1, "\u0061": 2}}]"#, false),
        ] {
            assert_eq!(check(text.as_bytes()).is_ok(), is_accepted, "{text}");
        }
    }
}
