//! Fuzzes record batch decoding and decompression, and compares the results with two other
//! implementations.

use crate::memory::MemoryBound;
use bytes::Bytes;
use kafka_protocol::records as kafka_records;
use protocol::batch::{BatchError, Compression, HEADER_BYTES, Record, RecordBatch};
use rskafka::protocol::record as rskafka_records;
use rskafka::protocol::traits::ReadType;

/// The limit on the decompressed size of a batch in these targets.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 20;
/// The memory bound for decoding a batch. In addition to its output, LZ4 needs 12.1 MiB for two
/// blocks and its window.
const BATCH_BOUND: MemoryBound =
    MemoryBound { per_byte: 64, fixed: 3 * DECOMPRESSED_BYTES_MAX + (13 << 20) };
/// The byte offset of the batch length field. The CRC starts at `CRC_OFFSET` and covers the bytes
/// from `CRC_END`.
const LENGTH_OFFSET: usize = 8;
const CRC_OFFSET: usize = 17;
const CRC_END: usize = 21;

/// Fuzzes a record batch. The length and CRC are corrected first, so that the input reaches the
/// code behind these checks.
pub fn batches(input: &[u8]) {
    let mut bytes = input.to_vec();
    fix_length_and_crc(&mut bytes);
    let bytes = Bytes::from(bytes);
    let result = BATCH_BOUND.enforce(bytes.len(), || {
        let batch = RecordBatch::check(bytes.clone())?;
        let records = batch.records(DECOMPRESSED_BYTES_MAX)?;
        Ok::<_, BatchError>((batch, records))
    });
    match result {
        Ok((batch, records)) => {
            assert_eq!(batch.validate_records(DECOMPRESSED_BYTES_MAX), Ok(()));
            compare_with_references(&batch, &records);
            // Rebuilding is the slowest step, so it runs only for a deterministic sample of the
            // inputs.
            if bytes[CRC_OFFSET] % 8 == 0 {
                check_rebuild(&batch, &records);
            }
        }
        Err(error) => assert!(error.to_string().starts_with("record batch: "), "{error}"),
    }
    // Also decode the input as stored batches, which may be compacted or use the log append time.
    if let Ok(stored) = BATCH_BOUND.enforce(bytes.len(), || RecordBatch::split_stored(bytes)) {
        for batch in stored {
            drop(
                BATCH_BOUND
                    .enforce(batch.bytes().len(), || batch.check_copied(DECOMPRESSED_BYTES_MAX)),
            );
        }
    }
}

fn fix_length_and_crc(batch: &mut [u8]) {
    let Some(length) =
        batch.len().checked_sub(LENGTH_OFFSET + 4).filter(|_| batch.len() >= HEADER_BYTES)
    else {
        return;
    };
    let length = u32::try_from(length).expect("inputs are small").to_be_bytes();
    batch[LENGTH_OFFSET..][..4].copy_from_slice(&length);
    let crc = crc32c::crc32c(&batch[CRC_END..]).to_be_bytes();
    batch[CRC_OFFSET..][..4].copy_from_slice(&crc);
}

/// Checks that the other implementations decode the same records, if they accept the batch.
fn compare_with_references(batch: &RecordBatch, records: &[Record]) {
    // The other decoders allocate for the sizes that a batch declares, which Ottla's decoder has
    // already validated.
    let codec = batch.compression();
    if codec != Compression::Zstd {
        let decoded = kafka_records::RecordBatchDecoder::decode(&mut batch.bytes().clone());
        match decoded {
            Ok(set) => {
                assert_eq!(set.records.len(), records.len(), "{codec}");
                set.records
                    .iter()
                    .zip(records)
                    .for_each(|(expected, actual)| assert_same_record(expected, actual));
            }
            Err(error) => {
                assert!(
                    has_unsupported_header(records),
                    "{codec}: kafka-protocol failed: {error:#}"
                )
            }
        }
    }
    if codec != Compression::Lz4 {
        let mut bytes = &batch.bytes()[..];
        match rskafka_records::RecordBatch::read(&mut bytes) {
            Ok(decoded) => {
                let rskafka_records::ControlBatchOrRecords::Records(reference_records) =
                    decoded.records
                else {
                    panic!("a control batch was accepted");
                };
                assert_eq!(reference_records.len(), records.len(), "{codec}");
                for (expected, actual) in reference_records.iter().zip(records) {
                    let timestamp = decoded.first_timestamp.wrapping_add(expected.timestamp_delta);
                    assert_eq!(timestamp, actual.timestamp);
                    assert_eq!(expected.key.as_deref(), actual.key.as_deref());
                    assert_eq!(expected.value.as_deref(), actual.value.as_deref());
                    let headers = expected.headers.iter().map(|it| (&*it.key, Some(&*it.value)));
                    let actual_headers =
                        actual.headers.iter().map(|it| (&*it.name, it.value.as_deref()));
                    assert!(headers.eq(actual_headers), "{expected:?} {actual:?}");
                }
            }
            Err(error) => {
                assert!(has_unsupported_header(records), "{codec}: rskafka failed: {error}")
            }
        }
    }
}

