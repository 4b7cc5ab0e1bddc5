//! Decides whether a running node takes changed TLS files into use.
//!
//! - A valid revocation list always applies, whatever is wrong with the other files.
//! - The other files apply together, unless they would make this node reject its own certificate
//!   or a peer's, or make a peer reject this node's. They are examined again at every reload, so
//!   they apply as soon as the peers are ready.
//! - Meanwhile the trusted CAs apply alone if they pass the same check. Otherwise nodes that get a
//!   new CA together with its certificates would each wait for the others to trust it.

use super::status::TlsReport;
use super::{
    CurrentTlsConfig, IdentityError, Tls, TlsFileContents, invalid_files, provider, read_file,
    read_files,
};
use crate::security::folder::{AUTHORITY, CERTIFICATE, REVOKED};
use crate::security::trust::{TrustStore, explain};
use crate::security::x509::Certificate;
use std::io;
use std::sync::Arc;

/// A node's files, read but not yet in use.
#[derive(Debug)]
pub struct PendingFiles {
    /// The configuration in use, with the revocation lists on disk.
    fallback: Arc<CurrentTlsConfig>,
    /// The fallback with the trusted CAs on disk, unless they are invalid.
    with_new_cas: Option<Arc<CurrentTlsConfig>>,
    /// The configuration from all files on disk, or why they are invalid.
    candidate: Result<Arc<CurrentTlsConfig>, Arc<io::Error>>,
}

/// The reason why changed files are not taken into use.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error(transparent)]
    Invalid(Arc<io::Error>),
    /// The reason for which this node would reject its own certificate.
    #[error("{0}")]
    RejectsItself(String),
    #[error(
        "{AUTHORITY} would reject the certificate of node {node} ({}); keep the old CA in it \
         until every node has a new certificate",
        explain(.cause)
    )]
    RejectsPeer { node: u64, cause: rustls::Error },
    #[error(
        "node {node} would reject {CERTIFICATE} ({}); every node needs a new CA in its \
         {AUTHORITY} first",
        explain(.cause)
    )]
    RejectedByPeer { node: u64, cause: rustls::Error },
}

impl Tls {
    /// Reloads the files and returns whether they changed. If a file is invalid, or the files
    /// reject the node's own certificate, that certificate is not loaded, but revocations are.
    pub fn reload(&self) -> io::Result<bool> {
        self.apply(self.read_pending(), &[])
    }

    /// Reads the files without taking them into use.
    pub fn read_pending(&self) -> PendingFiles {
        let current = self.current();
        let with_new_lists = read_file(&self.folder, REVOKED).and_then(|lists| {
            let [ca, certificate, key, _, public, public_key] = current.files.clone();
            self.configure([ca, certificate, key, lists, public, public_key], &current)
        });
        // An invalid list is ignored here, because loading the candidate reports the error.
        let fallback = with_new_lists.unwrap_or(current);
        let candidate = read_files(&self.folder).and_then(|files| self.configure(files, &fallback));
        let with_new_cas = candidate.as_ref().ok().and_then(|candidate| {
            let [ca, ..] = candidate.files.clone();
            let [_, certificate, key, lists, public, public_key] = fallback.files.clone();
            self.configure([ca, certificate, key, lists, public, public_key], &fallback).ok()
        });
        PendingFiles { fallback, with_new_cas, candidate: candidate.map_err(Arc::new) }
    }

    /// Takes as much of `pending` into use as is safe with these peers. Returns whether anything
    /// changed, or why files were refused.
    pub fn apply(&self, pending: PendingFiles, peers: &[TlsReport]) -> io::Result<bool> {
        let (next, refusal) = match pending.check(peers) {
            Ok(candidate) => (candidate, None),
            Err(reason) => {
                let partial = pending.with_new_cas.clone();
                let partial = partial.filter(|config| pending.rejection(config, peers).is_none());
                (partial.unwrap_or(pending.fallback), Some(reason.to_string()))
            }
        };
        let has_changed = !Arc::ptr_eq(&next, &self.current());
        if has_changed {
            self.current.send_replace(next);
        }
        self.refusal.lock().clone_from(&refusal);
        refusal.map_or(Ok(has_changed), |it| Err(io::Error::new(io::ErrorKind::InvalidInput, it)))
    }

    fn configure(
        &self,
        files: TlsFileContents,
        previous: &Arc<CurrentTlsConfig>,
    ) -> io::Result<Arc<CurrentTlsConfig>> {
        if files == previous.files {
            return Ok(Arc::clone(previous));
        }
        let reason =
            match CurrentTlsConfig::of(files, self.node, self.required, &previous.trust.lists) {
                Ok((cluster, config)) if cluster == self.cluster => return Ok(Arc::new(config)),
                Ok((cluster, _)) => {
                    IdentityError::OtherCluster { found: cluster, expected: self.cluster }
                }
                Err(reason) => reason,
            };
        Err(invalid_files(&self.folder, &reason))
    }
}

impl PendingFiles {
    /// Returns whether the decision depends on the reports of the other nodes.
    pub fn affects_peers(&self) -> bool {
        self.candidate.as_ref().is_ok_and(|candidate| {
            candidate.chain != self.fallback.chain
                || candidate.trust.authorities != self.fallback.trust.authorities
        })
    }

    /// Returns what would be wrong if the node started with these files.
    pub fn restart_problems(&self, peers: &[TlsReport]) -> Vec<String> {
        self.check(peers)
            .map_or_else(|reason| vec![reason.to_string()], |candidate| candidate.problems())
    }

    /// Returns the candidate, unless it breaks something that works with the fallback.
    fn check(&self, peers: &[TlsReport]) -> Result<Arc<CurrentTlsConfig>, Refusal> {
        let candidate = self.candidate.clone().map_err(Refusal::Invalid)?;
        // Skip the check if this node's current certificate is already rejected, because the
        // candidate cannot make that worse.
        if !self.affects_peers() || self.fallback.own_rejection().is_some() {
            return Ok(candidate);
        }
        self.rejection(&candidate, peers).map_or(Ok(candidate), Err)
    }

    /// Returns why this node or a peer would reject a certificate under `config`.
    fn rejection(&self, config: &CurrentTlsConfig, peers: &[TlsReport]) -> Option<Refusal> {
        config
            .own_rejection()
            .map(Refusal::RejectsItself)
            .or_else(|| peers.iter().find_map(|peer| self.conflict(config, peer)))
    }

    /// Returns why `candidate` would disconnect this node from a peer.
    fn conflict(&self, candidate: &CurrentTlsConfig, peer: &TlsReport) -> Option<Refusal> {
        let parse = |ders: &[Vec<u8>]| -> Option<Vec<Certificate>> {
            ders.iter().map(|der| Certificate::from_der(der).ok()).collect()
        };
        let node = peer.status.broker;
        let chain = parse(&peer.chain)?;
        let trust = TrustStore::new(parse(&peer.authorities)?, Vec::new(), provider()).ok()?;
        // A peer that is revoked or cut off anyway must not be able to hold back a change.
        self.fallback.trust.check_node(&chain).ok()?;
        trust.check_node(&self.fallback.chain).ok()?;
        if let Err(cause) = candidate.trust.check_node(&chain) {
            return Some(Refusal::RejectsPeer { node, cause });
        }
        let cause = trust.check_node(&candidate.chain).err()?;
        Some(Refusal::RejectedByPeer { node, cause })
    }
}
