//! Issues certificates and remembers them. Each is recorded before its key reaches the disk, so no
//! crash leaves a usable certificate that the directory does not know.

use super::ClusterFolder;
use super::files::{self, read_certificate};
use crate::security::certificate::{self, Holder};
use crate::security::revocation::RevocationList;
use crate::security::x509::Certificate;
use jiff::Timestamp;
use serde::Serialize;
use std::io;
use std::path::Path;

/// The directory with a copy of every issued certificate.
const ISSUED_DIR: &str = "issued";

/// Whether nodes with the directory's files accept a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum CertificateState {
    /// The certificate is accepted.
    Valid,
    /// A revocation list names the certificate or its holder.
    Revoked,
    /// The certificate's CA is not trusted.
    Untrusted,
    /// The certificate's validity has ended.
    Expired,
}

/// The kind of a certificate's holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum HolderKind {
    Ca,
    Node,
    User,
}

impl std::fmt::Display for HolderKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Self::Ca => "ca",
            Self::Node => "node",
            Self::User => "user",
        })
    }
}

/// A certificate that a security directory knows.
#[derive(Debug, Clone, Serialize)]
pub struct CertificateRecord {
    pub kind: HolderKind,
    /// The CA's subject, the node's id or the user's name.
    pub name: String,
    /// The serial number in hexadecimal.
    pub serial: String,
    /// The id of the trusted CA that signed the certificate.
    pub ca: Option<String>,
    /// The last second of the validity period, in seconds since the Unix epoch.
    pub expires: i64,
    /// Whether the certificate is accepted.
    pub state: CertificateState,
}

impl CertificateRecord {
    fn new(certificate: &Certificate, trusted: &[Certificate], lists: &[RevocationList]) -> Self {
        let is_trusted_ca = trusted.contains(certificate);
        let (kind, name) = match &certificate.info.holder {
            Holder::Node(_, node) => (HolderKind::Node, node.to_string()),
            Holder::User(_, user) => (HolderKind::User, user.to_string()),
            Holder::Other(_) if is_trusted_ca => (HolderKind::Ca, certificate.info.subject.clone()),
            Holder::Other(name) => (HolderKind::User, name.clone()),
        };
        let ca = trusted.iter().find(|ca| certificate.is_signed_by(ca)).map(|it| it.key_id.clone());
        let expires = certificate.info.expires;
        let state = if lists.iter().any(|list| list.revokes(certificate)) {
            CertificateState::Revoked
        } else if ca.is_none() && !is_trusted_ca {
            CertificateState::Untrusted
        } else if expires < Timestamp::now().as_second() {
            CertificateState::Expired
        } else {
            CertificateState::Valid
        };
        Self { kind, name, serial: certificate.serial_text(), ca, expires, state }
    }
}

impl ClusterFolder {
    /// Returns the trusted CAs, and then the known certificates by holder and age.
    pub fn certificates(&self) -> io::Result<Vec<CertificateRecord>> {
        let trusted = self.trusted()?;
        let lists = self.lists(&trusted)?;
        let issued = self.issued()?;
        let all = trusted.iter().chain(&issued);
        Ok(all.map(|it| CertificateRecord::new(it, &trusted, &lists)).collect())
    }

    /// Returns whether a trusted CA is from a release that kept no record of its certificates.
    pub fn may_lack_records(&self) -> io::Result<bool> {
        Ok(self.trusted()?.iter().any(|ca| certificate::is_legacy_ca(&ca.info)))
    }

    /// Returns when the issuing CA expires, if a certificate that is issued now outlives it.
    pub fn early_ca_expiry(&self) -> io::Result<Option<i64>> {
        let expires = self.load_ca()?.certificate.info.expires;
        Ok((expires < certificate::leaf_expiry()).then_some(expires))
    }

    /// Returns the recorded certificates and those in the holders' files, by holder and age.
    pub(super) fn issued(&self) -> io::Result<Vec<Certificate>> {
        let recorded = files::certificate_files(&self.path.join(ISSUED_DIR))?;
        let mut all: Vec<_> =
            recorded.iter().map(|it| read_certificate(it)).collect::<Result<_, _>>()?;
        // One holder's damaged file must not prevent the revocation of another.
        all.extend(self.holder_files()?.iter().filter_map(|path| read_certificate(path).ok()));
        all.sort_by_cached_key(|certificate| {
            (
                certificate.info.holder.to_string(),
                certificate.issued_ms(),
                certificate.serial.clone(),
            )
        });
        all.dedup();
        Ok(all)
    }

    /// Issues a certificate into the file `path`, with its key beside it.
    pub(super) fn issue(&self, holder: &Holder, hosts: &[String], path: &Path) -> io::Result<()> {
        // An earlier release did not record the certificate that is about to be overwritten.
        if let Ok(previous) = read_certificate(path) {
            self.record(&previous)?;
        }
        // An earlier revocation must not cover the new certificate, whatever the clock says.
        let cutoff = self.lists(&[])?.iter().filter_map(|list| list.cutoff_ms(holder)).max();
        let issued_ms = Timestamp::now().as_millisecond().max(cutoff.map_or(0, |it| it + 1));
        let issued =
            self.load_ca()?.signer.issue(holder, hosts, issued_ms).map_err(io::Error::other)?;
        let parsed = Certificate::first_in("the new certificate", issued.certificate.as_bytes());
        self.record(&parsed.map_err(io::Error::other)?)?;
        files::write_pair(path, &issued)
    }

    pub(super) fn record(&self, certificate: &Certificate) -> io::Result<()> {
        let dir = self.path.join(ISSUED_DIR);
        let path = dir.join(format!("{}.crt", certificate.serial_text()));
        if path.exists() {
            return Ok(());
        }
        files::create_private_dir(&dir)?;
        files::write_private(&path, &certificate.pem())
    }
}
