//! Finds the most specific cause of a slow call. The first row that applies wins.
//!
//! | evidence | cause |
//! |---|---|
//! | the last attempt hit a limit or a full disk | that error |
//! | the broker does not respond to a query either | the broker is paused, overloaded or cut off |
//! | the call's partition has no leader | the partition, and its brokers that are down |
//! | the cluster has no controller | that, and the brokers that are down |
//! | a new topic needs more brokers than are available | the numbers, and the brokers that are missing |
//! | the last attempt failed | that error |
//! | the call places replicas, and a broker is unavailable | the numbers, and the brokers that are missing |
//! | a broker is down | that broker |

use client::{CallKind, Error, NoResponseCause, PendingCall};
use copy::text::first_names;
use protocol::api::{BrokerStatus, BrokerView, ClusterView, TopicView};
use reqwest::Method;
use std::collections::BTreeSet;

/// The replication factor of a topic that specifies none, in a cluster with that many brokers.
const REPLICATION_FACTOR_DEFAULT: usize = 3;

/// What the broker of a slow call reports about the cluster.
#[derive(Debug)]
pub(super) struct Evidence {
    pub cluster: Result<ClusterView, Error>,
    /// The topics of the partitions that calls wait for.
    pub topics: Vec<TopicView>,
}

/// The reason why a call is slow.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A problem of the cluster, which the call's own error may not show.
    Cluster(String),
    /// A failure of the call itself.
    Call(String),
    /// A broker is unavailable, which may or may not be what delays the call.
    Degraded(String),
    /// No problem was found.
    Unknown(String),
}

impl Cause {
    /// Returns how much the cause tells the user. A higher value is more specific.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Self::Unknown(_) => 0,
            Self::Degraded(_) => 1,
            Self::Call(_) => 2,
            Self::Cluster(_) => 3,
        }
    }

    pub(super) fn text(&self) -> &str {
        let (Self::Cluster(text) | Self::Call(text) | Self::Degraded(text) | Self::Unknown(text)) =
            self;
        text
    }
}

