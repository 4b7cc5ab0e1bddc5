//! Keeps the threads of an async runtime from waiting for the disk.
//!
//! Every blocking call to the real disk or the state store, and every wait for a commit task,
//! passes through [`wait_for_disk`]. A runtime gives its threads a hook that first moves their
//! other tasks elsewhere, so an overlooked call delays only the task that made it.
//!
//! The hook cannot help a task that waits for a lock. No lock that a runtime thread takes outside
//! [`wait_for_disk`] may therefore be held across it.

use std::cell::Cell;

/// Runs its argument exactly once, on the calling thread.
type Hook = fn(&mut dyn FnMut());

thread_local! {
    static HOOK: Cell<Option<Hook>> = const { Cell::new(None) };
}

/// Makes this thread run all work that may wait for the disk through `hook`.
pub fn set_disk_wait_hook(hook: Hook) {
    HOOK.set(Some(hook));
}

/// Runs `work`, which may wait for the disk indefinitely.
pub fn wait_for_disk<T>(work: impl FnOnce() -> T) -> T {
    let Some(hook) = HOOK.get() else { return work() };
    let mut work = Some(work);
    let mut result = None;
    hook(&mut || result = work.take().map(|work| work()));
    result.expect("the hook runs the work exactly once")
}
