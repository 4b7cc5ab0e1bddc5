//! Reports why the S3 service keeps a caller waiting. `object_store` retries failed requests
//! silently, for minutes.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use parking_lot::Mutex;
use std::error::Error as _;
use std::fmt::Debug;
use std::iter::successors;
use std::sync::Once;

/// A wait that the user may be told about. It ends when it is dropped.
pub trait Wait: Debug + Send + Sync {
    /// Sets the reason why the wait continues.
    fn set_cause(&self, cause: &str);
}

/// Begins a wait for the S3 service.
pub type BeginWait = fn() -> Box<dyn Wait>;

/// Creates HTTP clients that report their failed requests as a [`Wait`].
#[derive(Debug)]
pub(super) struct ReportingConnector {
    pub(super) begin_wait: BeginWait,
}

impl HttpConnector for ReportingConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let inner = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(ReportingService {
            inner,
            begin_wait: self.begin_wait,
            first: Once::new(),
            wait: Mutex::default(),
        }))
    }
}

#[derive(Debug)]
struct ReportingService {
    inner: HttpClient,
    begin_wait: BeginWait,
    /// Completed by the first request. Only that one is reported for being slow, because later ones
    /// may be large.
    first: Once,
    /// The wait for the next response that is not retried.
    wait: Mutex<Option<Box<dyn Wait>>>,
}

impl ReportingService {
    async fn execute(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri();
        let port = uri.port().map_or_default(|port| format!(":{port}"));
        let address = format!("{}{port}", uri.host().unwrap_or_default());
        self.first.call_once(|| self.set_cause(&format!("{address} has not responded yet")));
        let result = self.inner.execute(request).await;
        match &result {
            Ok(response) if response.status().is_server_error() || response.status() == 429 => {
                self.set_cause(&format!("{address} responded with {}", response.status()));
            }
            Ok(_) => *self.wait.lock() = None,
            Err(error) => {
                let causes = successors(error.source(), |&cause| cause.source());
                let cause = causes.last().map_or_else(|| error.to_string(), ToString::to_string);
                self.set_cause(&format!("{address}: {cause}"));
            }
        }
        result
    }

    fn set_cause(&self, cause: &str) {
        self.wait.lock().get_or_insert_with(self.begin_wait).set_cause(cause);
    }
}

impl HttpService for ReportingService {
    fn call<'this, 'call>(
        &'this self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'this: 'call,
        Self: 'call,
    {
        self.execute(request).boxed()
    }
}
