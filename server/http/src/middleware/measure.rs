//! Per-stage timing of a request, from its headers to the last byte of its response.

use crate::codec::key::without_key;
use crate::codec::media::is_streaming;
use crate::connection::attributes::ConnectionInfo;
use crate::connection::delivery::DeliveryTracker;
use crate::response::ErrorRenderContext;
use crate::state::HttpState;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{MatchedPath, Request};
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::Response;
use hyper::body::{Frame, SizeHint};
use server_admin::RequestView;
use server_core::security::UserName;
use server_core::stages::{Stage, Stages, TRACE_PARENT};
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

/// A response up to this size fits into the connection's buffers immediately, however slowly the
/// client reads.
const SMALL_RESPONSE_BYTES_MAX: u64 = 64 * 1024;

/// The measurement of a request in flight. It ends on drop, including when the client disconnects
/// before the response.
pub(crate) struct RequestMeasurement {
    state: HttpState,
    stages: Stages,
    id: HeaderValue,
    route: Option<MatchedPath>,
    method: Method,
    uri: Uri,
    user_agent: Option<HeaderValue>,
    address: Option<IpAddr>,
    tracker: Option<DeliveryTracker>,
    user: Option<UserName>,
    status: Option<StatusCode>,
    /// When a large response was handed to the connection. `None` for small responses.
    responded_at: Option<Instant>,
}

impl RequestMeasurement {
    /// Starts measuring a request whose headers have been received.
    pub(crate) fn begin(
        state: &HttpState,
        request: &Request,
        context: &ErrorRenderContext,
    ) -> Self {
        let extensions = request.extensions();
        let connection = ConnectionInfo::of(extensions);
        let trace = request.headers().get(TRACE_PARENT).and_then(|value| value.to_str().ok());
        Self {
            state: state.clone(),
            stages: state.broker.monitor().stages(Instant::now(), trace),
            id: context.id.clone(),
            route: extensions.get::<MatchedPath>().cloned(),
            method: request.method().clone(),
            uri: request.uri().clone(),
            user_agent: request.headers().get(header::USER_AGENT).cloned(),
            address: connection.map(|connection| connection.ip),
            tracker: connection.map(|connection| connection.tracker.clone()),
            user: None,
            status: None,
            responded_at: None,
        }
    }

    /// Returns the stage timings of the request.
    pub(crate) fn stages(&self) -> &Stages {
        &self.stages
    }

    /// Ends the measurement, or extends it until a large response has been written. For an
    /// unbounded stream, the measurement ends with the response headers.
    pub(crate) fn end(mut self, user: Option<UserName>, response: Response) -> Response {
        self.user = user;
        self.status = Some(response.status());
        let is_small =
            response.body().size_hint().exact().is_some_and(|it| it <= SMALL_RESPONSE_BYTES_MAX);
        if is_small || is_streaming(&response) {
            return response;
        }
        self.responded_at = Some(Instant::now());
        response.map(|body| Body::new(MeasuredBody { body, request: Some(self) }))
    }

    fn describe(&self) -> RequestView {
        let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
        let route = self.route.as_ref().map_or("other", MatchedPath::as_str);
        RequestView {
            id: text(&self.id),
            name: format!("{} {route}", self.method),
            request: format!("{} {}", self.method, without_key(self.uri.path())),
            status: self.status.as_ref().map(StatusCode::as_u16),
            client: self.user_agent.as_ref().map_or_default(text),
            address: self.address,
            user: self.user.as_ref().map_or_default(ToString::to_string),
        }
    }
}

impl Drop for RequestMeasurement {
    fn drop(&mut self) {
        if let Some(responded_at) = self.responded_at {
            self.stages.record(Stage::Answer, responded_at, Instant::now());
        }
        self.state.broker.monitor().record_request(&self.stages, || self.describe());
    }
}

/// A response body that is measured to its end. Work done while producing it is attributed to the
/// request.
struct MeasuredBody {
    body: Body,
    request: Option<RequestMeasurement>,
}

impl HttpBody for MeasuredBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, request } = &mut *self;
        match request {
            Some(request) => request.stages.sync_scope(|| Pin::new(body).poll_frame(cx)),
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

impl Drop for MeasuredBody {
    fn drop(&mut self) {
        let Some(mut request) = self.request.take() else { return };
        if let Some(tracker) = request.tracker.take() {
            // The connection has buffered the whole response, and ends the measurement once it is
            // written.
            tracker.keep_until_written(request);
        }
    }
}
