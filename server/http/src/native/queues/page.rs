//! The response to a receive. Its records are already locked, so each one is either rendered or
//! given back, and none keeps the others out of the response.

use crate::codec::decompress::{self, RecordDecodeError};
use crate::codec::record::{Decodings, native_with_topic};
use crate::decoding::Decode;
use crate::limits::Limits;
use crate::native::held_back::HeldBack;
use crate::records::{
    DecodedPage, PageBounds, PageDecoder, record_bytes, reserve_record, write_separator,
};
use crate::state::HttpState;
use bytes::{BufMut, Bytes};
use protocol::api::ReceiptStatus;
use protocol::batch::{BatchError, RecordRef};
use raft::NodeId;
use server_broker::{Acquired, Fetched, LogEnds};
use server_core::client_limits::{Budget, ResponseBuffer};
use server_core::error::{Error, ErrorKind};
use server_core::queue::DeliveryReceipt;
use std::fmt::Write;

/// A record is sure to fit only into a budget of this many times its size, because JSON can grow it
/// sixfold and its decompressed batch is charged too.
const OVERSIZE_FACTOR: usize = 16;

/// A response under construction, and the deliveries that it omits.
pub(super) struct QueuePage {
    buf: ResponseBuffer,
    pub(super) records: u64,
    /// The records for which this response has no room. Their deliveries must not count.
    pub(super) postponed: Vec<DeliveryReceipt>,
    /// The records that may not fit into any response. Their deliveries count, or they would block
    /// the queue forever.
    pub(super) failed: Vec<DeliveryReceipt>,
    /// Why the last record was omitted.
    error: Option<Error>,
    oversize_bytes: usize,
    decompressed_bytes_max: usize,
}

impl QueuePage {
    /// Starts a response. It fails if the budget is exhausted, so that no records are locked in
    /// vain.
    pub(super) fn new(budget: &Budget, limits: &Limits) -> Result<Self, Error> {
        const PREFIX: &[u8] = b"{\"records\":[";
        let mut buf = ResponseBuffer::new(budget);
        buf.reservation().grow_to(PREFIX.len())?;
        buf.put_slice(PREFIX);
        let shared_bytes = limits.answers_bytes_max.min(limits.answers_bytes_per_address_max);
        Ok(Self {
            buf,
            records: 0,
            postponed: Vec::new(),
            failed: Vec::new(),
            error: None,
            oversize_bytes: shared_bytes.min(limits.answers_bytes_per_connection_max)
                / OVERSIZE_FACTOR,
            decompressed_bytes_max: limits.inflated_bytes_max,
        })
    }

    /// Renders as many of the records as possible. It fails only if it omits all of them.
    pub(super) async fn fill(
        &mut self,
        state: &HttpState,
        acquired: &[Acquired],
        mode: Option<Decode>,
    ) -> Result<(), Error> {
        let pages: Vec<Fetched> = if mode == Some(Decode::Schema) {
            acquired.iter().map(as_fetched).collect()
        } else {
            Vec::new()
        };
        let bounds = PageBounds {
            records_max: u64::MAX,
            page_bytes_max: state.limits.page_bytes_max,
            decompressed_bytes_max: self.decompressed_bytes_max,
        };
        let decoding = PageDecoder::new(mode, state).decode(
            acquired.iter().map(|it| &it.partition.topic).zip(&pages),
            bounds,
            u64::MAX,
            self.buf.reservation().budget(),
        );
        let decoded = decoding.await.inspect_err(|_| {
            self.postponed
                .extend(acquired.iter().flat_map(Acquired::deliveries).map(|(receipt, _)| receipt));
        })?;
        for (index, partition) in acquired.iter().enumerate() {
            self.add_partition(partition, decoded.page(index));
        }
        self.error.take().filter(|_| self.records == 0).map_or(Ok(()), Err)
    }

    fn add_partition(&mut self, acquired: &Acquired, decoded: DecodedPage<'_>) {
        let mut deliveries = acquired.deliveries().peekable();
        for batch in &acquired.batches {
            let end = batch.next_offset().cast_unsigned();
            let mut in_batch =
                std::iter::from_fn(|| deliveries.next_if(|(receipt, _)| receipt.offset < end));
            match decompress::records(
                batch,
                self.decompressed_bytes_max,
                self.buf.reservation().budget(),
            ) {
                Ok((records, _reservation)) => {
                    for (record, delivery) in
                        records.iter().map_while(Result::ok).zip(&mut in_batch)
                    {
                        match decoded.decodings(record.offset) {
                            Some(decodings) => {
                                let (receipt, count) = delivery;
                                self.add_record(acquired, &record, decodings, receipt, count);
                            }
                            None => self.postponed.push(delivery.0),
                        }
                    }
                }
                Err(RecordDecodeError::Busy(busy)) => {
                    self.postponed.extend(in_batch.by_ref().map(|(receipt, _)| receipt));
                    self.error = Some(busy);
                }
                Err(RecordDecodeError::Batch(error)) => {
                    self.error = Some(unreadable(acquired, batch.base_offset(), &error));
                }
            }
            self.failed.extend(in_batch.map(|(receipt, _)| receipt));
        }
    }

    fn add_record(
        &mut self,
        Acquired { partition: at, locked_until_ms, .. }: &Acquired,
        record: &RecordRef<'_>,
        decodings: Decodings<'_>,
        receipt: DeliveryReceipt,
        count: u16,
    ) {
        let start = self.buf.len();
        let bytes = record_bytes(record);
        let buf = &mut self.buf;
        let result = reserve_record(buf, record, bytes).and_then(|()| {
            write_separator(buf, self.records);
            native_with_topic(buf, at.topic.as_str(), at.partition.0, record, decodings);
            let closing_brace = buf.len() - 1;
            buf.truncate(closing_brace);
            write!(buf, r#","receipt":"{receipt}","delivery_count":{count},"locked_until":{locked_until_ms}}}"#)
                .expect("writing to a buffer cannot fail");
            let needed = buf.len();
            buf.reservation().grow_to(needed)
        });
        match result {
            Ok(()) => self.records += 1,
            Err(busy) => {
                buf.truncate(start);
                let omitted = if bytes > self.oversize_bytes || busy.kind != ErrorKind::Busy {
                    &mut self.failed
                } else {
                    &mut self.postponed
                };
                omitted.push(receipt);
                self.error = Some(busy);
            }
        }
    }

    /// Completes the response with the results of the request's acknowledgements.
    pub(super) fn finish(mut self, acks: &[ReceiptStatus], held_back: &HeldBack) -> Bytes {
        self.buf.put_slice(b"],\"acks\":");
        serde_json::to_writer((&mut *self.buf).writer(), acks)
            .expect("writing to a buffer cannot fail");
        self.buf.put_slice(held_back.to_json_field().as_bytes());
        self.buf.put_u8(b'}');
        self.buf.finish()
    }
}

/// Returns the records in the form that the schema decoder takes. It does not use the ends of the
/// log.
fn as_fetched(acquired: &Acquired) -> Fetched {
    let tail = LogEnds { log_start: 0, high_watermark: 0, leader: NodeId(0), leader_epoch: 0 };
    Fetched { from: 0, batches: acquired.batches.clone(), tail }
}

fn unreadable(acquired: &Acquired, offset: i64, error: &BatchError) -> Error {
    let message = format!("{}: the batch at offset {offset}: {error}", acquired.partition);
    Error::new(ErrorKind::PartitionBroken, message)
}
