//! `ApiVersions`: reports the supported APIs and versions. It is the first request of every client.

use crate::close_reason::CloseReason;
use crate::lookup;
use crate::state::Client;
use bytes::Bytes;
use protocol::kafka::{ErrorCode, Request, RequestHeader, api_versions, encode, find_api, produce};

/// The keys of the supported APIs.
pub(crate) const SUPPORTED_APIS: &[i16] = &[
    0, 1, 2, 3, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 28, 29,
    30, 31, 32, 33, 34, 35, 36, 37, 42, 43, 44, 45, 46, 47, 48, 49, 50, 51, 55, 60, 61, 64, 65, 66,
    68, 69, 74, 75, 76, 77, 78, 79, 90, 91, 92,
];

/// The Kafka feature that tells producers which transaction protocol to use.
const TRANSACTION_FEATURE: &str = "transaction.version";
/// The level of [`TRANSACTION_FEATURE`] that selects the protocol of KIP-890.
const TRANSACTION_FEATURE_LEVEL: i16 = 2;
/// The Kafka feature whose level 1 enables share groups.
const SHARE_FEATURE: &str = "share.version";

/// Handles an `ApiVersions` request of any version. For an unsupported version, the response uses
/// version 0 and lists the supported `ApiVersions` range, so that the client can retry (KIP-511).
pub(crate) fn versions(
    client: &Client,
    header: &RequestHeader,
    body: Bytes,
) -> Result<Vec<Bytes>, CloseReason> {
    let version_range = |key: &i16| {
        let api = find_api(*key)?;
        // Old librdkafka versions enable compression only if the minimum `Produce` version is 0.
        let min = if api.key == produce::Request::KEY { 0 } else { api.min };
        Some(api_versions::ApiVersion { api_key: api.key, min_version: min, max_version: api.max })
    };
    if !api_versions::Request::VERSIONS.contains(&header.version) {
        let response = api_versions::Response {
            error_code: ErrorCode::UNSUPPORTED_VERSION.0,
            api_keys: version_range(&api_versions::Request::KEY).into_iter().collect(),
            ..api_versions::Response::default()
        };
        return Ok(encode(&response, 0, false));
    }
    let request = api_versions::Request::decode(body, header.version)?;
    let mut response = api_versions::Response::default();
    if header.version >= 3 {
        let name = &request.client_software_name;
        let version = &request.client_software_version;
        if is_valid_software_name(name) && is_valid_software_name(version) {
            client.set_software(name, version);
        } else {
            response.error_code = ErrorCode::INVALID_REQUEST.0;
        }
    }
    if response.error_code == 0 {
        let cluster = client.broker().cluster().metadata().cluster().to_string();
        let named = (request.cluster_id.as_deref(), request.node_id);
        response.error_code = check_destination(named, (&cluster, lookup::node_id(client.id()))).0;
    }
    if response.error_code == 0 {
        response.api_keys = SUPPORTED_APIS.iter().filter_map(version_range).collect();
        announce(&mut response, header.version, TRANSACTION_FEATURE, TRANSACTION_FEATURE_LEVEL);
        announce(&mut response, header.version, SHARE_FEATURE, 1);
    }
    Ok(encode(&response, header.version, header.version >= api_versions::Request::FLEXIBLE))
}

/// Compares the cluster and the node that a client means to reach with this broker's (KIP-1242).
fn check_destination(named: (Option<&str>, i32), own: (&str, i32)) -> ErrorCode {
    match named {
        (None, -1) => ErrorCode::NONE,
        (None, _) | (Some(_), -1) => ErrorCode::INVALID_REQUEST,
        (Some(cluster), node) if (cluster, node) == own => ErrorCode::NONE,
        (Some(_), _) => ErrorCode::REBOOTSTRAP_REQUIRED,
    }
}

/// Adds a feature that is finalized at `level`.
fn announce(response: &mut api_versions::Response, version: i16, name: &str, level: i16) {
    response.supported_features.get_or_insert_default().push(api_versions::SupportedFeatureKey {
        name: name.to_owned(),
        // Java clients that use version 3 fail on a minimum of 0.
        min_version: i16::from(version < 4),
        max_version: level,
    });
    // Clients ignore the list unless its epoch is above the last one that they saw. Features are
    // only ever added.
    *response.finalized_features_epoch.get_or_insert(0) += 1;
    response.finalized_features.get_or_insert_default().push(api_versions::FinalizedFeatureKey {
        name: name.to_owned(),
        max_version_level: level,
        min_version_level: level,
    });
}

/// Returns whether a client software name or version is valid: ASCII letters and digits, with dots
/// and hyphens only between them.
fn is_valid_software_name(name: &str) -> bool {
    let is_alphanumeric = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    is_alphanumeric(name.chars().next())
        && is_alphanumeric(name.chars().next_back())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn supported_apis_are_known_and_sorted() {
        assert!(SUPPORTED_APIS.iter().all(|key| find_api(*key).is_some()));
        assert!(SUPPORTED_APIS.is_sorted());
    }

    #[test]
    fn a_client_that_means_another_broker_must_bootstrap_again() {
        for (named, expected) in [
            ((None, -1), ErrorCode::NONE),
            ((Some("own"), 1), ErrorCode::NONE),
            ((Some("own"), 2), ErrorCode::REBOOTSTRAP_REQUIRED),
            ((Some("other"), 1), ErrorCode::REBOOTSTRAP_REQUIRED),
            ((Some("own"), -1), ErrorCode::INVALID_REQUEST),
            ((None, 1), ErrorCode::INVALID_REQUEST),
        ] {
            assert_eq!(check_destination(named, ("own", 1)), expected, "{named:?}");
        }
    }

    #[test]
    fn client_software_names_with_invalid_characters_are_rejected() {
        assert!(is_valid_software_name("apache-kafka-java") && is_valid_software_name("4.1.1"));
        for invalid in ["", "-a", "a-", "a b", "!!"] {
            assert!(!is_valid_software_name(invalid), "{invalid}");
        }
    }
}
