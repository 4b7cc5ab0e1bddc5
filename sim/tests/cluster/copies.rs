//! Reads a partition's replicas from the simulated disks, in the form that histories record.

use jepsen::client::payload;
use jepsen::history::{Key, Replica, TermStart};
use jepsen::run::DumpedReplica;
use protocol::batch::{RecordBatch, is_empty};
use std::io;
use storage::{EntryKind, GroupId, Index, Store};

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
    let first = state.purged.map_or(Index::ZERO, |purged| purged.first_kept());
    let mut replica = Replica {
        node: node.to_owned(),
        key,
        log_start: state.purged.map_or(0, |purged| purged.next_offset.get()),
        high_watermark: match log.committed()? {
            Some(position) => log.next_offset_after(position.index)?.get(),
            None => 0,
        },
        complete: true,
        ..Replica::default()
    };
    let mut term_start = first;
    for (term, last) in log.terms() {
        let offset = match term_start.get().checked_sub(1) {
            None => 0,
            Some(before) => log.next_offset_after(Index::new(before))?.get(),
        };
        replica.terms.push(TermStart { term: term.get(), offset });
        term_start = last.next();
    }
    let (mut next, mut aliens) = (first, Vec::new());
    while state.last.is_some_and(|last| next <= last.index) {
        let entries = log.entries(next..state.last.unwrap().index.next(), READ_BYTES)?;
        let Some(end) = entries.last() else { break };
        next = end.header.position.index.next();
        for entry in entries {
            if entry.header.kind != EntryKind::Data || is_empty(&entry.payload) {
                continue;
            }
            let batch = RecordBatch::stored(entry.payload).map_err(io::Error::other)?;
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