/// The resource that a call addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject<'a> {
    Partition(&'a str, u32),
    Topic(&'a str),
    Group(&'a str),
    Queue(&'a str),
    /// The state of a broker or the replica moves.
    Placement,
    Cluster,
}

impl<'a> Subject<'a> {
    /// Returns the resource that a path of the HTTP API names.
    pub(super) fn of(path: &'a str) -> Self {
        match path.split('/').skip(2).collect::<Vec<_>>()[..] {
            ["topics", topic, "partitions", partition, ..] => {
                partition.parse().map_or(Self::Topic(topic), |it| Self::Partition(topic, it))
            }
            ["topics", topic, ..] => Self::Topic(topic),
            ["groups", group, ..] => Self::Group(group),
            ["queues", queue, ..] => Self::Queue(queue),
            ["moves"] | ["brokers", _] => Self::Placement,
            _ => Self::Cluster,
        }
    }

    /// Names the resource. `cluster` is the name of its cluster.
    pub(super) fn describe(self, cluster: &str) -> String {
        match self {
            Self::Partition(topic, _) | Self::Topic(topic) => format!("topic {topic}"),
            Self::Group(group) => format!("group {group}"),
            Self::Queue(queue) => format!("queue {queue}"),
            Self::Placement | Self::Cluster => cluster.to_owned(),
        }
    }
}

/// Returns why `call` is slow. `calls` are all slow requests, so that one report covers all their
/// partitions.
pub(super) fn of_request(call: &PendingCall, calls: &[PendingCall], evidence: &Evidence) -> Cause {
    if let Some(error @ Error::Refused { status: 429 | 507, .. }) = &call.error {
        return Cause::Call(error.to_string());
    }
    // The response to a HEAD request has no body that could explain the error.
    let error = call.error.as_ref().filter(|it| call.method != Method::HEAD || it.code().is_none());
    let last_error = || error.map(|error| Cause::Call(error.to_string()));
    let pending = format!("{} has not completed the request yet", call.broker);
    let cluster = match &evidence.cluster {
        Ok(cluster) => cluster,
        Err(error) if is_timeout(error) => return Cause::Call(unresponsive(&call.broker)),
        Err(_) => return last_error().unwrap_or(Cause::Unknown(pending)),
    };
    let is_partition = matches!(Subject::of(&call.path), Subject::Partition(..));
    let specific = leaderless(calls, cluster, &evidence.topics)
        .filter(|_| is_partition)
        .or_else(|| no_controller(cluster))
        .or_else(|| too_few_brokers(call, cluster));
    let general = || no_placement(call, cluster).or_else(|| down(cluster.brokers.iter()));
    specific
        .map(Cause::Cluster)
        .or_else(last_error)
        .or_else(|| general().map(Cause::Degraded))
        .unwrap_or_else(|| Cause::Unknown(format!("{pending}, although all brokers respond")))
}

/// Returns why some of the long polls cannot return anything, or `None` if they are merely idle.
pub(super) fn of_long_polls(calls: &[PendingCall], evidence: &Evidence) -> Option<String> {
    match &evidence.cluster {
        Ok(cluster) => leaderless(calls, cluster, &evidence.topics),
        Err(error) => {
            calls.first().filter(|_| is_timeout(error)).map(|it| unresponsive(&it.broker))
        }
    }
}

fn is_timeout(error: &Error) -> bool {
    error.no_response_cause() == Some(NoResponseCause::Silence)
}

fn unresponsive(broker: &str) -> String {
    format!(
        "{broker} does not respond; it may be paused or overloaded, or the network may be slow or down"
    )
}

/// Lists the partitions without a leader in the topics that `calls` address, if a call waits for
/// one of them.
fn leaderless(
    calls: &[PendingCall],
    cluster: &ClusterView,
    topics: &[TopicView],
) -> Option<String> {
    let mut names = Vec::new();
    let mut replicas = BTreeSet::new();
    let mut is_awaited = false;
    let subjects: Vec<Subject<'_>> = calls.iter().map(|call| Subject::of(&call.path)).collect();
    for topic in topics {
        for view in topic.partitions.iter().filter(|view| view.leader.is_none()) {
            is_awaited |= subjects.contains(&Subject::Partition(&topic.name, view.partition));
            names.push(format!("{}-{}", topic.name, view.partition));
            replicas.extend(view.replicas.iter().copied());
        }
    }
    let verb = if names.len() == 1 { "has" } else { "have" };
    let hosts = cluster.brokers.iter().filter(|broker| replicas.contains(&broker.id));
    is_awaited
        .then(|| with_reason(format!("{} {verb} no leader", first_names(&names)), down(hosts)))
}

/// Describes the lack of a controller, if the cluster has none.
pub fn no_controller(cluster: &ClusterView) -> Option<String> {
    let summary = "the cluster has no controller".to_owned();
    cluster.controller.is_none().then(|| with_reason(summary, down(cluster.brokers.iter())))
}

fn too_few_brokers(call: &PendingCall, cluster: &ClusterView) -> Option<String> {
    let CallKind::CreateTopic { replication_factor } = call.kind else { return None };
    let is_small = cluster.brokers.len() < REPLICATION_FACTOR_DEFAULT;
    let default = if is_small { 1 } else { REPLICATION_FACTOR_DEFAULT };
    let factor = replication_factor.and_then(|it| usize::try_from(it).ok()).unwrap_or(default);
    let (available, reason) = placement_capacity(cluster)?;
    // A minority of the replicas may be on brokers that are down, but none on a drained one.
    let active = cluster.brokers.iter().filter(|broker| !is_inactive(broker)).count();
    (active < factor || available <= factor / 2).then(|| {
        format!("replication factor {factor} needs as many brokers, but only {available} can accept replicas: {reason}")
    })
}

fn no_placement(call: &PendingCall, cluster: &ClusterView) -> Option<String> {
    let is_topic = call.path.strip_prefix("/v1/topics/").is_some_and(|name| !name.contains('/'));
    let may_place = (is_topic || Subject::of(&call.path) == Subject::Placement)
        && [Method::PUT, Method::PATCH, Method::POST].contains(&call.method)
        && call.kind == CallKind::Request;
    let (available, reason) = placement_capacity(cluster).filter(|_| may_place)?;
    let total = cluster.brokers.len();
    Some(format!("only {available} of {total} brokers can accept replicas: {reason}"))
}

/// Returns the number of brokers that accept new replicas and why the others do not, or `None` if
/// all of them do.
fn placement_capacity(cluster: &ClusterView) -> Option<(usize, String)> {
    let live = || cluster.brokers.iter().filter(|broker| broker.alive);
    let inactive =
        live().filter(|it| is_inactive(it)).map(|it| format!("broker {} is {}", it.id, it.state));
    let reasons: Vec<String> = down(cluster.brokers.iter()).into_iter().chain(inactive).collect();
    let available = live().filter(|broker| !is_inactive(broker)).count();
    (!reasons.is_empty()).then(|| (available, reasons.join("; ")))
}

fn is_inactive(broker: &BrokerView) -> bool {
    matches!(BrokerStatus::of(broker), BrokerStatus::Draining | BrokerStatus::Leaving)
}

/// Lists those of `brokers` that do not respond, if there are any.
fn down<'a>(brokers: impl Iterator<Item = &'a BrokerView>) -> Option<String> {
    let ids: Vec<String> = brokers.filter(|it| !it.alive).map(|it| it.id.to_string()).collect();
    match ids.as_slice() {
        [] => None,
        [id] => Some(format!("broker {id} does not respond")),
        ids => Some(format!("brokers {} do not respond", first_names(ids))),
    }
}

fn with_reason(summary: String, reason: Option<String>) -> String {
    match reason {
        Some(reason) => format!("{summary}: {reason}"),
        None => summary,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::{Call, Client, ErrorBody, NoResponse, PendingCalls};
    use futures::FutureExt as _;
    use serde_json::{from_value, json};
    use std::time::Duration;

    const RECORDS: &str = "/v1/topics/t/partitions/1/records";

    /// Returns a call that is pending at a listener that never responds, with the broker's address
    /// replaced by `b:1`.
    fn pending(method: Method, path: &str, kind: CallKind) -> PendingCall {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let calls = PendingCalls::default();
        let address = listener.local_addr().unwrap();
        let client = Client::new(&[address.to_string()], Duration::from_mins(1));
        let client = client.with_tracking(Some(calls.clone()));
        let call = Call::new(method, path).with_kind(kind);
        let mut request = Box::pin(client.call(&call));
        assert!(request.as_mut().now_or_never().is_none());
        let mut call = calls.list().remove(0);
        assert_eq!(call.broker, address.to_string());
        call.broker = "b:1".to_owned();
        call
    }

    /// Returns the evidence of three brokers. Partition 1 of topic `t` has its only replica on
    /// broker 3.
    fn evidence(down: &[u64]) -> Evidence {
        let brokers = [1, 2, 3].map(|id| {
            json!({"id": id, "http": "", "peer": "", "alive": !down.contains(&id), "state": "active"})
        });
        let id = uuid::Uuid::nil();
        let controller = (down.len() < 2).then_some(1);
        let cluster =
            json!({"cluster_id": id, "node": 1, "controller": controller, "brokers": brokers});
        let partitions = [(0, 1), (1, 3)].map(|(partition, broker)| {
            let leader = Some(broker).filter(|broker| !down.contains(broker));
            json!({"partition": partition, "leader": leader, "replicas": [broker], "in_sync": []})
        });
        let topic = json!({"name": "t", "id": id, "replication_factor": 1, "partitions": partitions, "config": []});
        Evidence {
            cluster: Ok(from_value(cluster).unwrap()),
            topics: vec![from_value(topic).unwrap()],
        }
    }

    fn silence() -> Evidence {
        let obstacle = Some(NoResponseCause::Silence);
        let error = Error::Lost(NoResponse {
            why: String::new(),
            obstacle,
            before: None,
            connect_error: None,
        });
        Evidence { cluster: Err(error), topics: Vec::new() }
    }

    #[tokio::test]
    async fn a_slow_request_gets_its_most_specific_cause() {
        let request = |method, path| pending(method, path, CallKind::Request);
        let create = |replication_factor| {
            pending(Method::PUT, "/v1/topics/x", CallKind::CreateTopic { replication_factor })
        };
        let failed = |status| {
            let error: ErrorBody = from_value(json!({"error_code": 1, "message": "why"})).unwrap();
            let mut call = request(Method::POST, RECORDS);
            call.error = Some(Error::Refused { status, error, retry_after: None });
            call
        };
        let cluster = |text: &str| Cause::Cluster(text.to_owned());
        let degraded = |text: &str| Cause::Degraded(text.to_owned());
        for (call, evidence, expected) in [
            (failed(507), evidence(&[3]), Cause::Call("why".to_owned())),
            (create(None), silence(), Cause::Call(unresponsive("b:1"))),
            (
                failed(503),
                evidence(&[2, 3]),
                cluster("t-1 has no leader: broker 3 does not respond"),
            ),
            (
                create(None),
                evidence(&[2, 3]),
                cluster("the cluster has no controller: brokers 2, 3 do not respond"),
            ),
            (create(None), evidence(&[3]), degraded("broker 3 does not respond")),
            (
                create(Some(5)),
                evidence(&[3]),
                cluster(
                    "replication factor 5 needs as many brokers, but only 2 can accept replicas: broker 3 does not respond",
                ),
            ),
            (failed(503), evidence(&[2]), Cause::Call("why".to_owned())),
            (
                request(Method::PATCH, "/v1/brokers/1"),
                evidence(&[3]),
                degraded("only 2 of 3 brokers can accept replicas: broker 3 does not respond"),
            ),
            (create(Some(1)), evidence(&[3]), degraded("broker 3 does not respond")),
            (
                create(None),
                evidence(&[]),
                Cause::Unknown(
                    "b:1 has not completed the request yet, although all brokers respond"
                        .to_owned(),
                ),
            ),
        ] {
            assert_eq!(of_request(&call, std::slice::from_ref(&call), &evidence), expected);
        }
    }

    #[tokio::test]
    async fn a_long_poll_is_reported_only_if_its_own_partition_or_broker_is_unavailable() {
        let poll = |path| [pending(Method::GET, path, CallKind::LongPoll)];
        assert_eq!(of_long_polls(&poll(RECORDS), &evidence(&[])), None);
        assert_eq!(of_long_polls(&poll(RECORDS), &evidence(&[2])), None);
        let other = poll("/v1/topics/t/partitions/0/records");
        assert_eq!(of_long_polls(&other, &evidence(&[3])), None);
        let cause = of_long_polls(&poll(RECORDS), &evidence(&[3]));
        assert_eq!(cause.unwrap(), "t-1 has no leader: broker 3 does not respond");
        assert_eq!(of_long_polls(&other, &silence()), Some(unresponsive("b:1")));
    }
}
