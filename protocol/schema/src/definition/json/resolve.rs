//! Finds the targets of references among the given documents. A URL is only a name here, and is
//! never fetched.

use crate::error::Error;
use crate::limits::NAME_BYTES_MAX;
use reqwest::Url;
use serde_json::Value;
use std::collections::HashMap;
use std::ptr;
use std::rc::Rc;

/// The address of the schema itself, against which the names of its references are resolved.
const ROOT_URL: &str = "schema:///";

/// The surroundings of a subschema.
#[derive(Clone)]
pub(super) struct Scope<'a> {
    document: &'a Value,
    /// The closest enclosing schema with an `$id`, or else the document.
    resource: &'a Value,
    base: Rc<Url>,
}

#[derive(Default)]
pub(super) struct Resolver<'a> {
    /// The documents, by the names of their references.
    names: Vec<(&'a str, Scope<'a>)>,
    resources: HashMap<Rc<Url>, Scope<'a>>,
    /// The subschemas with an anchor, by their resource and that anchor.
    anchors: HashMap<(*const Value, &'a str), &'a Value>,
}

impl Scope<'_> {
    /// Returns whether the document declares draft 7 or earlier, in which `$ref` overrides the
    /// keywords beside it.
    pub(super) fn is_early_draft(&self) -> bool {
        let draft = self.document.get("$schema").and_then(Value::as_str).unwrap_or_default();
        draft.len() <= NAME_BYTES_MAX && draft.contains("/draft-0")
    }
}

impl<'a> Resolver<'a> {
    pub(super) fn add_document(
        &mut self,
        name: &'a str,
        document: &'a Value,
    ) -> Result<Scope<'a>, Error> {
        let root = Url::parse(ROOT_URL).expect("the constant is a URL");
        let base = Rc::new(root.join(name).unwrap_or(root));
        let scope = Scope { document, resource: document, base };
        self.add_resource(&scope)?;
        let scope = self.enter(document, &scope)?;
        self.names.push((name, scope.clone()));
        Ok(scope)
    }

    fn add_resource(&mut self, scope: &Scope<'a>) -> Result<(), Error> {
        if scope.base.as_str().len() > ROOT_URL.len() + NAME_BYTES_MAX {
            return Err(Error::name_too_long());
        }
        self.resources.entry(Rc::clone(&scope.base)).or_insert_with(|| scope.clone());
        Ok(())
    }

    /// Records the identifiers of a subschema, and returns the scope inside it.
    pub(super) fn enter(
        &mut self,
        schema: &'a Value,
        outer: &Scope<'a>,
    ) -> Result<Scope<'a>, Error> {
        let text = |key| schema.get(key).and_then(Value::as_str);
        let (address, fragment) = split(text("$id").or_else(|| text("id")).unwrap_or_default());
        let mut scope = outer.clone();
        if !address.is_empty()
            && let Ok(base) = outer.base.join(address)
        {
            scope = Scope { document: outer.document, resource: schema, base: Rc::new(base) };
            self.add_resource(&scope)?;
        }
        for anchor in
            [Some(fragment), text("$anchor"), text("$dynamicAnchor")].into_iter().flatten()
        {
            self.anchors.entry((ptr::from_ref(scope.resource), anchor)).or_insert(schema);
        }
        Ok(scope)
    }

    pub(super) fn resolve(
        &self,
        reference: &str,
        from: &Scope<'a>,
    ) -> Option<(&'a Value, Scope<'a>)> {
        let (address, fragment) = split(reference);
        let scope = if address.is_empty() { from } else { self.find_resource(address, from)? };
        let target = if fragment.is_empty() || fragment.starts_with('/') {
            let pointer = percent_decode(fragment);
            // Some generators give every subschema an `$id`, and still point from the top of the
            // document.
            scope.resource.pointer(&pointer).or_else(|| scope.document.pointer(&pointer))?
        } else {
            self.anchors.get(&(ptr::from_ref(scope.resource), fragment))?
        };
        Some((target, scope.clone()))
    }

    fn find_resource(&self, address: &str, from: &Scope<'a>) -> Option<&Scope<'a>> {
        let named = |name: &str| {
            self.names.iter().find(|entry| split(entry.0).0 == name).map(|entry| &entry.1)
        };
        named(address).or_else(|| {
            let url = from.base.join(address).ok()?;
            self.resources.get(&url).or_else(|| named(&from.base.make_relative(&url)?))
        })
    }
}

fn split(reference: &str) -> (&str, &str) {
    reference.split_once('#').unwrap_or((reference, ""))
}

fn percent_decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escape = part.split_at_checked(2);
        let escape =
            escape.and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
