//! Limits on a broker's concurrent work. A request over the limit gets a retriable error before it
//! allocates memory.

use server_core::error::{Error, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The retry delay for a rejected request.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The limits on concurrent fetches and on in-flight produce bytes.
#[derive(Debug, Clone)]
pub struct Admission {
    fetches: AdmissionLimit,
    produce_bytes: AdmissionLimit,
}

#[derive(Debug, Clone)]
struct AdmissionLimit {
    permits: Arc<Semaphore>,
    max: usize,
    resource: &'static str,
}

impl Admission {
    pub fn new(fetches_max: usize, produce_bytes_max: usize) -> Self {
        Self {
            fetches: AdmissionLimit::new(fetches_max, "fetches"),
            produce_bytes: AdmissionLimit::new(produce_bytes_max, "bytes of produce requests"),
        }
    }

    /// Acquires a permit for one fetch.
    pub fn fetch(&self) -> Result<OwnedSemaphorePermit, Error> {
        self.fetches.try_acquire(1)
    }

    /// Acquires a permit for a batch of `bytes`. A batch that is larger than the limit acquires all
    /// of it.
    pub(crate) fn produce(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        self.produce_bytes.try_acquire(bytes)
    }

    /// Returns the number of fetches that are being served or are waiting for records.
    pub fn fetches(&self) -> usize {
        self.fetches.max - self.fetches.permits.available_permits()
    }

    /// Returns the memory used by in-flight produce batches.
    pub fn memory(&self) -> MemoryPart {
        let AdmissionLimit { permits: free, max, .. } = &self.produce_bytes;
        MemoryPart::new("produce_requests", max - free.available_permits(), *max)
    }
}

impl AdmissionLimit {
    fn new(max: usize, resource: &'static str) -> Self {
        Self { permits: Arc::new(Semaphore::new(max)), max, resource }
    }

    fn try_acquire(&self, count: usize) -> Result<OwnedSemaphorePermit, Error> {
        let count = u32::try_from(count.min(self.max)).unwrap_or(u32::MAX);
        Arc::clone(&self.permits).try_acquire_many_owned(count).map_err(|_full| {
            let Self { max, resource, .. } = self;
            Error::new(
                ErrorKind::Busy,
                format!("this broker is at its limit of {max} {resource} in flight"),
            )
            .with_retry_after(RETRY_AFTER)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetch_over_the_admission_limit_gets_busy_with_retry_after() {
        let admission = Admission::new(1, 100);
        let first = admission.fetch().unwrap();
        let error = admission.fetch().unwrap_err();
        assert_eq!(error.kind, ErrorKind::Busy);
        assert_eq!(admission.fetches(), 1);
        assert!(error.message.contains("1 fetches") && error.retry_after.is_some(), "{error:?}");
        drop(first);
        drop(admission.fetch().unwrap());
    }

    #[test]
    fn batch_larger_than_the_admission_limit_is_admitted_alone() {
        let admission = Admission::new(1, 100);
        let all = admission.produce(1000).unwrap();
        assert!(admission.produce(1).is_err());
        drop(all);
        drop(admission.produce(1).unwrap());
    }
}
