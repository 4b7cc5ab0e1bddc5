//! A minimal HTTP server, the baseline of `ottla bench`. It uses the same HTTP libraries as the
//! broker's server.

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::routing::post;
use bytes::Bytes;
use futures::future::BoxFuture;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use std::io;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Serves HTTP/1.1, responding to each `POST` with the request body and to each `GET` with `page`.
/// Runs until the future is dropped or accepting a connection fails.
pub fn serve(listener: TcpListener, page: Bytes) -> BoxFuture<'static, io::Error> {
    let handlers = post(async |body: Bytes| body).get(async move || page.clone());
    let router = Router::new().fallback(handlers).layer(DefaultBodyLimit::disable());
    Box::pin(async move {
        let mut connections = JoinSet::new();
        loop {
            let socket = match listener.accept().await {
                Ok((socket, _peer)) => TokioIo::new(socket),
                Err(error) => return error,
            };
            let service = TowerToHyperService::new(router.clone());
            connections.spawn(http1::Builder::new().serve_connection(socket, service));
        }
    })
}
