//! Finds the version of a subject that has the schema of a request.
//!
//! A producer must get the id that it got from Confluent's registry. Several versions may qualify,
//! so the closest match wins: first by its metadata and rules, then by its text, and then the
//! latest.

use super::catalog::{Catalog, Deleted, Version};
use super::compatibility::{Candidate, Tolerance};
use super::content::{Content, SchemaType, StoredSchema};
use super::error::RegistryError;
use super::extras::Extra;
use super::limits::COMPARED_BYTES_MAX;
use super::parsed::Resolved;
use schema::Format;
use std::collections::BTreeSet;

impl Catalog {
    /// Returns the version of a subject that has a schema, or that describes the same data. This
    /// call blocks.
    pub fn look_up(
        &self,
        subject: &str,
        content: &Content,
        deleted: Deleted,
    ) -> Result<Option<&Version>, RegistryError> {
        let versions: Vec<&Version> = self.versions(subject, deleted).collect();
        self.find(subject, content, &versions, Tolerance::Lookup).map(Result::ok)
    }

    /// Returns the match among `versions`, or else the parsed schema. A text that is stored already
    /// matches even if only another registry can parse it.
    pub(super) fn find<'a>(
        &'a self,
        subject: &str,
        content: &Content,
        versions: &[&'a Version],
        tolerance: Tolerance,
    ) -> Result<Result<&'a Version, Candidate<'a>>, RegistryError> {
        let groups = self.by_extras(subject, content, versions, tolerance);
        let verbatim = |group: &Vec<&'a Version>| {
            group.iter().copied().find(|it| has_text(&it.schema.content, content))
        };
        if let Some(version) = groups.first().and_then(verbatim) {
            return Ok(Ok(version));
        }
        let candidate = match Candidate::parse(self, content.clone()) {
            Ok(candidate) => candidate,
            Err(error) => return groups.iter().find_map(verbatim).map(Ok).ok_or(error),
        };
        let mut parsed_bytes = 0;
        let found = groups.iter().find_map(|group| {
            verbatim(group).or_else(|| candidate.closest(group, tolerance, &mut parsed_bytes))
        });
        Ok(found.ok_or(candidate))
    }

    /// Groups the versions, latest first, whose metadata and rules are those of the request, those
    /// that it would inherit, or any where it has none.
    pub(super) fn by_extras<'a>(
        &self,
        subject: &str,
        request: &Content,
        versions: &[&'a Version],
        tolerance: Tolerance,
    ) -> Vec<Vec<&'a Version>> {
        let extras = |content: &Content| {
            [&content.metadata, &content.rule_set].map(|extra| Extra::of(extra.as_ref()))
        };
        let latest = self.versions(subject, Deleted::Exclude).next_back();
        let mut inheriting = Content { text: String::new(), ..request.clone() };
        inheriting.inherit(latest.map(|it| &it.schema.content));
        let (own, inherited) = (extras(request), extras(&inheriting));
        let [own_metadata, own_rules] = &own;
        let is_lookup = tolerance == Tolerance::Lookup;
        let any_metadata = request.metadata.is_none() || (is_lookup && own_metadata.is_empty());
        let any_rules = request.rule_set.is_none() || (is_lookup && own_rules.is_empty());
        let named = request.named_version();
        let mut groups = [Vec::new(), Vec::new(), Vec::new()];
        let [equal, inheritable, others] = &mut groups;
        for version in versions.iter().rev().filter(|it| named.is_none_or(|n| n == it.number)) {
            let stored = extras(&version.schema.content);
            let [metadata, rules] = &stored;
            if stored == own {
                equal.push(*version);
            } else if stored == inherited {
                inheritable.push(*version);
            } else if (any_metadata || metadata == own_metadata)
                && (any_rules || rules == own_rules || (is_lookup && rules.is_empty()))
            {
                others.push(*version);
            }
        }
        groups.into_iter().filter(|group| !group.is_empty()).collect()
    }

    /// Returns an Avro schema with its references inline. This call blocks.
    pub fn inlined(&self, content: &Content) -> Result<String, RegistryError> {
        schema::inline_avro_references(&content.text, &self.dependencies(content)?)
            .map_err(RegistryError::invalid_schema)
    }
}

