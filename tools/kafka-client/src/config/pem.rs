//! Loads certificates and keys in PEM format, from a file or from the value of a setting.
//!
//! Other formats are recognized by their content, because Java also accepts a store whose declared
//! type is wrong. The error then has the commands that convert the file.

use super::properties::Setting;
use crate::{Error, tls};
use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;

/// The purpose of a setting.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    Trust,
    Chain,
    Key,
}

#[derive(Clone, Copy)]
enum Format {
    JavaKeyStore,
    Pkcs12,
    Der,
}

pub(super) fn certificates(
    setting: &Setting,
    purpose: Purpose,
) -> Result<Vec<CertificateDer<'static>>, Error> {
    let path = Path::new(&setting.value);
    let certificates = if purpose == Purpose::Trust && is_path(setting) && path.is_dir() {
        rustls_native_certs::load_certs_from_paths(None, Some(path)).certs
    } else {
        blocks(&load(setting, purpose)?)
            .filter(|(label, _)| *label == "CERTIFICATE")
            .map(|(_, body)| decode(setting, body).map(CertificateDer::from))
            .collect::<Result<_, _>>()?
    };
    if !certificates.iter().any(|der| tls::parse(der).is_some()) {
        return Err(missing(setting, "certificate"));
    }
    Ok(certificates)
}

pub(super) fn private_key(setting: &Setting) -> Result<PrivateKeyDer<'static>, Error> {
    let text = load(setting, Purpose::Key)?;
    let (label, body) = blocks(&text)
        .find(|(label, _)| label.ends_with("PRIVATE KEY"))
        .ok_or_else(|| missing(setting, "private key"))?;
    if label.starts_with("ENCRYPTED") || body.contains("Proc-Type:") {
        let (first, file) = if is_path(setting) {
            ("", shell_quote(&setting.value))
        } else {
            ("save the key as encrypted.pem, ", "encrypted.pem".to_owned())
        };
        let error = setting.error("has an encrypted private key, which is not supported");
        return Err(error.with_hint(format!(
            "{first}run `openssl pkey -in {file} -out mirror-key.pem`, then set \
             ssl.key.location=mirror-key.pem"
        )));
    }
    PrivateKeyDer::try_from(decode(setting, body)?)
        .map_err(|_unknown| missing(setting, "private key"))
}

fn is_path(setting: &Setting) -> bool {
    setting.key.ends_with("location")
}

fn load(setting: &Setting, purpose: Purpose) -> Result<String, Error> {
    if !is_path(setting) {
        return Ok(setting.value.clone());
    }
    let unreadable = |error| setting.error(format!("names a file that cannot be read: {error}"));
    let bytes = protocol::text::read_bytes(&setting.value).map_err(|error| {
        unreadable(error).with_hint("a relative path starts at the current directory")
    })?;
    match Format::detect(&bytes) {
        Some(format) => Err(format.refusal(setting, purpose)),
        None => protocol::text::decode_pem(&bytes).map_err(|error| unreadable(error.into())),
    }
}

/// Returns the label and the body of each block. Line breaks are optional, because continuation
/// lines remove them.
fn blocks(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let complete =
        text.split("-----BEGIN ").skip(1).filter_map(|rest| rest.split_once("-----END "));
    complete.filter_map(|(block, _)| block.split_once("-----"))
}

fn decode(setting: &Setting, body: &str) -> Result<Vec<u8>, Error> {
    BASE64_STANDARD
        .decode(body.split_whitespace().collect::<String>())
        .map_err(|_quotes_input| setting.error("has a PEM block that is not valid Base64"))
}

fn missing(setting: &Setting, what: &str) -> Error {
    let error = setting.error(format!("has no valid {what} in PEM format"));
    if is_path(setting) {
        return error;
    }
    error.with_hint("end each line of the value except the last with a backslash")
}

fn shell_quote(path: &str) -> String {
    format!("'{}'", path.replace('\'', r"'\''"))
}

impl Format {
    fn detect(bytes: &[u8]) -> Option<Self> {
        match bytes {
            // The magic numbers of JKS and JCEKS.
            [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => Some(Self::JavaKeyStore),
            // An ASN.1 sequence. In PKCS #12 its first element is the version, 3 (RFC 7292 §4).
            [0x30, length @ 0x80..=0x84, rest @ ..] => match rest.get(usize::from(length & 0x7f)..)
            {
                Some([2, 1, 3, ..]) => Some(Self::Pkcs12),
                _ => Some(Self::Der),
            },
            [0x30, _, 2, 1, 3, ..] => Some(Self::Pkcs12),
            [0x30, _, 2, 1, ..] => Some(Self::Der),
            _ => None,
        }
    }

    fn refusal(self, setting: &Setting, purpose: Purpose) -> Error {
        let file = shell_quote(&setting.value);
        // The prefix keeps the commands from overwriting files that the user already has.
        let out = match purpose {
            Purpose::Trust => "mirror-ca.pem",
            Purpose::Chain => "mirror-certificate.pem",
            Purpose::Key => "mirror-key.pem",
        };
        let command = match (self, purpose) {
            (Self::JavaKeyStore, Purpose::Trust) => {
                format!("keytool -list -rfc -keystore {file} > {out}")
            }
            (Self::JavaKeyStore, _) => format!(
                "keytool -importkeystore -srckeystore {file} -destkeystore mirror-key.p12 \
                 -deststoretype PKCS12 && openssl pkcs12 -in mirror-key.p12 -nodes -out {out}"
            ),
            (Self::Pkcs12, Purpose::Key) => format!("openssl pkcs12 -in {file} -nodes -out {out}"),
            (Self::Pkcs12, _) => format!("openssl pkcs12 -in {file} -nokeys -out {out}"),
            (Self::Der, Purpose::Key) => format!("openssl pkey -inform der -in {file} -out {out}"),
            (Self::Der, _) => format!("openssl x509 -inform der -in {file} -out {out}"),
        };
        let name = match self {
            Self::JavaKeyStore => "a Java key store (JKS)",
            Self::Pkcs12 => "a PKCS #12 key store",
            Self::Der => "a DER file",
        };
        let reads_pkcs12 = matches!(self, Self::Pkcs12)
            || (matches!(self, Self::JavaKeyStore) && !matches!(purpose, Purpose::Trust));
        let note = if reads_pkcs12 {
            "; add -legacy if openssl reports an unsupported algorithm"
        } else {
            ""
        };
        setting
            .error(format!("names {name}, but only PEM is supported"))
            .with_hint(format!("run `{command}`, then set {}={out}{note}", setting.key))
    }
}
