//! Random numbers and time of the operating system, as a simulation makes them up.
//!
//! The keys of std's `HashMap`, tokio's `select!` and the crate `rand` all begin with `getrandom` of the C library.
//! A program that links this crate has its own `getrandom`: after [`seed`] every thread gets the same sequence from
//! it in every run. Until then it gives what the operating system gives. The keys of TLS come from the same call by its
//! number, so the program has its own `syscall` too.
//!
//! In the same way it has its own `clock_gettime`, by which std's `Instant` and `SystemTime` go: a thread that called
//! [`set_time`] sees that time and no other. All other threads see the machine's.

use libc::{clockid_t, timespec};
use std::cell::Cell;
use std::ffi::{c_int, c_long, c_uint, c_void};
use std::fs::File;
use std::io::Read;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicPtr, Ordering};
use std::time::Duration;

static SEED: OnceLock<u64> = OnceLock::new();

thread_local! {
    /// Where this thread is in its sequence.
    static POSITION: Cell<u64> = const { Cell::new(0) };
    /// The time of this thread, if it is not the machine's.
    static TIME: Cell<Option<Duration>> = const { Cell::new(None) };
    /// Seconds that its time of day is ahead of that time.
    static AHEAD: Cell<i32> = const { Cell::new(0) };
}

/// When simulated time begins, after 1970: 2026-01-01. A clock that only measures begins there too.
const EPOCH: Duration = Duration::from_hours(20_454 * 24);

/// From now on it is so long after the beginning of time for this thread, until it is told another time.
pub fn set_time(since_beginning: Duration) {
    TIME.set(Some(since_beginning));
}

/// Sets the time of day of this thread so many seconds ahead of its time, or behind. Clocks that only measure go on evenly.
pub fn set_time_of_day(ahead: i32) {
    AHEAD.set(ahead);
}

/// The processor time that this process has taken.
#[must_use]
pub fn processor_time() -> Duration {
    let mut time = timespec { tv_sec: 0, tv_nsec: 0 };
    ask_system(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time);
    let (seconds, nanoseconds) = (u64::try_from(time.tv_sec), u32::try_from(time.tv_nsec));
    Duration::new(seconds.unwrap_or(0), nanoseconds.unwrap_or(0))
}

/// The system call itself.
#[expect(unsafe_code, reason = "a system call is one")]
fn ask_system(clock: clockid_t, to: *mut timespec) -> c_int {
    // SAFETY: the call writes one `timespec`, and every caller points at one.
    let answer = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, to) };
    c_int::try_from(answer).unwrap_or(-1)
}

/// `clock_gettime(2)`. Linked into a program, it is found before that of the C library.
///
/// # Safety
/// `to` has to point at a `timespec` that may be written.
#[expect(unsafe_code, reason = "the C library calls it by this name, with a bare pointer")]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, to: *mut timespec) -> c_int {
    let Some(time) = TIME.get() else { return ask_system(clock, to) };
    let time = EPOCH + time;
    let seconds = time.as_secs().try_into().unwrap_or(libc::time_t::MAX);
    let ahead = if clock == libc::CLOCK_REALTIME { AHEAD.get() } else { 0 };
    let seconds = seconds.saturating_add(ahead.into());
    // SAFETY: the caller says so; that is the contract of the function of this name.
    unsafe { to.write(timespec { tv_sec: seconds, tv_nsec: time.subsec_nanos().into() }) };
    0
}

/// From now on the numbers depend on this seed, in threads that have not asked for any yet. The first seed of a
/// process stays; whether it is this one.
pub fn seed(seed: u64) -> bool {
    *SEED.get_or_init(|| seed) == seed
}

/// `getrandom(2)`. Linked into a program, it is found before that of the C library.
///
/// # Safety
/// `buffer` has to point at `len` bytes that may be written.
#[expect(unsafe_code, reason = "the C library calls it by this name, with a bare pointer")]
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut c_void, len: usize, _flags: c_uint) -> isize {
    if len == 0 {
        return 0;
    }
    // SAFETY: the caller says so; that is the contract of the function of this name.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), len) };
    let filled = match SEED.get() {
        Some(seed) => fill(*seed, bytes),
        None => File::open("/dev/urandom").and_then(|mut file| file.read_exact(bytes)).is_ok(),
    };
    if filled { isize::try_from(len).unwrap_or(-1) } else { -1 }
}

/// `syscall(2)`: `getrandom` is answered here, and any other call goes to the C library.
///
/// # Safety
/// The arguments have to be what the system call of that number takes. On Linux for x86-64 and ARM64 those of a variadic function
/// are where these are looked for.
///
/// # Panics
/// If the C library is linked statically.
#[expect(unsafe_code, reason = "it is called by this name, with bare pointers")]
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
    // No lock: whoever waits for one comes here.
    static NEXT: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
    if number == libc::SYS_getrandom {
        // SAFETY: that call takes a buffer and its length.
        return unsafe { getrandom(first, second, 0) };
    }
    let mut next = NEXT.load(Ordering::Relaxed);
    if next.is_null() {
        // SAFETY: the name ends with a zero.
        next = unsafe { libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) };
        assert!(!next.is_null(), "a simulation needs a C library that is linked dynamically");
        NEXT.store(next, Ordering::Relaxed);
    }
    // SAFETY: it is the function of that name and type, and gets what the caller gave.
    unsafe {
        std::mem::transmute::<*mut c_void, Syscall>(next)(
            number, first, second, third, fourth, fifth, sixth,
        )
    }
}

/// The next bytes of this thread's sequence: `SplitMix64` (Steele, Lea and Flood, 2014).
fn fill(seed: u64, bytes: &mut [u8]) -> bool {
    for chunk in bytes.chunks_mut(8) {
        let at = POSITION.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        POSITION.set(at);
        let mut mixed = seed.wrapping_mul(0xd6e8_feb8_6659_fd93) ^ at;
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
    use std::hash::{BuildHasher, RandomState};
    use std::thread::scope;
    use std::time::{Instant, UNIX_EPOCH};

    #[test]
    fn a_thread_has_the_time_that_it_is_told() {
        scope(|scope| {
            scope.spawn(|| {
                set_time(Duration::ZERO);
                let began = Instant::now();
                assert_eq!(UNIX_EPOCH.elapsed().unwrap(), EPOCH, "std asks this function");
                set_time(Duration::from_hours(1));
                set_time_of_day(-60);
                assert_eq!(UNIX_EPOCH.elapsed().unwrap(), EPOCH + Duration::from_mins(59));
                assert_eq!(began.elapsed(), Duration::from_hours(1));
                assert!(processor_time() > Duration::ZERO);
            });
        });
        assert_ne!(UNIX_EPOCH.elapsed().unwrap(), EPOCH, "other threads have the machine's time");
    }

    #[test]
    fn after_a_seed_every_thread_gets_the_same_sequence() {
        assert!(seed(7));
        assert!(!seed(8), "the first seed stays");
        let hashed =
            || scope(|scope| scope.spawn(|| RandomState::new().hash_one(1)).join().unwrap());
        assert_eq!(hashed(), hashed(), "std asks this function");
    }
}
