//! Registers handlers under the method and the path of their annotations.
//!
//! Each handler is boxed. axum wraps a handler in about six generic layers. With a distinct type
//! per handler, those layers would be instantiated for each one, which doubles the time that the
//! compiler spends collecting instantiations.

use super::state::HttpState;
use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use futures::future::BoxFuture;
use std::sync::Arc;

/// Returns the [`Routes`] of the handlers of one path.
macro_rules! routes {
    ($($handler:path),+) => {
        Routes {
            handlers: vec![$((
                openapi_macros::route_of!($handler),
                $crate::routes::BoxedHandler::new($handler),
            )),+],
            #[cfg(test)]
            described: {
                // Shadow `axum`, which `utoipa_axum::routes!` resolves at the call site.
                use $crate::routes as axum;
                let (schemas, paths, _) = utoipa_axum::routes!($($handler),+);
                vec![(schemas, paths, ::axum::routing::MethodRouter::new())]
            },
        }
    };
}
pub(super) use routes;

/// Handlers with their methods and paths.
#[derive(Default)]
pub(crate) struct Routes {
    pub(crate) handlers: Vec<((MethodFilter, &'static str), BoxedHandler)>,
    #[cfg(test)]
    pub(crate) described: Vec<utoipa_axum::router::UtoipaMethodRouter>,
}

impl Routes {
    pub(crate) fn merge(mut self, other: Self) -> Self {
        self.handlers.extend(other.handlers);
        #[cfg(test)]
        self.described.extend(other.described);
        self
    }

    pub(crate) fn into_router(self) -> Router<HttpState> {
        let mut router = Router::new();
        for ((method, path), handler) in self.handlers {
            router = router.route(path, on(method, handler));
        }
        router
    }
}

#[derive(Clone)]
pub(crate) struct BoxedHandler(
    Arc<dyn Fn(Request, HttpState) -> BoxFuture<'static, Response> + Send + Sync>,
);

impl BoxedHandler {
    pub(crate) fn new<H, T>(handler: H) -> Self
    where
        H: Handler<T, HttpState, Future = BoxFuture<'static, Response>>,
    {
        Self(Arc::new(move |request, state| Handler::call(handler.clone(), request, state)))
    }
}

impl Handler<(), HttpState> for BoxedHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, state: HttpState) -> Self::Future {
        (self.0)(request, state)
    }
}

#[cfg(test)]
pub(crate) mod routing {
    /// A router that ignores its handlers, so that describing them does not compile their layers.
    pub(crate) struct MethodRouter;

    impl MethodRouter {
        pub(crate) fn new() -> Self {
            Self
        }

        pub(crate) fn on(self, _: super::MethodFilter, _handler: impl Sized) -> Self {
            self
        }
    }
}
