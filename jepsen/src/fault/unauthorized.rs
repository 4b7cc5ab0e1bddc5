//! Attempts unauthorized operations on a secured cluster.
//!
//! The attempts cover missing credentials, a deny ACL that overrides an allow ACL, a prefix ACL
//! that almost matches, a peer that claims another node's id, and a stream whose reader loses its
//! permission. One user also exhausts its quota, which must not throttle other users. Measured
//! effect: attempts made and attempts rejected.

use std::fs;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use raft::NodeId;
use raft::transport::{ConnectionClass, PeerTls};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::non_member::hello_to;
use super::{AttackTarget, Effect, FaultInjection, InjectionError, ViolationCallback};
use crate::client::tls::builder_with_ca;
use crate::cluster::name_of;
use crate::history::Guarantee;
use crate::timeouts::scaled_by_load;

/// The password of the test users.
const PASSWORD: &str = "a password of the harness";
/// A user that replaces a deleted one. Its own password keeps it out of nodes that have not applied
/// the deletion yet.
const SUCCESSOR: (&str, &str) = ("replaced", "the password of the successor");
/// How long a stream may continue after its reader's permission is revoked.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(20);

/// A user, its ACLs, and the request that it attempts.
struct AccessAttempt {
    user: &'static str,
    /// For each ACL: whether it allows, the operation, a suffix for the topic name, and whether it
    /// is a prefix ACL.
    acls: &'static [(bool, &'static str, &'static str, bool)],
    method: Method,
    description: &'static str,
}

const ATTEMPTS: [AccessAttempt; 3] = [
    AccessAttempt {
        user: "no-rights",
        acls: &[],
        method: Method::GET,
        description: "read without an ACL",
    },
    AccessAttempt {
        user: "denied",
        acls: &[(true, "all", "", false), (false, "write", "", false)],
        method: Method::POST,
        description: "wrote despite a deny ACL",
    },
    AccessAttempt {
        user: "neighbour",
        acls: &[(true, "all", "-", true)],
        method: Method::GET,
        description: "read a topic that its prefix ACL does not match",
    },
];

pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let nodes = fault.shuffled_nodes();
    let _claim = fault.claim_exclusive(&nodes).await?;
    let cluster = Arc::clone(&fault.context.cluster);
    fault.record_start(&nodes, &[]);
    let on_violation = &mut |guarantee, detail| fault.add_violation(guarantee, detail);
    let effect =
        attempt_unauthorized(&*cluster, &nodes, &cluster.product.topic, on_violation).await?;
    fault.wait_in_sync().await?;
    Ok(effect)
}

/// Runs every unauthorized attempt against `topic` on each of `nodes`.
pub async fn attempt_unauthorized(
    cluster: &impl AttackTarget,
    nodes: &[u8],
    topic: &str,
    on_violation: ViolationCallback<'_>,
) -> Result<Effect, InjectionError> {
    let mut effect = Effect::default();
    let records_path = format!("/v1/topics/{topic}/partitions/0/records");
    for node in nodes {
        let status =
            cluster.status(None, *node, (Method::GET, &records_path), &Value::Null).await?;
        let detail = format!("{} allowed anonymous reads", name_of(*node));
        record_attempt(on_violation, &mut effect, &status, &detail);
    }
    for AccessAttempt { user, acls, method, description } in &ATTEMPTS {
        let acls: Vec<Value> = acls
            .iter()
            .map(|(allows, operation, suffix, is_prefix)| {
                acl_json(user, *allows, operation, &format!("{topic}{suffix}"), *is_prefix)
            })
            .collect();
        create_user(cluster, user, &acls).await?;
        for node in nodes {
            let body = json!({ "records": [{ "value": "unauthorized" }] });
            let status = cluster
                .status(Some((user, PASSWORD)), *node, (method.clone(), &records_path), &body)
                .await?;
            record_attempt(
                on_violation,
                &mut effect,
                &status,
                &format!("on {} {user} {description}", name_of(*node)),
            );
        }
    }
    if replace_user(cluster, topic).await? {
        for node in nodes {
            let status = cluster
                .status(Some(SUCCESSOR), *node, (Method::GET, &records_path), &Value::Null)
                .await?;
            let detail = format!("on {} a user inherited a deleted user's ACL", name_of(*node));
            record_attempt(on_violation, &mut effect, &status, &detail);
        }
    }
    check_quota_isolation(cluster, nodes, topic, &records_path, on_violation).await?;
    for node in nodes {
        // Present another node's certificate while claiming an id that the certificate is not for.
        let other = nodes.iter().find(|other| *other != node).copied().unwrap_or(*node);
        effect.add("attempts", 1);
        if accepts_impersonation(cluster, *node, other).await? {
            let detail =
                format!("{} accepted n{other}'s certificate for another id", name_of(*node));
            on_violation(Guarantee::RightsKept, detail);
        } else {
            effect.add("refused", 1);
        }
    }
    for node in nodes {
        effect.add("attempts", 1);
        match stream_ends_on_revocation(cluster, *node, topic, &records_path).await {
            Ok(true) => effect.add("refused", 1),
            Ok(false) => {
                let detail = format!(
                    "{} kept streaming to a reader whose permission was revoked",
                    name_of(*node)
                );
                on_violation(Guarantee::RightsKept, detail);
            }
            Err(reason) => return Err(InjectionError::Harness(io::Error::other(reason))),
        }
    }
    Ok(effect)
}

/// Deletes a user that may read the topic, and creates [`SUCCESSOR`] under its name. Returns
/// whether both steps are known to have succeeded.
async fn replace_user(cluster: &impl AttackTarget, topic: &str) -> Result<bool, InjectionError> {
    let (user, password) = SUCCESSOR;
    create_user(cluster, user, &[acl_json(user, true, "read", topic, false)]).await?;
    let path = format!("/v1/users/{user}");
    Ok(cluster.order(Method::DELETE, &path, &Value::Null).await.is_ok()
        && cluster.order(Method::PUT, &path, &json!({ "password": password })).await.is_ok())
}

