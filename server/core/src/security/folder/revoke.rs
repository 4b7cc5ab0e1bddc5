//! Revokes all certificates of a node or user, or a single certificate.

use super::files::read_certificate;
use super::{ClusterFolder, REVOKED};
use crate::security::certificate::Holder;
use crate::security::revocation::holder_entry;
use crate::security::user::UserName;
use crate::security::x509::Certificate;
use jiff::Timestamp;
use raft::NodeId;
use std::io;
use std::path::{Path, PathBuf};

/// The result of a revocation.
#[derive(Debug)]
pub struct Revocation {
    /// The path of the revocation list.
    pub list: PathBuf,
    /// The serial numbers of the known certificates that are now revoked.
    pub serials: Vec<String>,
}

impl ClusterFolder {
    /// Revokes all certificates of a node, and returns the path of the revocation list.
    pub fn revoke_node(&self, node: NodeId) -> io::Result<PathBuf> {
        Ok(self.revoke_holder(&Holder::Node(self.cluster()?, node), false)?.list)
    }

    /// Revokes all certificates of a user, and returns the path of the revocation list.
    pub fn revoke_user(&self, user: &UserName) -> io::Result<PathBuf> {
        Ok(self.revoke_holder(&Holder::User(self.cluster()?, user.clone()), false)?.list)
    }

    /// Revokes all certificates that `holder` has been issued. A holder without a known certificate
    /// is probably misspelled, so it is refused unless `allows_unknown` is set.
    pub fn revoke_holder(&self, holder: &Holder, allows_unknown: bool) -> io::Result<Revocation> {
        let _lock = self.lock()?;
        let mut known = self.issued()?;
        known.retain(|certificate| match (&certificate.info.holder, holder) {
            // Another tool may have used the CA's key, and named the user only in the subject.
            (Holder::Other(name), Holder::User(_, user)) => name == user.as_str(),
            (named, _) => named == holder,
        });
        if known.is_empty() && !allows_unknown {
            let remedy = "check the name, or pass --force to revoke its certificates all the same";
            return Err(self.unknown(&format!("of {holder}; {remedy}")));
        }
        let now_ms = Timestamp::now().as_millisecond();
        self.revoke(&known, Some(&holder_entry(holder, now_ms)))
    }

    /// Revokes the known certificate with this hexadecimal serial number.
    pub fn revoke_serial(&self, serial: &str) -> io::Result<Revocation> {
        let digits = |text: &str| text.replace(':', "").trim_start_matches('0').to_uppercase();
        let _lock = self.lock()?;
        let found = self
            .issued()?
            .into_iter()
            .find(|certificate| digits(&certificate.serial_text()) == digits(serial));
        let remedy = "revoke it with --certificate, --user or --node";
        self.revoke_one(
            found.ok_or_else(|| {
                self.unknown(&format!("with the serial number {serial}; {remedy}"))
            })?,
        )
    }

    /// Revokes the first certificate in a PEM file.
    pub fn revoke_file(&self, path: &Path) -> io::Result<Revocation> {
        let _lock = self.lock()?;
        self.revoke_one(read_certificate(path)?)
    }

    /// Returns the subjects of the trusted CAs whose keys the directory lacks.
    pub fn foreign_authorities(&self) -> io::Result<Vec<String>> {
        let own = self.own_authorities()?;
        let mut trusted = self.trusted()?;
        trusted.retain(|it| own.iter().all(|ca| ca.id() != it.key_id));
        Ok(trusted.into_iter().map(|it| it.info.subject).collect())
    }

    fn revoke_one(&self, certificate: Certificate) -> io::Result<Revocation> {
        let subject = &certificate.info.subject;
        if certificate.parsed().is_ca() {
            let message = format!("{subject} is a CA; retire it with ottla security replace-ca");
            return Err(io::Error::other(message));
        }
        if !self.own_authorities()?.iter().any(|ca| certificate.is_signed_by(&ca.certificate)) {
            return Err(io::Error::other(format!(
                "{} lacks the key of the CA that issued the certificate of {subject}; revoke it \
                 at that CA, and append its list to {REVOKED}",
                self.path.display()
            )));
        }
        self.revoke(&[certificate], None)
    }

    fn revoke(&self, known: &[Certificate], holder: Option<&[u8]>) -> io::Result<Revocation> {
        for certificate in known {
            self.record(certificate)?;
        }
        self.extend_lists(|ca| {
            let serials = known.iter().filter(|it| it.is_signed_by(ca)).map(|it| it.serial.clone());
            serials.chain(holder.map(<[u8]>::to_vec)).collect()
        })?;
        let lists = self.lists(&[])?;
        let revoked = known.iter().filter(|it| lists.iter().any(|list| list.revokes(it)));
        let serials = revoked.map(Certificate::serial_text).collect();
        Ok(Revocation { list: self.path.join(REVOKED), serials })
    }

    fn unknown(&self, which: &str) -> io::Error {
        let message = format!("{} knows no certificate {which}", self.path.display());
        io::Error::new(io::ErrorKind::NotFound, message)
    }
}
