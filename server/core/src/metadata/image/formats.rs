//! The formats of an image in a checkpoint.
//!
//! Format 7 consists of the serialized fields of [`Image`], and earlier formats are only decoded. A
//! later format is written only if the image has the state that it adds. Replicas compare the
//! hashes of their checkpoints, so this choice can change only with a feature level.

use super::{Image, PersistentMap, PersistentSet, Reservation, StoredHolds, old_formats};
use crate::metadata::apply_limits::REPAIRED_BOUND_MAX;
use crate::metadata::fork::Fork;
use crate::metadata::origin::Origins;
use crate::metadata::queue::Queue;
use crate::metadata::tier_location::TierLocation;
use crate::security::UserName;
use protocol::TopicName;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use storage::codec::{VALUE_BYTES_MAX, decode_within, encode_versioned, version_of};
use storage::planted;
use uuid::Uuid;

pub(super) const FORMAT_MAX: u8 = 12;

/// Image format 8, which adds the deleted users.
#[derive(Serialize, Deserialize)]
struct ImageFormatV8<'a> {
    seventh: Cow<'a, Image>,
    deleted_users: Cow<'a, BTreeMap<UserName, i64>>,
}

impl From<ImageFormatV8<'_>> for Image {
    fn from(ImageFormatV8 { seventh, deleted_users }: ImageFormatV8<'_>) -> Self {
        let mut image = seventh.into_owned();
        Arc::make_mut(&mut image.access).restore_deleted_users(deleted_users.into_owned());
        image
    }
}

/// Image format 9, which adds the origins of copies.
#[derive(Serialize, Deserialize)]
struct ImageFormatV9<'a> {
    eighth: ImageFormatV8<'a>,
    origins: Arc<Origins>,
}

impl From<ImageFormatV9<'_>> for Image {
    fn from(ImageFormatV9 { eighth, origins }: ImageFormatV9<'_>) -> Self {
        Self { origins, ..eighth.into() }
    }
}

/// Image format 10, which adds the queues.
#[derive(Serialize, Deserialize)]
struct ImageFormatV10<'a> {
    ninth: ImageFormatV9<'a>,
    queues: Arc<BTreeMap<String, Arc<Queue>>>,
}

impl From<ImageFormatV10<'_>> for Image {
    fn from(ImageFormatV10 { ninth, queues }: ImageFormatV10<'_>) -> Self {
        Self { queues, ..ninth.into() }
    }
}

/// Image format 11, which adds the record of the tier location.
#[derive(Serialize, Deserialize)]
struct ImageFormatV11<'a> {
    tenth: ImageFormatV10<'a>,
    tier_location: Arc<TierLocation>,
}

impl From<ImageFormatV11<'_>> for Image {
    fn from(ImageFormatV11 { tenth, tier_location }: ImageFormatV11<'_>) -> Self {
        Self { tier_location, ..tenth.into() }
    }
}

/// Image format 12, which adds a list of sections.
#[derive(Serialize, Deserialize)]
struct ImageFormatV12<'a> {
    eleventh: ImageFormatV11<'a>,
    sections: Vec<Section>,
}

/// An optional part of an image. Later state becomes another variant, at the end.
#[derive(Serialize, Deserialize)]
enum Section {
    KeyHomes(PersistentMap<Uuid, u32>),
    DeletedRegistry,
    Forks(Vec<Fork>),
    SingleReplicaTopics(PersistentSet<Uuid>),
    ReservedNames(PersistentMap<TopicName, Reservation>),
    Holds(Arc<StoredHolds>),
}

impl From<ImageFormatV12<'_>> for Image {
    fn from(ImageFormatV12 { eleventh, sections }: ImageFormatV12<'_>) -> Self {
        let mut image = Self::from(eleventh);
        for section in sections {
            match section {
                Section::KeyHomes(key_homes) => image.key_homes = key_homes,
                Section::DeletedRegistry => image.has_deleted_registry = true,
                Section::Forks(forks) => image.forks = forks,
                Section::SingleReplicaTopics(topics) => image.single_replica_topics = topics,
                Section::ReservedNames(names) => image.reserved_names = names,
                Section::Holds(holds) => image.holds = holds,
            }
        }
        image
    }
}

