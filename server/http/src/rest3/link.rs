//! Links to v3 resources, based on the URL that the client used, and the envelope of every resource
//! and list.

use crate::extract::NamedPathParams;
use crate::origin::BaseUrl;
use crate::state::HttpState;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use serde::Serialize;
use serde_json::{Value, json};
use server_core::error::{Error, ErrorKind};

/// The client's base URL and the cluster id, validated against the request path.
pub(super) struct Links {
    base: String,
    /// The cluster's id.
    pub(super) cluster: String,
}

/// A list of resources. The fields are in alphabetical order, like the keys of a [`Value`].
#[derive(Serialize)]
pub(super) struct List<T = Value> {
    data: Vec<T>,
    kind: &'static str,
    pub(super) metadata: Value,
}

impl Links {
    /// Returns the URL of a path relative to the cluster.
    pub(super) fn url(&self, subpath: &str) -> String {
        [self.base.as_str(), "/v3/clusters/", self.cluster.as_str(), subpath].concat()
    }

    /// Returns the object `{"related": link}`.
    pub(super) fn related(&self, subpath: &str) -> Value {
        json!({ "related": self.url(subpath) })
    }

    /// Builds a resource from its kind, its path and its fields.
    pub(super) fn resource(&self, kind: &str, subpath: &str, fields: Value) -> Value {
        // `/topics/t/partitions/0` is named `/topic=t/partition=0`.
        let mut name = String::new();
        for pair in subpath.trim_start_matches('/').split('/').collect::<Vec<_>>().chunks(2) {
            if let [plural, id] = pair {
                name.push('/');
                name.push_str(plural.strip_suffix('s').unwrap_or(plural));
                name.push('=');
                name.push_str(id);
            }
        }
        let mut resource = json!({
            "kind": kind,
            "metadata": {
                "self": self.url(subpath),
                "resource_name": format!("crn:///kafka={}{name}", self.cluster),
            },
            "cluster_id": self.cluster,
        });
        if let (Value::Object(resource), Value::Object(fields)) = (&mut resource, fields) {
            resource.extend(fields);
        }
        resource
    }

    /// Builds a list of resources.
    pub(super) fn list<T>(&self, kind: &'static str, subpath: &str, data: Vec<T>) -> List<T> {
        List { data, kind, metadata: json!({ "self": self.url(subpath), "next": null }) }
    }
}

impl FromRequestParts<HttpState> for Links {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &HttpState) -> Result<Self, Error> {
        let cluster = state.broker.cluster().view().cluster_id.to_string();
        if let Ok(requested) = NamedPathParams::from_request_parts(parts, state).await
            && let Ok(requested) = requested.get("cluster")
            && requested != cluster
        {
            let message = format!("no cluster {requested:?} here; this cluster is {cluster}");
            return Err(Error::new(ErrorKind::UnknownCluster, message));
        }
        let BaseUrl(base) = BaseUrl::from_request_parts(parts, state).await?;
        Ok(Self { base, cluster })
    }
}
