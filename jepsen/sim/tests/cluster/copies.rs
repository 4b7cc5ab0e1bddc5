//! Reads a partition's replicas from the simulated disks, in the form that histories record.

use jepsen::client::payload;
use jepsen::history::{Key, Replica, TermStart};
use jepsen::run::DumpedReplica;
use protocol::batch::RecordBatch;
use std::io;
use storage::{GroupId, Offset, Store};

/// The number of payload bytes per read.
const READ_BYTES: usize = 1 << 20;
/// The maximum decompressed size of a batch.
const BATCH_BYTES_MAX: usize = 16 << 20;

/// Reads a node's replica of a partition.
pub fn read_replica(
    node: &str,
    key: Key,
    store: &Store,
    group: GroupId,
) -> io::Result<DumpedReplica> {
    let log = store.log(group)?;
    let state = log.state();
    let mut replica = Replica {
        node: node.to_owned(),
        key,
        log_start: log.first_offset().get(),
        high_watermark: match log.committed()? {
            Some(position) => log.next_offset_after(position.index)?.get(),
            None => 0,
        },
        complete: true,
        ..Replica::default()
    };
    for (term, offset) in log.term_starts()? {
        replica.terms.push(TermStart { term: term.get(), offset: offset.get() });
    }
    let mut next = log.first_offset();
    let mut aliens = Vec::new();
    loop {
        let payloads = log.read(next, state.next_offset, READ_BYTES)?;
        if payloads.is_empty() {
            break;
        }
        for payload in payloads {
            let batch = RecordBatch::stored(payload).map_err(io::Error::other)?;
            next = Offset::new(u64::try_from(batch.next_offset()).map_err(io::Error::other)?);
            for record in &batch.decode(BATCH_BYTES_MAX).map_err(io::Error::other)? {
                let record = record.map_err(io::Error::other)?;
                let text = String::from_utf8_lossy(record.value.unwrap_or_default());
                let offset = u64::try_from(record.offset).map_err(io::Error::other)?;
                match payload::read(key, offset, &text) {
                    Ok(seen) => replica.records.push(seen),
                    Err(alien) => aliens.push(alien),
                }
            }
        }
    }
    Ok((replica, aliens))
}
