//! The memory of batches that the broker decompresses for itself: to validate, compact, count,
//! compare or queue their records.
//!
//! A batch does not declare its size, so an attempt reserves a guess, and a failed one is repeated
//! with more. The result never depends on the free memory, because replicas must agree on it: an
//! attempt waits, and one that is larger than the budget runs alone.
//!
//! The budget belongs to the process, as the memory does. These functions block, and a thread must
//! drop one [`Decoded`] before it asks for the next.

use crate::config::DECOMPRESSED_BATCH_BYTES_MAX;
use parking_lot::{Condvar, FairMutex, Mutex};
use protocol::batch::{BatchError, Compression, RecordBatch, Records};
use std::ops::Deref;
use storage::MemoryPart;

/// The first guess is this many times the compressed size, and at least `GUESS_BYTES_MIN`.
const GUESSED_RATIO: usize = 8;
const GUESS_BYTES_MIN: usize = 2 << 20;
/// The factor by which a guess grows.
const GROWTH_FACTOR: usize = 4;

static USAGE: Mutex<Usage> = Mutex::new(Usage { bytes: 0, limit: usize::MAX });
static RELEASED: Condvar = Condvar::new();
/// Held while waiting, so that small batches cannot starve a large one.
static TURN: FairMutex<()> = FairMutex::new(());

struct Usage {
    bytes: usize,
    limit: usize,
}

/// Reserved bytes, which are released on drop.
struct Permit(usize);

/// The records of a batch with their memory.
pub struct Decoded {
    records: Records,
    _permit: Option<Permit>,
}

/// Returns the records of a stored batch.
pub fn decode(batch: &RecordBatch) -> Result<Decoded, BatchError> {
    let (records, permit) =
        attempt(batch, DECOMPRESSED_BATCH_BYTES_MAX, |limit| batch.decode(limit))?;
    Ok(Decoded { records, _permit: permit })
}

/// Runs `work`, which decompresses `batch` up to the size that it is given, with growing sizes up
/// to `bytes_max`.
pub fn run<T>(
    batch: &RecordBatch,
    bytes_max: usize,
    work: impl FnMut(usize) -> Result<T, BatchError>,
) -> Result<T, BatchError> {
    attempt(batch, bytes_max, work).map(|(result, _permit)| result)
}

fn attempt<T>(
    batch: &RecordBatch,
    bytes_max: usize,
    mut work: impl FnMut(usize) -> Result<T, BatchError>,
) -> Result<(T, Option<Permit>), BatchError> {
    if batch.compression() == Compression::None {
        return Ok((work(bytes_max)?, None));
    }
    let mut guess = (batch.bytes().len() * GUESSED_RATIO).max(GUESS_BYTES_MIN).min(bytes_max);
    loop {
        // A buffer exists twice while it grows, or while its records are copied.
        let permit = Permit::acquire(2 * guess);
        match work(guess) {
            Err(BatchError::TooLarge(_)) if guess < bytes_max => {
                guess = (guess * GROWTH_FACTOR).min(bytes_max);
            }
            result => return Ok((result?, Some(permit))),
        }
    }
}

pub(super) fn set_limit(bytes: usize) {
    USAGE.lock().limit = bytes;
}

pub(super) fn usage() -> MemoryPart {
    let usage = USAGE.lock();
    MemoryPart::new("decompression", usage.bytes, usage.limit)
}

impl Permit {
    fn acquire(bytes: usize) -> Self {
        let _turn = TURN.lock();
        let mut usage = USAGE.lock();
        RELEASED
            .wait_while(&mut usage, |usage| usage.bytes > 0 && usage.bytes + bytes > usage.limit);
        usage.bytes += bytes;
        Self(bytes)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        USAGE.lock().bytes -= self.0;
        RELEASED.notify_one();
    }
}

impl Deref for Decoded {
    type Target = Records;

    fn deref(&self) -> &Records {
        &self.records
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::Record;

    #[test]
    fn a_guess_grows_until_the_batch_fits_or_the_maximum_is_reached() {
        let value = Some(vec![0; 9 << 20].into());
        let record = Record { timestamp: 0, key: None, value, headers: Vec::new() };
        let batch = RecordBatch::build(&[record], Compression::Zstd);
        for (mib_max, expected, fits) in [(128, vec![2, 8, 32], true), (9, vec![2, 8, 9], false)] {
            let mut guesses = Vec::new();
            let decoded = run(&batch, mib_max << 20, |limit| {
                assert!(USAGE.lock().bytes >= limit);
                guesses.push(limit >> 20);
                batch.decode(limit)
            });
            assert_eq!((guesses, decoded.is_ok()), (expected, fits));
        }
    }
}
