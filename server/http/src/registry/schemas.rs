//! `/schemas`: schemas by their ids.

use super::documents::{Detail, ListParams, RegisteredSchema, respond_version};
use super::request::{RegistryRequest, Reply};
use crate::derives::ToSchema;
use schema::SchemaId;
use serde::Serialize;
use server_core::registry::{Catalog, RegistryError, SchemaType, Version};
use std::collections::BTreeSet;
use std::str::FromStr;

/// A version that uses a schema.
#[derive(Serialize, ToSchema)]
struct SubjectVersion<'a> {
    /// The subject.
    subject: &'a str,
    /// The number of the version.
    version: i32,
}

/// Lists the versions of all subjects that the caller may read.
#[openapi_macros::operation(
    get, path = "/schemas", tag = "schemas",
    params(
        ("subjectPrefix" = Option<String>, Query, description = "The start of the subjects to list"),
        ("latestOnly" = Option<bool>, Query, description = "Whether only the latest version of each subject is listed"),
        ListParams,
    ),
    responses((status = 200, description = "The versions", body = Vec<RegisteredSchema<'static>>))
)]
pub(super) async fn list(request: RegistryRequest) -> Reply {
    let catalog = request.catalog().await?;
    let list = move |request: &RegistryRequest| {
        let listed_versions = |subject| -> Vec<&Version> {
            let versions = catalog.versions(subject, request.deleted());
            if request.flag("latestOnly") {
                versions.rev().take(1).collect()
            } else {
                versions.collect()
            }
        };
        let versions = catalog.subjects().filter(|it| request.lists(it)).flat_map(listed_versions);
        request.respond_list(versions.map(|it| RegisteredSchema::of_version(request, &catalog, it)))
    };
    request.evaluate(list).await
}

/// Lists the schema formats.
#[openapi_macros::operation(
    get, path = "/schemas/types", tag = "schemas",
    responses((status = 200, description = "The formats", body = Vec<String>))
)]
pub(super) async fn types(request: RegistryRequest) -> Reply {
    request.respond(&[SchemaType::Json, SchemaType::Protobuf, SchemaType::Avro])
}

/// Lists the schema contexts. There is only the default one.
#[openapi_macros::operation(
    get, path = "/contexts", tag = "schemas",
    responses((status = 200, description = "The contexts", body = Vec<String>))
)]
pub(super) async fn contexts(request: RegistryRequest) -> Reply {
    request.respond(&["."])
}

/// Returns the schema with an id. A node serves the ids that it knows even without a quorum.
#[openapi_macros::operation(
    get, path = "/schemas/ids/{id}", tag = "schemas",
    params(
        ("id" = i32, Path, description = "The id of the schema"),
        ("format" = Option<String>, Query, description = "`serialized` returns Protobuf as a file descriptor in base64, and `resolved` returns Avro with its references inline"),
        ("subject" = Option<String>, Query, description = "The subject in which the caller expects the schema"),
        ("fetchMaxId" = Option<bool>, Query, description = "Whether the response has the highest id of the registry"),
    ),
    responses((status = 200, description = "The schema", body = RegisteredSchema<'static>))
)]
pub(super) async fn by_id(request: RegistryRequest) -> Reply {
    let id = number(&request)?;
    read_schema(request, SchemaId::Number(id), Detail::Schema).await
}

/// Returns a version that has the schema with a GUID.
#[openapi_macros::operation(
    get, path = "/schemas/guids/{guid}", tag = "schemas",
    params(
        ("guid" = String, Path, description = "The GUID of the schema"),
        ("format" = Option<String>, Query, description = "`serialized` returns Protobuf as a file descriptor in base64, and `resolved` returns Avro with its references inline"),
    ),
    responses((status = 200, description = "The schema", body = RegisteredSchema<'static>))
)]
pub(super) async fn by_guid(request: RegistryRequest) -> Reply {
    let guid = parse_id(&request, "guid")?;
    read_schema(request, SchemaId::Guid(guid), Detail::Version).await
}

