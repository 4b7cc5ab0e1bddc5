//! Type erasure for handlers. axum wraps each handler in about six generic layers. With a distinct
//! type per handler, those layers would be instantiated for each one, which doubles the time that
//! the compiler spends collecting instantiations.

use super::state::HttpState;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use futures::future::BoxFuture;
use std::sync::Arc;

/// Registers handlers with their descriptions, like `utoipa_axum::routes!`.
macro_rules! routes {
    ($($handler:path),+) => {{
        // That macro resolves `axum` at the call site, where it finds a router that boxes each
        // handler.
        use $crate::boxed as axum;
        let (schemas, paths, table) = utoipa_axum::routes!($($handler),+);
        (schemas, paths, table.0)
    }};
}
pub(super) use routes;

#[derive(Clone)]
struct BoxedHandler(Arc<dyn Fn(Request, HttpState) -> BoxFuture<'static, Response> + Send + Sync>);

impl Handler<(), HttpState> for BoxedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: HttpState) -> Self::Future {
        (self.0)(request, state)
    }
}

pub(super) mod routing {
    use super::{Arc, BoxFuture, BoxedHandler, Handler, HttpState, Response};
    use axum::routing::MethodFilter;

    /// The handlers of one path.
    pub(crate) struct MethodRouter(pub(crate) axum::routing::MethodRouter<HttpState>);

    impl MethodRouter {
        pub(crate) fn new() -> Self {
            Self(axum::routing::MethodRouter::new())
        }

        pub(crate) fn on<H, T>(self, method: MethodFilter, handler: H) -> Self
        where
            H: Handler<T, HttpState, Future = BoxFuture<'static, Response>>,
        {
            let handler = BoxedHandler(Arc::new(move |request, state| {
                Handler::call(handler.clone(), request, state)
            }));
            Self(self.0.on(method, handler))
        }
    }
}
