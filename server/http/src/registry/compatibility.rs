//! `/compatibility`: checks a schema without registering it.

use super::documents::NewSchema;
use super::request::{RegistryRequest, Reply};
use crate::derives::ToSchema;
use crate::extract::document::JsonBody;
use serde::Serialize;
use server_core::error::Error;
use server_core::registry::{Candidate, Change, Registration, VersionSelector};

/// The result of a compatibility check.
#[derive(Serialize, ToSchema)]
struct CompatibilityVerdict {
    /// Whether the schema is compatible.
    is_compatible: bool,
    /// With `verbose=true`, the reasons. Each names a version, a field and a rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    messages: Option<Vec<String>>,
}

/// Checks a schema against the versions that a registration would compare it with.
#[openapi_macros::operation(
    post, path = "/compatibility/subjects/{subject}/versions", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("verbose" = Option<bool>, Query, description = "Whether the response lists the reasons"),
        ("dryRun" = Option<bool>, Query, description = "Whether every other reason to refuse a registration counts too, such as the mode"),
        ("normalize" = Option<bool>, Query, description = "Whether a version that describes the same data counts as equal"),
    ),
    request_body = NewSchema,
    responses((status = 200, description = "The verdict", body = CompatibilityVerdict))
)]
pub(super) async fn with_subject(
    request: RegistryRequest,
    JsonBody(body): JsonBody<NewSchema>,
) -> Reply {
    check(request, body, None).await
}

/// Checks a schema against one version, in the directions of the subject's level.
#[openapi_macros::operation(
    post, path = "/compatibility/subjects/{subject}/versions/{version}", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("version" = String, Path, description = "A number, or `latest`", example = "latest"),
        ("verbose" = Option<bool>, Query, description = "Whether the response lists the reasons"),
        ("normalize" = Option<bool>, Query, description = "Whether a version that describes the same data counts as equal, which it always does here"),
    ),
    request_body = NewSchema,
    responses((status = 200, description = "The verdict", body = CompatibilityVerdict))
)]
pub(super) async fn with_version(
    request: RegistryRequest,
    JsonBody(body): JsonBody<NewSchema>,
) -> Reply {
    let version = request.version()?;
    check(request, body, Some(version)).await
}

async fn check(
    request: RegistryRequest,
    body: NewSchema,
    version: Option<VersionSelector>,
) -> Reply {
    let content = body.into_content(&request)?;
    let catalog = request.catalog().await?;
    let check = move |request: &RegistryRequest| {
        let subject = request.subject()?;
        let candidate = Candidate::parse(&catalog, content.clone())?;
        let mut reasons = match version {
            Some(version) => candidate.check_version(subject, version)?,
            None => candidate.check_subject(subject, request.flag("normalize"))?,
        };
        if reasons.is_empty() && version.is_none() && request.flag("dryRun") {
            let normalize = request.flag("normalize");
            let registration = Registration {
                subject: subject.to_owned(),
                content,
                normalize,
                ..Registration::default()
            };
            let checked =
                request.state.broker.schemas().dry_run(&catalog, &Change::Register(registration));
            reasons.extend(checked.err().map(|refusal| Error::from(refusal).message));
        }
        let is_compatible = reasons.is_empty();
        request.respond(&CompatibilityVerdict {
            is_compatible,
            messages: request.flag("verbose").then_some(reasons),
        })
    };
    request.evaluate(check).await
}
