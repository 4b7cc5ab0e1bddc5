//! The constraints of each subschema, in one form for all drafts. Annotations, including `format`,
//! are left out.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};

/// The position of a subschema in its [`Graph`]. The default stands for an absent keyword, and
/// accepts anything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct NodeId(usize);

/// The subschemas of a schema and its references.
#[derive(Debug)]
pub(in crate::definition) struct Graph {
    nodes: Vec<Node>,
    pub(super) root: NodeId,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Node {
    /// Whether the subschema says nothing, except through `$ref`.
    pub(super) is_transparent: bool,
    pub(super) types: Types,
    /// The values of `enum` or `const`, by their canonical text.
    pub(super) values: Option<BTreeMap<String, Value>>,
    pub(super) bounds: Vec<Bound>,
    pub(super) multiple_of: Option<f64>,
    pub(super) pattern: Option<String>,
    pub(super) has_default: bool,

    pub(super) properties: BTreeMap<String, NodeId>,
    pub(super) pattern_properties: BTreeMap<String, NodeId>,
    pub(super) additional_properties: NodeId,
    pub(super) unevaluated_properties: NodeId,
    pub(super) property_names: NodeId,
    pub(super) required: BTreeSet<String>,
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
    pub(super) dependent_schemas: BTreeMap<String, NodeId>,

    pub(super) prefix_items: Vec<NodeId>,
    pub(super) additional_items: NodeId,
    pub(super) unevaluated_items: NodeId,
    pub(super) contains: Option<Contains>,
    pub(super) has_unique_items: bool,

    /// The members of `allOf`, and the target of `$ref`.
    pub(super) all_of: Vec<NodeId>,
    pub(super) choices: Vec<Choice>,
    pub(super) not: Option<NodeId>,
    pub(super) condition: Option<Condition>,
}

/// An `anyOf`, or a `oneOf` if it is exclusive.
#[derive(Debug, PartialEq)]
pub(super) struct Choice {
    pub(super) branches: Vec<NodeId>,
    pub(super) is_exclusive: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Condition {
    pub(super) test: NodeId,
    pub(super) then: NodeId,
    pub(super) otherwise: NodeId,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Contains {
    pub(super) schema: NodeId,
    pub(super) min: f64,
    pub(super) max: f64,
}

/// A limit on a number, or on the size of another value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Bound {
    pub(super) keyword: &'static BoundKeyword,
    pub(super) limit: f64,
    pub(super) is_exclusive: bool,
}

#[derive(Debug, PartialEq)]
pub(super) struct BoundKeyword {
    pub(super) name: &'static str,
    pub(super) types: Types,
    pub(super) side: Side,
    /// The rules that a reader breaks by adding the limit, and by tightening it.
    pub(super) added: &'static str,
    pub(super) tightened: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Lower,
    Upper,
}

#[rustfmt::skip]
pub(super) static BOUND_KEYWORDS: [BoundKeyword; 10] = [
    keyword("minimum", Types::NUMBER, Side::Lower, "MINIMUM_ADDED", "MINIMUM_INCREASED"),
    keyword("maximum", Types::NUMBER, Side::Upper, "MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
    keyword("exclusiveMinimum", Types::NUMBER, Side::Lower, "EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"),
    keyword("exclusiveMaximum", Types::NUMBER, Side::Upper, "EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"),
    keyword("minLength", Types::STRING, Side::Lower, "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
    keyword("maxLength", Types::STRING, Side::Upper, "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
    keyword("minItems", Types::ARRAY, Side::Lower, "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
    keyword("maxItems", Types::ARRAY, Side::Upper, "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
    keyword("minProperties", Types::OBJECT, Side::Lower, "MIN_PROPERTIES_ADDED", "MIN_PROPERTIES_INCREASED"),
    keyword("maxProperties", Types::OBJECT, Side::Upper, "MAX_PROPERTIES_ADDED", "MAX_PROPERTIES_DECREASED"),
];

const fn keyword(
    name: &'static str,
    types: Types,
    side: Side,
    added: &'static str,
    tightened: &'static str,
) -> BoundKeyword {
    BoundKeyword { name, types, side, added, tightened }
}

/// A set of JSON types. The default is all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Types(u8);

impl NodeId {
    pub(super) const ANYTHING: Self = Self(0);
    pub(super) const NOTHING: Self = Self(1);
    /// The schema `true`. Unlike an absent keyword, it evaluates the members that it applies to.
    pub(super) const TRUE: Self = Self(2);
}

impl Graph {
    pub(super) fn new() -> Self {
        let nothing = Node { types: Types::NONE, ..Node::default() };
        let anything = || Node { is_transparent: true, ..Node::default() };
        Self { nodes: vec![anything(), nothing, anything()], root: NodeId::ANYTHING }
    }

    pub(super) fn add(&mut self) -> NodeId {
        self.nodes.push(Node::default());
        NodeId(self.nodes.len() - 1)
    }

    pub(super) fn get(&self, NodeId(index): NodeId) -> &Node {
        self.nodes.get(index).expect("ids are created only for entries of the table")
    }

    pub(super) fn get_mut(&mut self, NodeId(index): NodeId) -> &mut Node {
        self.nodes.get_mut(index).expect("ids are created only for entries of the table")
    }
}

impl Node {
    /// Returns the subschemas of `allOf`, `$ref`, `anyOf` and `oneOf`.
    pub(super) fn combined(&self) -> impl Iterator<Item = NodeId> {
        self.all_of.iter().chain(self.choices.iter().flat_map(|choice| &choice.branches)).copied()
    }

    pub(super) fn item(&self, index: usize) -> NodeId {
        self.prefix_items.get(index).copied().unwrap_or(self.additional_items)
    }
}

impl Types {
    pub(super) const NONE: Self = Self(0);
    pub(super) const NULL: Self = Self(1);
    pub(super) const BOOLEAN: Self = Self(2);
    pub(super) const INTEGER: Self = Self(4);
    pub(super) const FRACTION: Self = Self(8);
    pub(super) const NUMBER: Self = Self::INTEGER.or(Self::FRACTION);
    pub(super) const STRING: Self = Self(16);
    pub(super) const ARRAY: Self = Self(32);
    pub(super) const OBJECT: Self = Self(64);
    pub(super) const ALL: Self = Self(127);

    const NAMES: [(&str, Self); 7] = [
        ("null", Self::NULL),
        ("boolean", Self::BOOLEAN),
        ("number", Self::NUMBER),
        ("integer", Self::INTEGER),
        ("string", Self::STRING),
        ("array", Self::ARRAY),
        ("object", Self::OBJECT),
    ];

    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.into_iter().find_map(|(known, types)| (known == name).then_some(types))
    }

    pub(super) fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::NULL,
            Value::Bool(_) => Self::BOOLEAN,
            Value::Number(number) if number.as_f64().is_some_and(|it| it.fract() == 0.0) => {
                Self::INTEGER
            }
            Value::Number(_) => Self::FRACTION,
            Value::String(_) => Self::STRING,
            Value::Array(_) => Self::ARRAY,
            Value::Object(_) => Self::OBJECT,
        }
    }

    pub(super) const fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    pub(super) const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.and(other) != Self::NONE
    }

    /// Returns the members of the set, with all numbers as one.
    pub(super) fn members(self) -> impl Iterator<Item = Self> {
        let kinds =
            Self::NAMES.into_iter().map(|(_, kind)| kind).filter(|kind| *kind != Self::INTEGER);
        kinds.map(move |kind| self.and(kind)).filter(|common| *common != Self::NONE)
    }
}

impl Default for Types {
    fn default() -> Self {
        Self::ALL
    }
}

impl Display for Types {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |member| {
            Self::NAMES
                .iter()
                .find(|(_, known)| *known == member)
                .map_or("number", |(name, _)| *name)
        };
        match *self {
            Self::NONE => formatter.write_str("no value"),
            Self::ALL => formatter.write_str("any type"),
            _ => formatter.write_str(&self.members().map(name).collect::<Vec<_>>().join(" or ")),
        }
    }
}
