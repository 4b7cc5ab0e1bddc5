//! The directory layout of a secured cluster, as created by `ottla security init`.
//!
//! ```text
//!   DIR/ca.crt, ca.key          the trusted CAs, and the key of the issuing one; nodes need no key
//!   DIR/ca.crl                  the revocation lists, one for each CA
//!   DIR/issued/SERIAL.crt       a copy of every issued certificate
//!   DIR/authorities/ID.crt .key the old and the new CA of every replacement
//!   DIR/replacement.json        the replacement that is under way
//!   DIR/admin.password          NAME:PASSWORD of the first administrator
//!   DIR/node-1/                 all files that node 1 needs
//!     ca.crt node.crt node.key    the trusted CAs, and the node's certificate and key
//!     admin.json                  the name and password verifiers of the first administrator
//!     ca.crl                      the revocation list, once a certificate has been revoked
//!     public.crt public.key       optional: a certificate from another CA, presented to clients
//! ```

mod authorities;
mod files;
mod issued;
mod replace;
mod revoke;

pub use issued::{CertificateRecord, CertificateState, HolderKind};
pub use replace::CaReplacement;
pub use revoke::Revocation;

use super::certificate::{CertificateAuthority, Holder};
use super::scram::Password;
use super::user::UserName;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use files::{create_private_dir, write_private, write_public};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// The file with the trusted CA certificates.
pub const AUTHORITY: &str = "ca.crt";
/// The file with the CA's private key.
const CA_KEY: &str = "ca.key";
/// The file with the node's certificate.
pub const CERTIFICATE: &str = "node.crt";
/// The file with the node's private key.
pub const KEY: &str = "node.key";
/// An optional second certificate chain, for clients that connect by one of its names.
pub const PUBLIC_CERTIFICATE: &str = "public.crt";
/// The private key of [`PUBLIC_CERTIFICATE`].
pub const PUBLIC_CERTIFICATE_KEY: &str = "public.key";
/// The file with the certificate revocation list.
pub const REVOKED: &str = "ca.crl";
/// The file with the name and password of the first administrator.
pub const ADMIN_PASSWORD: &str = "admin.password";
/// The file with the first administrator's name and password verifiers.
const ADMIN_FILE: &str = "admin.json";
/// The start of the names of a user's certificate and key files.
const USER_PREFIX: &str = "user-";
/// The user name of the first administrator.
const ADMIN_NAME: &str = "admin";

/// The name and password verifiers of the first administrator.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FirstAdmin {
    /// The user name of the first administrator.
    pub name: UserName,
    /// The verifiers for the administrator's password.
    pub password: Password,
}

impl FirstAdmin {
    /// Reads the first administrator from a node's directory. Returns `None` if the file does not
    /// exist.
    pub fn read(folder: &Path) -> io::Result<Option<Self>> {
        let path = folder.join(ADMIN_FILE);
        let invalid = |reason: String| {
            io::Error::new(io::ErrorKind::InvalidInput, format!("{}: {reason}", path.display()))
        };
        match protocol::text::read(&path) {
            Ok(text) => {
                serde_json::from_str(&text).map(Some).map_err(|error| invalid(error.to_string()))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(invalid(error.to_string())),
        }
    }
}

/// The directory with the CA and credentials of a secured cluster.
#[derive(Debug)]
pub struct ClusterFolder {
    path: PathBuf,
    admin: FirstAdmin,
}

impl ClusterFolder {
    /// Creates the directory, with a CA and a first administrator, for a new cluster or an existing
    /// unsecured one.
    pub fn create(path: &Path, cluster: Uuid) -> io::Result<Self> {
        if path.join(AUTHORITY).exists() {
            let message = format!("{} already contains certificates", path.display());
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
        }
        create_private_dir(path)?;
        let (_, issued) = CertificateAuthority::generate(cluster).map_err(io::Error::other)?;
        let password = BASE64.encode(rand::random::<[u8; 24]>());
        write_private(&path.join(CA_KEY), &issued.key)?;
        write_private(&path.join(ADMIN_PASSWORD), &format!("{ADMIN_NAME}:{password}"))?;
        let name = UserName::new(ADMIN_NAME).expect("the administrator name is valid");
        let admin = FirstAdmin { name, password: Password::of(&password) };
        write_private(&path.join(ADMIN_FILE), &serde_json::to_string(&admin).expect("plain data"))?;
        // Written last, because its presence indicates that the other files exist.
        write_public(&path.join(AUTHORITY), &issued.certificate)?;
        Ok(Self { path: path.to_owned(), admin })
    }

    /// Opens an existing directory.
    pub fn open(path: &Path) -> io::Result<Self> {
        let missing = || {
            let path = path.display();
            let message =
                format!("{ADMIN_FILE} not found in {path}; `ottla security init` creates it");
            io::Error::new(io::ErrorKind::NotFound, message)
        };
        Ok(Self { admin: FirstAdmin::read(path)?.ok_or_else(missing)?, path: path.to_owned() })
    }

