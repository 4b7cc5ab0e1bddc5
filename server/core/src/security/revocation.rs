//! Certificate revocation lists (RFC 5280, section 5): reading, applying and extending them.
//!
//! rustls consults only the first list with the issuer's name, and rejects every certificate if
//! another key signed that list. Here all lists apply, and each rejects only what it names. A list
//! needs no trusted signature, because whoever can write it can also write the trusted CAs.
//!
//! A list may also have *holder entries*. One revokes every certificate that names a node or user
//! and was issued up to some time, so it reaches those whose serial numbers nobody recorded. It has
//! the form of a serial number, which other programs and earlier releases preserve and ignore:
//!
//! ```text
//!   "OTLA"   10 bytes of the SHA-256 of the holder's URI   6 bytes of Unix milliseconds
//! ```

use super::certificate::{
    CA_VALIDITY_YEARS, CertificateAuthority, Holder, date_after, format_name,
};
use super::pki_error::PkiError;
use super::x509::{Certificate, to_pem};
use crate::maps::CollectMap;
use jiff::Span;
use rcgen::{
    CertificateRevocationListParams, KeyIdMethod, RevokedCertParams, SerialNumber, date_time_ymd,
};
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use x509_parser::num_bigint::BigUint;
use x509_parser::parse_x509_crl;
use x509_parser::time::ASN1Time;

/// The first bytes of a holder entry.
const HOLDER_MARK: [u8; 4] = *b"OTLA";
/// The length of the hash in a holder entry. A serial number has at most 20 bytes.
const HOLDER_HASH_BYTES: usize = 10;
/// The length of the time in a holder entry.
const HOLDER_TIME_BYTES: usize = 6;

/// One revocation list.
#[derive(Debug, Clone)]
pub(super) struct RevocationList {
    der: Vec<u8>,
    /// The subject of the CA that issued the list.
    pub(super) issuer: String,
    /// The CA that signed the list, if it is a known one.
    signer: Option<Certificate>,
    /// The revoked serial numbers, each with the time of its revocation.
    pub(super) entries: BTreeMap<Vec<u8>, ASN1Time>,
    /// The list's number and time of issue, which order the lists of one CA.
    edition: (Option<BigUint>, i64),
    /// When the CA promised a newer list, in seconds since the Unix epoch.
    pub(super) next_update: Option<i64>,
}

impl RevocationList {
    /// Parses all lists of a PEM file, and looks for their signers among `authorities`.
    pub(super) fn all_in(pem: &[u8], authorities: &[Certificate]) -> Result<Vec<Self>, PkiError> {
        CertificateRevocationListDer::pem_slice_iter(pem)
            .map(|der| Self::from_der(&der?, authorities))
            .collect()
    }

    fn from_der(der: &[u8], authorities: &[Certificate]) -> Result<Self, PkiError> {
        let (_, list) = parse_x509_crl(der)?;
        let issuer = format_name(list.issuer());
        let signer = authorities.iter().find(|ca| {
            ca.info.subject == issuer && list.verify_signature(ca.parsed().public_key()).is_ok()
        });
        let entries = list.iter_revoked_certificates();
        Ok(Self {
            der: der.to_vec(),
            signer: signer.cloned(),
            issuer,
            entries: entries
                .map(|it| (it.serial().to_bytes_be(), it.revocation_date))
                .collect_map(),
            edition: (list.crl_number().cloned(), list.last_update().timestamp()),
            next_update: list.next_update().map(|time| time.timestamp()),
        })
    }

    pub(super) fn pem(&self) -> String {
        to_pem("X509 CRL", &self.der)
    }

    pub(super) fn is_signed_by(&self, authority: &Certificate) -> bool {
        self.signer.as_ref().is_some_and(|signer| signer.key_id == authority.key_id)
    }

    /// Returns whether this list makes `other` unnecessary. A CA may drop entries from a later
    /// list, as it does when their certificates expire.
    pub(super) fn supersedes(&self, other: &Self) -> bool {
        other.signer.as_ref().is_some_and(|signer| self.is_signed_by(signer))
            && (self.edition > other.edition
                || other.entries.keys().all(|serial| self.entries.contains_key(serial)))
    }

    pub(super) fn revokes(&self, certificate: &Certificate) -> bool {
        // Two CAs with one subject may both have used the serial number.
        let is_listed = self.issuer == certificate.issuer
            && self.entries.contains_key(&certificate.serial)
            && self.signer.as_ref().is_none_or(|signer| certificate.is_signed_by(signer));
        let cutoff = self.cutoff_ms(&certificate.info.holder);
        is_listed || cutoff.is_some_and(|cutoff| certificate.issued_ms() <= cutoff)
    }

    /// Returns the time of the latest holder entry for `holder`.
    pub(super) fn cutoff_ms(&self, holder: &Holder) -> Option<i64> {
        let range = holder_entry(holder, 0)..=holder_entry(holder, i64::MAX);
        let (entry, _) = self.entries.range(range).next_back()?;
        let time = entry.last_chunk::<HOLDER_TIME_BYTES>()?;
        Some(time.iter().fold(0, |millis, byte| (millis << 8) | i64::from(*byte)))
    }
}

/// Returns the entry that revokes all certificates issued to `holder` up to `cutoff_ms`.
pub(super) fn holder_entry(holder: &Holder, cutoff_ms: i64) -> Vec<u8> {
    let hash = Sha256::digest(holder.to_string()).into_iter().take(HOLDER_HASH_BYTES);
    let time = cutoff_ms.to_be_bytes().into_iter().skip(size_of::<i64>() - HOLDER_TIME_BYTES);
    HOLDER_MARK.into_iter().chain(hash).chain(time).collect()
}

impl CertificateAuthority {
    /// Returns a certificate revocation list (RFC 5280, section 5) with the entries of
    /// `previous_crl` plus `certificate`.
    pub fn revoke(
        &self,
        certificate: &str,
        previous_crl: Option<&str>,
    ) -> Result<String, PkiError> {
        let certificate = Certificate::first_in("the certificate", certificate.as_bytes())?;
        let previous = RevocationList::all_in(previous_crl.unwrap_or_default().as_bytes(), &[])?;
        if previous_crl.is_some() && previous.is_empty() {
            return Err(PkiError::PreviousListNotPem);
        }
        self.sign_list(&previous, vec![certificate.serial])
    }

    /// Returns a list in PEM with the entries of `previous` plus `serials`.
    pub(super) fn sign_list(
        &self,
        previous: &[RevocationList],
        serials: Vec<Vec<u8>>,
    ) -> Result<String, PkiError> {
        let date = |after: Span| {
            let (year, month, day) = date_after(after);
            date_time_ymd(year, month, day)
        };
        let today = date(Span::new());
        let mut entries: BTreeMap<_, _> = serials.into_iter().map(|it| (it, today)).collect_map();
        let earlier = previous.iter().flat_map(|list| &list.entries);
        entries.extend(earlier.map(|(serial, time)| (serial.clone(), time.to_datetime())));
        let revoked = entries.iter().map(|(serial, time)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: *time,
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: today,
            next_update: date(Span::new().years(CA_VALIDITY_YEARS)),
            // Entries are never removed, so their count orders the lists.
            crl_number: SerialNumber::from(u64::try_from(entries.len()).unwrap_or(u64::MAX)),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(list.signed_by(&self.issuer)?.pem()?)
    }
}
