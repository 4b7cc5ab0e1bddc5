//! The CAs whose keys a security directory has, and their revocation lists.

use super::files::{self, read, read_certificates, read_optional, write_private};
use super::{AUTHORITY, CA_KEY, ClusterFolder, REVOKED};
use crate::security::certificate::{CertificateAuthority, IssuedCertificate};
use crate::security::revocation::RevocationList;
use crate::security::x509::Certificate;
use std::io;
use std::path::{Path, PathBuf};

/// The directory with both CAs of every replacement. A retired CA's key is kept so that it can
/// still revoke its certificates, for nodes that have not dropped it yet.
const AUTHORITIES_DIR: &str = "authorities";

/// A CA with its private key.
pub(super) struct OwnAuthority {
    pub(super) signer: CertificateAuthority,
    pub(super) certificate: Certificate,
    pub(super) key: String,
}

impl OwnAuthority {
    pub(super) fn parse(files: IssuedCertificate) -> io::Result<Self> {
        let signer = CertificateAuthority::read(&files).map_err(io::Error::other)?;
        let certificate = Certificate::from_der(&signer.der).map_err(io::Error::other)?;
        Ok(Self { signer, certificate, key: files.key })
    }

    fn read(certificate: &Path) -> io::Result<Self> {
        let key = read(&certificate.with_extension("key"))?;
        Self::parse(IssuedCertificate { certificate: read(certificate)?, key })
            .map_err(|error| files::with_path(certificate, &error))
    }

    pub(super) fn id(&self) -> &str {
        &self.certificate.key_id
    }
}

impl ClusterFolder {
    /// Returns the CA that issues certificates.
    pub(super) fn load_ca(&self) -> io::Result<OwnAuthority> {
        OwnAuthority::read(&self.path.join(AUTHORITY))
    }

    /// Makes a trusted CA the one that issues certificates.
    pub(super) fn select_ca(&self, ca: &OwnAuthority) -> io::Result<()> {
        // List this CA first, because earlier releases and OpenSSL pair the key with the first
        // certificate.
        let mut trusted = self.trusted()?;
        trusted.retain(|it| it.key_id != ca.id());
        trusted.insert(0, ca.certificate.clone());
        self.write_trusted(&trusted)?;
        write_private(&self.path.join(CA_KEY), &ca.key)
    }

    pub(super) fn archive(&self, ca: &OwnAuthority) -> io::Result<()> {
        files::create_private_dir(&self.path.join(AUTHORITIES_DIR))?;
        let pair = IssuedCertificate { certificate: ca.certificate.pem(), key: ca.key.clone() };
        files::write_pair(&self.archive_path(ca.id()), &pair)
    }

    pub(super) fn archived(&self, id: &str) -> io::Result<OwnAuthority> {
        OwnAuthority::read(&self.archive_path(id))
    }

    fn archive_path(&self, id: &str) -> PathBuf {
        self.path.join(AUTHORITIES_DIR).join(format!("{id}.crt"))
    }

    /// Returns all CAs whose keys the directory has, the issuing one first.
    pub(super) fn own_authorities(&self) -> io::Result<Vec<OwnAuthority>> {
        let mut all = vec![self.load_ca()?];
        for path in files::certificate_files(&self.path.join(AUTHORITIES_DIR))? {
            // The operator may have destroyed a retired key.
            if path.with_extension("key").exists() {
                let ca = OwnAuthority::read(&path)?;
                if all.iter().all(|known| known.id() != ca.id()) {
                    all.push(ca);
                }
            }
        }
        Ok(all)
    }

    pub(super) fn trusted(&self) -> io::Result<Vec<Certificate>> {
        read_certificates(&self.path.join(AUTHORITY))
    }

    /// Writes the trusted CAs, also into each node's directory.
    pub(super) fn write_trusted(&self, trusted: &[Certificate]) -> io::Result<()> {
        let text: String = trusted.iter().map(Certificate::pem).collect();
        for dir in std::iter::once(self.path.clone()).chain(self.node_dirs()?) {
            files::write_public(&dir.join(AUTHORITY), &text)?;
        }
        Ok(())
    }

    /// Reads the revocation lists, and looks for their signers among `authorities`.
    pub(super) fn lists(&self, authorities: &[Certificate]) -> io::Result<Vec<RevocationList>> {
        let path = self.path.join(REVOKED);
        let Some(text) = read_optional(&path)? else { return Ok(Vec::new()) };
        let reason = match RevocationList::all_in(text.as_bytes(), authorities) {
            Ok(lists) if !lists.is_empty() => return Ok(lists),
            Ok(_) => "no revocation list".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(io::Error::other(format!("{}: {reason}; restore the file from a node", path.display())))
    }

    /// Adds entries to the list of each own CA, keeps the lists of other CAs, and writes the result
    /// also into each node's directory.
    pub(super) fn extend_lists(
        &self,
        entries_for: impl Fn(&Certificate) -> Vec<Vec<u8>>,
    ) -> io::Result<()> {
        let own = self.own_authorities()?;
        let certificates: Vec<_> = own.iter().map(|ca| ca.certificate.clone()).collect();
        let mut lists = self.lists(&certificates)?;
        // The nodes' copies preserve the entries if the main file was deleted or is outdated.
        for dir in self.node_dirs()? {
            let text = read(&dir.join(REVOKED)).unwrap_or_default();
            let copies = RevocationList::all_in(text.as_bytes(), &certificates).unwrap_or_default();
            lists.extend(
                copies.into_iter().filter(|it| certificates.iter().any(|ca| it.is_signed_by(ca))),
            );
        }
        let mut text = String::new();
        for OwnAuthority { signer, certificate, .. } in &own {
            let previous: Vec<_> =
                lists.extract_if(.., |it| it.is_signed_by(certificate)).collect();
            text +=
                &signer.sign_list(&previous, entries_for(certificate)).map_err(io::Error::other)?;
        }
        text.extend(lists.iter().map(RevocationList::pem));
        for dir in std::iter::once(self.path.clone()).chain(self.node_dirs()?) {
            write_private(&dir.join(REVOKED), &text)?;
        }
        Ok(())
    }
}
