//! The OpenAPI description: the handlers' own annotations, plus the errors that any operation can return.

use super::response::ErrorBody;
use crate::error::ErrorKind;
use std::collections::BTreeMap;
use utoipa::OpenApi as _;
use utoipa::openapi::path::Operation;
use utoipa::openapi::{ContentBuilder, OpenApi, Ref, RefOr, ResponseBuilder};

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "Ottla",
        description = "A replicated, partitioned event log. The broker serves three HTTP APIs: the native \
        API (/v1), REST Proxy v2 (/topics, /consumers, /brokers) and a subset of REST Proxy v3 \
        (/v3). Any node can serve any request.",
    ),
    components(schemas(ErrorBody<'static>)),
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
        (name = "health", description = "Health probes, metrics and this API description"),
    )
)]
struct BaseApiDoc;

/// Returns the description without any routes.
pub(super) fn base() -> OpenApi {
    BaseApiDoc::openapi()
}

/// Gives every operation a unique id, and adds the standard error responses that it does not already describe.
pub(super) fn finalize(mut api: OpenApi) -> OpenApi {
    let mut errors_by_status: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for kind in ErrorKind::ALL {
        let row = kind.row();
        errors_by_status.entry(row.status).or_default().push(format!("{} ({kind:?})", row.code));
    }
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
                describe_errors(operation, &errors_by_status);
            }
        }
    }
    api
}

/// Returns an operation id, such as `get_v1_topics_topic_records` for `GET /v1/topics/{topic}/records`.
fn operation_id(method: &str, path: &str) -> String {
    let segments =
        path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|segment| !segment.is_empty());
    std::iter::once(method).chain(segments).collect::<Vec<_>>().join("_")
}

fn describe_errors(operation: &mut Operation, errors_by_status: &BTreeMap<u16, Vec<String>>) {
    for (status, kinds) in errors_by_status {
        let content = ContentBuilder::new()
            .schema(Some(RefOr::<utoipa::openapi::Schema>::Ref(Ref::from_schema_name("Error"))))
            .build();
        let response = ResponseBuilder::new()
            .description(format!("Error {}", kinds.join(", ")))
            .content("application/json", content)
            .build();
        operation.responses.responses.entry(status.to_string()).or_insert(RefOr::T(response));
    }
}
