//! Deterministic replacements for the operating system's random numbers and clocks, for use in
//! simulations.
//!
//! std's `HashMap` keys, tokio's `select!` and the `rand` crate are all seeded from the C library's
//! `getrandom`. Linking this crate overrides `getrandom`: after [`seed`] is called, every thread
//! reads the same sequence in every run. Before that, it returns random bytes from the operating
//! system. TLS key generation invokes the same system call by number, so this crate overrides
//! `syscall` too.
//!
//! It also overrides `clock_gettime`, on which std's `Instant` and `SystemTime` are based. A thread
//! that has called [`set_time`] sees only the simulated time. All other threads see the real time.
//!
//! The overrides rely on Linux's system call numbers and symbol resolution. On other systems,
//! nothing is overridden.

#[cfg(target_os = "linux")]
mod overrides;

#[cfg(target_os = "linux")]
pub use overrides::{clock_gettime, getrandom, syscall};

use std::cell::Cell;
use std::sync::OnceLock;
use std::time::Duration;

/// Whether the C library's functions are overridden on this system.
pub const IS_SUPPORTED: bool = cfg!(target_os = "linux");

static SEED: OnceLock<u64> = OnceLock::new();

thread_local! {
    /// This thread's simulated time, or `None` if it uses the real clock.
    static TIME: Cell<Option<Duration>> = const { Cell::new(None) };
    /// The offset of this thread's wall clock from its simulated time, in seconds.
    static WALL_CLOCK_OFFSET: Cell<i32> = const { Cell::new(0) };
}

/// Sets this thread's clock to `elapsed` after the start of simulated time. The clock stays there
/// until the next call.
pub fn set_time(elapsed: Duration) {
    TIME.set(Some(elapsed));
}

/// Shifts this thread's wall clock by `offset` seconds, which may be negative. Monotonic clocks are
/// not affected.
pub fn set_wall_clock_offset(offset: i32) {
    WALL_CLOCK_OFFSET.set(offset);
}

/// Returns the CPU time that this process has used.
#[must_use]
pub fn processor_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    #[cfg(target_os = "linux")]
    overrides::real_clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time);
    #[cfg(not(target_os = "linux"))]
    #[expect(unsafe_code, reason = "a C library function takes a raw pointer")]
    // SAFETY: the call writes one `timespec`, and the pointer refers to one.
    unsafe {
        libc::clock_gettime(libc::CLOCK_PROCESS_CPUTIME_ID, &raw mut time);
    }
    let seconds = u64::try_from(time.tv_sec);
    let nanoseconds = u32::try_from(time.tv_nsec);
    Duration::new(seconds.unwrap_or(0), nanoseconds.unwrap_or(0))
}

/// Seeds the random sequence for threads that have not requested random numbers yet. Only the first
/// seed of a process takes effect. Returns whether `seed` is the one in effect.
pub fn seed(seed: u64) -> bool {
    *SEED.get_or_init(|| seed) == seed
}
