//! The validation and the compatibility of JSON Schemas, from draft 4 to draft 2020-12.
//!
//! ```text
//!   graph        the constraints of each subschema, in one form for all drafts
//!   parse        builds the graph
//!   resolve      finds the targets of references
//!   writer       everything that is known about a written value
//!   compare      the search, and the keywords that combine schemas
//!   values       the rules for types, enums, numbers, strings and sizes
//!   objects      the rules for properties
//!   arrays       the rules for items
//!   unevaluated  the rules for the properties and items that no other keyword covers
//!   patterns     regular expressions
//! ```

mod arrays;
mod compare;
mod graph;
mod objects;
mod parse;
mod patterns;
mod resolve;
mod unevaluated;
mod values;
mod writer;

pub(super) use compare::compare;
pub(super) use graph::Graph;
pub(super) use parse::parse;
