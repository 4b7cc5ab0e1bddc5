//! Fuzzes record batch decoding and decompression, and compares the results with two other implementations.

use crate::memory::Bound;
use bytes::Bytes;
use kafka_protocol::records as theirs;
use protocol::batch::{BatchError, Compression, HEADER_BYTES, Record, RecordBatch};
use rskafka::protocol::record as others;
use rskafka::protocol::traits::ReadType;

/// The limit on the decompressed size of a batch in these targets.
const INFLATED_BYTES_MAX: usize = 1 << 20;
/// The memory bound for decoding a batch. In addition to its output, LZ4 needs 12.1 MiB for two blocks and its window.
const BATCH: Bound = Bound { per_byte: 64, besides: 3 * INFLATED_BYTES_MAX + (13 << 20) };
/// The byte offset of the batch length field. The CRC starts at `CRC_AT` and covers the bytes from `CRC_END`.
const LENGTH_AT: usize = 8;
const CRC_AT: usize = 17;
const CRC_END: usize = 21;

/// Fuzzes a record batch. The length and CRC are corrected first, so that the input reaches the code behind these
/// checks.
pub fn batches(input: &[u8]) {
    let mut bytes = input.to_vec();
    seal(&mut bytes);
    let bytes = Bytes::from(bytes);
    let read = BATCH.hold(bytes.len(), || {
        let batch = RecordBatch::check(bytes.clone())?;
        let records = batch.records(INFLATED_BYTES_MAX)?;
        Ok::<_, BatchError>((batch, records))
    });
    match read {
        Ok((batch, records)) => {
            assert_eq!(batch.validate_records(INFLATED_BYTES_MAX), Ok(()));
            compare(&batch, &records);
            // Rebuilding is the slowest step, so it runs only for a deterministic sample of the inputs.
            if bytes[CRC_AT] % 8 == 0 {
                rebuild(&batch, &records);
            }
        }
        Err(error) => assert!(error.to_string().starts_with("record batch: "), "{error}"),
    }
    // Also decode the input as stored batches, which may be compacted or use the log append time.
    if let Ok(stored) = BATCH.hold(bytes.len(), || RecordBatch::split_stored(bytes)) {
        for batch in stored {
            drop(BATCH.hold(batch.bytes().len(), || batch.check_copied(INFLATED_BYTES_MAX)));
        }
    }
}

fn seal(batch: &mut [u8]) {
    let Some(length) =
        batch.len().checked_sub(LENGTH_AT + 4).filter(|_| batch.len() >= HEADER_BYTES)
    else {
        return;
    };
    let length = u32::try_from(length).expect("inputs are small").to_be_bytes();
    batch[LENGTH_AT..][..4].copy_from_slice(&length);
    let crc = crc32c::crc32c(&batch[CRC_END..]).to_be_bytes();
    batch[CRC_AT..][..4].copy_from_slice(&crc);
}

/// Checks that the other implementations decode the same records, if they accept the batch.
fn compare(batch: &RecordBatch, records: &[Record]) {
    // Their decoders allocate for the sizes that a batch declares. Ottla's decoder has already validated these sizes.
    let codec = batch.compression();
    if codec != Compression::Zstd {
        let read = theirs::RecordBatchDecoder::decode(&mut batch.bytes().clone());
        match read {
            Ok(set) => {
                assert_eq!(set.records.len(), records.len(), "{codec}");
                set.records.iter().zip(records).for_each(|(theirs, ours)| same(theirs, ours));
            }
            Err(error) => {
                assert!(is_stricter(records), "{codec}: kafka-protocol failed: {error:#}")
            }
        }
    }
    if codec != Compression::Lz4 {
        let mut bytes = &batch.bytes()[..];
        match others::RecordBatch::read(&mut bytes) {
            Ok(read) => {
                let others::ControlBatchOrRecords::Records(found) = read.records else {
                    panic!("a control batch was accepted");
                };
                assert_eq!(found.len(), records.len(), "{codec}");
                for (other, ours) in found.iter().zip(records) {
                    let time = read.first_timestamp.wrapping_add(other.timestamp_delta);
                    assert_eq!(time, ours.timestamp);
                    assert_eq!(other.key.as_deref(), ours.key.as_deref());
                    assert_eq!(other.value.as_deref(), ours.value.as_deref());
                    let headers = other.headers.iter().map(|it| (&*it.key, Some(&*it.value)));
                    let own = ours.headers.iter().map(|it| (&*it.name, it.value.as_deref()));
                    assert!(headers.eq(own), "{other:?} {ours:?}");
                }
            }
            Err(error) => assert!(is_stricter(records), "{codec}: rskafka failed: {error}"),
        }
    }
}

/// Returns whether the other decoders may reject these records because a header has a non-UTF-8 name or a null value.
fn is_stricter(records: &[Record]) -> bool {
    let mut headers = records.iter().flat_map(|record| &record.headers);
    headers.any(|header| header.value.is_none() || header.name.contains('\u{fffd}'))
}

fn same(theirs: &theirs::Record, ours: &Record) {
    assert_eq!(theirs.timestamp, ours.timestamp);
    assert_eq!((&theirs.key, &theirs.value), (&ours.key, &ours.value));
    // `kafka-protocol` keeps only the last header with a given name.
    for (name, value) in &theirs.headers {
        let last = ours.headers.iter().rfind(|header| *header.name == **name);
        assert_eq!(last.map(|header| &header.value), Some(value), "{name:?}");
    }
}

/// Checks that recompressing, rebuilding and compacting the batch preserve its records.
fn rebuild(batch: &RecordBatch, records: &[Record]) {
    for codec in [Compression::None, Compression::Lz4] {
        let again = batch.clone().recompress(codec, INFLATED_BYTES_MAX);
        let read = again.and_then(|again| again.records(INFLATED_BYTES_MAX));
        assert_eq!(read.as_deref(), Ok(records));
    }
    let built = RecordBatch::build(records, Compression::None);
    assert_eq!(RecordBatch::check(built.bytes().clone()), Ok(built.clone()));
    assert_eq!(built.records(INFLATED_BYTES_MAX).as_deref(), Ok(records));
    let is_kept = |offset: i64| offset & 1 == 1;
    let base = batch.base_offset();
    let left = batch.retain(INFLATED_BYTES_MAX, |record| is_kept(record.offset.wrapping_sub(base)));
    if let Some(left) = left.expect("the records were already decoded") {
        assert_eq!(left.next_offset(), batch.next_offset());
        let odd: Vec<_> = records.iter().skip(1).step_by(2).cloned().collect();
        assert_eq!(left.records(INFLATED_BYTES_MAX), Ok(odd));
    }
}

/// Fuzzes decompression, which must respect the size limit and the memory bound. The first byte selects the codec and
/// the limit, and the rest is the compressed block.
pub fn codecs(input: &[u8]) {
    let Some((number, block)) = input.split_first() else { return };
    let codec = Compression::ALL[1 + usize::from(*number) % 4];
    let one = RecordBatch::build(&[Record::default()], codec);
    let mut bytes = [&one.bytes()[..HEADER_BYTES], block].concat();
    seal(&mut bytes);
    let batch = RecordBatch::check(bytes.into()).expect("check does not decode the records");
    let limit = if number & 4 == 0 { 1000 } else { INFLATED_BYTES_MAX };
    match BATCH.hold(block.len(), || batch.recompress(Compression::None, limit)) {
        Ok(plain) => assert!(plain.bytes().len() <= HEADER_BYTES + limit),
        Err(error) => assert!(error.to_string().starts_with("record batch: "), "{error}"),
    }
}
