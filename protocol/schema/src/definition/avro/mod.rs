//! The identity and the compatibility of Avro schemas.

mod compare;
mod graph;
mod identity;

pub(super) use compare::compare;
pub(super) use graph::Graph;
pub(super) use identity::canonical_text;
