//! Measures the memory use of a decoder with a counting allocator, and enforces a bound on it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// An allocator that tracks the currently allocated bytes and their peak since the last reset.
struct Counting;

static NOW: AtomicUsize = AtomicUsize::new(0);
static MOST: AtomicUsize = AtomicUsize::new(0);

fn count(bytes: usize) {
    let now = NOW.fetch_add(bytes, Relaxed) + bytes;
    MOST.fetch_max(now, Relaxed);
}

// SAFETY: every method forwards its arguments unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        NOW.fetch_sub(layout.size(), Relaxed);
        unsafe { System.dealloc(at, layout) }
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // The old and the new allocation may briefly coexist.
        count(size);
        NOW.fetch_sub(layout.size(), Relaxed);
        unsafe { System.realloc(at, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The memory that a decoder may use: `per_byte` bytes for each input byte, plus a fixed allowance of `besides` bytes.
#[derive(Debug, Clone, Copy)]
pub struct Bound {
    pub per_byte: usize,
    pub besides: usize,
}

impl Bound {
    /// Runs `decode`, and panics if its peak memory use exceeds the bound for an input of `input_bytes` bytes.
    pub fn hold<T>(self, input_bytes: usize, decode: impl FnOnce() -> T) -> T {
        let before = NOW.load(Relaxed);
        MOST.store(before, Relaxed);
        let decoded = decode();
        let taken = MOST.load(Relaxed).saturating_sub(before);
        let most = self.besides + self.per_byte * input_bytes;
        assert!(
            taken <= most,
            "used {taken} bytes of memory for an input of {input_bytes} bytes; the limit is {most}"
        );
        decoded
    }
}
