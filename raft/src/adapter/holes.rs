//! Ends the replication stream of a follower whose next entry is damaged on the leader.
//!
//! openraft postpones a purge for as long as a stream may need the entries, and only an error
//! releases them. After that purge, the follower gets a snapshot instead of the damaged entry.

use crate::adapter::config::Types;
use crate::adapter::pipeline::StreamItem;
use futures::{Stream, StreamExt, stream};
use openraft::errors::Unreachable;
use openraft::raft::AppendEntriesRequest;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, ready};
use storage::{Index, Log};

type Request = AppendEntriesRequest<Types>;

/// Ends `requests` after one that has stopped at a hole of `log`. That request is still sent,
/// because it may be a probe for the follower's end. The second stream follows the responses: it
/// has an error if the requests have ended in this way, and is otherwise empty.
pub(crate) fn until_hole(
    mut requests: impl Stream<Item = Request> + Send + Unpin,
    log: Log,
) -> (impl Stream<Item = Request> + Send + Unpin, impl Stream<Item = StreamItem> + Send) {
    let is_stopped = Arc::new(AtomicBool::new(false));
    let has_failed = Arc::clone(&is_stopped);
    let requests = stream::poll_fn(move |context| {
        if is_stopped.load(Ordering::Relaxed) {
            return Poll::Ready(None);
        }
        let request = ready!(requests.poll_next_unpin(context));
        if request.as_ref().is_some_and(|request| is_at_hole(request, &log)) {
            is_stopped.store(true, Ordering::Relaxed);
        }
        Poll::Ready(request)
    });
    let failure = stream::poll_fn(move |_| {
        let error = || Err(Unreachable::from_string("the next entry is damaged").into());
        Poll::Ready(has_failed.swap(false, Ordering::Relaxed).then(error))
    });
    (requests, failure)
}

fn is_at_hole(request: &Request, log: &Log) -> bool {
    let next = Index::new(request.prev_log_id.map_or(0, |previous| previous.index + 1));
    request.entries.is_empty() && log.hole_from(next).is_some_and(|hole| hole.start <= next)
}
