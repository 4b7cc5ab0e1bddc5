//! Messages that one node signs and any other verifies. The nodes of a secured cluster share no
//! secret, so a signature is made with the node's key and carries the node's certificate.

use super::{Tls, provider};
use crate::error::{Error, ErrorKind};
use crate::security::trust::explain;
use crate::security::x509::Certificate;
use raft::NodeId;
use raft::transport::PeerTls as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use serde::{Deserialize, Serialize};

/// Precedes every message, so that no signature from a handshake is valid for one. It is longer
/// than the two random values with which the signed data of TLS 1.2 starts.
const CONTEXT: &[u8] =
    b"Ottla: a message that a node has signed for the other nodes of its cluster\0";

/// A certificate, followed by its intermediate CAs. It is empty if there is no certificate.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Chain(Vec<Vec<u8>>);

impl Chain {
    /// Copies a chain of certificates.
    pub fn of(certificates: &[CertificateDer<'_>]) -> Self {
        Self(certificates.iter().map(|der| der.to_vec()).collect())
    }

    /// Returns the certificates in order.
    pub fn certificates(&self) -> Vec<CertificateDer<'static>> {
        self.0.iter().cloned().map(CertificateDer::from).collect()
    }
}

/// A node's signature of a message.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeSignature {
    /// The certificates of the node that signed.
    pub chain: Chain,
    /// The number of the TLS signature scheme.
    scheme: u16,
    bytes: Vec<u8>,
}

impl NodeSignature {
    /// Signs a message with this node's key.
    pub fn sign(tls: &Tls, message: &[u8]) -> Result<Self, Error> {
        let failed = |reason: &str| {
            Error::new(ErrorKind::Internal, format!("cannot sign with this node's key: {reason}"))
        };
        let current = tls.current();
        let schemes = provider().signature_verification_algorithms.supported_schemes();
        let signer = current.certified.key.choose_scheme(&schemes);
        let signer = signer.ok_or_else(|| failed("its algorithm is not supported"))?;
        let bytes = signer.sign(&[CONTEXT, message].concat());
        Ok(Self {
            chain: Chain::of(&current.certified.cert),
            scheme: signer.scheme().into(),
            bytes: bytes.map_err(|error| failed(&error.to_string()))?,
        })
    }

    /// Returns the node of this cluster that signed `message`, if its certificate is valid now.
    pub fn signer(&self, tls: &Tls, message: &[u8]) -> Option<NodeId> {
        tls.check_chain(&self.chain).ok()?;
        let certificate = Certificate::from_der(self.chain.0.first()?).ok()?;
        let node = tls.node_of(&certificate.der).ok()?;
        let schemes = provider().signature_verification_algorithms.mapping;
        let (_, algorithms) =
            schemes.iter().find(|(scheme, _)| u16::from(*scheme) == self.scheme)?;
        let parsed = certificate.parsed();
        let key = &parsed.public_key().subject_public_key.data;
        let signed = [CONTEXT, message].concat();
        algorithms
            .iter()
            .any(|algorithm| algorithm.verify_signature(key, &signed, &self.bytes).is_ok())
            .then_some(node)
    }
}

impl Tls {
    /// Checks that a handshake would accept these certificates now.
    pub fn check_chain(&self, chain: &Chain) -> Result<(), Error> {
        let certificates = chain.certificates();
        let verified = match certificates.split_first() {
            Some((leaf, issuers)) => {
                self.current().client_verifier.verify_client_cert(leaf, issuers, UnixTime::now())
            }
            None => Err(rustls::Error::NoCertificatesPresented),
        };
        verified.map(drop).map_err(|error| Error::new(ErrorKind::Unauthenticated, explain(&error)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::UserName;
    use crate::security::folder::ClusterFolder;
    use crate::security::server_certificates::{read_chain, with_key};
    use crate::security::tls::TlsRequirement;
    use std::fs;
    use uuid::Uuid;

    #[test]
    fn only_a_node_of_the_same_cluster_can_sign() {
        let dir = tempfile::tempdir().unwrap();
        let [(folder, [first, second]), (_, [foreign, _])] = ["ours", "theirs"].map(|name| {
            let path = dir.path().join(name);
            let folder = ClusterFolder::create(&path, Uuid::new_v4()).unwrap();
            let nodes = [1, 2].map(|id| {
                folder.issue_node(NodeId(id), &[]).unwrap();
                let files = path.join(format!("node-{id}"));
                Tls::load(&files, NodeId(id), TlsRequirement::Encryption).unwrap()
            });
            (folder, nodes)
        });
        let signature = NodeSignature::sign(&first, b"text").unwrap();
        assert_eq!(signature.signer(&second, b"text"), Some(NodeId(1)));
        assert_eq!(signature.signer(&second, b"other"), None);
        assert_eq!(signature.signer(&foreign, b"text"), None);

        let path = folder.issue_user(&UserName::new("alice").unwrap()).unwrap().0;
        let chain = read_chain("crt", &fs::read(&path).unwrap()).unwrap();
        let key = fs::read(path.with_extension("key")).unwrap();
        let user = with_key(chain, "key", &key, &provider()).unwrap();
        let signer = user.key.choose_scheme(&[signature.scheme.into()]).unwrap();
        let bytes = signer.sign(&[CONTEXT, b"text"].concat()).unwrap();
        let by_user = NodeSignature { chain: Chain::of(&user.cert), bytes, ..signature };
        second.check_chain(&by_user.chain).unwrap();
        assert_eq!(by_user.signer(&second, b"text"), None);
    }
}
