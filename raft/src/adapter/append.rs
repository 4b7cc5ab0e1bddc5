//! Measures, classifies and splits AppendEntries requests.

use crate::adapter::config::{Entry, LogId, Types};
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use storage::EntryKind;

/// The size of the chunks sent to a new replica. Live traffic that shares its disk or thread waits
/// for at most one chunk.
const CHUNK_BYTES: usize = 256 << 10;

/// Returns the id of the last entry that a follower has once it has accepted `request`.
pub(crate) fn last_log_id(request: &AppendEntriesRequest<Types>) -> Option<LogId> {
    request.entries.last().map(RaftEntry::log_id).or(request.prev_log_id)
}

/// Returns the payload size of a request.
pub(crate) fn request_bytes(request: &AppendEntriesRequest<Types>) -> usize {
    request.entries.iter().map(payload_bytes).sum()
}

/// Returns whether a request has entries, all of which are record batches.
pub(crate) fn has_only_records(request: &AppendEntriesRequest<Types>) -> bool {
    !request.entries.is_empty() && request.entries.iter().all(is_record_batch)
}

/// Returns the payload size of a catch-up request, or `None` for any other request. A catch-up
/// request contains only committed entries, so its target is lagging and no proposal waits for it.
pub(crate) fn catch_up_bytes(request: &AppendEntriesRequest<Types>) -> Option<usize> {
    let last = request.entries.last()?.log_id();
    let is_behind = last.index < request.leader_commit?.index;
    is_behind.then(|| request_bytes(request))
}

fn payload_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(data) => data.payload.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}

/// Returns whether an entry has records that a producer wrote, as opposed to a transaction marker
/// or a command.
pub(crate) fn has_produced_records(entry: &Entry) -> bool {
    let EntryPayload::Normal(data) = &entry.payload else { return false };
    let is_marker = protocol::batch::is_control(&data.payload);
    (is_record_batch(entry) && !is_marker) || storage::pack::is_pack(data.kind, &data.payload)
}

/// Returns whether an entry is a record batch.
fn is_record_batch(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(data) if data.kind == EntryKind::Data)
}

/// Splits the leading entries off `request` into a new request: at least one entry, and otherwise
/// at most [`CHUNK_BYTES`].
pub(crate) fn split_first_chunk(
    request: &mut AppendEntriesRequest<Types>,
) -> AppendEntriesRequest<Types> {
    let mut bytes = 0;
    let exceeds_limit = |entry: &Entry| {
        bytes += payload_bytes(entry);
        bytes > CHUNK_BYTES
    };
    let count = request.entries.iter().position(exceeds_limit);
    let count = count.map_or(request.entries.len(), |count| count.max(1));
    let chunk =
        AppendEntriesRequest { entries: request.entries.drain(..count).collect(), ..*request };
    request.prev_log_id = last_log_id(&chunk);
    chunk
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::adapter::config::{ProposedData, Vote};

    pub(crate) fn id(index: u64) -> LogId {
        LogId::new_term_index(1, index)
    }

    /// Builds a request with batches of the given sizes, which follow the entry at index
    /// `previous`.
    pub(crate) fn batches(previous: u64, sizes: &[usize]) -> AppendEntriesRequest<Types> {
        let entry = |(bytes, index): (&usize, u64)| {
            let payload = vec![0; *bytes].into();
            let data =
                ProposedData { kind: EntryKind::Data, payload, placed: None, observer: None };
            Entry { log_id: id(index), payload: EntryPayload::Normal(data) }
        };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(id(previous)),
            entries: sizes.iter().zip(previous + 1..).map(entry).collect(),
            leader_commit: None,
        }
    }

    #[test]
    fn split_append_requests_are_contiguous() {
        let half = CHUNK_BYTES / 2;
        let mut request = batches(0, &[half, half, 1, 2 * CHUNK_BYTES, 1, 1]);
        for (previous, count) in [(0, 2), (2, 1), (3, 1), (4, 2)] {
            let chunk = split_first_chunk(&mut request);
            assert_eq!((chunk.prev_log_id, chunk.entries.len()), (Some(id(previous)), count));
        }
        assert!(request.entries.is_empty());
    }
}
