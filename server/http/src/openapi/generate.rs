//! Generates the OpenAPI description: the handlers' own annotations, plus headers, logins and the
//! errors that any operation can return.

use super::{STORED, headers, schemas};
use crate::codec::media::REGISTRY_JSON;
use crate::response::{ErrorBody, JSON, PROBLEM_JSON, Problem, RegistryErrorBody};
use crate::tickets;
use server_core::error::ErrorKind;
use std::collections::BTreeMap;
use utoipa::OpenApi as _;
use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::AnyOfBuilder;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    Content, ObjectBuilder, OpenApi, Ref, RefOr, Required, Response, Schema, Type,
};
use utoipa_axum::router::OpenApiRouter;

/// The routes that are useful without a body, which counts as an empty object.
const OPTIONAL_BODIES: [&str; 9] = [
    "POST /consumers/{group}",
    "POST /consumers/{group}/instances/{instance}/offsets",
    "PUT /v1/topics/{topic}",
    "POST /v1/cluster/balance",
    "POST /v1/groups/{group}/members/{member}/heartbeat",
    "POST /v1/groups/{group}/members/{member}/offsets",
    "POST /v1/queues/{queue}/receive",
    "POST /v1/queues/{queue}/redrive",
    "POST /v1/queues/{queue}/discard",
];

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Ottla",
        description = "A replicated, partitioned event log. The broker serves four HTTP APIs: the native \
        API (/v1), REST Proxy v2 (/topics, /consumers, /brokers), a subset of REST Proxy v3 \
        (/v3) and a schema registry (/subjects, /schemas). Any node can serve any request.",
    ),
    components(schemas(ErrorBody<'static>, Problem<'static>, RegistryErrorBody)),
    tags(
        (name = "records", description = "Produce and fetch"),
        (name = "topics", description = "Topics and their settings"),
        (name = "groups", description = "Consumer groups: members, their records, offsets and lag"),
        (name = "queues", description = "Work queues: locks, acknowledgements, retries and dead letters"),
        (name = "transactions", description = "Atomic writes, and the state of transactional ids"),
        (name = "cluster", description = "Brokers and health"),
        (name = "security", description = "Users, ACLs and quotas"),
        (name = "copies", description = "Operations used by backups, restores and mirrors"),
        (name = "v2", description = "Compatible with the Confluent REST Proxy v2"),
        (name = "v3", description = "Compatible with the Confluent REST Proxy v3"),
        (name = "schemas", description = "Compatible with the Confluent Schema Registry"),
        (name = "health", description = "Health probes, metrics and this API description"),
    )
)]
struct BaseApiDoc;

#[test]
fn the_stored_description_matches_the_annotations() {
    let base = OpenApiRouter::with_openapi(BaseApiDoc::openapi());
    let parts = crate::all_routes().described.into_iter();
    // If two schemas have the same name, `merge` keeps the first, which is the released one.
    let router = parts.fold(base, |all, part| all.merge(OpenApiRouter::new().routes(part)));
    let generated = finalize(router.into_openapi()).to_pretty_json().unwrap() + "\n";
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json"), generated).unwrap();
    } else {
        assert!(generated == STORED, "run this test with UPDATE_REFERENCE=1");
    }
}

#[test]
fn compacting_the_stored_description_loses_nothing() {
    let served: serde_json::Value = serde_json::from_str(&super::compact()).unwrap();
    assert!(crate::description() == served);
}

