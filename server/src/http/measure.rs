//! A request from its head to the last byte of its answer, for those who want to know where its time went.

use super::connected::Connected;
use super::media::goes_on;
use super::response::Asked;
use super::state::HttpState;
use super::wire::Wire;
use crate::broker::RequestView;
use crate::security::UserName;
use crate::stages::{Stage, Stages, TRACE_PARENT};
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::Response;
use hyper::body::{Frame, SizeHint};
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

/// An answer up to this size goes into the buffers of the connection at once, whoever reads it.
const SHORT_BYTES: u64 = 64 * 1024;

/// A request that is being answered. It is over when this is dropped: also if its caller is gone before there is an answer.
pub(super) struct Measured {
    state: HttpState,
    stages: Stages,
    id: HeaderValue,
    route: Option<MatchedPath>,
    method: Method,
    uri: Uri,
    agent: Option<HeaderValue>,
    address: Option<IpAddr>,
    wire: Option<Wire>,
    user: Option<UserName>,
    status: Option<StatusCode>,
    /// Since when the answer is given to the connection, if it is long.
    answered: Option<Instant>,
}

impl Measured {
    /// Begins with the head of a request.
    pub(super) fn begin(state: &HttpState, request: &Request, asked: &Asked) -> Self {
        let extensions = request.extensions();
        let trace = request.headers().get(TRACE_PARENT).and_then(|value| value.to_str().ok());
        Self {
            state: state.clone(),
            stages: state.broker.monitor().stages(Instant::now(), trace),
            id: asked.id.clone(),
            route: extensions.get::<MatchedPath>().cloned(),
            method: request.method().clone(),
            uri: request.uri().clone(),
            agent: request.headers().get(header::USER_AGENT).cloned(),
            address: extensions.get::<Connected>().map(|connected| connected.ip),
            wire: extensions.get::<Wire>().cloned(),
            user: None,
            status: None,
            answered: None,
        }
    }

    /// The parts of the request.
    pub(super) fn stages(&self) -> &Stages {
        &self.stages
    }

    /// Follows the answer until it is written, if that may take a while. A stream that goes on for as long as somebody reads
    /// it is answered with its head.
    pub(super) fn end(mut self, user: Option<UserName>, response: Response) -> Response {
        self.user = user;
        self.status = Some(response.status());
        let is_short = response.body().size_hint().exact().is_some_and(|it| it <= SHORT_BYTES);
        if is_short || goes_on(&response) {
            return response;
        }
        self.answered = Some(Instant::now());
        response.map(|body| Body::new(Followed { body, request: Some(self) }))
    }

    fn describe(&self) -> RequestView {
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let route = self.route.as_ref().map_or("other", MatchedPath::as_str);
        RequestView {
            id: text(&self.id),
            name: format!("{} {route}", self.method),
            request: format!("{} {}", self.method, self.uri.path()),
            status: self.status.as_ref().map(StatusCode::as_u16),
            client: self.agent.as_ref().map(text).unwrap_or_default(),
            address: self.address,
            user: self.user.as_ref().map(ToString::to_string).unwrap_or_default(),
        }
    }
}

impl Drop for Measured {
    fn drop(&mut self) {
        if let Some(answered) = self.answered {
            self.stages.note(Stage::Answer, (answered, Instant::now()));
        }
        self.state.broker.monitor().answered(&self.stages, || self.describe());
    }
}

/// The body of an answer that is followed to its end. What is done while it is made are parts of its request as well.
struct Followed {
    body: Body,
    request: Option<Measured>,
}

impl HttpBody for Followed {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, request } = &mut *self;
        match request {
            Some(request) => request.stages.within(|| Pin::new(body).poll_frame(cx)),
            None => Pin::new(body).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        let Some(mut request) = self.request.take() else { return };
        if let Some(wire) = request.wire.take() {
            // The connection has the whole answer, and lets the request go once that is written.
            wire.keep_until_written(request);
        }
    }
}
