//! Reads the records of a batch that is being appended, within the limits on decompression.

use protocol::batch::{BatchError, Compression, RecordBatch, RecordRef};
use server_core::error::{Error, ErrorKind};
use server_core::memory::decompression;
use server_core::tasks::{blocking, cores};
use std::sync::LazyLock;
use tokio::sync::Semaphore;

/// The size above which a batch is decoded on a blocking thread rather than on the async runtime.
pub(super) const INLINE_DECODE_BYTES_MAX: usize = 256 << 10;

/// The least number of batches that may be validated on blocking threads at a time, so that one
/// large batch delays no others on a small machine.
const VALIDATIONS_MIN: usize = 4;
/// One permit per core. The memory of decompression has its own budget.
static PERMITS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(cores().max(VALIDATIONS_MIN)));

/// Calls `visit` with the index of each record and the record, until it fails. `name` names the
/// partition in errors.
pub(super) async fn visit_records(
    name: &str,
    batch: RecordBatch,
    mut visit: impl FnMut(usize, &RecordRef<'_>) -> Result<(), Error> + Send + 'static,
) -> Result<(), Error> {
    let is_plain =
        batch.compression() == Compression::None && batch.bytes().len() <= INLINE_DECODE_BYTES_MAX;
    let name = name.to_owned();
    let mut visit_all = move || {
        let to_error = |error: BatchError| invalid_batch(&name, &error);
        let records = decompression::decode(&batch).map_err(to_error)?;
        for (index, record) in records.iter().enumerate() {
            visit(index, &record.map_err(to_error)?)?;
        }
        Ok(())
    };
    if is_plain {
        return visit_all();
    }
    decode_on_thread(visit_all).await?
}

/// Runs `work`, which decodes a large or compressed batch, on a blocking thread.
pub(super) async fn decode_on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let _permit = PERMITS.acquire().await.expect("the semaphore is never closed");
    blocking(work).await.map_err(|error| Error::new(ErrorKind::Internal, error))
}

pub(super) fn invalid_batch(name: &str, error: &BatchError) -> Error {
    Error::new(error.into(), format!("{name}: {error}"))
}
