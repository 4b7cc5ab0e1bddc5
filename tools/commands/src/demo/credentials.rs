//! The certificates and the administrator of a secured local cluster.

use super::plan::{self, Plan};
use cli::exit::Exit;
use cli::failure::Failure;
use client::{Client, Security};
use raft::NodeId;
use server_core::security::folder::{ADMIN_PASSWORD, AUTHORITY, ClusterFolder};
use std::path::Path;
use std::time::Duration;
use uuid::Uuid;

/// Creates the certificates and the administrator of a secured cluster, unless they already exist.
pub(super) fn init_security(plan: &Plan, data: &Path) -> Result<(), Failure> {
    let path = plan::security_dir(data);
    if path.exists() {
        return Ok(());
    }
    if plan::node_dir(data, 1).exists() {
        let message = format!("the cluster in {} is unsecured", data.display());
        return Err(Failure::new(Exit::Conflict, message)
            .hint("start a new cluster with --data DIR; docs/operate/security.md explains how to secure an existing one"));
    }
    let to_failure = |error: std::io::Error| Failure::new(Exit::Failed, error.to_string());
    let folder = ClusterFolder::create(&path, Uuid::new_v4()).map_err(to_failure)?;
    for node in &plan.nodes {
        folder.issue_node(NodeId(node.id), &[]).map_err(to_failure)?;
    }
    Ok(())
}

/// Returns a client for the nodes, which authenticates as the administrator if the cluster is
/// secured.
pub(super) fn admin_client(
    brokers: &[String],
    data: &Path,
    timeout: Duration,
) -> Result<Client, Failure> {
    let path = plan::security_dir(data);
    if !path.exists() {
        return Ok(Client::new(brokers, timeout));
    }
    let read =
        |name| protocol::text::read(path.join(name)).map_err(|error| Failure::file(&path, &error));
    let user = read(ADMIN_PASSWORD)?;
    let security = Security {
        authority: Some(read(AUTHORITY)?.into_bytes()),
        user: Security::parse_credentials(&user),
        certificate: None,
    };
    Ok(Client::secured(brokers, timeout, &security)?)
}
