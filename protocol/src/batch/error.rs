//! Batch validation errors. Each is a definite rejection caused by the sender's input.

/// The reason why a record batch is invalid. Each error includes the offending value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The input is shorter than a batch header, or than its length field specifies.
    #[error("record batch: {have} bytes where {need} are needed")]
    Short {
        /// The number of bytes required.
        need: usize,
        /// The number of bytes available.
        have: usize,
    },
    /// The input continues after the end of the batch.
    #[error("record batch: {0} bytes after its end; exactly one batch is accepted")]
    Trailing(usize),
    /// The magic byte is not 2.
    #[error("record batch: magic {0}; only magic 2 is supported")]
    Magic(i8),
    /// The checksum does not match.
    #[error("record batch: CRC-32C is {found:#010x}, but the header specifies {expected:#010x}")]
    Crc {
        /// The checksum stored in the header.
        expected: u32,
        /// The checksum computed from the bytes.
        found: u32,
    },
    /// The attributes specify an unknown compression codec.
    #[error("record batch: unknown compression codec {0}")]
    Codec(u8),
    /// The batch is a transactional or control batch, has an invalid count, or cannot be
    /// decompressed.
    #[error("record batch: {0}")]
    Invalid(String),
    /// A record cannot be decoded.
    #[error("record batch: record {record}: {why}")]
    Record {
        /// The zero-based index of the record in the batch.
        record: usize,
        /// A description of the problem.
        why: String,
    },
    /// The decompressed records exceed the size limit.
    #[error("record batch: decompresses to more than {0} bytes")]
    TooLarge(usize),
}
