//! Builds a node's `--secure` directory from the Secrets, which have the files of all nodes.
//!
//! It consists of links, so that the node sees renewed certificates and revocation lists.

use super::refusal;
use cli::failure::Failure;
use client::Security;
use server_core::config::Config;
use server_core::security::folder::{
    ADMIN_PASSWORD, AUTHORITY, CERTIFICATE, FirstAdmin, KEY, PUBLIC_CERTIFICATE,
    PUBLIC_CERTIFICATE_KEY, REVOKED,
};
use server_core::security::{Password, UserName};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::symlink;
use std::path::Path;
use tempfile::NamedTempFile;

/// The mount point of the Secrets.
const SECRETS: &str = "/etc/ottla";
const ADMIN_FILE: &str = "admin.json";

/// Fills the directory of a secured node.
pub(super) fn create(config: &Config, node: u64) -> Result<(), Failure> {
    config.secure.as_deref().map_or(Ok(()), |folder| fill(folder, Path::new(SECRETS), node))
}

fn fill(folder: &Path, secrets: &Path, node: u64) -> Result<(), Failure> {
    let own = |extension: &str| secrets.join(format!("node-{node}.{extension}"));
    if !own("key").exists() {
        return Err(refusal(format!(
            "the Secrets have no node-{node}.key; add it from `ottla security issue --node \
             {node}=NAMES`, or list {node} in the chart's security.certManager.nodeIds"
        )));
    }
    // Without a shared CA file, use the one that cert-manager delivers with the node's certificate.
    let shared = secrets.join(AUTHORITY);
    let authority = if shared.exists() { shared } else { own(AUTHORITY) };
    let mut links = vec![(AUTHORITY, authority), (CERTIFICATE, own("crt")), (KEY, own("key"))];
    for name in [REVOKED, ADMIN_FILE, PUBLIC_CERTIFICATE, PUBLIC_CERTIFICATE_KEY] {
        links.push((name, secrets.join(name)));
    }
    for (name, target) in links {
        let link = folder.join(name);
        // An earlier container of this pod may have left the link.
        drop(fs::remove_file(&link));
        symlink(target, &link).map_err(|error| Failure::file(&link, &error))?;
    }
    let password = secrets.join(ADMIN_PASSWORD);
    if password.exists() && !secrets.join(ADMIN_FILE).exists() {
        let written = write_admin(folder, &password);
        written.map_err(|error| refusal(format!("{}: {error}", password.display())))?;
    }
    Ok(())
}

/// Derives the first administrator from a password, for a cluster without `ottla security init`.
fn write_admin(folder: &Path, password: &Path) -> io::Result<()> {
    let text = protocol::text::decode_secret(&protocol::text::read_bytes(password)?)?;
    let credentials =
        Security::parse_credentials(&text).filter(|credentials| !credentials.1.is_empty());
    let (name, password) =
        credentials.ok_or_else(|| io::Error::other("expected one line NAME:PASSWORD"))?;
    let name = UserName::new(&name).map_err(io::Error::other)?;
    let mut file = NamedTempFile::new_in(folder)?;
    file.write_all(&serde_json::to_vec(&FirstAdmin { name, password: Password::of(&password) })?)?;
    file.persist(folder.join(ADMIN_FILE))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_follows_the_secrets() {
        let (folder, secrets) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (folder, secrets) = (folder.path(), secrets.path());
        let write = |name: &str, text: &str| fs::write(secrets.join(name), text).unwrap();
        let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
        assert!(fill(folder, secrets, 102).unwrap_err().message.contains("no node-102.key"));

        for name in ["node-102.key", "node-102.crt", "node-102.ca.crt", "admin.password"] {
            write(name, name);
        }
        assert!(fill(folder, secrets, 102).unwrap_err().message.contains("NAME:PASSWORD"));
        write("admin.password", "root:a long password\n");
        fill(folder, secrets, 102).unwrap();
        assert_eq!(read("ca.crt"), "node-102.ca.crt");
        assert_eq!(FirstAdmin::read(folder).unwrap().unwrap().name.as_str(), "root");
        write("node-102.crt", "renewed");
        assert_eq!(read("node.crt"), "renewed");

        write("ca.crt", "a bundle");
        fill(folder, secrets, 102).unwrap();
        assert_eq!(read("ca.crt"), "a bundle");
    }
}
