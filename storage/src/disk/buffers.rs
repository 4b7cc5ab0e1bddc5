//! The buffers of large cached reads. A new one must be zeroed first, because there is no safe
//! wrapper of `preadv2` for uninitialized memory, so the last ones are reused.

use bytes::Bytes;
use parking_lot::Mutex;
use std::ops::RangeInclusive;

/// The sizes of the reads whose buffers are reused.
const REUSED_BYTES: RangeInclusive<usize> = (128 << 10)..=(1 << 20);
/// The maximum number of idle buffers in the process.
const SPARES_MAX: usize = 4;
/// The unit in which those buffers are allocated, so that similar reads share them.
const UNIT_BYTES: usize = 32 << 10;

static SPARES: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

struct Reused(Vec<u8>);

impl AsRef<[u8]> for Reused {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Reused {
    fn drop(&mut self) {
        let mut spares = SPARES.lock();
        if spares.len() == SPARES_MAX {
            spares.remove(0);
        }
        spares.push(std::mem::take(&mut self.0));
    }
}

/// Returns `len` bytes if `fill` reports that it has overwritten all of them.
pub(super) fn filled(len: usize, fill: impl FnOnce(&mut [u8]) -> bool) -> Option<Bytes> {
    if !REUSED_BYTES.contains(&len) {
        let mut buffer = vec![0; len];
        return fill(&mut buffer).then(|| buffer.into());
    }
    let mut spares = SPARES.lock();
    // Reuse only a buffer of about the right size, because a larger one would hold much more memory
    // than the read has reserved.
    let fitting = spares.iter().rposition(|spare| (len..=len + len / 4).contains(&spare.len()));
    let spare = fitting.map(|index| spares.remove(index));
    drop(spares);
    let mut buffer = Reused(spare.unwrap_or_else(|| vec![0; len.next_multiple_of(UNIT_BYTES)]));
    fill(buffer.0.get_mut(..len)?).then(|| Bytes::from_owner(buffer).slice(..len))
}
