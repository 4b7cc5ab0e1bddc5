//! Tests each rule by which a leader accepts or rejects a produced batch, and partial reads of a
//! batch.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    missing_docs,
    reason = "a test fails by panicking"
)]

use bytes::{BufMut as _, Bytes, BytesMut};
use protocol::batch::{
    BatchBuilder, BatchError, Compression, HEADER_BYTES, Record, RecordBatch, stamped_prefix,
    summary,
};
use std::io::Write as _;

const ATTRIBUTES_POSITION: usize = 21;
const LAST_DELTA_POSITION: usize = 23;
const MAX_TIMESTAMP_POSITION: usize = 35;
const PRODUCER_POSITION: usize = 43;
const COUNT_POSITION: usize = 57;
const COMPRESSED: [Compression; 4] =
    [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

fn record(timestamp: i64, value: &str) -> Record {
    Record { timestamp, value: Some(value.to_owned().into()), ..Record::default() }
}

fn sample_batch(codec: Compression) -> RecordBatch {
    RecordBatch::build(&[record(10, "a"), record(30, "b"), record(20, "c")], codec)
}

/// Overwrites the bytes of `batch` at `position` with `patch`, then recomputes the length and
/// checksum.
fn patched(batch: &RecordBatch, position: usize, patch: &[u8]) -> Bytes {
    let mut bytes = batch.bytes().to_vec();
    bytes[position..position + patch.len()].copy_from_slice(patch);
    seal(bytes)
}

fn seal(mut bytes: Vec<u8>) -> Bytes {
    let length = u32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c::crc32c(&bytes[ATTRIBUTES_POSITION..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

/// Builds a batch from the header of `batch` and the encoded `records`.
fn with_payload(batch: &RecordBatch, records: &[u8]) -> Bytes {
    seal([&batch.bytes()[..HEADER_BYTES], records].concat())
}

fn check_error(bytes: Bytes) -> String {
    RecordBatch::check(bytes).unwrap_err().to_string()
}

#[test]
fn check_accepts_exactly_one_complete_batch() {
    let bytes = sample_batch(Compression::None).into_bytes();
    let length = bytes.len();
    let short = BatchError::Short { need: length, have: length - 1 };
    assert_eq!(RecordBatch::check(bytes.slice(..length - 1)), Err(short));
    let no_header = BatchError::Short { need: 61, have: 0 };
    assert_eq!(RecordBatch::check(Bytes::new()), Err(no_header));
    let two_batches = Bytes::from([&bytes[..], &bytes[..]].concat());
    assert_eq!(RecordBatch::check(two_batches), Err(BatchError::Trailing(length)));
}

#[test]
fn wrong_checksum_is_rejected() {
    let mut bytes = sample_batch(Compression::None).into_bytes().to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    assert!(matches!(RecordBatch::check(bytes.into()), Err(BatchError::Crc { .. })));
}

#[test]
fn invalid_producer_batch_headers_are_rejected() {
    let rows: [(usize, &[u8], &str); 8] = [
        (ATTRIBUTES_POSITION, &[0, 5], "unknown compression codec 5"),
        (ATTRIBUTES_POSITION, &[0, 1 << 5], "control batch; only the log itself writes those"),
        (ATTRIBUTES_POSITION, &[0, 1 << 4], "transactional batch outside a transaction"),
        (LAST_DELTA_POSITION, &[0, 0, 0, 3], "last offset delta 3 with record count 3"),
        (LAST_DELTA_POSITION, &[0x7f, 0xff, 0xff, 0xff], "last offset delta 2147483647"),
        (COUNT_POSITION, &[0, 0, 0, 0], "record count 0"),
        (COUNT_POSITION, &[0x80, 0, 0, 0], "record count -2147483648"),
        (PRODUCER_POSITION, &[0, 0, 0, 0, 0, 0, 0, 7], "base sequence -1 of producer 7"),
    ];
    for codec in Compression::ALL {
        for (position, patch, expected) in rows {
            let mut patch = patch.to_vec();
            if position == ATTRIBUTES_POSITION && patch[1] != 5 {
                patch[1] |= codec as u8;
            }
            let error = check_error(patched(&sample_batch(codec), position, &patch));
            assert!(error.contains(expected), "{codec}: {error}");
        }
    }
}

#[test]
fn malformed_records_are_rejected() {
    let one = RecordBatch::build(&[record(0, "")], Compression::None);
    let rows: [(&[u8], &str); 16] = [
        (&[], "record 0: length is not a valid varint"),
        (&[0x01], "record 0: -1 bytes long where 0 are left"),
        (&[0x0e, 0, 0, 0, 1, 1, 0], "record 0: 7 bytes long where 6 are left"),
        (&[0x00], "record 0: is empty"),
        (&[0x02, 0], "record 0: timestamp delta is not a valid varint"),
        (&[0x04, 0, 0], "record 0: offset delta is not a valid varint"),
        (&[0x0c, 0, 0, 2, 1, 1, 0], "record 0: offset delta 1"),
        (&[0x06, 0, 0, 0], "record 0: key length is not a valid varint"),
        (&[0x0c, 0, 0, 0, 3, 1, 0], "record 0: key of -2 bytes where 2 are left"),
        (&[0x0c, 0, 0, 0, 1, 4, 0], "record 0: value of 2 bytes where 1 are left"),
        (&[0x0a, 0, 0, 0, 1, 1], "record 0: header count is not a valid varint"),
        (&[0x0c, 0, 0, 0, 1, 1, 1], "record 0: header count -1"),
        (&[0x0e, 0, 0, 0, 1, 1, 2, 1], "record 0: header name is null"),
        (&[0x0c, 0, 0, 0, 1, 1, 2], "record 0: header name length is not a valid varint"),
        (&[0x0e, 0, 0, 0, 1, 1, 0, 9], "record 0: 1 bytes after its end"),
        (&[0x0c, 0, 0, 0, 1, 1, 0, 9, 9], "2 bytes after its last record"),
    ];
    for (records, expected) in rows {
        assert_eq!(check_error(with_payload(&one, records)), format!("record batch: {expected}"));
    }
}

#[test]
fn compressed_records_are_validated_only_on_demand() {
    for codec in COMPRESSED {
        let five = RecordBatch::build(&vec![record(0, "x"); 5], codec);
        let mismatched = with_payload(&sample_batch(codec), &five.bytes()[HEADER_BYTES..]);
        let batch = RecordBatch::check(mismatched).unwrap();
        let error = batch.validate_records(1000).unwrap_err();
        assert_eq!(error.to_string(), "record batch: 16 bytes after its last record", "{codec}");
        assert_eq!(batch.records(1000), Err(error));

        let garbage = RecordBatch::check(with_payload(&sample_batch(codec), b"garbage")).unwrap();
        let error = garbage.validate_records(1000).unwrap_err().to_string();
        assert!(error.starts_with(&format!("record batch: {codec} block: ")), "{error}");
        assert_eq!(sample_batch(codec).validate_records(1000), Ok(()));
    }
}

#[test]
fn decompression_stops_at_the_size_limit() {
    let records: Vec<_> = (0..100).map(|timestamp| record(timestamp, &"v".repeat(3000))).collect();
    let decompressed_bytes =
        RecordBatch::build(&records, Compression::None).bytes().len() - HEADER_BYTES;
    for codec in COMPRESSED {
        let batch = RecordBatch::build(&records, codec);
        assert!(batch.bytes().len() < decompressed_bytes / 10, "{codec}");
        assert_eq!(batch.records(decompressed_bytes).as_ref(), Ok(&records), "{codec}");
        for limit in [decompressed_bytes - 1, 1000, 1, 0] {
            let result = batch.records(limit);
            assert_eq!(result, Err(BatchError::TooLarge(limit)), "{codec} at {limit}");
        }
    }
}

#[test]
fn zstd_frame_without_content_size_decompresses_up_to_the_limit() {
    let plain = RecordBatch::build(&vec![record(0, &"v".repeat(1000)); 1000], Compression::None);
    let block = &plain.bytes()[HEADER_BYTES..];
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 3).unwrap();
    encoder.write_all(block).unwrap();
    let frame = encoder.finish().unwrap();
    assert!(frame.len() * 100 < block.len());
    let header = RecordBatch::build(&vec![record(0, ""); 1000], Compression::Zstd);
    let batch = RecordBatch::check(with_payload(&header, &frame)).unwrap();
    assert_eq!(batch.records(block.len()).unwrap().len(), 1000);
    assert_eq!(batch.records(block.len() - 1), Err(BatchError::TooLarge(block.len() - 1)));
}

#[test]
fn zstd_frame_with_a_2_gib_window_decodes_within_a_small_limit() {
    let plain = sample_batch(Compression::None);
    let block = &plain.bytes()[HEADER_BYTES..];
    let mut frame = BytesMut::new();
    frame.put_u32_le(0xFD2F_B528);
    frame.put_u8(0); // no content size, no checksum, a window follows
    frame.put_u8(21 << 3); // 2^(10 + 21) bytes
    let raw_and_last = (u32::try_from(block.len()).unwrap() << 3) | 1;
    frame.put_uint_le(u64::from(raw_and_last), 3);
    frame.put_slice(block);
    let batch = RecordBatch::check(with_payload(&sample_batch(Compression::Zstd), &frame)).unwrap();
    assert_eq!(batch.records(block.len()), plain.records(0));
}

#[test]
fn declared_decompressed_size_over_the_limit_is_rejected() {
    let mut zstd = BytesMut::new();
    zstd.put_u32_le(0xFD2F_B528);
    zstd.put_u8(3 << 6); // a content size of 8 bytes, and a window
    zstd.put_u8(0);
    zstd.put_u64_le(1 << 62);
    let snappy = [0xff, 0xff, 0xff, 0xff, 0x0f]; // u32::MAX
    for (codec, block) in [(Compression::Zstd, &zstd[..]), (Compression::Snappy, &snappy)] {
        let batch = RecordBatch::check(with_payload(&sample_batch(codec), block)).unwrap();
        assert_eq!(batch.records(1000), Err(BatchError::TooLarge(1000)), "{codec}");
    }
}

#[test]
fn snappy_is_read_with_and_without_its_framing() {
    let plain = sample_batch(Compression::None);
    let framed = sample_batch(Compression::Snappy);
    assert!(framed.bytes()[HEADER_BYTES..].starts_with(b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01"));
    let raw = snap::raw::Encoder::new().compress_vec(&plain.bytes()[HEADER_BYTES..]).unwrap();
    let raw = RecordBatch::check(with_payload(&framed, &raw)).unwrap();
    assert_eq!(raw.records(1000), plain.records(0));
    let truncated = framed.bytes().slice(HEADER_BYTES..framed.bytes().len() - 1);
    let truncated = RecordBatch::check(with_payload(&framed, &truncated)).unwrap();
    let error = truncated.records(1000).unwrap_err().to_string();
    assert!(error.contains("snappy block: block of "), "{error}");
}

#[test]
fn concatenated_gzip_members_decode_as_one_block() {
    let plain = sample_batch(Compression::None);
    let (head, tail) = plain.bytes()[HEADER_BYTES..].split_at(9);
    let mut members = Vec::new();
    for part in [head, tail] {
        let mut encoder = flate2::write::GzEncoder::new(&mut members, flate2::Compression::fast());
        encoder.write_all(part).unwrap();
        encoder.finish().unwrap();
    }
    let batch =
        RecordBatch::check(with_payload(&sample_batch(Compression::Gzip), &members)).unwrap();
    assert_eq!(batch.records(1000), plain.records(0));
}

#[test]
fn wrong_max_timestamp_is_corrected_in_uncompressed_batches() {
    let good = sample_batch(Compression::None);
    assert_eq!(good.max_timestamp(), 30);
    for wrong_max in [-1_i64, 29, i64::MAX] {
        let batch =
            RecordBatch::check(patched(&good, MAX_TIMESTAMP_POSITION, &wrong_max.to_be_bytes()))
                .unwrap();
        assert_eq!(batch, good);
    }
    let compressed = sample_batch(Compression::Lz4);
    let mismatched = patched(&compressed, MAX_TIMESTAMP_POSITION, &31_i64.to_be_bytes());
    assert_eq!(RecordBatch::check(mismatched).unwrap().max_timestamp(), 31, "trusted");
}

#[test]
fn log_append_time_overrides_record_timestamps() {
    let stamped = patched(&sample_batch(Compression::None), ATTRIBUTES_POSITION, &[0, 8]);
    assert!(RecordBatch::check(stamped.clone()).is_err(), "only the log sets it");
    let batch = RecordBatch::stored(stamped);
    let times: Vec<_> =
        batch.unwrap().records(0).unwrap().into_iter().map(|record| record.timestamp).collect();
    assert_eq!(times, [30, 30, 30]);
}

#[test]
fn concatenated_batches_are_split_and_each_is_checked() {
    let batches = [
        sample_batch(Compression::None),
        sample_batch(Compression::Gzip),
        sample_batch(Compression::Zstd),
    ];
    let parts = batches.each_ref().map(|batch| &batch.bytes()[..]);
    let all = Bytes::from(parts.concat());
    assert_eq!(RecordBatch::split(all.clone()).unwrap(), batches);
    assert_eq!(RecordBatch::split(Bytes::new()).unwrap(), []);
    let truncated = all.slice(..all.len() - 1);
    assert!(matches!(RecordBatch::split(truncated), Err(BatchError::Short { .. })));
    let mut flipped = all.to_vec();
    *flipped.last_mut().unwrap() ^= 1;
    assert!(matches!(RecordBatch::split(flipped.into()), Err(BatchError::Crc { .. })));
}

#[test]
fn iteration_can_start_at_an_offset_inside_a_batch() {
    for codec in Compression::ALL {
        let built = sample_batch(codec);
        let mut bytes = built.bytes().to_vec();
        bytes[..16].copy_from_slice(&stamped_prefix(built.bytes(), 1000, 7));
        let batch = RecordBatch::check(bytes.into()).unwrap();
        assert_eq!(RecordBatch::stored(batch.bytes().clone()).unwrap(), batch);
        assert_eq!((batch.base_offset(), batch.leader_epoch()), (1000, 7));
        assert_eq!(summary(batch.bytes()), Ok((3, 30)));

        let records = batch.decode(1000).unwrap();
        let read_from = |offset| -> Vec<_> {
            let read = records.iter_from(offset).map(Result::unwrap);
            read.map(|record| (record.offset, record.timestamp, record.value.unwrap())).collect()
        };
        let all = [(1000, 10, &b"a"[..]), (1001, 30, &b"b"[..]), (1002, 20, &b"c"[..])];
        assert_eq!(read_from(i64::MIN), all);
        assert_eq!(read_from(1000), all);
        assert_eq!(read_from(1001), all[1..]);
        assert_eq!(read_from(1002), all[2..]);
        assert_eq!(read_from(1003), []);
        assert_eq!(read_from(i64::MAX), []);
    }
}

#[test]
fn keys_and_values_of_an_uncompressed_batch_are_slices_of_it() {
    let batch = sample_batch(Compression::None);
    let batch_range = batch.bytes().as_ptr_range();
    for record in batch.records(0).unwrap() {
        assert!(batch_range.contains(&record.value.unwrap().as_ptr()));
    }
}

#[test]
fn non_utf8_header_name_does_not_invalidate_the_batch() {
    let one = RecordBatch::build(&[record(0, "")], Compression::None);
    let non_utf8_record = [0x12, 0, 0, 0, 1, 1, 2, 2, 0xff, 1];
    let batch = RecordBatch::check(with_payload(&one, &non_utf8_record)).unwrap();
    assert_eq!(batch.records(0).unwrap()[0].headers[0].name, "\u{fffd}");
}

#[test]
fn builder_tracks_record_count_and_size() {
    let mut builder = BatchBuilder::with_capacity(100);
    assert!(builder.is_empty());
    assert_eq!((builder.len_bytes(), builder.record_count()), (HEADER_BYTES, 0));
    builder.push(5, Some(b"k"), None, [("h", None)]);
    builder.push(4, None, Some(b"v"), []);
    assert_eq!(builder.record_count(), 2);
    let bytes = builder.len_bytes();
    let batch = builder.finish(Compression::None);
    assert_eq!(batch.bytes().len(), bytes);
    assert_eq!((batch.record_count(), batch.max_timestamp()), (2, 5));
}
