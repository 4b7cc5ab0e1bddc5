//! Writes back the segments of logs that do not flush their appends, on a background thread.
//!
//! A segment is synced before it is sealed, and the commit thread serves no log during that sync.
//! Left to the kernel, a whole segment would still be dirty by then. Syncing it in chunks keeps
//! that pause short. If the disk cannot keep up, writes wait for one chunk at a time.
//!
//! A writeback acknowledges nothing. If it fails, the segment's next write or barrier reports the
//! error.

use super::file::SegmentFile;
use std::io;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread::{Builder, JoinHandle};

/// The amount of unsynced data in a segment that starts a writeback.
const CHUNK_BYTES: u64 = 4 << 20;
/// The maximum number of chunks that wait for the thread.
const QUEUED_CHUNKS_MAX: usize = 8;

/// The writeback thread of an engine.
pub(super) struct Writeback {
    /// The queue and the thread. Dropping the queue stops the thread.
    running: Option<(SyncSender<Weak<SegmentFile>>, JoinHandle<()>)>,
}

impl Writeback {
    pub(super) fn start() -> io::Result<Self> {
        let (queue, files) = sync_channel(QUEUED_CHUNKS_MAX);
        let thread = Builder::new().name("segment-writeback".into()).spawn(move || run(&files))?;
        Ok(Self { running: Some((queue, thread)) })
    }

    /// Queues `file` if a chunk of it is unsynced. Blocks while the queue is full.
    pub(super) fn start_if_due(&self, file: &Arc<SegmentFile>) {
        if let Some((queue, _)) = &self.running
            && file.claim_writeback(CHUNK_BYTES)
        {
            // Without the thread, the file is still synced when it is sealed.
            drop(queue.send(Arc::downgrade(file)));
        }
    }
}

fn run(files: &Receiver<Weak<SegmentFile>>) {
    files.iter().filter_map(|file| file.upgrade()).for_each(|file| file.write_back());
}

impl Drop for Writeback {
    fn drop(&mut self) {
        let Some((queue, thread)) = self.running.take() else { return };
        drop(queue);
        if thread.join().is_err() {
            tracing::error!("the writeback thread panicked");
        }
    }
}