/// Returns whether the other decoders may reject these records because a header has a non-UTF-8
/// name or a null value.
fn has_unsupported_header(records: &[Record]) -> bool {
    let mut headers = records.iter().flat_map(|record| &record.headers);
    headers.any(|header| header.value.is_none() || header.name.contains('\u{fffd}'))
}

fn assert_same_record(expected: &kafka_records::Record, actual: &Record) {
    assert_eq!(expected.timestamp, actual.timestamp);
    assert_eq!((&expected.key, &expected.value), (&actual.key, &actual.value));
    // `kafka-protocol` keeps only the last header with a given name.
    for (name, value) in &expected.headers {
        let last = actual.headers.iter().rfind(|header| *header.name == **name);
        assert_eq!(last.map(|header| &header.value), Some(value), "{name:?}");
    }
}

/// Checks that recompressing, rebuilding and compacting the batch preserve its records.
fn check_rebuild(batch: &RecordBatch, records: &[Record]) {
    for codec in [Compression::None, Compression::Lz4] {
        let recompressed = batch.clone().recompress(codec, DECOMPRESSED_BYTES_MAX);
        let decoded =
            recompressed.and_then(|recompressed| recompressed.records(DECOMPRESSED_BYTES_MAX));
        assert_eq!(decoded.as_deref(), Ok(records));
    }
    let rebuilt = RecordBatch::build(records, Compression::None);
    assert_eq!(RecordBatch::check(rebuilt.bytes().clone()), Ok(rebuilt.clone()));
    assert_eq!(rebuilt.records(DECOMPRESSED_BYTES_MAX).as_deref(), Ok(records));
    let is_retained = |offset: i64| offset & 1 == 1;
    let base_offset = batch.base_offset();
    let compacted = batch.retain(DECOMPRESSED_BYTES_MAX, |record| {
        is_retained(record.offset.wrapping_sub(base_offset))
    });
    if let Some(compacted) = compacted.expect("the records were already decoded") {
        assert_eq!(compacted.next_offset(), batch.next_offset());
        let odd_records: Vec<_> = records.iter().skip(1).step_by(2).cloned().collect();
        assert_eq!(compacted.records(DECOMPRESSED_BYTES_MAX), Ok(odd_records));
    }
}

/// Fuzzes decompression, which must respect the size limit and the memory bound. The first byte
/// selects the codec and the limit, and the rest is the compressed block.
pub fn codecs(input: &[u8]) {
    let Some((selector, block)) = input.split_first() else { return };
    let codec = Compression::ALL[1 + usize::from(*selector) % 4];
    let template = RecordBatch::build(&[Record::default()], codec);
    let mut bytes = [&template.bytes()[..HEADER_BYTES], block].concat();
    fix_length_and_crc(&mut bytes);
    let batch = RecordBatch::check(bytes.into()).expect("check does not decode the records");
    let limit = if selector & 4 == 0 { 1000 } else { DECOMPRESSED_BYTES_MAX };
    match BATCH_BOUND.enforce(block.len(), || batch.recompress(Compression::None, limit)) {
        Ok(decompressed) => assert!(decompressed.bytes().len() <= HEADER_BYTES + limit),
        Err(error) => assert!(error.to_string().starts_with("record batch: "), "{error}"),
    }
}
