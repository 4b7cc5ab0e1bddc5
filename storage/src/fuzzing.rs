//! Entry points for the fuzzer (`fuzz`): an engine without threads, and decoders for rows whose
//! types are private.

use crate::disk::Disk;
use crate::engine::segment::{HelperThreadMode, SegmentEngine};
use crate::log::SegmentRow;
use crate::{Marker, Position, codec};
use serde::{Serialize, de::DeserializeOwned};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// A function that decodes bytes and re-encodes the resulting value.
pub type Reread = fn(&[u8]) -> io::Result<Vec<u8>>;

/// Each type of row that a log keeps in the state store, with its round-trip function.
pub const ROWS: &[(&str, Reread)] = &[
    ("segment", value::<SegmentRow>),
    ("purge marker", value::<Marker>),
    ("committed position", value::<Position>),
    ("durable mark", value::<u64>),
];

fn value<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> io::Result<Vec<u8>> {
    Ok(codec::encode(&codec::decode::<T>(bytes)?))
}

/// Opens a segment engine that does all its work on the calling thread.
pub fn engine(disk: Arc<dyn Disk>, dir: &Path, segment_bytes: u64) -> io::Result<SegmentEngine> {
    SegmentEngine::open_with(
        disk,
        dir,
        segment_bytes,
        HelperThreadMode::None,
        crate::StoreMemory::MAX,
        crate::finding::Restart::default(),
        |_| Ok(None),
    )
    .map(|(engine, _)| engine)
}
