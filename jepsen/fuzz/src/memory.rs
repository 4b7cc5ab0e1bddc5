//! Measures the memory use of a decoder with a counting allocator, and enforces a bound on it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// An allocator that tracks the currently allocated bytes and their peak since the last reset.
struct CountingAllocator;

static CURRENT_BYTES: AtomicUsize = AtomicUsize::new(0);
static PEAK_BYTES: AtomicUsize = AtomicUsize::new(0);

fn record_allocation(bytes: usize) {
    let current = CURRENT_BYTES.fetch_add(bytes, Relaxed) + bytes;
    PEAK_BYTES.fetch_max(current, Relaxed);
}

// SAFETY: every method forwards its arguments unchanged to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size());
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record_allocation(layout.size());
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        CURRENT_BYTES.fetch_sub(layout.size(), Relaxed);
        unsafe { System.dealloc(ptr, layout) }
    }

    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // The old and the new allocation may briefly coexist.
        record_allocation(size);
        CURRENT_BYTES.fetch_sub(layout.size(), Relaxed);
        unsafe { System.realloc(ptr, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// The memory that a decoder may use: `per_byte` bytes for each input byte, plus `fixed` bytes.
#[derive(Debug, Clone, Copy)]
pub struct MemoryBound {
    pub per_byte: usize,
    pub fixed: usize,
}

impl MemoryBound {
    /// Runs `decode`, and panics if its peak memory use exceeds the bound for an input of
    /// `input_bytes` bytes.
    pub fn enforce<T>(self, input_bytes: usize, decode: impl FnOnce() -> T) -> T {
        let baseline = CURRENT_BYTES.load(Relaxed);
        PEAK_BYTES.store(baseline, Relaxed);
        let decoded = decode();
        let used = PEAK_BYTES.load(Relaxed).saturating_sub(baseline);
        let limit = self.fixed + self.per_byte * input_bytes;
        assert!(
            used <= limit,
            "used {used} bytes of memory for an input of {input_bytes} bytes; the limit is {limit}"
        );
        decoded
    }
}