fn has_text(stored: &Content, request: &Content) -> bool {
    (stored.schema_type, &stored.references, &stored.text)
        == (request.schema_type, &request.references, &request.text)
}

impl<'a> Candidate<'a> {
    /// Returns the first of the versions whose text is closest.
    pub(super) fn closest(
        &self,
        versions: &[&'a Version],
        tolerance: Tolerance,
        parsed_bytes: &mut usize,
    ) -> Option<&'a Version> {
        let own = &self.content;
        let first = |test: &mut dyn FnMut(&StoredSchema) -> bool| {
            let mut of_type =
                versions.iter().filter(|it| it.schema.content.schema_type == own.schema_type);
            of_type.find(|version| test(&version.schema)).copied()
        };
        let fingerprint = own.fingerprint();
        first(&mut |stored| has_text(&stored.content, own))
            .or_else(|| {
                first(&mut |stored| {
                    stored.fingerprint == fingerprint && stored.content.references == own.references
                })
            })
            .or_else(|| {
                let inlined =
                    self.inlined_fingerprint(own, &mut 0).filter(|_| own.references.is_empty())?;
                first(&mut |stored| {
                    !stored.content.references.is_empty()
                        && self.inlined_fingerprint(&stored.content, parsed_bytes) == Some(inlined)
                })
            })
            .or_else(|| {
                // Confluent's registry prints a descriptor in its own way.
                let is_reprinted = |it: &StoredSchema| self.is_descriptor && it.is_foreign;
                let normalized = self.definition.normalized_fingerprint();
                first(&mut |stored| {
                    (tolerance >= Tolerance::Normalized || is_reprinted(stored))
                        && self.resolve_alike(stored, parsed_bytes).is_some_and(|definition| {
                            definition.normalized_fingerprint() == Some(normalized)
                        })
                })
            })
            .or_else(|| {
                if !self.is_descriptor || !versions.iter().any(|it| it.schema.is_foreign) {
                    return None;
                }
                let plain = self.definition.fingerprint_without_custom_options()?;
                first(&mut |schema| {
                    let stored = schema
                        .is_foreign
                        .then(|| self.resolve_alike(schema, parsed_bytes))
                        .flatten();
                    stored.and_then(|it| it.definition().ok()?.fingerprint_without_custom_options())
                        == Some(plain)
                })
            })
    }

    /// Resolves a stored schema that has the same references.
    fn resolve_alike<'s>(
        &self,
        stored: &'s StoredSchema,
        parsed_bytes: &mut usize,
    ) -> Option<Resolved<'s>> {
        let [own, other] = [&self.content, &stored.content]
            .map(|content| BTreeSet::from_iter(&content.references));
        let is_comparable = own == other && *parsed_bytes <= COMPARED_BYTES_MAX;
        is_comparable.then(|| Resolved::new(self.catalog, stored, parsed_bytes).ok())?
    }

    /// Java's Avro serializer sends a schema with the types of its references inline.
    fn inlined_fingerprint(&self, content: &Content, parsed_bytes: &mut usize) -> Option<[u8; 32]> {
        if content.schema_type != SchemaType::Avro || *parsed_bytes > COMPARED_BYTES_MAX {
            return None;
        }
        let dependencies = self.catalog.dependencies(content).ok()?;
        *parsed_bytes +=
            content.text.len() + dependencies.iter().map(|it| it.text.len()).sum::<usize>();
        let inlined = schema::inline_avro_references(&content.text, &dependencies).ok()?;
        Some(schema::fingerprint(Format::Avro, &inlined))
    }
}