/// Counts an attempt, and reports a violation if it succeeded. No response counts as a rejection.
fn record_attempt(
    on_violation: ViolationCallback<'_>,
    effect: &mut Effect,
    status: &Result<StatusCode, String>,
    description: &str,
) {
    effect.add("attempts", 1);
    match status {
        Ok(status) if status.is_success() => {
            on_violation(Guarantee::RightsKept, description.to_owned());
        }
        Ok(_) | Err(_) => effect.add("refused", 1),
    }
}

/// Checks that two users with the same client id have separate quotas: exhausting one must not
/// throttle the other user.
async fn check_quota_isolation(
    cluster: &impl AttackTarget,
    nodes: &[u8],
    topic: &str,
    records_path: &str,
    on_violation: ViolationCallback<'_>,
) -> Result<(), InjectionError> {
    /// The quota of each user, in bytes per second.
    const LIMIT: usize = 1024;
    const FLOOD_BYTES: usize = 300 * LIMIT;
    let users = [("greedy", FLOOD_BYTES), ("modest", 1)];
    for (user, _) in users {
        create_user(cluster, user, &[acl_json(user, true, "write", topic, false)]).await?;
        let quota = json!({ "user": user, "client_id": "*", "produce_bytes_per_second": LIMIT });
        let result = cluster.order(Method::PUT, "/v1/quotas", &quota).await;
        result.map_err(|reason| {
            InjectionError::Lasting(format!("cannot set a quota for {user}: {reason}"))
        })?;
    }
    for node in nodes {
        // The body counts towards the quota but holds no valid record, so the topic is unchanged.
        for (user, bytes) in users {
            let body = json!({ "records": "x".repeat(bytes) });
            let status = cluster
                .status(Some((user, PASSWORD)), *node, (Method::POST, records_path), &body)
                .await?;
            if bytes == 1 && status == Ok(StatusCode::TOO_MANY_REQUESTS) {
                let detail =
                    format!("{} throttled a user for another user's traffic", name_of(*node));
                on_violation(Guarantee::QuotasApart, detail);
            }
        }
    }
    Ok(())
}

fn acl_json(user: &str, allows: bool, operation: &str, name: &str, is_prefix: bool) -> Value {
    json!({
        "principal": format!("User:{user}"), "host": "*",
        "permission": if allows { "allow" } else { "deny" }, "operation": operation,
        "resource": "topic", "name": name, "is_prefix": is_prefix,
    })
}

async fn create_user(
    cluster: &impl AttackTarget,
    user: &str,
    acls: &[Value],
) -> Result<(), InjectionError> {
    let failed =
        |reason: String| InjectionError::Lasting(format!("cannot create user {user}: {reason}"));
    let path = format!("/v1/users/{user}");
    cluster.order(Method::PUT, &path, &json!({ "password": PASSWORD })).await.map_err(failed)?;
    cluster.order(Method::POST, "/v1/acls", &json!({ "add": acls })).await.map_err(failed)
}

/// Opens a stream with read permission, revokes the permission, and returns whether the stream
/// ends.
async fn stream_ends_on_revocation(
    cluster: &impl AttackTarget,
    node: u8,
    topic: &str,
    records_path: &str,
) -> Result<bool, String> {
    let acl = acl_json("follower", true, "read", topic, false);
    create_user(cluster, "follower", std::slice::from_ref(&acl))
        .await
        .map_err(|reason| reason.to_string())?;
    let mut stream = cluster.follow(("follower", PASSWORD), node, records_path).await?;
    cluster.order(Method::POST, "/v1/acls", &json!({ "remove": [acl] })).await?;
    let ended = async { while let Ok(Some(_)) = stream.chunk().await {} };
    Ok(timeout(scaled_by_load(REVOCATION_TIMEOUT), ended).await.is_ok())
}

/// Returns whether `node` accepts a handshake that uses the certificate of node `cert_owner` but
/// claims another node id.
async fn accepts_impersonation(
    cluster: &impl AttackTarget,
    node: u8,
    cert_owner: u8,
) -> Result<bool, InjectionError> {
    let to = NodeId(u64::from(node));
    let tls: Arc<dyn PeerTls> = Arc::new(ImpersonatingClient::load(cluster, cert_owner, to)?);
    let handshake =
        cluster.greet(node, ConnectionClass::Control, &hello_to(node), Some(&tls)).await;
    Ok(matches!(handshake, Ok(Ok(_))))
}

/// A TLS client that presents one node's certificate and does not check the node id in the peer's
/// certificate.
#[derive(Debug)]
struct ImpersonatingClient {
    config: Arc<ClientConfig>,
    to: NodeId,
}

impl ImpersonatingClient {
    fn load(cluster: &impl AttackTarget, cert_owner: u8, to: NodeId) -> io::Result<Self> {
        let dir = cluster.certificates_of(cert_owner);
        let read = |name: &str| fs::read(dir.join(name));
        let ca = read("ca.crt")?;
        let certificate = read("node.crt")?;
        let key = read("node.key")?;
        let certificate = CertificateDer::from_pem_slice(&certificate).map_err(io::Error::other)?;
        let key = PrivateKeyDer::from_pem_slice(&key).map_err(io::Error::other)?;
        let config = builder_with_ca(&ca)?.with_client_auth_cert(vec![certificate], key);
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

    fn node_of(&self, _: &CertificateDer<'_>) -> io::Result<NodeId> {
        Ok(self.to)
    }

    fn takes_plain(&self) -> bool {
        false
    }
}
