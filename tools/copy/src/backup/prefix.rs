//! Finds the backups that releases up to 0.5 wrote under a percent-encoded prefix.

use super::snapshot::{RECORDS_DIR, SNAPSHOTS_DIR};
use crate::error::Error;
use crate::report::Reporter;
use bucket::{ErrorKind, Storage};

/// Returns the location with its existing backups. Tiered topics are always under the literal
/// prefix.
pub async fn locate(storage: Storage, reporter: &dyn Reporter) -> Result<Storage, Error> {
    let Some(encoded) = storage.encoded() else { return Ok(storage) };
    if has_backups(&encoded).await? != Some(true) {
        return Ok(storage);
    }
    Ok(match has_backups(&storage).await? {
        None => encoded,
        Some(false) => storage.with_encoded(&[SNAPSHOTS_DIR, RECORDS_DIR]),
        Some(true) => {
            reporter.warn(&format!(
                "{} has more backups under the percent-encoded form of its prefix; write the \
                 prefix in that form to use them",
                storage.name()
            ));
            storage
        }
    })
}

/// Returns whether a location has backups, or `None` if access is denied. A denial is no error,
/// because a policy may cover only one form of the prefix.
async fn has_backups(storage: &Storage) -> Result<Option<bool>, Error> {
    match storage.list(SNAPSHOTS_DIR).await {
        Err(error) if error.kind == ErrorKind::Denied => Ok(None),
        listing => Ok(Some(!listing?.is_empty())),
    }
}
