//! Checks a retry against an unstamped batch. The partition knows only that batch's key and record
//! count, so the records themselves are compared.

use crate::replicas::decoding::visit_records;
use crate::replicas::{Fetch, Replicas};
use crate::routing::Target;
use parking_lot::Mutex;
use protocol::api::Isolation;
use protocol::batch::{RecordBatch, RecordRef};
use server_core::error::{Error, ErrorKind};
use server_core::partition::{FetchFrom, Freshness};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

impl Replicas {
    /// Fails with `KeyReused` if a record that the log still has from `base_offset` on differs from
    /// that of `batch`.
    pub(super) async fn compare_with_stored(
        &self,
        target: &Target,
        batch: RecordBatch,
        base_offset: u64,
    ) -> Result<(), Error> {
        let image = self.router.image();
        let Some((topic, partition, ..)) = image.group(target.group) else {
            return Err(Error::new(ErrorKind::UnknownTopic, "the topic was deleted"));
        };
        let fetch = Fetch {
            topic: topic.clone(),
            partition,
            from: FetchFrom::Offset(base_offset),
            bytes_max: 1,
            bytes_min: 0,
            wait: Duration::ZERO,
            freshness: Freshness::Linearizable,
        };
        let stored = match self.read(fetch, Isolation::Uncommitted).await {
            Err(error) if error.kind == ErrorKind::OffsetOutOfRange => None,
            read => read?.fetched.batches.into_iter().next(),
        };
        let Some(stored) = stored else { return Ok(()) };

        let sent = Arc::new(Mutex::new(Vec::new()));
        let digests = Arc::clone(&sent);
        let collect = move |_, record: &RecordRef<'_>| {
            digests.lock().push(digest(record));
            Ok(())
        };
        visit_records(&target.name, batch, collect).await?;

        let name = target.name.clone();
        let compare = move |_, record: &RecordRef<'_>| {
            let index = usize::try_from(record.offset - base_offset.cast_signed()).ok();
            let expected = index.and_then(|index| sent.lock().get(index).copied());
            if expected.is_none_or(|expected| expected == digest(record)) {
                return Ok(());
            }
            let message = format!("{name}: the Idempotency-Key was already used for other records");
            Err(Error::new(ErrorKind::KeyReused, message))
        };
        visit_records(&target.name, stored, compare).await
    }
}

/// Hashes a record without its timestamp and headers, which the broker may set for each attempt.
fn digest(record: &RecordRef<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (record.key, record.value).hash(&mut hasher);
    hasher.finish()
}
