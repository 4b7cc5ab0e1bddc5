//! The manifests by which the location describes itself, so that its records can be restored
//! without the cluster.
//!
//! A manifest has the object list of one partition and the definition of its topic. It is never
//! overwritten: the leader writes a new one, whose name sorts later, and then deletes the old one.
//! An object is deleted only after a manifest without it was written.
//!
//! A recovery or a snapshot can take a partition back to an earlier state. Its leader then keeps
//! the newest manifest as an *abandoned history*, whose objects no sweep deletes.

use super::state::{Tier, TierExtension};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::{fmt, io};
use uuid::Uuid;

/// The object in the directory of a cluster by which its brokers recognize the location.
pub const MARKER_FILE: &str = "marker";
/// The object in the directory of a topic which says that the topic was deleted.
pub const DELETED_FILE: &str = "deleted";
/// The directory of a topic that has a directory of manifests for each partition.
pub const MANIFESTS_DIR: &str = "manifests";
const FORMAT: u8 = 1;

/// What the location needs to know about a partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub topic: TopicDefinition,
    /// The id of the topic of the built-in registry, whose schemas the records may need.
    pub registry: Option<Uuid>,
    pub log_start: u64,
    /// Below this offset, the commit markers of transactions may be missing.
    pub unmarked_below: u64,
    /// When it was written, in milliseconds since the Unix epoch.
    pub written_ms: i64,
    pub tier: Arc<Tier>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDefinition {
    pub name: String,
    pub partitions: u32,
    pub replication_factor: u32,
    /// The settings that differ from the default.
    pub config: BTreeMap<String, String>,
}

/// The name of a manifest. The greatest one is current.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ManifestName {
    pub revision: u64,
    /// Counts the manifests, because trims and settings do not change the revision.
    pub serial: u64,
    /// The term of the leader that wrote it.
    pub term: u64,
}

/// The files in the manifest directory of a partition.
#[derive(Debug, Default)]
pub struct ManifestListing {
    /// The manifests, oldest first.
    pub names: Vec<ManifestName>,
    /// The revisions that only an abandoned history has used, newest first.
    pub abandoned: Vec<RangeInclusive<u64>>,
}

/// Returns the directory of a partition's manifests.
pub fn manifest_directory(cluster: Uuid, topic: Uuid, partition: u32) -> String {
    format!("{cluster}/{topic}/{MANIFESTS_DIR}/{partition}")
}

/// Returns the file name of the manifest of an abandoned history.
pub fn abandoned_file(revisions: &RangeInclusive<u64>) -> String {
    format!("{}.{}.abandoned", revisions.start(), revisions.end())
}

impl Manifest {
    pub fn encode(&self) -> Bytes {
        encode_checked(&(self, self.tier.extension()))
    }

    pub fn decode(bytes: &[u8]) -> io::Result<Self> {
        let (mut manifest, extension): (Self, TierExtension) = decode_checked(bytes)?;
        Arc::make_mut(&mut manifest.tier).set_extension(extension);
        Ok(manifest)
    }

    /// Returns whether a restore from either manifest has the same result.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let (a, b) = (&self.tier, &other.tier);
        (&self.topic, self.registry, self.log_start, self.unmarked_below)
            == (&other.topic, other.registry, other.log_start, other.unmarked_below)
            && (a.revision == b.revision
                || (a.is_active, a.uploads_below, a.start, &a.objects, &a.discarded)
                    == (b.is_active, b.uploads_below, b.start, &b.objects, &b.discarded))
    }
}

impl Tier {
    /// Returns the revisions in which `stored`, the list in the location, has uploaded objects that
    /// this list never had.
    ///
    /// A leader compares the two before its first upload. So if they have diverged, this list has
    /// had no upload since then.
    pub fn abandoned_by(&self, stored: &Self) -> Option<RangeInclusive<u64>> {
        let listed_below = |tier: &Self| tier.objects.iter().map(|it| it.name.revision + 1).max();
        let known_below = self.uploads_below.max(listed_below(self).unwrap_or(0));
        (listed_below(stored)? > known_below).then_some(known_below..=stored.revision)
    }
}

