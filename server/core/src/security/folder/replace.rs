//! Replaces the CA of a security directory in three steps.
//!
//! | after  | trusted  | issues certificates |
//! |--------|----------|---------------------|
//! | start  | old, new | old                 |
//! | switch | new, old | new                 |
//! | finish | new      | new                 |
//!
//! Nodes that are one step apart accept each other. Repeating an interrupted step completes it.

use super::authorities::OwnAuthority;
use super::files::{self, read_certificate, read_certificates};
use super::issued::HolderKind;
use super::issued::{CertificateRecord, CertificateState};
use super::{AUTHORITY, CERTIFICATE, ClusterFolder, REVOKED};
use crate::security::certificate::CertificateAuthority;
use crate::security::x509::Certificate;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fs, io};

/// The marker file of a CA replacement in progress.
const REPLACEMENT_FILE: &str = "replacement.json";

/// A replacement of the CA that is under way.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CaReplacement {
    /// The id of the CA that is replaced.
    pub old_ca: String,
    /// The subject of the CA that is replaced.
    pub old_subject: String,
    /// The id of the CA that replaces it.
    pub new_ca: String,
    /// Whether the new CA has issued the certificates of all nodes.
    pub is_switched: bool,
}

impl ClusterFolder {
    /// Returns the replacement that is under way.
    pub fn replacement(&self) -> io::Result<Option<CaReplacement>> {
        let path = self.path.join(REPLACEMENT_FILE);
        let parsed = files::read_optional(&path)?.map(|text| serde_json::from_str(&text));
        parsed.transpose().map_err(|error| files::with_path(&path, &error.into()))
    }

    /// Returns the ids of the trusted CAs.
    pub fn trusted_ids(&self) -> io::Result<Vec<String>> {
        Ok(self.trusted()?.into_iter().map(|ca| ca.key_id).collect())
    }

    /// Creates a new CA, and trusts it beside the old one.
    pub fn start_replacement(&self) -> io::Result<CaReplacement> {
        let _lock = self.lock()?;
        let mut trusted = self.trusted()?;
        self.check_node_trust(&trusted)?;
        let replacement = match self.replacement()? {
            Some(replacement) => replacement,
            None => self.create_replacement()?,
        };
        if trusted.iter().all(|ca| ca.key_id != replacement.new_ca) {
            trusted.push(self.archived(&replacement.new_ca)?.certificate);
        }
        self.write_trusted(&trusted)?;
        // OpenSSL, if it checks revocations at all, requires a list from every CA.
        if self.path.join(REVOKED).exists() {
            self.extend_lists(|_| Vec::new())?;
        }
        Ok(replacement)
    }

    /// Lets the new CA issue all further certificates, and renews those of the nodes.
    pub fn switch_ca(&self, replacement: &CaReplacement) -> io::Result<()> {
        let _lock = self.lock()?;
        self.select_ca(&self.archived(&replacement.new_ca)?)?;
        for (path, old) in self.nodes_to_renew(replacement)? {
            self.issue(&old.info.holder, &old.hosts(), &path)?;
        }
        self.save_replacement(&CaReplacement { is_switched: true, ..replacement.clone() })
    }

    /// Stops trusting the old CA.
    pub fn finish_replacement(&self, replacement: &CaReplacement) -> io::Result<()> {
        let _lock = self.lock()?;
        let mut trusted = self.trusted()?;
        trusted.retain(|ca| ca.key_id != replacement.old_ca);
        self.write_trusted(&trusted)?;
        let path = self.path.join(REPLACEMENT_FILE);
        fs::remove_file(&path).map_err(|error| files::with_path(&path, &error))
    }

    /// Returns the holders, such as `user alice`, that have a valid certificate only from `ca`.
    pub fn dependents_of(&self, ca: &str) -> io::Result<Vec<String>> {
        let mut valid = self.certificates()?;
        valid.retain(|it| it.kind != HolderKind::Ca && it.state == CertificateState::Valid);
        let (from_ca, others) = valid.into_iter().partition(|it| it.ca.as_deref() == Some(ca));
        let holders = |records: Vec<CertificateRecord>| -> BTreeSet<String> {
            records.into_iter().map(|it| format!("{} {}", it.kind, it.name)).collect()
        };
        Ok(holders(from_ca).difference(&holders(others)).cloned().collect())
    }

    fn create_replacement(&self) -> io::Result<CaReplacement> {
        let old = self.load_ca()?;
        let (_, new) =
            CertificateAuthority::generate(old.signer.cluster()).map_err(io::Error::other)?;
        let new = OwnAuthority::parse(new)?;
        self.archive(&old)?;
        self.archive(&new)?;
        let replacement = CaReplacement {
            old_ca: old.certificate.key_id,
            old_subject: old.certificate.info.subject,
            new_ca: new.certificate.key_id,
            is_switched: false,
        };
        self.save_replacement(&replacement)?;
        Ok(replacement)
    }

    fn save_replacement(&self, replacement: &CaReplacement) -> io::Result<()> {
        files::write_private(
            &self.path.join(REPLACEMENT_FILE),
            &serde_json::to_string(replacement)?,
        )
    }

    /// Refuses to overwrite a CA that was added only to a node's directory.
    fn check_node_trust(&self, trusted: &[Certificate]) -> io::Result<()> {
        for path in self.node_dirs()?.iter().map(|dir| dir.join(AUTHORITY)) {
            let is_extra = |ca: &Certificate| trusted.iter().all(|it| it.key_id != ca.key_id);
            if let Some(extra) = read_certificates(&path)?.into_iter().find(is_extra) {
                return Err(io::Error::other(format!(
                    "{} would lose the CA {}; append it to {}, or remove it",
                    path.display(),
                    extra.info.subject,
                    self.path.join(AUTHORITY).display()
                )));
            }
        }
        Ok(())
    }

    /// Returns the node certificates of the old CA with their files. A revoked node stays out.
    fn nodes_to_renew(
        &self,
        replacement: &CaReplacement,
    ) -> io::Result<Vec<(PathBuf, Certificate)>> {
        let old = self.archived(&replacement.old_ca)?.certificate;
        let lists = self.lists(&[])?;
        let mut nodes = Vec::new();
        for path in self.node_dirs()?.iter().map(|dir| dir.join(CERTIFICATE)) {
            let certificate = read_certificate(&path)?;
            if certificate.is_signed_by(&old) && !lists.iter().any(|it| it.revokes(&certificate)) {
                nodes.push((path, certificate));
            }
        }
        Ok(nodes)
    }
}
