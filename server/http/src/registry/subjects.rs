//! `/subjects`: the versions of each subject.

use super::documents::{
    Detail, ListParams, NewSchema, RegisteredId, RegisteredSchema, respond_outcome, respond_version,
};
use super::request::{RegistryRequest, Reply};
use crate::extract::document::JsonBody;
use server_core::registry::{
    Change, Deleted, Registration, RegistryError, RegistryErrorCode, VersionSelector,
};
use server_core::security::Operation;
use std::collections::BTreeSet;

/// Lists the subjects that the caller may read.
#[openapi_macros::operation(
    get, path = "/subjects", tag = "schemas",
    params(
        ("subjectPrefix" = Option<String>, Query, description = "The start of the subjects to list"),
        ("deletedOnly" = Option<bool>, Query, description = "Whether only soft-deleted ones are listed"),
        ListParams,
    ),
    responses((status = 200, description = "The subjects", body = Vec<String>))
)]
pub(super) async fn list(request: RegistryRequest) -> Reply {
    let catalog = request.catalog().await?;
    let list = move |request: &RegistryRequest| {
        let is_listed = |subject: &&str| {
            if catalog.has_subject(subject, Deleted::Exclude) {
                !request.flag("deletedOnly")
            } else {
                request.deleted() == Deleted::Include
            }
        };
        request.respond_list(catalog.subjects().filter(|it| request.lists(it)).filter(is_listed))
    };
    request.evaluate(list).await
}

/// Lists the version numbers of a subject.
#[openapi_macros::operation(
    get, path = "/subjects/{subject}/versions", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("deletedOnly" = Option<bool>, Query, description = "Whether only soft-deleted ones are listed"),
        ListParams,
    ),
    responses((status = 200, description = "The numbers", body = Vec<i32>))
)]
pub(super) async fn versions(request: RegistryRequest) -> Reply {
    let catalog = request.catalog().await?;
    let subject = request.subject()?;
    if !catalog.has_subject(subject, request.deleted()) {
        return Err(RegistryError::subject_not_found(subject).into());
    }
    let shows_live = !request.flag("deletedOnly");
    let versions = catalog.versions(subject, request.deleted());
    request.respond_list(versions.filter(|it| it.is_deleted || shows_live).map(|it| it.number))
}

/// Registers a schema as the next version of a subject, or returns the id of the version that has
/// it.
///
/// An incompatible schema is refused with 409. The message names the version, the field and the
/// rule.
#[openapi_macros::operation(
    post, path = "/subjects/{subject}/versions", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("normalize" = Option<bool>, Query, description = "Whether a version that describes the same data counts as equal"),
        ("format" = Option<String>, Query, description = "The format of a schema in the response, which has none here"),
    ),
    request_body = NewSchema,
    responses((status = 200, description = "The schema is registered", body = RegisteredId))
)]
pub(super) async fn register(
    request: RegistryRequest,
    JsonBody(body): JsonBody<NewSchema>,
) -> Reply {
    // Clients send 0 or -1 for an id that they do not set.
    let id = body.id.filter(|id| *id > 0);
    if id.is_some() {
        // All subjects share the ids, and an import of the highest one would leave none for the
        // others.
        request.principal.check_cluster(Operation::Alter)?;
    }
    let guid = body.guid.as_deref().filter(|guid| !guid.is_empty()).map(str::parse).transpose();
    let registration = Registration {
        subject: request.subject()?.to_owned(),
        normalize: request.flag("normalize"),
        id,
        guid: guid.map_err(|_invalid| RegistryError::invalid_schema("guid is not a UUID"))?,
        version: body.version.filter(|number| *number > 0 || (*number == -1 && id.is_none())),
        content: body.into_content(&request)?,
    };
    respond_outcome(&request, request.change(Change::Register(registration)).await?)
}

/// Finds the version of a subject that has a schema, or that describes the same data.
#[openapi_macros::operation(
    post, path = "/subjects/{subject}", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("deleted" = Option<bool>, Query, description = "Whether soft-deleted versions are included"),
        ("format" = Option<String>, Query, description = "`serialized` returns Protobuf as a file descriptor in base64, and `resolved` returns Avro with its references inline"),
        ("normalize" = Option<bool>, Query, description = "Whether a version that describes the same data counts as equal, which it always does here"),
    ),
    request_body = NewSchema,
    responses((status = 200, description = "The version", body = RegisteredSchema<'static>))
)]
pub(super) async fn find(request: RegistryRequest, JsonBody(body): JsonBody<NewSchema>) -> Reply {
    let catalog = request.catalog().await?;
    let subject = request.subject()?.to_owned();
    let deleted = request.deleted();
    if !catalog.has_subject(&subject, deleted) {
        return Err(RegistryError::subject_not_found(&subject).into());
    }
    let content = body.into_content(&request)?;
    let searched = catalog.clone();
    let search = move || {
        let found = searched.look_up(&subject, &content, deleted)?;
        found.cloned().ok_or_else(|| RegistryErrorCode::SchemaNotFound.with("Schema not found"))
    };
    let version = request.state.broker.schemas().evaluate(request.deadline, search).await?;
    respond_version(request, &catalog, &version, Detail::Version).await
}

