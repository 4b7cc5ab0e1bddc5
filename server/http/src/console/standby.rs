//! `GET /console/standby`: lets a console whose node has failed find another node of its cluster.
//!
//! The console then navigates there, so no node has to trust the origin of another. This is the
//! only response that any origin may read. It requires the cluster's id, which a foreign page
//! cannot learn, and which differs if the address leads to another cluster from the user's machine.

use axum::Json;
use axum::http::{Uri, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use server_admin::Broker;
use server_core::error::{Error, ErrorKind};

#[derive(Serialize)]
struct Standby {
    node: u64,
    has_quorum: bool,
    read_only: bool,
}

pub(super) fn respond(broker: &Broker, read_only: bool, uri: &Uri) -> Result<Response, Error> {
    let view = broker.cluster().view();
    let named = uri.query().and_then(|query| query.strip_prefix("cluster=")?.parse().ok());
    if view.cluster_id.is_nil() || named != Some(view.cluster_id) {
        let message = "the parameter cluster is not the id of this node's cluster";
        return Err(Error::new(ErrorKind::WrongHost, message));
    }
    let standby = Standby { node: view.node, has_quorum: view.controller.is_some(), read_only };
    Ok(([(header::ACCESS_CONTROL_ALLOW_ORIGIN, "*")], Json(standby)).into_response())
}
