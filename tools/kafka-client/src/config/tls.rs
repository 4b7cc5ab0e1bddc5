//! Reads the TLS settings.

use super::pem;
use super::properties::{Properties, Setting};
use crate::Error;
use crate::tls::{self, Trust};
use rustls::ClientConfig;
use rustls::sign::CertifiedKey;

// Each list is in order of precedence. The hints that convert a file rely on librdkafka's locations
// coming first.
const TRUST_KEYS: &[&str] =
    &["ssl.ca.location", "ssl.ca.pem", "ssl.truststore.certificates", "ssl.truststore.location"];
const PRIVATE_KEY_KEYS: &[&str] =
    &["ssl.key.location", "ssl.key.pem", "ssl.keystore.key", "ssl.keystore.location"];
const CHAIN_KEYS: &[&str] = &[
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.location",
];

pub(super) fn read(
    properties: &Properties,
    warnings: &mut Vec<String>,
) -> Result<ClientConfig, Error> {
    let store = properties.get(TRUST_KEYS)?;
    let trust = if properties.flag("enable.ssl.certificate.verification")? == Some(false) {
        warnings.push(
            "enable.ssl.certificate.verification disables the verification of certificates, so \
             anyone on the network can pose as a broker"
                .to_owned(),
        );
        Trust::Any
    } else {
        trust(store)?
    };
    let checks_host = match properties.get_even_if_empty("ssl.endpoint.identification.algorithm")? {
        None => true,
        Some(setting) => match setting.value.to_ascii_lowercase().as_str() {
            "https" => true,
            "" | "none" => {
                warnings.push(format!("{setting} disables the verification of host names"));
                false
            }
            _ => return Err(setting.error("must be https, none or empty")),
        },
    };
    tls::client_config(trust, checks_host, identity(properties)?)
}

pub(super) fn trust(store: Option<Setting>) -> Result<Trust, Error> {
    // `probe` is librdkafka's name for the root certificates of the machine.
    let Some(store) = store.filter(|store| store.value != "probe") else {
        return Ok(Trust::System);
    };
    Ok(Trust::Store(pem::certificates(&store, pem::Purpose::Trust)?))
}

fn identity(properties: &Properties) -> Result<Option<CertifiedKey>, Error> {
    match (properties.get(PRIVATE_KEY_KEYS)?, properties.get(CHAIN_KEYS)?) {
        (None, None) => Ok(None),
        (Some(key), Some(chain)) => {
            let private_key = pem::private_key(&key)?;
            let chain = pem::certificates(&chain, pem::Purpose::Chain)?;
            tls::identity(private_key, &chain).map(Some).map_err(|error| error.about(key))
        }
        (Some(key), None) => Err(key
            .error("is set without a client certificate")
            .with_hint("set ssl.keystore.certificate.chain or ssl.certificate.location")),
        (None, Some(chain)) => Err(chain
            .error("is set without a private key")
            .with_hint("set ssl.keystore.key or ssl.key.location")),
    }
}
