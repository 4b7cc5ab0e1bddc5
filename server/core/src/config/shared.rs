//! The node settings that must agree between the brokers of a cluster.
//!
//! A setting belongs here if a difference makes the result of a request depend on the broker that
//! receives it, or on which broker leads. Brokers of different versions compare these texts, so the
//! format of a value must not change.

use super::Config;
use crate::maps::CollectMap;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

impl Config {
    /// Returns the settings that must agree, by flag name. The values contain no credentials, and
    /// are empty if not set. They are those configured, before the memory limit lowers any.
    pub fn shared_settings(&self) -> BTreeMap<String, String> {
        let ms = |time: Duration| time.as_millis().to_string();
        let presence = |is_set: bool| if is_set { "set" } else { "" }.to_owned();
        let location = |url: Option<&str>| without_credentials(url.unwrap_or_default());
        let admins: BTreeSet<&str> = self.oidc_admins.iter().map(String::as_str).collect();
        let prefix = if self.oidc_issuer.is_some() { self.oidc_prefix() } else { "" };
        let settings = [
            ("allow-plaintext", self.allow_plaintext.to_string()),
            ("audit-file", presence(self.audit_file.is_some())),
            ("audit-topic", self.audit_topic.as_ref().map_or_default(ToString::to_string)),
            ("auto-create-topics", self.auto_create_topics.to_string()),
            ("balance-every-ms", ms(self.balance_every)),
            ("certificate-names", self.certificate_names.clone()),
            ("coordinators", self.coordinators.to_string()),
            ("election-max-ms", ms(self.election_max)),
            ("election-min-ms", ms(self.election_min)),
            ("heartbeat-ms", ms(self.heartbeat)),
            ("new-topic-partitions", self.new_topic_partitions.to_string()),
            ("new-topic-settings", self.new_topic_settings.to_string()),
            ("offset-retention-ms", ms(self.offset_retention)),
            ("oidc-admin", Vec::from_iter(admins).join(",")),
            ("oidc-audience", self.oidc_audience.clone()),
            ("oidc-issuer", location(self.oidc_issuer.as_deref())),
            ("oidc-user-claim", self.oidc_user_claim.clone()),
            ("oidc-user-prefix", prefix.to_owned()),
            ("public-metrics", self.public_metrics.to_string()),
            ("rack", presence(self.rack.is_some())),
            ("rebalance-delay-ms", ms(self.rebalance_delay)),
            ("repair-after-ms", ms(self.repair_after)),
            ("replicas-max", self.replicas_max.to_string()),
            ("require-client-certificates", self.require_client_certificates.to_string()),
            ("schema-registry", location(self.schema_registry.as_deref())),
            ("secure", presence(self.secure.is_some())),
            ("tier-location", location(self.tier_location.as_deref())),
            ("transaction-timeout-max-ms", ms(self.transaction_timeout_max)),
            ("transactional-id-expiration-ms", ms(self.transactional_id_expiration)),
        ];
        settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect_map()
    }
}

/// Returns a URL or path without its user, password, query and trailing slashes.
fn without_credentials(location: &str) -> String {
    let Some((scheme, rest)) = location.split_once("://") else {
        return location.trim_end_matches('/').to_owned();
    };
    let rest = rest.split(['?', '#']).next().unwrap_or_default();
    let rest = rest.rsplit('@').next().unwrap_or_default();
    format!("{scheme}://{}", rest.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{NAME, flags};
    use clap::FromArgMatches;

    /// The settings that may differ. The names in `kafka` are compared through the metadata.
    const PER_NODE: &str = "node-id data http advertise-http http-host cors-origin console \
        console-name console-colour kafka advertise-kafka peer advertise-peer insecure \
        cluster-secret-file scrub-every-ms move-bytes-per-second drain-ms safe-stop-wait-ms \
        initial join addresses-file engine log-format log-level slow-request-ms trace-url \
        trace-every schema-registry-credentials schema-registry-ca segment-bytes \
        retention-check-ms feature-level tail-cache-bytes disk-low-bytes disk-full-bytes \
        disk-reserve-bytes proposal-bytes-max produce-bytes-max fetches-max http-body-bytes-max \
        http-requests-max kafka-connections-max http-connections-max memory-limit-bytes \
        read-memory-bytes";

    fn shared(args: &str) -> BTreeMap<String, String> {
        let matches = flags().get_matches_from([NAME].into_iter().chain(args.split_whitespace()));
        Config::from_arg_matches(&matches).unwrap().shared_settings()
    }

    #[test]
    fn every_setting_is_either_shared_or_per_node() {
        let (flags, shared) = (flags(), shared(""));
        let all: BTreeSet<&str> = flags.get_arguments().filter_map(clap::Arg::get_long).collect();
        let listed = PER_NODE.split(' ').chain(shared.keys().map(String::as_str));
        assert_eq!(listed.collect::<BTreeSet<_>>(), all);
    }

    #[test]
    fn only_a_difference_in_meaning_counts() {
        for (a, b, agree) in [
            ("--rack a --secure a", "--rack b --secure b", true),
            ("--memory-limit-bytes 256MiB", "", true),
            ("--repair-after-ms 15m", "", true),
            ("--oidc-admin a,b", "--oidc-admin b,a", true),
            ("--oidc-issuer a", "--oidc-issuer a --oidc-user-prefix sso:", true),
            ("--oidc-issuer a", "--oidc-issuer a --oidc-user-prefix=", false),
            ("--tier-location=", "", true),
            ("--tier-location s3://b/p/", "--tier-location s3://b/p", true),
            ("--tier-location s3://b/p", "--tier-location s3://b/q", false),
            ("--rack a", "", false),
            ("--replicas-max 10", "", false),
        ] {
            assert_eq!(shared(a) == shared(b), agree, "{a} and {b}");
        }
    }

    #[test]
    fn urls_lose_their_credentials() {
        for name in ["schema-registry", "oidc-issuer", "tier-location"] {
            for url in ["https://me:p@ss@host/a", "https://host/a?key=p@ss", "https://host/a#pass"]
            {
                assert_eq!(shared(&format!("--{name} {url}"))[name], "https://host/a");
            }
        }
    }
}
