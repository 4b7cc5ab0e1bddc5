//! Tests batches from which compaction has removed records. The remaining records must decode
//! unchanged, both here and with the kafka-protocol crate, and the batch must span the same
//! offsets.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    missing_docs,
    reason = "a test fails by panicking"
)]

use bytes::{Bytes, BytesMut};
use kafka_protocol::records::RecordBatchDecoder;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use protocol::batch::{
    self, BatchBuilder, BatchError, Compression, HEADER_BYTES, Record, RecordBatch, stamped_prefix,
};
use std::io::Read as _;

const DECOMPRESSED_BYTES_MAX: usize = 1 << 16;
const BASE_OFFSET: i64 = 1_000;
const EPOCH: i32 = 7;

/// Generates records, each with a flag for whether to keep it.
fn records() -> impl Strategy<Value = Vec<(Record, bool)>> {
    let blob = || option::of(vec(any::<u8>(), 0..60).prop_map(Bytes::from));
    let record = (1_700_000_000_000..1_700_000_100_000_i64, blob(), blob())
        .prop_map(|(timestamp, key, value)| Record { timestamp, key, value, headers: Vec::new() });
    vec((record, any::<bool>()), 1..30)
}

/// Builds a batch as a log stores it: with a producer, a base offset and a leader epoch.
fn stored_batch(records: &[(Record, bool)], codec: Compression) -> RecordBatch {
    let mut builder = BatchBuilder::new().producer(4711, 3, 42);
    for (record, _) in records {
        builder.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), []);
    }
    let built = builder.finish(codec).into_bytes();
    let mut bytes = BytesMut::from(&built[..]);
    bytes[..16].copy_from_slice(&stamped_prefix(&built, BASE_OFFSET, EPOCH));
    RecordBatch::stored(bytes.freeze()).unwrap()
}

/// Offset, time, key and value of each record.
type DecodedRecords = Vec<(i64, i64, Option<Bytes>, Option<Bytes>)>;

fn read_from(batch: &RecordBatch, from: i64) -> DecodedRecords {
    let records = batch.decode(DECOMPRESSED_BYTES_MAX).unwrap();
    records
        .iter_from(from)
        .map(|record| {
            let record = record.unwrap();
            (record.offset, record.timestamp, record.key_bytes(), record.value_bytes())
        })
        .collect()
}

/// Returns the expected result of reading the kept records.
fn expected_records(records: &[(Record, bool)]) -> DecodedRecords {
    let numbered = (BASE_OFFSET..).zip(records).filter(|(_, (_, kept))| *kept);
    numbered
        .map(|(offset, (record, _))| {
            (offset, record.timestamp, record.key.clone(), record.value.clone())
        })
        .collect()
}

fn retain(batch: &RecordBatch, records: &[(Record, bool)]) -> Option<RecordBatch> {
    let is_kept = |offset: i64| records[usize::try_from(offset - BASE_OFFSET).unwrap()].1;
    batch.retain(DECOMPRESSED_BYTES_MAX, |record| is_kept(record.offset)).unwrap()
}

fn decode_with_reference(batch: &RecordBatch) -> DecodedRecords {
    let mut bytes = batch.bytes().clone();
    let decoded = if batch.compression() == Compression::Zstd {
        let decompress = |block: &mut Bytes, _codec| {
            let mut decompressed = Vec::new();
            zstd::stream::read::Decoder::new(&block[..])?.read_to_end(&mut decompressed)?;
            Ok(Bytes::from(decompressed))
        };
        RecordBatchDecoder::decode_with_custom_compression(&mut bytes, Some(decompress))
    } else {
        RecordBatchDecoder::decode(&mut bytes)
    };
    let records = decoded.unwrap().records;
    records.into_iter().map(|r| (r.offset, r.timestamp, r.key, r.value)).collect()
}