impl ManifestListing {
    /// Sorts paths by their kind, and ignores those that Ottla has not written.
    pub fn of<'a>(paths: impl IntoIterator<Item = &'a str>) -> Self {
        let mut listing = Self::default();
        for file in paths.into_iter().filter_map(|path| path.rsplit('/').next()) {
            let numbers: Vec<u64> = file.split('.').map_while(|part| part.parse().ok()).collect();
            if let [revision, serial, term] = *numbers {
                let name = ManifestName { revision, serial, term };
                listing.names.extend((name.to_string() == file).then_some(name));
            } else if let [first, last] = *numbers {
                listing
                    .abandoned
                    .extend(Some(first..=last).filter(|range| abandoned_file(range) == file));
            }
        }
        listing.names.sort_unstable();
        listing.abandoned.sort_unstable_by_key(|it| std::cmp::Reverse(*it.end()));
        listing
    }
}

impl fmt::Display for ManifestName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}.manifest", self.revision, self.serial, self.term)
    }
}

/// Encodes an object that nothing else has a checksum for, and appends one.
pub fn encode_checked(value: &impl Serialize) -> Bytes {
    let mut bytes = storage::codec::encode_versioned(FORMAT, value);
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    bytes.into()
}

pub fn decode_checked<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let intact =
        bytes.split_last_chunk().filter(|(body, crc)| crc32c::crc32c(body).to_be_bytes() == **crc);
    let Some((body, _)) = intact else {
        let message = "it is cut short or has a wrong checksum";
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    };
    match storage::codec::version_of(body) {
        FORMAT => storage::codec::decode(body),
        format => {
            let message = format!("it has format {format}, and this version supports {FORMAT}");
            Err(io::Error::new(io::ErrorKind::Unsupported, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::TierChange;
    use super::super::state::tests::{change, next_object, tier_with};
    use super::*;

    fn tracked() -> Tier {
        let mut tier = tier_with([10, 20]);
        assert!(change(&mut tier, TierChange::Skip { to: 0 }));
        tier
    }

    #[test]
    fn a_manifest_keeps_its_pages_and_its_encoding() {
        let mut tier = tracked();
        let (_, page) = tier.build_page(&tier.objects, 1);
        assert!(change(&mut tier, page));
        let config = BTreeMap::from([("k".into(), "v".into())]);
        let topic =
            TopicDefinition { name: "t".into(), partitions: 2, replication_factor: 3, config };
        let tier = Arc::new(tier);
        let manifest = Manifest {
            topic,
            registry: None,
            log_start: 4,
            unmarked_below: 5,
            written_ms: 6,
            tier,
        };
        let mut bytes = manifest.encode().to_vec();
        let golden = b"\x02\x01\x01t\x02\x03\x01\x01k\x01v\x00\x04\x05\x0c\x05\x01d\x01\x00\x00\x14\x01\x00\x14\x04\x01\xfc3@@\xaf\xc8\x00\x00\x00\x00\x01\x00\x00\x02\n\x00\x14\n\x05\x01\x00\x02\x1a\x16\xe6s\xe3";
        assert_eq!(bytes.escape_ascii().to_string(), golden.escape_ascii().to_string());
        assert_eq!(Manifest::decode(&bytes).unwrap(), manifest);
        bytes[3] ^= 1;
        assert_eq!(Manifest::decode(&bytes).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn only_uploads_that_a_list_never_had_are_an_abandoned_history() {
        let mut own = tracked();
        let mut stored = own.clone();
        assert!(change(&mut stored, TierChange::Evict { below: 20 }));
        assert_eq!(own.abandoned_by(&stored), None);
        // Retention continues without the location, and may pass everything that is stored.
        for below in [30, 40, 50] {
            assert!(change(&mut own, TierChange::Forget { below }));
        }
        assert_eq!(own.abandoned_by(&stored), None);
        let object = next_object(&stored, 25);
        assert!(change(&mut stored, TierChange::Add { object, epochs: Vec::new() }));
        assert_eq!(own.abandoned_by(&stored), Some(4..=6));
    }

    #[test]
    fn a_listing_is_sorted_by_number() {
        let files = ["d/10.1.1.manifest", "d/9.7.2.manifest", "d/3.8.abandoned", "d/11.1.1.saved"];
        let listing = ManifestListing::of(files);
        let revisions: Vec<u64> = listing.names.iter().map(|it| it.revision).collect();
        assert_eq!(revisions, [9, 10]);
        assert_eq!(listing.abandoned, [RangeInclusive::new(3, 8)]);
    }
}
