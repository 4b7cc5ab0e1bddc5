//! An HTTP server that does nothing but answer: the baseline of `ottla bench`. It is here so that it is compiled as the broker's
//! own server is, and not as the command.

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

/// Answers each `POST` with its own body and each `GET` with `page`, by HTTP/1.1, until it is dropped or cannot accept.
pub fn serve(listener: TcpListener, page: Bytes) -> BoxFuture<'static, io::Error> {
    let answers = post(async |body: Bytes| body).get(async move || page.clone());
    let router = Router::new().fallback(answers).layer(DefaultBodyLimit::disable());
    Box::pin(async move {
        let mut connections = JoinSet::new();
        loop {
            let socket = match listener.accept().await {
                Ok((socket, _from)) => TokioIo::new(socket),
                Err(error) => return error,
            };
            let service = TowerToHyperService::new(router.clone());
            connections.spawn(http1::Builder::new().serve_connection(socket, service));
        }
    })
}
