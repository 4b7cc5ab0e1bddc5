//! The functions that replace those of Linux's C library.

use crate::{SEED, TIME, WALL_CLOCK_OFFSET};
use libc::{clockid_t, timespec};
use std::cell::Cell;
use std::ffi::{c_int, c_long, c_uint, c_void};
use std::fs::File;
use std::io::Read;
use std::sync::atomic::{AtomicPtr, Ordering};
use std::time::Duration;

thread_local! {
    /// This thread's position in the random sequence.
    static POSITION: Cell<u64> = const { Cell::new(0) };
}

/// The start of simulated time, 2026-01-01, relative to the Unix epoch. Monotonic clocks start at
/// the same value.
const EPOCH: Duration = Duration::from_hours(20_454 * 24);

/// Reads the real clock through the raw system call.
#[expect(unsafe_code, reason = "a raw system call is unsafe")]
pub(crate) fn real_clock_gettime(clock: clockid_t, out: *mut timespec) -> c_int {
    // SAFETY: the call writes one `timespec`, and every caller passes a valid pointer to one.
    let status = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, out) };
    c_int::try_from(status).unwrap_or(-1)
}

/// Overrides the C library's `clock_gettime(2)` in any program that links this crate.
///
/// # Safety
/// `out` must point to a writable `timespec`.
#[expect(unsafe_code, reason = "overrides a C library symbol that takes a raw pointer")]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, out: *mut timespec) -> c_int {
    let Some(time) = TIME.get() else { return real_clock_gettime(clock, out) };
    let time = EPOCH + time;
    let seconds = time.as_secs().try_into().unwrap_or(libc::time_t::MAX);
    let offset = if clock == libc::CLOCK_REALTIME { WALL_CLOCK_OFFSET.get() } else { 0 };
    let seconds = seconds.saturating_add(offset.into());
    // SAFETY: the caller guarantees that `out` is writable, as `clock_gettime` requires.
    unsafe { out.write(timespec { tv_sec: seconds, tv_nsec: time.subsec_nanos().into() }) };
    0
}

/// Overrides the C library's `getrandom(2)` in any program that links this crate.
///
/// # Safety
/// `buffer` must point to `len` writable bytes.
#[expect(unsafe_code, reason = "overrides a C library symbol that takes a raw pointer")]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, len: usize, _flags: c_uint) -> isize {
    if len == 0 {
        return 0;
    }
    // SAFETY: the caller guarantees `len` writable bytes, as `getrandom` requires.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), len) };
    let filled = match SEED.get() {
        Some(seed) => fill(*seed, bytes),
        None => File::open("/dev/urandom").and_then(|mut file| file.read_exact(bytes)).is_ok(),
    };
    if filled { isize::try_from(len).unwrap_or(-1) } else { -1 }
}

/// Overrides `syscall(2)`: handles `getrandom` here and forwards every other call to the C library.
///
/// # Safety
/// The arguments must be valid for the system call `number`. On Linux for x86-64 and ARM64,
/// variadic arguments are passed in the same locations as these fixed arguments.
///
/// # Panics
/// If the C library is linked statically.
#[expect(unsafe_code, reason = "overrides a C library symbol that takes raw pointers")]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn syscall(
    number: c_long,
    first: *mut c_void,
    second: usize,
    third: usize,
    fourth: usize,
    fifth: usize,
    sixth: usize,
) -> isize {
    type Syscall = unsafe extern "C" fn(c_long, ...) -> isize;
    // A lock cannot be used here: waiting for one makes a system call, which would re-enter this
    // function.
    static NEXT: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    if number == libc::SYS_getrandom {
        // SAFETY: that call takes a buffer and its length.
        return unsafe { getrandom(first, second, 0) };
    }
    let mut next = NEXT.load(Ordering::Relaxed);
    if next.is_null() {
        // SAFETY: the name is NUL-terminated.
        next = unsafe { libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) };
        assert!(!next.is_null(), "a simulation needs a C library that is linked dynamically");
        NEXT.store(next, Ordering::Relaxed);
    }
    // SAFETY: `next` is the C library's `syscall`, which has this type, and the caller's arguments
    // are passed unchanged.
    unsafe {
        std::mem::transmute::<*mut c_void, Syscall>(next)(
            number, first, second, third, fourth, fifth, sixth,
        )
    }
}

/// Fills `bytes` from this thread's sequence, using `SplitMix64` (Steele, Lea and Flood, 2014).
fn fill(seed: u64, bytes: &mut [u8]) -> bool {
    for chunk in bytes.chunks_mut(8) {
        let position = POSITION.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        POSITION.set(position);
        let mut mixed = seed.wrapping_mul(0xd6e8_feb8_6659_fd93) ^ position;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        for (to, from) in chunk.iter_mut().zip(mixed.to_le_bytes()) {
            *to = from;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{processor_time, seed, set_time, set_wall_clock_offset};
    use std::hash::{BuildHasher, RandomState};
    use std::thread::scope;
    use std::time::{Instant, UNIX_EPOCH};

    #[test]
    fn clock_override_applies_only_to_the_calling_thread() {
        scope(|scope| {
            scope.spawn(|| {
                set_time(Duration::ZERO);
                let started = Instant::now();
                assert_eq!(UNIX_EPOCH.elapsed().unwrap(), EPOCH, "std calls the override");
                set_time(Duration::from_hours(1));
                set_wall_clock_offset(-60);
                assert_eq!(UNIX_EPOCH.elapsed().unwrap(), EPOCH + Duration::from_mins(59));
                assert_eq!(started.elapsed(), Duration::from_hours(1));
                assert!(processor_time() > Duration::ZERO);
            });
        });
        assert_ne!(UNIX_EPOCH.elapsed().unwrap(), EPOCH, "other threads use the real clock");
    }

    #[test]
    fn after_a_seed_every_thread_gets_the_same_sequence() {
        assert!(seed(7));
        assert!(!seed(8), "only the first seed takes effect");
        let hashed =
            || scope(|scope| scope.spawn(|| RandomState::new().hash_one(1)).join().unwrap());
        assert_eq!(hashed(), hashed(), "std calls the override");
    }
}
