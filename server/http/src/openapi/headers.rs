//! The headers in the OpenAPI description: all those of responses, and the request headers that
//! several routes share.
//!
//! Headers that only concern the connection or a browser's security, such as those of CORS, are
//! left out.

use utoipa::openapi::path::{Operation, ParameterBuilder, ParameterIn};
use utoipa::openapi::{HeaderBuilder, ObjectBuilder, RefOr, Required, Response, Type};

/// The name, the type and the description of a header.
struct Header(&'static str, Type, &'static str);

const fn text(name: &'static str, description: &'static str) -> Header {
    Header(name, Type::String, description)
}

const fn number(name: &'static str, description: &'static str) -> Header {
    Header(name, Type::Integer, description)
}

const EVERY_RESPONSE: &[Header] = &[
    text("Request-Id", "The client's id of the request, or a generated one"),
    text("Cache-Control", "Whether the response may be cached"),
    text("Cluster-Id", "The id of the cluster, if the request has this header with the id or `*`"),
];
const LOG_RANGE: &[Header] = &[
    number("Log-Start-Offset", "The first offset that can be read"),
    number("High-Watermark", "The offset after the last committed record"),
];
const STABLE_END: &[Header] = &[number(
    "Last-Stable-Offset",
    "The first offset of the oldest open transaction, or else the high watermark",
)];
const LEADER: &[Header] = &[
    text("Leader", "The id and the URL of the partition's leader, if there is a single partition"),
    number("Leader-Epoch", "The leader epoch (Raft term)"),
];
const PAGE: &[Header] = &[
    number("Next-Offset", "The offset at which to start the next fetch"),
    text("Preferred-Replica", "With `rack`: the host and port of a replica in that rack"),
    text("ETag", "Identifies the page, unless it is empty or can change"),
];
const NEGOTIATED: &[Header] = &[text("Vary", "The request headers that select the format")];
const RAW_RECORD: &[Header] = &[
    number("Record-Offset", "For a raw value: the offset of its record"),
    number("Record-Timestamp", "For a raw value: milliseconds since the Unix epoch"),
    text("Record-Key", "For a raw value: the key. Each record header is in `Record-Header-NAME`"),
    text("Record-Key-Encoding", "`base64` if `Record-Key` is encoded"),
    text("Record-Tombstone", "`true` if the raw value is null"),
    number(
        "Record-Headers-Left-Out",
        "The number of record headers that are not valid in HTTP or do not fit",
    ),
    text("Record-Key-Left-Out", "`true` if the key does not fit"),
];
const TAIL: &[Header] = &[
    number("Next-Offset", "The offset at which a fetch from `latest` starts"),
    text("ETag", "The end of the log, for `If-Match`: `\"LAST_OFFSET.PARTITION.TOPIC_ID\"`"),
];
const VERSION: &[Header] = &[text("ETag", "The version of the key, if it has a record")];
const NEXT_OFFSETS: &[Header] = &[text("Next-Offsets", "The `offsets` of the next fetch")];
const STREAM: &[Header] = &[text("X-Accel-Buffering", "`no`: proxies must not buffer a stream")];
const DURABILITY: &[Header] = &[text("Durability", "The durability that the records reached")];
const DUPLICATE: &[Header] = &[text("Duplicate", "`true` if a retry appended nothing")];
const TOPIC: &[Header] =
    &[text("Topic-Id", "The id of the topic, which differs once it is recreated")];
const GENERATION: &[Header] = &[number("Generation", "The group's generation")];
const DELIVERY: &[Header] = &[
    text("Link", "With `rel=\"next\"`: the next poll, which confirms this delivery"),
    number("Delivery", "The number of this delivery"),
];
const MEMBER: &[Header] = &[text("Member-Id", "The id of this connection's group member")];
const BODY_LIMIT: &[Header] = &[number("Body-Bytes-Max", "The largest body that the node accepts")];
const CREATED: &[Header] = &[text("Location", "The address of the new resource")];
const REDIRECT: &[Header] = &[
    text("Location", "The same request at the other node"),
    text("Preference-Applied", "`redirect`"),
];
const RETRY: &[Header] = &[number("Retry-After", "For a retriable error: the seconds to wait")];
const CHALLENGE: &[Header] = &[text("WWW-Authenticate", "The way to log in")];
const ALLOW: &[Header] = &[text("Allow", "The methods that the path supports")];
const FENCED: &[Header] = &[number("Producer-Epoch", "The epoch that fenced a producer")];
const SEQUENCE: &[Header] = &[number("Producer-Expected-Seq", "The expected sequence number")];

const PREFER: &[Header] =
    &[text("Prefer", "`redirect` asks for a redirect to the node that has the partition")];
const CONDITIONAL: &[Header] =
    &[text("If-None-Match", "The `ETag` of the response that the client has")];
const RAW_RECORD_REQUEST: &[Header] = &[
    text("Record-Key", "For a raw value: the key. `Record-Header-NAME` adds a record header"),
    text("Record-Key-Encoding", "The encoding of `Record-Key`: `utf8` (default) or `base64`"),
    text("Record-Timestamp", "For a raw value: milliseconds since the Unix epoch, or RFC 3339"),
    text("Record-Tombstone", "For an empty raw value: `true` makes it null"),
];

