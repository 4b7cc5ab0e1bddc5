//! The parameters and the report that all routes share whose change can destroy data.

use crate::auth::RequestPrincipal;
use crate::derives::{IntoParams, ToSchema};
use crate::extract::QueryParams;
use crate::response::as_body_error;
use crate::state::HttpState;
use axum::Json;
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use protocol::api::{Impact, JobsAtRisk};
use serde::{Deserialize, Serialize};
use server_admin::{Consent, GuardedChange};
use server_core::error::{Error, ErrorKind};

/// The query parameters of a change that can destroy data.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct GuardParams {
    /// Change nothing, and report in `impact` what the change would destroy.
    pub(super) dry_run: Option<bool>,
    /// The `confirm` of a dry run. It accepts the losses that the dry run has shown, and fails with
    /// 409 if there are others, or if a name now stands for another topic or queue.
    pub(super) confirm: Option<String>,
    /// Accept any loss. Without this or `confirm`, a change that destroys unfinished work fails
    /// with 409.
    pub(super) accept_loss: Option<bool>,
    /// Request timeout in milliseconds, at most 120000. Defaults to 30000.
    #[param(minimum = 0, maximum = 120_000)]
    pub(super) timeout_ms: Option<u64>,
}

/// Extracts the parameters once this node's metadata is current, so that the handler validates and
/// builds its changes from that.
impl FromRequestParts<HttpState> for GuardParams {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &HttpState) -> Result<Self, Error> {
        let QueryParams(params) = QueryParams::<Self>::from_request_parts(parts, state).await?;
        state.broker.guard().confirm_metadata().await?;
        Ok(params)
    }
}

/// The guard's fields in a response.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// Present exactly in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    impact: Option<Impact>,
    #[serde(skip_serializing_if = "JobsAtRisk::is_none")]
    scheduled_lost: JobsAtRisk,
}

/// The response of a guarded change. The OpenAPI document adds the fields of the report to the
/// schema of `T`, because generated clients depend on that name.
#[derive(Debug, Serialize)]
pub(super) struct Guarded<T> {
    #[serde(flatten)]
    body: T,
    #[serde(flatten)]
    report: Report,
}

/// The result of the dry run of a deletion.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Preview {
    /// The data loss of the deletion.
    impact: Impact,
}

impl GuardParams {
    pub(super) fn is_dry_run(&self) -> bool {
        self.dry_run == Some(true)
    }

    fn consent(&self) -> Result<Consent<'_>, Error> {
        match (self.confirm.as_deref(), self.accept_loss == Some(true)) {
            (None, false) => Ok(Consent::None),
            (None, true) if !self.is_dry_run() => Ok(Consent::All),
            (Some(confirm), false) if !self.is_dry_run() => Ok(Consent::Previewed(confirm)),
            _ => {
                let message = "specify at most one of dry_run, confirm and accept_loss";
                Err(Error::new(ErrorKind::InvalidRequest, message))
            }
        }
    }

    /// Assesses `changes` for a dry run. Otherwise fails unless the request accepts their losses.
    pub(super) async fn check(
        &self,
        state: &HttpState,
        principal: &RequestPrincipal,
        changes: &[GuardedChange],
    ) -> Result<Report, Error> {
        let consent = self.consent()?;
        let guard = state.broker.guard();
        let permissions = principal.permissions();
        if self.is_dry_run() {
            let impact = guard.preview(changes, permissions).await.map_err(as_body_error)?;
            return Ok(Report { impact: Some(impact), ..Report::default() });
        }
        let scheduled_lost =
            guard.admit(changes, consent, permissions).await.map_err(as_body_error)?;
        Ok(Report { impact: None, scheduled_lost })
    }

    /// Runs a deletion if the guard admits it and the request is no dry run.
    pub(super) async fn delete(
        &self,
        state: &HttpState,
        principal: &RequestPrincipal,
        change: GuardedChange,
        deletion: impl Future<Output = Result<(), Error>>,
    ) -> Result<Response, Error> {
        // Skip counting the losses if the request accepts all of them, because the response has no
        // body to report them in.
        if self.consent()? != Consent::All
            && let Some(impact) = self.check(state, principal, &[change]).await?.impact
        {
            return Ok(Json(Preview { impact }).into_response());
        }
        deletion.await.map(|()| StatusCode::NO_CONTENT.into_response())
    }
}

impl Report {
    pub(super) fn with<T>(self, body: T) -> Json<Guarded<T>> {
        Json(Guarded { body, report: self })
    }
}
