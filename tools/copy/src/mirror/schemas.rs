//! Holds back records until the target has every schema that they can name.
//!
//! A schema is registered before a record names it. The end of `_schemas`, read after a page of
//! records, therefore covers all schemas of that page.

use super::progress::Progress;
use super::source::Source;
use crate::error::{Error, ErrorKind};
use crate::transfer::schemas;
use parking_lot::Mutex;
use planted::planted;
use server_core::registry::TOPIC;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// How long a page waits for the copy of `_schemas`.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The interval at which a waiting page checks the copy of `_schemas`.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The condition that pages of records wait for.
#[derive(Default)]
pub(super) struct SchemaBarrier {
    /// Whether another registry owns the source's `_schemas`. Its topic is then mirrored like any
    /// other.
    pub(super) is_foreign: AtomicBool,
    /// Signals that a page waits, for a mirror that does not follow `_schemas` by itself.
    pub(super) wanted: Notify,
}

impl SchemaBarrier {
    /// Waits until the target has all schemas that the source has now.
    pub(super) async fn wait(
        &self,
        source: &Source,
        progress: &Mutex<Progress>,
    ) -> Result<(), Error> {
        if planted!(RecordsBeforeSchemas) {
            return Ok(());
        }
        let is_foreign = || self.is_foreign.load(Ordering::Relaxed);
        if is_foreign() {
            return Ok(());
        }
        let Some((id, end)) = source.registry_end().await? else { return Ok(()) };
        let deadline = Instant::now() + WAIT_MAX;
        while !is_foreign() {
            let mut has_failed = Instant::now() >= deadline;
            if let Some(copy) = progress.lock().topics.get(TOPIC) {
                let is_running = copy.ids.is_some_and(|(source, _)| source == id);
                if is_running && copy.ends.first() >= Some(&end) {
                    break;
                }
                has_failed |= !copy.errors.is_empty();
            }
            if has_failed {
                return Err(Error::new(ErrorKind::Unavailable, schemas::describe_missing()));
            }
            self.wanted.notify_one();
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
