//! Runs recursive library code on a stack of a known size.

use crate::error::Error;
use std::thread;

/// Runs `work` on a thread with a stack of `bytes`, and waits for it. A panic becomes an error.
pub(crate) fn with_stack<T: Send>(
    bytes: usize,
    work: impl FnOnce() -> T + Send,
) -> Result<T, Error> {
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("schema".into()).stack_size(bytes);
        let running = builder.spawn_scoped(scope, work).map_err(Error::new)?;
        running.join().map_err(|_panic| Error::new("the parser failed"))
    })
}
