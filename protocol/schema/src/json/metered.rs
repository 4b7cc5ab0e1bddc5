//! A representation of JSON for the validator that charges the `meter` for every look at a value.

use super::meter;
use jsonschema::JsonType;
use jsonschema::json::{Array, Json, Node, NodeIdentity, Object, SerdeJson, cmp, unique};
use serde_json::{Map, Number, Value, map};
use std::borrow::Cow;
use std::{iter, slice};

/// Names the representation.
#[derive(Debug)]
pub(super) struct MeteredJson;

/// A value, an object or an array.
#[derive(Clone, Copy)]
pub(super) struct Metered<T>(pub(super) T);

impl<T: Copy> Metered<T> {
    fn look(&self) -> T {
        meter::spend(1);
        self.0
    }
}

impl Json for MeteredJson {
    type Node<'a> = Metered<&'a Value>;
    type PreparedKey = String;
    type StringBuffer = ();

    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> String {
        key.to_owned()
    }

    fn with_string_node<T>((): &mut (), text: &str, visit: impl FnOnce(Self::Node<'_>) -> T) -> T {
        visit(Metered(&Value::from(text)))
    }
}

impl<'a> Node<'a, MeteredJson> for Metered<&'a Value> {
    type Object = Metered<&'a Map<String, Value>>;
    type Array = Metered<&'a Vec<Value>>;
    type Number = &'a Number;

    fn as_object(&self) -> Option<Self::Object> {
        self.look().as_object().map(Metered)
    }

    fn as_array(&self) -> Option<Self::Array> {
        self.look().as_array().map(Metered)
    }

    fn as_string(&self) -> Option<Cow<'a, str>> {
        self.look().as_str().inspect(|text| meter::match_string(text)).map(Cow::Borrowed)
    }

    fn as_number(&self) -> Option<&'a Number> {
        self.look().as_number()
    }

    fn as_boolean(&self) -> Option<bool> {
        self.look().as_bool()
    }

    fn is_null(&self) -> bool {
        self.look().is_null()
    }

    fn json_type(&self) -> JsonType {
        Node::<SerdeJson>::json_type(&self.look())
    }

    fn string_length(&self) -> Option<u64> {
        let text = self.look().as_str()?;
        meter::scan(text);
        text.chars().count().try_into().ok()
    }

    fn equals_value(&self, expected: &Value) -> bool {
        look_at_all(expected);
        cmp::equal(self.0, expected)
    }

    fn to_value(&self) -> Cow<'a, Value> {
        // Count an error here, because the validator calls this method when it builds one.
        meter::build_error();
        Cow::Borrowed(self.0)
    }

    fn identity(&self) -> Option<NodeIdentity> {
        Node::<SerdeJson>::identity(&self.look())
    }
}

impl<'a> Object<'a, MeteredJson> for Metered<&'a Map<String, Value>> {
    type Node = Metered<&'a Value>;
    type MemberName = &'a str;
    type MembersIter =
        iter::Map<map::Iter<'a>, fn((&'a String, &'a Value)) -> (&'a str, Self::Node)>;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn get(&self, key: &String) -> Option<Self::Node> {
        meter::scan(key);
        self.0.get(key).map(Metered)
    }

    fn members(&self) -> Self::MembersIter {
        self.0.iter().map(|(name, value)| {
            meter::match_name(name);
            (name.as_str(), Metered(value))
        })
    }
}

impl<'a> Array<'a, MeteredJson> for Metered<&'a Vec<Value>> {
    type Node = Metered<&'a Value>;
    type ElementsIter = iter::Map<slice::Iter<'a, Value>, fn(&'a Value) -> Self::Node>;

    fn len(&self) -> usize {
        self.0.len()
    }

    fn elements(&self) -> Self::ElementsIter {
        self.0.iter().map(|item| {
            meter::spend(1);
            Metered(item)
        })
    }

    fn is_unique(&self) -> bool {
        self.0.iter().for_each(look_at_all);
        unique::is_unique(self.0)
    }
}

/// Pays for comparing or hashing a value with everything in it.
fn look_at_all(value: &Value) {
    meter::scan(value.as_str().unwrap_or_default());
    value.as_array().into_iter().flatten().for_each(look_at_all);
    for (name, member) in value.as_object().into_iter().flatten() {
        meter::scan(name);
        look_at_all(member);
    }
}
