//! The HTTP interface: bytes to calls of [`Broker`] and back. It decides nothing about records.
//!
//! ```text
//!   listener ── connections (socket, wire, lines, caller), HTTP/1.1 and HTTP/2, shutdown
//!     └── guard ── around every request: id, Host (access), browsers (pages), limits, rendered errors,
//!           │      metrics, panics
//!           ├── native   /v1/…            ours
//!           ├── rest2    /topics…, …      REST Proxy v2, and Redpanda's stateless fetch
//!           ├── rest3    /v3/…            REST Proxy v3, the part worth having
//!           ├── health   /livez, /readyz, /metrics, /openapi.json
//!           └── console  /                pages for a browser
//!   who, need                              the caller's identity, and the permission a route needs
//!   connected                              the address, certificate and scheme of a connection
//!   permit                                 admission of a request, and its end when access is revoked
//!   event_source                           temporary failures, as an `EventSource` needs them
//!   charged                                bodies that count in a caller's quota
//!   media, offset, extract, body, document, idempotence   what a request says
//!   records                                produce, fetch and poll, as the dialects share them
//!   record, objects                        JSON to records and back
//!   inflate                                what is compressed, within the budget of its caller
//!   metrics                                what `/metrics` shows
//!   measure                                where the time of a request went
//!   response, openapi                      errors, and the API's description
//!   boxed                                  handlers, all of one type
//!   bare                                   a server without a broker, to compare with
//! ```
//!
//! Any node answers: what lives elsewhere is the broker's business. A route is registered by
//! `routes!`, so that none is missing from the description.

#![expect(unused_qualifications, reason = "utoipa's macros qualify the names they are given")]

mod access;
pub mod bare;
mod body;
mod boxed;
mod charged;
mod connected;
mod console;
mod document;
mod event_source;
mod extract;
#[cfg(fuzzing)]
pub mod fuzzing;
mod guard;
mod health;
mod idempotence;
mod inflate;
mod left;
mod limits;
mod lines;
mod listener;
mod measure;
mod media;
mod metrics;
mod native;
mod need;
pub mod objects;
mod offset;
mod openapi;
mod options;
mod origin;
mod pages;
mod permit;
mod record;
mod records;
mod response;
mod rest2;
mod rest3;
mod shared_chunks;
mod socket;
mod state;
mod stream_pace;
mod who;
mod wire;

use crate::broker::Broker;
use axum::Router;
use axum::middleware::from_fn_with_state;
use raft::transport::Endpoint;
use state::HttpState;
use std::io;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

pub use access::Access;
pub use console::Console;
pub use limits::Limits;
pub use options::{HttpOptions, OtherMetrics};

/// How long what goes on beside the requests may take to end.
const TASKS_PATIENCE: Duration = Duration::from_secs(5);

/// Serves until `shutdown` is cancelled, then until the requests in flight are answered or their grace is over.
pub async fn serve(
    listener: impl Into<Endpoint>,
    broker: Broker,
    options: HttpOptions,
    shutdown: CancellationToken,
) -> io::Result<()> {
    let (table, description) = all_routes();
    let described = serde_json::to_vec(&description).map_err(io::Error::other)?;
    let state = HttpState::new(broker, options, shutdown, described.into());
    let router = table
        .merge(console::routes())
        .method_not_allowed_fallback(guard::no_such_method)
        .fallback(guard::no_such_route)
        .layer(from_fn_with_state(state.clone(), guard::guard))
        .with_state(state.clone());
    let served = listener::listen(listener.into(), state.clone(), router).await;
    state.tasks.close(TASKS_PATIENCE).await;
    served
}

/// The API's description, as `/openapi.json` gives it.
pub fn description() -> utoipa::openapi::OpenApi {
    all_routes().1
}

fn all_routes() -> (Router<HttpState>, utoipa::openapi::OpenApi) {
    let (table, api) = OpenApiRouter::with_openapi(openapi::base())
        .merge(native::routes())
        .merge(rest2::routes())
        .merge(rest3::routes())
        .merge(health::routes())
        .split_for_parts();
    (table, openapi::finished(api))
}
