//! Runs recursive library code on a stack of a known size.

use crate::error::Error;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

thread_local! {
    /// The size of this thread's stack while [`sharing_stack`] offers it, and otherwise zero.
    static SHARED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Runs `work` on a thread with a stack of `bytes`, and waits for it. A panic becomes an error.
pub(crate) fn with_stack<T: Send>(
    bytes: usize,
    work: impl FnOnce() -> T + Send,
) -> Result<T, Error> {
    let result = if bytes <= SHARED_BYTES.get() {
        // `work` may use the whole stack, so a nested call needs its own.
        let shared = SHARED_BYTES.replace(0);
        let result = catch_unwind(AssertUnwindSafe(work));
        SHARED_BYTES.set(shared);
        result
    } else {
        thread::scope(|scope| {
            let builder = thread::Builder::new().name("schema".into()).stack_size(bytes);
            builder.spawn_scoped(scope, work).map(thread::ScopedJoinHandle::join)
        })
        .map_err(Error::new)?
    };
    result.map_err(|_panic| Error::new("the parser failed"))
}

/// Runs `work` as [`with_stack`] does, and lets its calls of that function use the same thread.
/// `work` itself must need little stack.
pub(crate) fn sharing_stack<T: Send>(
    bytes: usize,
    work: impl FnOnce() -> T + Send,
) -> Result<T, Error> {
    with_stack(bytes, || {
        SHARED_BYTES.set(bytes);
        work()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: usize = 1 << 20;

    fn thread_for(bytes: usize) -> thread::ThreadId {
        with_stack(bytes, || thread::current().id()).unwrap()
    }

    #[test]
    fn a_shared_stack_serves_the_calls_that_fit_one_at_a_time() {
        sharing_stack(BYTES, || {
            let shared = thread::current().id();
            assert_eq!(thread_for(BYTES), shared);
            assert_ne!(thread_for(2 * BYTES), shared);
            assert_ne!(with_stack(BYTES, || thread_for(BYTES)).unwrap(), shared);
            let failed: Result<(), _> = with_stack(BYTES, || panic!("a bug in a parser"));
            assert_eq!(failed, Err(Error::new("the parser failed")));
            assert_eq!(thread_for(BYTES), shared);
        })
        .unwrap();
        assert_ne!(thread_for(BYTES), thread::current().id());
    }
}
