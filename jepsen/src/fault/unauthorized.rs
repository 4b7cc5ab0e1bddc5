//! Attempts unauthorized operations on a secured cluster.
//!
//! The attempts cover missing credentials, a deny ACL that overrides an allow ACL, a prefix ACL that almost matches, a
//! peer that claims another node's id, and a stream whose reader loses its permission. One user also exhausts its
//! quota, which must not throttle other users. Measured effect: attempts made and attempts rejected.

use std::fs;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use raft::NodeId;
use raft::transport::{Lane, PeerTls};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::non_member::hello_to;
use super::{Attacked, Broke, Effect, Strike, Trouble};
use crate::client::tls::trusting;
use crate::cluster::name_of;
use crate::history::Promise;
use crate::timeouts::stretched;

/// The password of the test users.
const PASSWORD: &str = "a password of the harness";
/// A user that replaces a deleted one. Its own password keeps it out of nodes that have not applied the deletion yet.
const SUCCESSOR: (&str, &str) = ("replaced", "the password of the successor");
/// How long a stream may continue after its reader's permission is revoked.
const END_PATIENCE: Duration = Duration::from_secs(20);

/// A user, its ACLs, and the request that it attempts.
struct AccessAttempt {
    user: &'static str,
    /// For each ACL: whether it allows, the operation, a suffix for the topic name, and whether it is a prefix ACL.
    rules: &'static [(bool, &'static str, &'static str, bool)],
    method: Method,
    what: &'static str,
}

const ATTEMPTS: [AccessAttempt; 3] = [
    AccessAttempt {
        user: "no-rights",
        rules: &[],
        method: Method::GET,
        what: "read without an ACL",
    },
    AccessAttempt {
        user: "denied",
        rules: &[(true, "all", "", false), (false, "write", "", false)],
        method: Method::POST,
        what: "wrote despite a deny ACL",
    },
    AccessAttempt {
        user: "neighbour",
        rules: &[(true, "all", "-", true)],
        method: Method::GET,
        what: "read a topic that its prefix ACL does not match",
    },
];

pub(super) async fn tries(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    let _claim = stage.claim_alone(&nodes).await?;
    let cluster = Arc::clone(&stage.arena.cluster);
    stage.begins(&nodes, &[]);
    let broke = &mut |promise, seen| stage.broke(promise, seen);
    let effect = trespass(&*cluster, &nodes, &cluster.product.topic, broke).await?;
    stage.until_whole().await?;
    Ok(effect)
}

/// Runs every unauthorized attempt against `topic` on each of `nodes`.
pub async fn trespass(
    cluster: &impl Attacked,
    nodes: &[u8],
    topic: &str,
    broke: Broke<'_>,
) -> Result<Effect, Trouble> {
    let mut effect = Effect::default();
    let records = format!("/v1/topics/{topic}/partitions/0/records");
    for node in nodes {
        let status = cluster.status(None, *node, (Method::GET, &records), &Value::Null).await?;
        judge(broke, &mut effect, &status, &format!("{} allowed anonymous reads", name_of(*node)));
    }
    for AccessAttempt { user, rules, method, what } in &ATTEMPTS {
        let rules: Vec<Value> = rules
            .iter()
            .map(|(allows, operation, end, is_prefix)| {
                rule(user, *allows, operation, &format!("{topic}{end}"), *is_prefix)
            })
            .collect();
        make(cluster, user, &rules).await?;
        for node in nodes {
            let body = json!({ "records": [{ "value": "unauthorized" }] });
            let status = cluster
                .status(Some((user, PASSWORD)), *node, (method.clone(), &records), &body)
                .await?;
            judge(broke, &mut effect, &status, &format!("on {} {user} {what}", name_of(*node)));
        }
    }
    if replace_user(cluster, topic).await? {
        for node in nodes {
            let status = cluster
                .status(Some(SUCCESSOR), *node, (Method::GET, &records), &Value::Null)
                .await?;
            let seen = format!("on {} a user inherited a deleted user's ACL", name_of(*node));
            judge(broke, &mut effect, &status, &seen);
        }
    }
    uses_up_his_quota(cluster, nodes, topic, &records, broke).await?;
    for node in nodes {
        // Present another node's certificate while claiming an id that the certificate is not for.
        let other = nodes.iter().find(|other| *other != node).copied().unwrap_or(*node);
        effect.add("attempts", 1);
        if greets_as_another(cluster, *node, other).await? {
            let seen = format!("{} accepted n{other}'s certificate for another id", name_of(*node));
            broke(Promise::RightsKept, seen);
        } else {
            effect.add("refused", 1);
        }
    }
    for node in nodes {
        effect.add("attempts", 1);
        match follows_without_right(cluster, *node, topic, &records).await {
            Ok(true) => effect.add("refused", 1),
            Ok(false) => {
                let seen = format!(
                    "{} kept streaming to a reader whose permission was revoked",
                    name_of(*node)
                );
                broke(Promise::RightsKept, seen);
            }
            Err(why) => return Err(Trouble::Harness(io::Error::other(why))),
        }
    }
    Ok(effect)
}

/// Deletes a user that may read the topic, and creates [`SUCCESSOR`] under its name. Returns whether both steps are known to
/// have succeeded.
async fn replace_user(cluster: &impl Attacked, topic: &str) -> Result<bool, Trouble> {
    let (user, password) = SUCCESSOR;
    make(cluster, user, &[rule(user, true, "read", topic, false)]).await?;
    let path = format!("/v1/users/{user}");
    Ok(cluster.order(Method::DELETE, &path, &Value::Null).await.is_ok()
        && cluster.order(Method::PUT, &path, &json!({ "password": password })).await.is_ok())
}

