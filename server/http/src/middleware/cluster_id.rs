//! Refuses a request that is meant for another cluster, before anything else is done with it.
//!
//! A client names its cluster in the `Cluster-Id` header, or requests the id with `*`. A redirect
//! cannot set a header, so its URL ends with a `cluster_id` parameter instead.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri};
use server_core::error::{Error, ErrorKind};
use uuid::Uuid;

const CLUSTER_ID: HeaderName = HeaderName::from_static("cluster-id");
const PARAMETER: &str = "cluster_id=";

/// How the cluster that a request names relates to this node's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NamedCluster {
    None,
    Any(Uuid),
    Same(Uuid),
    Other,
    /// This node does not know its own cluster yet.
    Undecided,
    Invalid,
}

impl NamedCluster {
    /// Reads the header, or else the parameter. Removes the parameter, which no handler knows.
    pub(super) fn take(request: &mut Request, own: impl FnOnce() -> Uuid) -> Self {
        let parameter = split_parameter(request.uri()).map(|(uri, id)| {
            *request.uri_mut() = uri;
            id
        });
        let header = request.headers().get(CLUSTER_ID).map(|id| id.to_str().unwrap_or_default());
        let named = header.filter(|id| *id != "*").or(parameter.as_deref()).or(header);
        named.map_or(Self::None, |named| Self::compare(named, own()))
    }

    fn compare(named: &str, own: Uuid) -> Self {
        match Uuid::parse_str(named) {
            Err(_) if named != "*" => Self::Invalid,
            Err(_) if own.is_nil() => Self::None,
            Err(_) => Self::Any(own),
            Ok(_) if own.is_nil() => Self::Undecided,
            Ok(named) if named == own => Self::Same(own),
            Ok(_) => Self::Other,
        }
    }

    pub(super) fn check(self) -> Result<(), Error> {
        let (kind, message) = match self {
            Self::None | Self::Any(_) | Self::Same(_) => return Ok(()),
            Self::Other => {
                (ErrorKind::WrongHost, "this node is not in the cluster that the request names")
            }
            Self::Undecided => {
                (ErrorKind::NotReady, "this node does not know its cluster's id yet")
            }
            Self::Invalid => (
                ErrorKind::InvalidRequest,
                "Cluster-Id and cluster_id must be * or the cluster_id of GET /v1/cluster",
            ),
        };
        Err(Error::new(kind, message))
    }

    /// Adds the response header. Only a client that may read the id learns it here.
    pub(super) fn add_header(self, headers: &mut HeaderMap, is_admitted: bool) {
        let text = |id: Uuid| {
            HeaderValue::from_str(id.hyphenated().encode_lower(&mut Uuid::encode_buffer()))
                .expect("a UUID is valid in a header")
        };
        let value = match self {
            Self::Same(id) => text(id),
            Self::Any(id) if is_admitted => text(id),
            Self::Other => HeaderValue::from_static("other"),
            Self::None | Self::Any(_) | Self::Undecided | Self::Invalid => return,
        };
        headers.insert(CLUSTER_ID, value);
    }
}

/// Returns `uri` without a final `cluster_id` parameter, and the value of that.
fn split_parameter(uri: &Uri) -> Option<(Uri, String)> {
    let last = uri.query()?.rsplit('&').next()?;
    let id = last.strip_prefix(PARAMETER)?;
    let rest = uri.to_string().strip_suffix(last)?.strip_suffix(['?', '&'])?.parse().ok()?;
    Some((rest, id.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_cluster_is_compared_with_that_of_the_node() {
        let own = Uuid::from_u128(1);
        let id = own.to_string();
        for (named, own, expected) in [
            (id.as_str(), own, NamedCluster::Same(own)),
            (id.as_str(), Uuid::from_u128(2), NamedCluster::Other),
            (id.as_str(), Uuid::nil(), NamedCluster::Undecided),
            ("*", own, NamedCluster::Any(own)),
            ("*", Uuid::nil(), NamedCluster::None),
            ("", own, NamedCluster::Invalid),
        ] {
            assert_eq!(NamedCluster::compare(named, own), expected, "{named}");
        }
    }
}
