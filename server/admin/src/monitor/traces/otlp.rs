//! The JSON encoding of an `ExportTraceServiceRequest` (OTLP 1.x): IDs are hexadecimal, and 64-bit
//! numbers are strings.
//!
//! ```text
//!   resourceSpans ── one for each node involved; its service.instance.id is the node's ID
//!     └── scopeSpans ── spans: the request (kind 2, server), below it its stages (kind 1,
//!                       internal); below `forward` (kind 3, client), the remote node's `serve`
//!                       (kind 2) and its stages;
//!                       below the leader's span, a `follower_span` (kind 1) for each follower
//! ```

use super::{TraceExportItem, TracedFollower, TracedRequest, nanoseconds};
use raft::{GroupId, NodeId};
use serde_json::{Value, json};
use server_core::stages::{Stage, StageInterval, new_span};
use std::collections::BTreeMap;
use std::time::Duration;

/// The service and scope name of all spans.
const SERVICE: &str = "ottla";

const INTERNAL: u8 = 1;
const SERVER: u8 = 2;
const CLIENT: u8 = 3;
/// The OTLP status code for an error.
const ERROR: u8 = 2;

/// Encodes the spans that `node` has collected as the body of an export request.
pub(super) fn encode_request(
    node: NodeId,
    traced: &[TraceExportItem],
    name_of: &impl Fn(GroupId) -> String,
) -> Vec<u8> {
    let mut spans: BTreeMap<NodeId, Vec<Value>> = BTreeMap::new();
    for traced in traced {
        match traced {
            TraceExportItem::Request(request) => {
                add_request_spans(node, request, name_of, &mut spans);
            }
            TraceExportItem::Follower(stored) => {
                spans.entry(stored.follower).or_default().push(follower_span(stored, name_of));
            }
        }
    }
    let version = env!("CARGO_PKG_VERSION");
    let resource_spans = |(node, spans): (NodeId, Vec<Value>)| {
        let attributes = attributes([
            ("service.name", Some(SERVICE.into())),
            ("service.version", Some(version.into())),
            ("service.instance.id", Some(node.to_string().into())),
        ]);
        let scope = json!({ "name": SERVICE, "version": version });
        json!({
            "resource": { "attributes": attributes },
            "scopeSpans": [{ "scope": scope, "spans": spans }],
        })
    };
    let resources: Vec<Value> = spans.into_iter().map(resource_spans).collect();
    json!({ "resourceSpans": resources }).to_string().into_bytes()
}

/// Builds the span of a follower that stored records.
fn follower_span(stored: &TracedFollower, name_of: &impl Fn(GroupId) -> String) -> Value {
    let TracedFollower { trace, parent, group, follower: _, ended_ns, took } = stored;
    json!({
        "traceId": format!("{trace:032x}"), "spanId": id(new_span()), "parentSpanId": id(*parent),
        "name": "store", "kind": INTERNAL,
        "startTimeUnixNano": ended_ns.saturating_sub(nanoseconds(*took)).to_string(),
        "endTimeUnixNano": ended_ns.to_string(),
        "attributes": attributes([("ottla.partition", Some(name_of(*group).into()))]),
    })
}

/// Adds the span of a request and those of its stages.
fn add_request_spans(
    node: NodeId,
    request: &TracedRequest,
    name_of: &impl Fn(GroupId) -> String,
    spans: &mut BTreeMap<NodeId, Vec<Value>>,
) {
    let TracedRequest { trace, view, ended_ns, took, intervals } = request;
    let started_ns = ended_ns.saturating_sub(nanoseconds(*took));
    let time_at = |offset: Duration| started_ns.saturating_add(nanoseconds(offset)).to_string();
    let trace_id = format!("{:032x}", trace.id);
    let root_id = id(trace.span);
    let is_error = view.status.is_some_and(|status| status >= 500);
    let mut root = json!({
        "traceId": trace_id, "spanId": root_id, "name": view.name, "kind": SERVER,
        "startTimeUnixNano": time_at(Duration::ZERO), "endTimeUnixNano": time_at(*took),
        "attributes": attributes([
            ("ottla.request", Some(view.request.clone().into())),
            ("ottla.request_id", Some(view.id.clone().into())),
            ("http.response.status_code", view.status.map(Value::from)),
            ("client.address", view.address.map(|it| it.to_string().into())),
            ("user_agent.original", Some(view.client.clone().into())),
            ("enduser.id", Some(view.user.clone().into())),
        ]),
        "status": if is_error { json!({ "code": ERROR }) } else { json!({}) },
    });
    if let (Some(parent), Value::Object(fields)) = (trace.parent, &mut root) {
        fields.insert("parentSpanId".to_owned(), id(parent).into());
    }
    spans.entry(node).or_default().push(root);
    let ids: Vec<String> =
        intervals.iter().map(|part| id(part.span.unwrap_or_else(new_span))).collect();
    for (part, id) in intervals.iter().zip(&ids) {
        let enclosing = intervals.iter().zip(&ids).filter(|(other, _)| is_child_of(part, other));
        let parent = enclosing.max_by_key(|(other, _)| other.group == part.group);
        let parent = parent.map_or(&root_id, |(_, id)| id);
        let span = json!({
            "traceId": trace_id, "spanId": id, "parentSpanId": parent,
            "name": part.stage.name(), "kind": span_kind(part.stage),
            "startTimeUnixNano": time_at(part.began), "endTimeUnixNano": time_at(part.ended()),
            "attributes": attributes([
                ("ottla.partition", part.group.map(|group| name_of(group).into())),
                ("ottla.waited_for", part.peer.map(|peer| peer.0.into())),
            ]),
        });
        spans.entry(part.node.unwrap_or(node)).or_default().push(span);
    }
}

