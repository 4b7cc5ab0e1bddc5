//! The checksum of a manifest.
//!
//! It is the first field, alone on the second line, and covers every byte after that line. So it
//! does not depend on the fields that a reader knows, and releases that ignore it can still read
//! the manifest.

use data_encoding::HEXLOWER;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// The first line of a manifest.
const OPENING: &[u8] = b"{\n";
/// The number of lines that the checksum does not cover.
const HEADER_LINES: usize = 2;
/// The start of a manifest with a checksum.
const CHECKSUM_START: &str = "{\n  \"sha256\": \"";
/// The fields that a manifest without a checksum may have. Any other one may be a damaged checksum,
/// which must not turn the check off. New fields do not belong here.
const UNCHECKED_FIELDS: [&str; 14] = [
    "version",
    "cluster_id",
    "begun",
    "is_complete",
    "moment_ms",
    "selection",
    "without_tiered_records",
    "omitted",
    "cluster",
    "replaced_offsets",
    "caveats",
    "credentials",
    "queue_progress",
    "topics",
];

/// The reason why a manifest is not the one that was written.
#[derive(Debug, thiserror::Error)]
pub(super) enum Damage {
    #[error("its content does not match its checksum")]
    Mismatch,
    #[error("it does not start with a checksum, and has the unexpected field {0:?}")]
    UnexpectedField(String),
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
}

/// Adds the checksum to a pretty-printed JSON object that has at least one field.
pub(super) fn add(json: &[u8]) -> Vec<u8> {
    let body = json.strip_prefix(OPENING).expect("the object is pretty-printed and not empty");
    [header(body).as_bytes(), body].concat()
}

/// Fails unless a manifest matches its checksum, or is from a release that wrote none.
pub(super) fn check(manifest: &[u8]) -> Result<(), Damage> {
    if manifest.starts_with(CHECKSUM_START.as_bytes()) {
        let body = manifest.splitn(HEADER_LINES + 1, |byte| *byte == b'\n').nth(HEADER_LINES);
        let is_intact =
            body.is_some_and(|body| manifest.strip_prefix(header(body).as_bytes()) == Some(body));
        return if is_intact { Ok(()) } else { Err(Damage::Mismatch) };
    }
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(manifest)?;
    let unexpected = fields.into_keys().find(|name| !UNCHECKED_FIELDS.contains(&name.as_str()));
    unexpected.map_or(Ok(()), |name| Err(Damage::UnexpectedField(name)))
}

fn header(body: &[u8]) -> String {
    format!("{CHECKSUM_START}{}\",\n", HEXLOWER.encode(&Sha256::digest(body)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNCHECKED: &[u8] = b"{\n  \"version\": 2,\n  \"topics\": {\n    \"next\": 17\n  }\n}";

    #[test]
    fn every_changed_or_missing_byte_is_damage() {
        let manifest = add(UNCHECKED);
        check(&manifest).unwrap();
        for (position, original) in manifest.iter().enumerate() {
            let mut changed = manifest.clone();
            for byte in (0..=u8::MAX).filter(|byte| byte != original) {
                changed[position] = byte;
                assert!(check(&changed).is_err(), "byte {position} is {byte}");
            }
            changed.remove(position);
            assert!(check(&changed).is_err(), "byte {position} is missing");
            assert!(check(&manifest[..position]).is_err(), "it ends at byte {position}");
        }
    }

    #[test]
    fn the_checksum_is_an_optional_json_field() {
        check(UNCHECKED).unwrap();
        let mut parsed: serde_json::Value = serde_json::from_slice(&add(UNCHECKED)).unwrap();
        parsed.as_object_mut().unwrap().remove("sha256").unwrap();
        assert_eq!(parsed, serde_json::from_slice::<serde_json::Value>(UNCHECKED).unwrap());
    }
}