const FETCH: &str = "GET /v1/topics/{topic}/partitions/{partition}/records";
const PRODUCE_TO_TOPIC: &str = "POST /v1/topics/{topic}/records";
const PRODUCE_TO_PARTITION: &str = "POST /v1/topics/{topic}/partitions/{partition}/records";
const GET_KEY: &str = "GET /v1/topics/{topic}/keys/{key}";

type Headers = &'static [&'static [Header]];

/// Returns the headers of a response that is not an error.
fn of_response(route: &str, status: &str) -> Headers {
    match (route, status) {
        (_, "307") => &[REDIRECT, LEADER],
        (FETCH, _) => &[PAGE, TOPIC, LOG_RANGE, STABLE_END, LEADER, NEGOTIATED, RAW_RECORD, STREAM],
        (PRODUCE_TO_TOPIC | PRODUCE_TO_PARTITION, _) => &[DURABILITY, DUPLICATE, TOPIC, LEADER],
        (GET_KEY, _) => &[VERSION, TOPIC, NEGOTIATED, RAW_RECORD],
        ("GET /v1/topics/{topic}/keys/{key}/records", _) => &[VERSION, TOPIC],
        (
            "PUT /v1/topics/{topic}/keys/{key}"
            | "DELETE /v1/topics/{topic}/keys/{key}"
            | "POST /v1/topics/{topic}/keys/{key}/records",
            _,
        ) => &[VERSION, DURABILITY, DUPLICATE, TOPIC, LEADER],
        ("HEAD /v1/topics/{topic}/partitions/{partition}", _) => {
            &[TAIL, TOPIC, LOG_RANGE, STABLE_END, LEADER]
        }
        ("GET /topics/{topic}/partitions/{partition}/records", _) => {
            &[LOG_RANGE, STABLE_END, LEADER]
        }
        ("GET /v1/topics/{topic}/records", _) => &[NEXT_OFFSETS, TOPIC, STREAM],
        ("GET /v1/topics/{topic}/search" | "GET /v1/events", _) => &[STREAM],
        ("GET /v1/groups/{group}/records", _) => &[MEMBER, STREAM],
        ("GET /v1/groups/{group}/members/{member}/records", _) => {
            &[GENERATION, DELIVERY, NEGOTIATED]
        }
        ("GET /consumers/{group}/instances/{instance}/records", _) => &[DELIVERY],
        ("POST /v1/transactions", _) => &[DUPLICATE],
        ("GET /v1/inventory", _) => &[BODY_LIMIT],
        ("POST /v1/groups/{group}/members" | "POST /v3/clusters/{cluster}/topics", "201") => {
            &[CREATED]
        }
        _ => &[],
    }
}

fn of_request(route: &str) -> Headers {
    match route {
        FETCH => &[PREFER, CONDITIONAL],
        GET_KEY | "GET /v1/topics/{topic}/keys/{key}/records" => &[CONDITIONAL],
        "PUT /v1/topics/{topic}/keys/{key}" | "DELETE /v1/topics/{topic}/keys/{key}" => {
            &[RAW_RECORD_REQUEST]
        }
        PRODUCE_TO_TOPIC | PRODUCE_TO_PARTITION => &[PREFER, RAW_RECORD_REQUEST],
        _ => &[],
    }
}

/// Adds the headers of the request and of each response to the operation of a route, such as
/// `GET /v1/events`.
pub(super) fn describe(operation: &mut Operation, route: &str) {
    for Header(name, kind, description) in of_request(route).iter().copied().flatten() {
        let parameter = ParameterBuilder::new()
            .name(*name)
            .parameter_in(ParameterIn::Header)
            .required(Required::False)
            .description(Some(*description))
            .schema(Some(ObjectBuilder::new().schema_type(kind.clone())));
        operation.parameters.get_or_insert_default().push(RefOr::T(parameter.build()));
    }
    for (status, response) in &mut operation.responses.responses {
        if let RefOr::T(response) = response {
            add(response, of_response(route, status));
        }
    }
}

/// Adds the headers of an error with this status.
pub(super) fn describe_error(response: &mut Response, status: u16) {
    let headers: Headers = match status {
        401 => &[CHALLENGE],
        403 => &[FENCED],
        405 => &[ALLOW],
        409 => &[RETRY, SEQUENCE, LOG_RANGE],
        412 => &[LOG_RANGE, VERSION],
        416 => &[LOG_RANGE],
        _ => &[RETRY],
    };
    add(response, headers);
}

fn add(response: &mut Response, headers: Headers) {
    let all = EVERY_RESPONSE.iter().chain(headers.iter().copied().flatten());
    for Header(name, kind, description) in all {
        let schema = ObjectBuilder::new().schema_type(kind.clone());
        let header = HeaderBuilder::new().schema(Some(schema)).description(Some(*description));
        response.headers.insert((*name).to_owned(), RefOr::T(header.build()));
    }
}
