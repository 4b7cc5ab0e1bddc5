//! `/v1/topics/{topic}/keys/{key}`: a key as a resource. Its `ETag` is the position of its newest
//! record.

mod read;
mod write;

use crate::routes::{Routes, routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(routes!(read::newest, write::put, write::delete))
        .merge(routes!(read::history, write::append))
}