pub(super) fn encode_image(image: &Image) -> Vec<u8> {
    let mut has_origins = !image.origins.is_empty();
    if planted!(OriginNotStored) {
        has_origins = false;
    }
    let deleted_users = image.access.deleted_users();
    let eighth = ImageFormatV8 {
        seventh: Cow::Borrowed(image),
        deleted_users: Cow::Borrowed(deleted_users),
    };
    let ninth = ImageFormatV9 { eighth, origins: Arc::clone(&image.origins) };
    let tenth = ImageFormatV10 { ninth, queues: Arc::clone(&image.queues) };
    let tier_location = Arc::clone(&image.tier_location);
    let mut sections = Vec::new();
    if !image.key_homes.is_empty() {
        sections.push(Section::KeyHomes(image.key_homes.clone()));
    }
    if image.has_deleted_registry {
        sections.push(Section::DeletedRegistry);
    }
    if !image.forks.is_empty() {
        sections.push(Section::Forks(image.forks.clone()));
    }
    if !image.single_replica_topics.is_empty() {
        sections.push(Section::SingleReplicaTopics(image.single_replica_topics.clone()));
    }
    if !image.reserved_names.is_empty() {
        sections.push(Section::ReservedNames(image.reserved_names.clone()));
    }
    if *image.holds != StoredHolds::default() {
        sections.push(Section::Holds(Arc::clone(&image.holds)));
    }
    if !sections.is_empty() {
        let eleventh = ImageFormatV11 { tenth, tier_location };
        encode_versioned(12, &ImageFormatV12 { eleventh, sections })
    } else if *tier_location != TierLocation::default() {
        encode_versioned(11, &ImageFormatV11 { tenth, tier_location })
    } else if !image.queues.is_empty() {
        encode_versioned(10, &tenth)
    } else if has_origins {
        encode_versioned(9, &tenth.ninth)
    } else if !deleted_users.is_empty() {
        encode_versioned(8, &tenth.ninth.eighth)
    } else {
        encode_versioned(7, image)
    }
}

/// Decodes an image without its derived fields.
pub(super) fn decode_image(bytes: &[u8]) -> io::Result<Image> {
    Ok(match version_of(bytes) {
        1 => decode::<old_formats::ImageFormatV1>(bytes)?.into(),
        2 => decode::<old_formats::ImageFormatV2>(bytes)?.into(),
        3 => decode::<old_formats::ImageFormatV3>(bytes)?.into(),
        4 => decode::<old_formats::ImageFormatV4>(bytes)?.into(),
        5 => decode::<old_formats::ImageFormatV5>(bytes)?.into(),
        6 => decode::<old_formats::ImageFormatV6>(bytes)?.into(),
        7 => decode(bytes)?,
        8 => decode::<ImageFormatV8<'_>>(bytes)?.into(),
        9 => decode::<ImageFormatV9<'_>>(bytes)?.into(),
        10 => decode::<ImageFormatV10<'_>>(bytes)?.into(),
        11 => decode::<ImageFormatV11<'_>>(bytes)?.into(),
        12 => decode::<ImageFormatV12<'_>>(bytes)?.into(),
        format => {
            let message = format!(
                "the metadata has format {format}; this version supports formats up to {FORMAT_MAX}"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
    })
}

/// The decoder allocates a declared length before it reads the bytes, up to its limit. Only an
/// input that can reach the default limit therefore gets the higher one.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    // Divide by the widest integer, because the limit counts an integer at its full width, however
    // short its encoding is.
    if bytes.len() <= VALUE_BYTES_MAX / size_of::<u128>() {
        decode_within::<T, VALUE_BYTES_MAX>(bytes)
    } else {
        decode_within::<T, REPAIRED_BOUND_MAX>(bytes)
    }
}