    /// Returns the id of the directory's cluster.
    pub fn cluster(&self) -> io::Result<Uuid> {
        Ok(self.load_ca()?.signer.cluster())
    }

    /// Creates the directory of a node, or renews its certificate. Returns the path of that
    /// directory.
    pub fn issue_node(&self, node: NodeId, hosts: &[String]) -> io::Result<PathBuf> {
        let _lock = self.lock()?;
        let holder = Holder::Node(self.cluster()?, node);
        let folder = self.path.join(format!("node-{node}"));
        create_private_dir(&folder)?;
        write_public(&folder.join(AUTHORITY), &files::read(&self.path.join(AUTHORITY))?)?;
        write_private(&folder.join(ADMIN_FILE), &serde_json::to_string(&self.admin)?)?;
        if !self.lists(&[])?.is_empty() {
            write_private(&folder.join(REVOKED), &files::read(&self.path.join(REVOKED))?)?;
        }
        self.issue(&holder, hosts, &folder.join(CERTIFICATE))?;
        Ok(folder)
    }

    /// Issues a certificate for a user, and returns the paths of the certificate and its key.
    pub fn issue_user(&self, user: &UserName) -> io::Result<(PathBuf, PathBuf)> {
        let _lock = self.lock()?;
        let certificate =
            self.path.join(format!("{USER_PREFIX}{}.crt", user.as_str().replace('/', "_")));
        self.issue(&Holder::User(self.cluster()?, user.clone()), &[], &certificate)?;
        let key = certificate.with_extension("key");
        Ok((certificate, key))
    }

    /// Excludes other commands, and completes a renewal that a crash interrupted.
    fn lock(&self) -> io::Result<File> {
        let lock = files::lock(&self.path)?;
        for path in self.holder_files()? {
            files::repair_pair(&path)?;
        }
        Ok(lock)
    }

    fn node_dirs(&self) -> io::Result<Vec<PathBuf>> {
        let mut dirs = files::entries(&self.path)?;
        dirs.retain(|dir| dir.join(CERTIFICATE).exists());
        Ok(dirs)
    }

    /// Returns the files with the latest certificate of each user and node.
    fn holder_files(&self) -> io::Result<Vec<PathBuf>> {
        let mut paths = files::certificate_files(&self.path)?;
        paths.retain(|path| {
            path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(USER_PREFIX))
        });
        paths.extend(self.node_dirs()?.iter().map(|dir| dir.join(CERTIFICATE)));
        Ok(paths)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::tls::TlsRequirement;
    use crate::security::{Mechanism, Tls};
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_cluster_folder_has_node_and_user_credentials_and_is_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c");
        let cluster = Uuid::new_v4();
        ClusterFolder::create(&path, cluster).unwrap();
        assert!(ClusterFolder::create(&path, cluster).is_err(), "the directory already exists");
        let folder = ClusterFolder::open(&path).unwrap();
        let node = folder.issue_node(NodeId(1), &["a.example".to_owned()]).unwrap();
        let tls = Tls::load(&node, NodeId(1), TlsRequirement::Encryption).unwrap();
        assert_eq!(tls.cluster(), cluster);
        assert!(!tls.reload().unwrap());
        let error =
            Tls::load(&node, NodeId(2), TlsRequirement::Encryption).unwrap_err().to_string();
        assert!(error.contains("this is node 2"), "{error}");
        folder.issue_node(NodeId(1), &[]).unwrap();
        assert!(tls.reload().unwrap(), "the certificate is new");

        let alice = UserName::new("alice").unwrap();
        folder.issue_user(&alice).unwrap();
        folder.revoke_user(&alice).unwrap();
        assert!(tls.reload().unwrap(), "a certificate was revoked");
        assert!(folder.revoke_node(NodeId(9)).is_err(), "node 9 has no certificate");

        let contents = protocol::text::read(path.join(ADMIN_PASSWORD)).unwrap();
        let (name, password) = contents.trim().split_once(':').unwrap();
        let admin = FirstAdmin::read(&node).unwrap().unwrap();
        let verifier = admin.password.verifier(Mechanism::Sha256).unwrap();
        assert!(admin.name.as_str() == name && verifier.verify(Mechanism::Sha256, password));

        for secret in [CA_KEY, ADMIN_PASSWORD, "node-1/node.key", "node-1/admin.json"] {
            let mode = fs::metadata(path.join(secret)).unwrap().permissions().mode() & 0o777;
            assert_eq!(mode, 0o600, "{secret}");
        }
        fs::set_permissions(node.join(KEY), fs::Permissions::from_mode(0o644)).unwrap();
        let message =
            Tls::load(&node, NodeId(1), TlsRequirement::Encryption).unwrap_err().to_string();
        assert!(message.contains("chmod 600"), "{message}");
    }
}