/// Returns whether the span of `part` is a child of that of `other`. A remote node's work is nested
/// under the call to that node.
fn is_child_of(part: &StageInterval, other: &StageInterval) -> bool {
    let is_outer = match other.stage {
        Stage::Forward => part.stage == Stage::Serve && other.group == part.group,
        Stage::Serve => part.stage != Stage::Serve && other.node == part.node,
        Stage::Body
        | Stage::Turn
        | Stage::Quota
        | Stage::Wait
        | Stage::Leader
        | Stage::Confirm
        | Stage::Read
        | Stage::Log
        | Stage::Replicate
        | Stage::Apply
        | Stage::Answer => false,
    };
    is_outer && (other.began..=other.ended()).contains(&part.began)
}

const fn span_kind(stage: Stage) -> u8 {
    if matches!(stage, Stage::Forward) {
        CLIENT
    } else if matches!(stage, Stage::Serve) {
        SERVER
    } else {
        INTERNAL
    }
}

fn attributes<const N: usize>(pairs: [(&str, Option<Value>); N]) -> Vec<Value> {
    let known = pairs.into_iter().filter_map(|(key, value)| Some((key, value?)));
    let attribute = |(key, value): (&str, Value)| {
        let value = if value.is_number() {
            json!({ "intValue": value.to_string() })
        } else {
            json!({ "stringValue": value })
        };
        json!({ "key": key, "value": value })
    };
    known.map(attribute).collect()
}

fn id(span: u64) -> String {
    format!("{span:016x}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::RequestView;
    use server_core::stages::Trace;

    #[test]
    fn remote_spans_are_children_of_the_forwarding_span() {
        let part = |stage, node, started, took| {
            let started = Duration::from_nanos(started);
            let took = Duration::from_nanos(took);
            let group = Some(GroupId::new(7));
            let span = (stage == Stage::Serve).then_some(12);
            StageInterval { stage, group, node, peer: None, span, began: started, took }
        };
        let remote = Some(NodeId(2));
        let request = TracedRequest {
            trace: Trace { parent: Some(11), ..Trace::within_trace(10) },
            view: RequestView {
                id: "r1".to_owned(),
                name: "POST /v1/topics/{topic}/records".to_owned(),
                request: "POST /v1/topics/orders/records".to_owned(),
                status: Some(503),
                client: "shop".to_owned(),
                address: None,
                user: "alice".to_owned(),
            },
            ended_ns: 1_000,
            took: Duration::from_nanos(100),
            intervals: vec![
                part(Stage::Body, None, 0, 5),
                part(Stage::Serve, remote, 15, 60),
                part(Stage::Log, remote, 20, 30),
                part(Stage::Forward, None, 10, 80),
            ],
        };
        let stored = TracedFollower {
            trace: 10,
            parent: 12,
            group: GroupId::new(7),
            follower: NodeId(3),
            ended_ns: 960,
            took: Duration::from_nanos(30),
        };
        let traced =
            [TraceExportItem::Request(Box::new(request)), TraceExportItem::Follower(stored)];
        let body = encode_request(NodeId(1), &traced, &|_| "orders-3".to_owned());
        let body: Value = serde_json::from_slice(&body).unwrap();
        let spans_of = |index: usize| &body["resourceSpans"][index]["scopeSpans"][0]["spans"];
        let root = &spans_of(0)[0];
        let body_span = &spans_of(0)[1];
        let forward = &spans_of(0)[2];
        let serve = &spans_of(1)[0];
        let log = &spans_of(1)[1];
        assert_eq!(root["traceId"], format!("{:032x}", 10));
        assert_eq!(root["parentSpanId"], "000000000000000b");
        assert_eq!(
            (&root["startTimeUnixNano"], &root["endTimeUnixNano"]),
            (&json!("900"), &json!("1000"))
        );
        assert_eq!(root["status"]["code"], 2);
        assert_eq!(
            (&body_span["name"], &body_span["parentSpanId"]),
            (&json!("body"), &root["spanId"])
        );
        assert_eq!((&forward["kind"], &forward["parentSpanId"]), (&json!(3), &root["spanId"]));
        assert_eq!((&serve["kind"], &serve["parentSpanId"]), (&json!(2), &forward["spanId"]));
        assert_eq!((&log["name"], &log["parentSpanId"]), (&json!("log"), &serve["spanId"]));
        assert_eq!(log["startTimeUnixNano"], "920");
        // A follower's span is a child of `serve` too, regardless of when it ran.
        let store = &spans_of(2)[0];
        assert_eq!((&store["name"], &store["parentSpanId"]), (&json!("store"), &serve["spanId"]));
        assert_eq!(store["startTimeUnixNano"], "930");
        let resource = body["resourceSpans"][1]["resource"]["attributes"].to_string();
        assert!(
            resource.contains("service.instance.id") && resource.contains("\"2\""),
            "{resource}"
        );
    }
}