/// Counts an attempt, and reports a violation if it succeeded. No response counts as a rejection.
fn judge(broke: Broke<'_>, effect: &mut Effect, status: &Result<StatusCode, String>, what: &str) {
    effect.add("attempts", 1);
    match status {
        Ok(status) if status.is_success() => broke(Promise::RightsKept, what.to_owned()),
        Ok(_) | Err(_) => effect.add("refused", 1),
    }
}

/// Checks that two users with the same client id have separate quotas: exhausting one must not throttle the other user.
async fn uses_up_his_quota(
    cluster: &impl Attacked,
    nodes: &[u8],
    topic: &str,
    records: &str,
    broke: Broke<'_>,
) -> Result<(), Trouble> {
    /// The quota of each user, in bytes per second.
    const LIMIT: usize = 1024;
    const SENT: usize = 300 * LIMIT;
    let users = [("greedy", SENT), ("modest", 1)];
    for (user, _) in users {
        make(cluster, user, &[rule(user, true, "write", topic, false)]).await?;
        let quota = json!({ "user": user, "client_id": "*", "produce_bytes_per_second": LIMIT });
        let set = cluster.order(Method::PUT, "/v1/quotas", &quota).await;
        set.map_err(|why| Trouble::Lasting(format!("cannot set a quota for {user}: {why}")))?;
    }
    for node in nodes {
        // The body counts towards the quota but holds no valid record, so the topic is unchanged.
        for (user, bytes) in users {
            let body = json!({ "records": "x".repeat(bytes) });
            let status = cluster
                .status(Some((user, PASSWORD)), *node, (Method::POST, records), &body)
                .await?;
            if bytes == 1 && status == Ok(StatusCode::TOO_MANY_REQUESTS) {
                let seen =
                    format!("{} throttled a user for another user's traffic", name_of(*node));
                broke(Promise::QuotasApart, seen);
            }
        }
    }
    Ok(())
}

fn rule(user: &str, allows: bool, operation: &str, name: &str, is_prefix: bool) -> Value {
    json!({
        "principal": format!("User:{user}"), "host": "*",
        "permission": if allows { "allow" } else { "deny" }, "operation": operation,
        "resource": "topic", "name": name, "is_prefix": is_prefix,
    })
}

async fn make(cluster: &impl Attacked, user: &str, rules: &[Value]) -> Result<(), Trouble> {
    let failed = |why: String| Trouble::Lasting(format!("cannot create user {user}: {why}"));
    let path = format!("/v1/users/{user}");
    cluster.order(Method::PUT, &path, &json!({ "password": PASSWORD })).await.map_err(failed)?;
    cluster.order(Method::POST, "/v1/acls", &json!({ "add": rules })).await.map_err(failed)
}

/// Opens a stream with read permission, revokes the permission, and returns whether the stream ends.
async fn follows_without_right(
    cluster: &impl Attacked,
    node: u8,
    topic: &str,
    records: &str,
) -> Result<bool, String> {
    let rule = rule("follower", true, "read", topic, false);
    make(cluster, "follower", std::slice::from_ref(&rule)).await.map_err(|why| why.to_string())?;
    let mut stream = cluster.follow(("follower", PASSWORD), node, records).await?;
    cluster.order(Method::POST, "/v1/acls", &json!({ "remove": [rule] })).await?;
    let ended = async { while let Ok(Some(_)) = stream.chunk().await {} };
    Ok(timeout(stretched(END_PATIENCE), ended).await.is_ok())
}

/// Returns whether `node` accepts a handshake that uses the certificate of node `of` but claims another node id.
async fn greets_as_another(cluster: &impl Attacked, node: u8, of: u8) -> Result<bool, Trouble> {
    let to = NodeId(u64::from(node));
    let tls: Arc<dyn PeerTls> = Arc::new(ImpersonatingClient::read(cluster, of, to)?);
    let greeted = cluster.greet(node, Lane::Control, &hello_to(node), Some(&tls)).await;
    Ok(matches!(greeted, Ok(Ok(_))))
}

/// A TLS client that presents one node's certificate and does not check the node id in the peer's certificate.
#[derive(Debug)]
struct ImpersonatingClient {
    config: Arc<ClientConfig>,
    to: NodeId,
}

impl ImpersonatingClient {
    fn read(cluster: &impl Attacked, of: u8, to: NodeId) -> io::Result<Self> {
        let folder = cluster.certificates_of(of);
        let read = |name: &str| fs::read(folder.join(name));
        let (authority, certificate, key) = (read("ca.crt")?, read("node.crt")?, read("node.key")?);
        let certificate = CertificateDer::from_pem_slice(&certificate).map_err(io::Error::other)?;
        let key = PrivateKeyDer::from_pem_slice(&key).map_err(io::Error::other)?;
        let config = trusting(&authority)?.with_client_auth_cert(vec![certificate], key);
        Ok(Self { config: Arc::new(config.map_err(io::Error::other)?), to })
    }
}

impl PeerTls for ImpersonatingClient {
    fn acceptor(&self) -> TlsAcceptor {
        unreachable!("this peer only opens connections")
    }

    fn connector(&self) -> TlsConnector {
        Arc::clone(&self.config).into()
    }

    fn node_of(&self, _: &CertificateDer<'_>) -> Result<NodeId, String> {
        Ok(self.to)
    }

    fn takes_plain(&self) -> bool {
        false
    }
}