/// Returns only the text of the schema with an id.
#[openapi_macros::operation(
    get, path = "/schemas/ids/{id}/schema", tag = "schemas",
    params(
        ("id" = i32, Path, description = "The id of the schema"),
        ("format" = Option<String>, Query, description = "`serialized` returns Protobuf as a file descriptor in base64, and `resolved` returns Avro with its references inline"),
        ("subject" = Option<String>, Query, description = "The subject in which the caller expects the schema"),
    ),
    responses((status = 200, description = "The schema", content((Value = "application/json"), (String = "text/plain"))))
)]
pub(super) async fn text(request: RegistryRequest) -> Reply {
    let id = number(&request)?;
    read_schema(request, SchemaId::Number(id), Detail::Text).await
}

async fn read_schema(request: RegistryRequest, id: SchemaId, detail: Detail) -> Reply {
    let mut catalog = request.state.broker.schemas().cached();
    if request.flag("fetchMaxId") || request.principal.readable_version(&catalog, id).is_err() {
        catalog = request.catalog().await?;
    }
    // If another registry has used an id for two schemas, the subject tells them apart.
    let subject = request.subject_parameter("subject");
    subject.map_or(Ok(()), |subject| catalog.check_context(subject, id))?;
    let subject = subject.filter(|it| request.principal.sees_subject(it));
    let version = match subject.and_then(|subject| catalog.version_with(subject, id)) {
        Some(version) => version,
        None => request.principal.readable_version(&catalog, id)?,
    };
    respond_version(request, &catalog, version, detail).await
}

/// Lists the subjects that use a schema.
#[openapi_macros::operation(
    get, path = "/schemas/ids/{id}/subjects", tag = "schemas",
    params(
        ("id" = i32, Path, description = "The id of the schema"),
        ListParams,
        ("subject" = Option<String>, Query, description = "The subject in which the caller expects the schema"),
    ),
    responses((status = 200, description = "The subjects", body = Vec<String>))
)]
pub(super) async fn subjects(request: RegistryRequest) -> Reply {
    let catalog = request.catalog().await?;
    let subjects: BTreeSet<&str> =
        uses(&request, &catalog)?.map(|version| &*version.subject).collect();
    request.respond_list(subjects)
}

/// Lists the versions that use a schema.
#[openapi_macros::operation(
    get, path = "/schemas/ids/{id}/versions", tag = "schemas",
    params(
        ("id" = i32, Path, description = "The id of the schema"),
        ListParams,
        ("subject" = Option<String>, Query, description = "The subject in which the caller expects the schema"),
    ),
    responses((status = 200, description = "The versions", body = Vec<SubjectVersion<'static>>))
)]
pub(super) async fn versions(request: RegistryRequest) -> Reply {
    let catalog = request.catalog().await?;
    let versions = uses(&request, &catalog)?;
    request.respond_list(
        versions.map(|it| SubjectVersion { subject: &it.subject, version: it.number }),
    )
}

fn uses<'a>(
    request: &'a RegistryRequest,
    catalog: &'a Catalog,
) -> Result<impl Iterator<Item = &'a Version>, RegistryError> {
    let id = number(request)?;
    request.principal.readable_version(catalog, SchemaId::Number(id))?;
    let is_shown =
        |it: &&Version| request.deleted().shows(it) && request.principal.sees_subject(&it.subject);
    Ok(catalog.versions_of(id).filter(is_shown))
}

fn number(request: &RegistryRequest) -> Result<i32, RegistryError> {
    parse_id(request, "id")
}

fn parse_id<T: FromStr>(request: &RegistryRequest, parameter: &str) -> Result<T, RegistryError> {
    let text = request.path.get(parameter)?;
    text.parse().or_else(|_invalid| {
        // As on every route, a node without metadata never reports that something does not exist.
        request.state.broker.cluster().check_caught_up()?;
        Err(RegistryError::schema_not_found(text))
    })
}