/// Gives every operation a unique id, and adds its headers and the standard error responses.
fn finalize(mut api: OpenApi) -> OpenApi {
    let mut errors_by_status: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for kind in ErrorKind::ALL {
        let row = kind.row();
        errors_by_status.entry(row.status).or_default().push(format!("{} ({kind:?})", row.code));
    }
    let components = api.components.get_or_insert_default();
    schemas::correct(components);
    for (status, kinds) in &errors_by_status {
        let mut response = Response::new(format!("Error {}", kinds.join(", ")));
        add_error(&mut response, *status);
        components.responses.insert(error_name(*status), response.into());
    }
    // An unsecured node needs no login, which the empty requirement expresses.
    let mut logins = vec![SecurityRequirement::default()];
    for (name, scheme) in [("basic", HttpAuthScheme::Basic), ("bearer", HttpAuthScheme::Bearer)] {
        components.add_security_scheme(name, SecurityScheme::Http(Http::new(scheme)));
        logins.push(SecurityRequirement::new(name, [""; 0]));
    }
    api.security = Some(logins);
    for (path, item) in &mut api.paths.paths {
        let operations = [
            ("get", &mut item.get),
            ("put", &mut item.put),
            ("post", &mut item.post),
            ("delete", &mut item.delete),
            ("patch", &mut item.patch),
            ("head", &mut item.head),
        ];
        for (method, operation) in operations {
            if let Some(operation) = operation {
                operation.operation_id = Some(operation_id(method, path));
                // A summary is one line of plain text, but the doc comment behind it is wrapped.
                operation.summary = operation.summary.take().map(|text| text.replace('\n', " "));
                if operation.tags.iter().flatten().any(|tag| tag == "schemas") {
                    describe_registry(operation);
                }
                let route = format!("{} {path}", method.to_uppercase());
                if let Some(RefOr::T(body)) = &mut operation.request_body
                    && OPTIONAL_BODIES.contains(&route.as_str())
                {
                    body.required = Some(Required::False);
                }
                headers::describe(operation, &route);
                if method == "get" && tickets::ROUTES.contains(&path.as_str()) {
                    describe_ticket(operation);
                }
                describe_errors(operation, errors_by_status.keys().copied());
            }
        }
    }
    api
}

/// Returns an operation id, such as `get_v1_topics_topic_records` for
/// `GET /v1/topics/{topic}/records`.
fn operation_id(method: &str, path: &str) -> String {
    let segments =
        path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|segment| !segment.is_empty());
    std::iter::once(method).chain(segments).collect::<Vec<_>>().join("_")
}

/// Adds the media type and the refusals of the schema registry to one of its operations.
fn describe_registry(operation: &mut Operation) {
    let responses = &mut operation.responses.responses;
    if let Some(RefOr::T(success)) = responses.get_mut("200")
        && let Some(json) = success.content.get(JSON).cloned()
    {
        success.content.insert(REGISTRY_JSON.to_owned(), json);
    }
    for (status, description) in [
        ("404", "The subject, version or schema does not exist"),
        ("409", "The schema is incompatible"),
        ("422", "The request is invalid or not permitted"),
    ] {
        let mut response = Response::new(description);
        let body = Content::new(Some(Ref::from_schema_name("RegistryError")));
        response.content.insert(REGISTRY_JSON.to_owned(), RefOr::T(body));
        responses.insert(status.to_owned(), response.into());
    }
}

/// Adds the parameter that the middleware removes before the handler sees it.
fn describe_ticket(operation: &mut Operation) {
    let parameter = ParameterBuilder::new()
        .name(tickets::PARAMETER)
        .parameter_in(ParameterIn::Query)
        .required(Required::False)
        .description(Some("A ticket from `POST /v1/tickets`, in place of other credentials."))
        .schema(Some(ObjectBuilder::new().schema_type(Type::String)));
    operation.parameters.get_or_insert_default().push(RefOr::T(parameter.build()));
}

fn error_name(status: u16) -> String {
    format!("Error{status}")
}

fn describe_errors(operation: &mut Operation, statuses: impl Iterator<Item = u16>) {
    let responses = &mut operation.responses.responses;
    for status in statuses {
        // The middleware can also fail a request whose handler has its own body for this status.
        if let Some(RefOr::T(own)) = responses.get_mut(&status.to_string()) {
            add_error(own, status);
        } else {
            let shared = Ref::from_response_name(error_name(status));
            responses.insert(status.to_string(), RefOr::Ref(shared));
        }
    }
}

/// Adds the bodies and the headers of an error to a response.
fn add_error(response: &mut Response, status: u16) {
    for (media_type, name) in [(JSON, "Error"), (PROBLEM_JSON, "Problem")] {
        let mut schema: RefOr<Schema> = Ref::from_schema_name(name).into();
        if let Some(RefOr::T(Content { schema: Some(own), .. })) = response.content.get(media_type)
        {
            schema =
                Schema::AnyOf(AnyOfBuilder::new().item(own.clone()).item(schema).build()).into();
        }
        response.content.insert(media_type.to_owned(), RefOr::T(Content::new(Some(schema))));
    }
    headers::describe_error(response, status);
}
