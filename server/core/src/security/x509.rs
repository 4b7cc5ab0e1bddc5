//! A parsed certificate of any CA, with the fields that relate it to its issuer and its revocation.

use super::certificate::{self, CertificateInfo, format_name, hex, key_id};
use super::pki_error::PkiError;
use super::server_certificates::read_chain;
use pem::{EncodeConfig, LineEnding, Pem};
use rustls::pki_types::CertificateDer;
use std::net::IpAddr;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// An X.509 certificate that is known to parse.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Certificate {
    pub(super) der: CertificateDer<'static>,
    pub(super) info: CertificateInfo,
    /// The serial number, without leading zeros.
    pub(super) serial: Vec<u8>,
    /// The subject of the CA that issued the certificate.
    pub(super) issuer: String,
    /// Identifies the public key. Unlike a subject, it tells any two CAs apart.
    pub(super) key_id: String,
}

impl Certificate {
    pub(super) fn from_der(der: &[u8]) -> Result<Self, PkiError> {
        let (_, parsed) = parse_x509_certificate(der)?;
        Ok(Self {
            der: der.to_vec().into(),
            info: certificate::read(der)?,
            serial: parsed.serial.to_bytes_be(),
            issuer: format_name(parsed.issuer()),
            key_id: key_id(&parsed.public_key().subject_public_key.data),
        })
    }

    /// Parses the PEM file `file`, which must hold at least one certificate.
    pub(super) fn all_in(file: &str, pem: &[u8]) -> Result<Vec<Self>, PkiError> {
        let chain = read_chain(file, pem)?;
        let parsed: Result<_, _> = chain.iter().map(|der| Self::from_der(der)).collect();
        parsed.map_err(|error: PkiError| error.in_file(file))
    }

    /// Parses the first certificate of the PEM file `file`.
    pub(super) fn first_in(file: &str, pem: &[u8]) -> Result<Self, PkiError> {
        Ok(Self::all_in(file, pem)?.swap_remove(0))
    }

    pub(super) fn parsed(&self) -> X509Certificate<'_> {
        parse_x509_certificate(&self.der).expect("the certificate has been parsed before").1
    }

    pub(super) fn pem(&self) -> String {
        to_pem("CERTIFICATE", &self.der)
    }

    /// Returns the serial number as OpenSSL prints it.
    pub(super) fn serial_text(&self) -> String {
        hex(&self.serial)
    }

    /// Returns when the certificate was issued, in milliseconds since the Unix epoch.
    pub(super) fn issued_ms(&self) -> i64 {
        certificate::issued_at(&self.der).unwrap_or(0)
    }

    pub(super) fn is_signed_by(&self, authority: &Self) -> bool {
        self.issuer == authority.info.subject
            && self.parsed().verify_signature(Some(authority.parsed().public_key())).is_ok()
    }

    /// Returns the host names and addresses for which the certificate is valid.
    pub(super) fn hosts(&self) -> Vec<String> {
        let host = |name: &GeneralName<'_>| {
            if let GeneralName::DNSName(name) = name {
                return Some((*name).to_owned());
            }
            let GeneralName::IPAddress(bytes) = name else { return None };
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(*bytes).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        };
        let parsed = self.parsed();
        let names = parsed.subject_alternative_name().ok().flatten();
        names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect()
    }
}

pub(super) fn to_pem(label: &str, der: &[u8]) -> String {
    pem::encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}