proptest! {
    #[test]
    fn retained_records_keep_their_content_and_offsets(
        records in records(),
        codec in select(Compression::ALL.to_vec()),
    ) {
        let original = stored_batch(&records, codec);
        let expected = expected_records(&records);
        let Some(compacted) = retain(&original, &records) else {
            prop_assert_eq!(expected.len(), records.len(), "all are kept");
            return Ok(());
        };
        prop_assert_eq!(read_from(&compacted, i64::MIN), expected.clone());
        for from in (BASE_OFFSET - 1)..=(BASE_OFFSET + records.len() as i64) {
            let rest: DecodedRecords = expected.iter().filter(|(offset, ..)| *offset >= from).cloned().collect();
            prop_assert_eq!(read_from(&compacted, from), rest, "from {}", from);
        }
        prop_assert_eq!(compacted.base_offset(), BASE_OFFSET);
        prop_assert_eq!(compacted.leader_epoch(), EPOCH);
        prop_assert_eq!(compacted.span() as usize, records.len());
        prop_assert_eq!(compacted.next_offset(), original.next_offset());
        prop_assert_eq!(compacted.record_count() as usize, expected.len());
        let producer = (compacted.producer_id(), compacted.producer_epoch(), compacted.base_sequence());
        prop_assert_eq!(producer, (4711, 3, 42));
        let latest = expected.iter().map(|(_, timestamp, ..)| *timestamp).max().unwrap_or(-1);
        prop_assert_eq!(compacted.max_timestamp(), latest);
        prop_assert_eq!(batch::summary(compacted.bytes()), Ok((compacted.span(), latest)));
        prop_assert_eq!(batch::is_empty(compacted.bytes()), expected.is_empty());

        // A compacted batch can be served to consumers, but a producer cannot append it.
        prop_assert_eq!(RecordBatch::split_stored(compacted.bytes().clone()), Ok(vec![compacted.clone()]));
        let result = RecordBatch::check(compacted.bytes().clone());
        prop_assert!(matches!(result, Err(BatchError::Invalid(_))), "{:?}", result);

        if expected.is_empty() {
            prop_assert_eq!(compacted.bytes().len(), HEADER_BYTES);
        } else {
            prop_assert_eq!(compacted.compression(), codec);
            prop_assert_eq!(decode_with_reference(&compacted), expected);
        }
    }

    #[test]
    fn compacting_twice_equals_compacting_once_with_both_filters(
        records in records(),
        second_pass in vec(any::<bool>(), 30),
        codec in select(Compression::ALL.to_vec()),
    ) {
        let original = stored_batch(&records, codec);
        let once = retain(&original, &records).unwrap_or_else(|| original.clone());
        let combined: Vec<(Record, bool)> = records
            .iter()
            .zip(second_pass)
            .map(|((record, kept), second_pass)| (record.clone(), *kept && second_pass))
            .collect();
        let twice = retain(&once, &combined).unwrap_or_else(|| once.clone());
        let single_pass = retain(&original, &combined).unwrap_or(original);
        prop_assert_eq!(twice, single_pass);
    }

    #[test]
    fn recompression_preserves_records(
        records in records(),
        from in select(Compression::ALL.to_vec()),
        to in select(Compression::ALL.to_vec()),
    ) {
        let batch = stored_batch(&records, from);
        let recompressed = batch.clone().recompress(to, DECOMPRESSED_BYTES_MAX).unwrap();
        prop_assert_eq!(recompressed.compression(), to);
        prop_assert_eq!(read_from(&recompressed, 0), read_from(&batch, 0));
        prop_assert!(RecordBatch::check(recompressed.into_bytes()).is_ok());
    }
}

#[test]
fn log_append_time_survives_removal_of_the_max_timestamp_record() {
    let record = |timestamp| Record { timestamp, ..Record::default() };
    let records = [(record(5), true), (record(9), false)];
    let batch = stored_batch(&records, Compression::Gzip).with_log_append_time(70);
    let compacted = retain(&batch, &records).unwrap();
    assert_eq!(read_from(&compacted, 0), [(BASE_OFFSET, 70, None, None)]);
    assert_eq!(compacted.max_timestamp(), 70);
}

#[test]
fn non_ascending_offsets_are_rejected() {
    let record = |key: &'static str| Record { key: Some(key.into()), ..Record::default() };
    let records: Vec<(Record, bool)> = ["a", "b", "c"].map(|key| (record(key), key != "a")).into();
    let compacted = retain(&stored_batch(&records, Compression::None), &records).unwrap();
    let mut bytes = compacted.bytes().to_vec();
    // Overwrite the second record's offset delta with the first's. In each record, it follows one
    // byte each of length, attributes and timestamp delta.
    let record_bytes = (bytes.len() - HEADER_BYTES) / 2;
    bytes[HEADER_BYTES + record_bytes + 3] = bytes[HEADER_BYTES + 3];
    let error = RecordBatch::stored(bytes.into()).unwrap().records(100).unwrap_err();
    assert_eq!(error.to_string(), "record batch: record 1: offset delta 1");
}
