//! Kafka's `RecordBatch` v2, the only record format in Ottla, both on the wire and on disk. See
//! KIP-98 and `DefaultRecordBatch.java`.
//!
//! ```text
//!   RecordBatch ── validated bytes with readable header fields; cheap to clone
//!     ├── header   ── the first 61 bytes: framing, CRC-32C, and the fields that the log sets
//!     ├── Records  ── the decompressed records: `iter` borrows, `RecordBatch::records` owns
//!     │     └── RecordRef, Record ── one record, borrowed or owned
//!     └── Compression ── the codec: bounded decompression in `inflate`, compression in `deflate`,
//!                        Snappy framing in `xerial`
//!   BatchBuilder ── builds a batch from records in a single buffer
//!   checksum ── the checksum of a frame, derived from that of its batch
//!   marker ── the control batches that end a transaction
//!   varint ── the zigzag-encoded integers of a record
//! ```
//!
//! Invariants:
//! - Decoding any input returns records or an error, and never panics.
//! - A length or count in a batch never causes an allocation beyond what the size of the input, or
//!   the decompression limit, justifies.
//! - Keys and values are slices of the batch, or of the single buffer that it was decompressed
//!   into.
//! - A batch always spans the offsets that it was built with. Compaction may remove some or all of
//!   its records, but never changes the span.
//! - The checksum does not cover the base offset and leader epoch, so the log sets them by
//!   rewriting only 16 bytes.

mod build;
mod checksum;
mod compression;
mod deflate;
mod encoded;
mod error;
mod header;
mod inflate;
mod marker;
mod record;
mod record_batch;
mod records;
mod varint;
mod xerial;

pub use build::BatchBuilder;
pub use checksum::append_checksum;
pub use compression::{Compression, UnknownCompression};
pub use encoded::EncodedRecord;
pub use error::BatchError;
pub use header::record_timestamp;
pub use header::{HEADER_BYTES, Sequenced, is_empty, record_count, stamped_prefix, summary};
pub use marker::{Decision, is_control, is_transactional};
pub use record::{DELIVER_AT_HEADER, HeaderRefs, Record, RecordHeader, RecordRef};
pub use record_batch::RecordBatch;
pub use records::{RecordIter, Records};
