//! The HTTP interface. It translates requests into calls to [`Broker`] and results into responses,
//! and leaves all decisions about records to the broker.
//!
//! ```text
//!   listener ── HTTP/1.1 and HTTP/2, shutdown
//!     └── middleware ── request id, admission, quotas, timing, error rendering, panic recovery
//!           ├── native   /v1/…            the native API
//!           ├── rest2    /topics…, …      REST Proxy v2, and Redpanda's stateless fetch
//!           ├── rest3    /v3/…            a subset of REST Proxy v3
//!           ├── registry /subjects…, …    the schema registry
//!           ├── health   /livez, /readyz, /metrics, /openapi.json
//!           └── console  /                the web console
//!   connection           the socket, client address and certificate of a connection, and delivery
//!                        tracking
//!   auth, permissions    the caller's identity, and the permission that a route requires
//!   tickets              credentials in the URL of a stream
//!   host, origin, cors   the `Host` check, the client's base URL, and cross-origin requests
//!   extract              path and query parameters, and request bodies
//!   codec                media types, offsets, records as JSON, and decompression
//!   decoding             the `decode` parameter, and the choice of the registry that serves it
//!   records              produce, fetch and poll, shared by the three APIs
//!   streaming            sharing and pacing of record streams
//!   metrics              the request, connection and traffic counters
//!   node_metrics         the metrics of the broker and its process
//!   response, openapi    error responses, and the OpenAPI description
//!   routes, derives      the registration of handlers, and the macros that describe their types
//!   bare                 a server without a broker, as a benchmark baseline
//! ```
//!
//! Any node can serve any request, because the broker forwards to other nodes as needed. Routes are
//! registered with `routes!`, so that each one appears in the OpenAPI description.
//!
//! This crate is private to the workspace. Other programs use the `server` crate.

#![cfg_attr(
    test,
    expect(unused_qualifications, reason = "utoipa's macros qualify the names they are given")
)]
#![cfg_attr(not(test), expect(unused_imports, reason = "only unit tests compile the annotations"))]

mod auth;
pub mod bare;
mod codec;
mod connection;
mod console;
mod cors;
mod decoding;
mod derives;
mod extract;
#[cfg(fuzzing)]
pub mod fuzzing;
mod health;
mod host;
mod limits;
mod listener;
mod metrics;
mod middleware;
mod native;
mod node_metrics;
mod openapi;
mod options;
mod origin;
mod permissions;
mod records;
mod registry;
mod response;
mod rest2;
mod rest3;
mod routes;
mod state;
mod streaming;
mod tickets;
mod tier_health;

use axum::middleware::from_fn_with_state;
use futures::future::BoxFuture;
use raft::transport::Endpoint;
use routes::Routes;
use server_admin::Broker;
use state::HttpState;
use std::io;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub use console::Console;
pub use host::HostPolicy;
pub use limits::Limits;
pub use options::{HttpOptions, OtherMetrics};

/// How long shutdown waits for background tasks to finish.
const TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves HTTP until `shutdown` is cancelled, then until the requests in flight complete or the
/// grace period ends. Records are decoded with the schemas of `registry` on request.
pub async fn serve(
    listener: impl Into<Endpoint>,
    broker: Broker,
    options: HttpOptions,
    registry: Option<schema::Registry>,
    shutdown: CancellationToken,
) -> io::Result<()> {
    serve_endpoint(listener.into(), broker, options, registry, shutdown).await
}

// A future is compiled in the crate that boxes or spawns it. Every request passes through the
// connections and the middleware, so they belong in this crate, which is optimized for speed.
fn serve_endpoint(
    listener: Endpoint,
    broker: Broker,
    options: HttpOptions,
    registry: Option<schema::Registry>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, io::Result<()>> {
    Box::pin(async move {
        let state = HttpState::new(broker, options, registry, shutdown);
        let router = all_routes()
            .into_router()
            .merge(console::routes(&state.console, state.broker.clone()))
            .method_not_allowed_fallback(middleware::guard::method_not_allowed)
            .fallback(middleware::guard::not_found)
            .layer(from_fn_with_state(state.clone(), middleware::guard::guard))
            .with_state(state.clone());
        let served = listener::listen(listener, state.clone(), router).await;
        state.tasks.close(TASK_SHUTDOWN_TIMEOUT).await;
        served
    })
}

/// Returns the OpenAPI description that `/openapi.json` serves.
pub fn description() -> serde_json::Value {
    serde_json::from_str(openapi::STORED).expect("a test parses the stored description")
}

fn all_routes() -> Routes {
    native::routes()
        .merge(rest2::routes())
        .merge(rest3::routes())
        .merge(registry::routes())
        .merge(health::routes())
}