/// Returns a version of a subject.
#[openapi_macros::operation(
    get, path = "/subjects/{subject}/versions/{version}", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("version" = String, Path, description = "A number, or `latest`", example = "latest"),
        ("deleted" = Option<bool>, Query, description = "Whether soft-deleted versions are included"),
        ("format" = Option<String>, Query, description = "`serialized` returns Protobuf as a file descriptor in base64, and `resolved` returns Avro with its references inline"),
    ),
    responses((status = 200, description = "The version", body = RegisteredSchema<'static>))
)]
pub(super) async fn version(request: RegistryRequest) -> Reply {
    read_version(request, Detail::Version).await
}

/// Returns only the text of a version.
#[openapi_macros::operation(
    get, path = "/subjects/{subject}/versions/{version}/schema", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("version" = String, Path, description = "A number, or `latest`", example = "latest"),
        ("deleted" = Option<bool>, Query, description = "Whether soft-deleted versions are included"),
        ("format" = Option<String>, Query, description = "`serialized` returns Protobuf as a file descriptor in base64, and `resolved` returns Avro with its references inline"),
    ),
    responses((status = 200, description = "The schema", content((Value = "application/json"), (String = "text/plain"))))
)]
pub(super) async fn text(request: RegistryRequest) -> Reply {
    read_version(request, Detail::Text).await
}

async fn read_version(request: RegistryRequest, detail: Detail) -> Reply {
    let selector = request.version()?;
    let catalog = request.catalog().await?;
    let deleted =
        if selector == VersionSelector::Latest { Deleted::Exclude } else { request.deleted() };
    let version = catalog.version(request.subject()?, selector, deleted)?;
    respond_version(request, &catalog, version, detail).await
}

/// Lists the ids of the schemas that reference a version.
#[openapi_macros::operation(
    get, path = "/subjects/{subject}/versions/{version}/referencedby", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("version" = String, Path, description = "A number, or `latest`", example = "latest"),
        ListParams,
    ),
    responses((status = 200, description = "The ids", body = Vec<i32>))
)]
pub(super) async fn referrers(request: RegistryRequest) -> Reply {
    let selector = request.version()?;
    let catalog = request.catalog().await?;
    let list = move |request: &RegistryRequest| {
        let deleted = request.deleted();
        let target = catalog.version(request.subject()?, selector, deleted)?;
        let references = catalog.references_to(&target.subject);
        let ids = references
            .filter(|(referrer, reference)| {
                reference.version == target.number && deleted.shows(referrer)
            })
            .map(|(referrer, _)| referrer.schema.id);
        request.respond_list(ids.collect::<BTreeSet<_>>())
    };
    request.evaluate(list).await
}

/// Soft-deletes all versions of a subject, or removes them after that.
#[openapi_macros::operation(
    delete, path = "/subjects/{subject}", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("permanent" = Option<bool>, Query, description = "Whether to remove what was soft-deleted before"),
    ),
    responses((status = 200, description = "The deleted versions", body = Vec<i32>))
)]
pub(super) async fn delete(request: RegistryRequest) -> Reply {
    let subject = request.subject()?.to_owned();
    let change = Change::DeleteSubject { subject, is_permanent: request.flag("permanent") };
    respond_outcome(&request, request.change(change).await?)
}

/// Soft-deletes a version, or removes it after that.
#[openapi_macros::operation(
    delete, path = "/subjects/{subject}/versions/{version}", tag = "schemas",
    params(
        ("subject" = String, Path, description = "The subject"),
        ("version" = String, Path, description = "A number, or `latest`", example = "latest"),
        ("permanent" = Option<bool>, Query, description = "Whether to remove what was soft-deleted before"),
    ),
    responses((status = 200, description = "The deleted version", body = i32, content_type = "application/json"))
)]
pub(super) async fn delete_version(request: RegistryRequest) -> Reply {
    let change = Change::DeleteVersion {
        subject: request.subject()?.to_owned(),
        version: request.version()?,
        is_permanent: request.flag("permanent"),
    };
    respond_outcome(&request, request.change(change).await?)
}
