//! Connects to the cluster that `--from` names.

use crate::connection::client_for;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::hint::Flags;
use cli::size;
use cli::{probe, wait};
use client::Client;
use copy::mirror::Source;
use copy::{KafkaCluster, RemoteCluster, Reporter};
use kafka_client::Config;
use std::num::NonZeroU64;
use std::path::Path;

const KAFKA_SCHEME: &str = "kafka://";
const KAFKA_PORT: u16 = 9092;

/// Connects to the source cluster given by `--from` and `--from-config`.
pub(super) async fn connect_source(
    from: &str,
    config: Option<&Path>,
    target: &RemoteCluster,
    reporter: &dyn Reporter,
) -> Result<Source, Failure> {
    if !is_kafka(from) {
        if config.is_some() {
            let message = "--from-config needs a source of the form kafka://HOST:PORT";
            return Err(Failure::new(Exit::Usage, message));
        }
        return Ok(Source::from_ottla(connect_ottla(from, target).await?));
    }
    let addresses = kafka_addresses(from)?;
    let config = config.map(Config::read).transpose().map_err(copy::Error::from)?;
    let config = config.unwrap_or_default();
    for warning in config.warnings() {
        reporter.warn(warning);
    }
    let _wait = reporter.wait("the source cluster");
    let connected = KafkaCluster::connect(addresses, config, target.client().timeout()).await;
    let cluster = connected
        .map_err(|error| copy::Error { message: format!("the source: {error}"), ..error })?;
    if cluster.is_listener_of(target.cluster_id()) {
        return Err(same_cluster_failure(from));
    }
    Ok(Source::from_kafka(cluster))
}

/// Returns whether `--from` names a cluster that is read over the Kafka protocol.
pub(super) fn is_kafka(from: &str) -> bool {
    from.trim().to_ascii_lowercase().starts_with(KAFKA_SCHEME)
}

fn kafka_addresses(from: &str) -> Result<Vec<String>, Failure> {
    let parse = |item: &str| {
        let item = item.trim().trim_start_matches(KAFKA_SCHEME);
        let url = reqwest::Url::parse(&format!("{KAFKA_SCHEME}{item}")).ok()?;
        let is_bare = !from.contains(['@', '?', '#']) && matches!(url.path(), "" | "/");
        let host = url.host_str().filter(|host| is_bare && !host.is_empty())?;
        Some(format!("{host}:{}", url.port().unwrap_or(KAFKA_PORT)))
    };
    let addresses: Option<Vec<String>> = from.to_ascii_lowercase().split(',').map(parse).collect();
    // The message omits the value, which may contain a password.
    addresses.ok_or_else(|| {
        Failure::new(Exit::Usage, "--from: expected kafka://HOST:PORT,HOST:PORT")
            .hint("credentials and the security protocol go into the file of --from-config")
    })
}

/// Parses the value of `--throttle`.
pub(super) fn parse_rate(text: &str) -> Result<NonZeroU64, String> {
    let bytes =
        size::parse(text.strip_suffix("/s").unwrap_or(text)).map_err(|error| error.to_string())?;
    NonZeroU64::new(bytes).ok_or_else(|| "expected more than 0 bytes per second".to_owned())
}

fn same_cluster_failure(from: &str) -> Failure {
    let message =
        format!("--from {from} is the target cluster itself; specify the target with --server");
    Failure::new(Exit::Usage, message)
}

async fn connect_ottla(from: &str, target: &RemoteCluster) -> Result<RemoteCluster, Failure> {
    let client = wait::track(&client_for(from, target.client().timeout())?, "the source cluster");
    let source = match RemoteCluster::connect(&client).await {
        Ok(source) => source,
        Err(error) => return Err(source_failure(error.into(), &client).await),
    };
    if source.cluster_id() == target.cluster_id() {
        return Err(same_cluster_failure(from));
    }
    Ok(source)
}

/// Attributes a connection failure to the source, for which `--from` takes the place of the
/// connection flags.
async fn source_failure(failure: Failure, client: &Client) -> Failure {
    let mut failure = probe::explain(failure, client, "--from").await;
    failure.message = format!("the source: {}", failure.message);
    match (failure.hinted_flags, failure.hint.clone()) {
(Flags::Server, Some(_)) => {
            failure.hint("--from accepts a comma-separated list of brokers; for Kafka, write kafka://HOST:PORT")
        }
        (Flags::Security, Some(hint)) => failure.hint(format!(
            "{hint}. For the source, save these flags with `ottla context add`, and pass the context's name to --from"
        )),
        (Flags::None, _) | (_, None) => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafka_addresses_have_only_a_host_and_a_port() {
        let addresses = kafka_addresses("Kafka://a:1/, b,kafka://[::1]:2").unwrap();
        assert_eq!(addresses, ["a:1", "b:9092", "[::1]:2"]);
        for invalid in ["kafka://", "kafka://a:port", "kafka://me:secret@a:1", "kafka://a:1/topic"]
        {
            assert!(!kafka_addresses(invalid).unwrap_err().message.contains("secret"));
        }
    }
}
