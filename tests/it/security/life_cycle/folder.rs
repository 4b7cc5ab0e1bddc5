//! A security directory that a test changes through the command line.

use crate::harness::cli::{code_and_stderr, ottla};
use futures::FutureExt;
use raft::NodeId;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;
use server_core::security::Tls;
use server_core::security::tls::{TlsRequirement, until_invalid};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use tempfile::TempDir;

pub struct Folder {
    dir: TempDir,
    /// The HTTP address of a broker of the directory's cluster.
    pub server: Option<String>,
}

impl Folder {
    pub fn empty() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), server: None }
    }

    /// Creates the files of a cluster with the nodes 1 and 2.
    pub fn init() -> Self {
        let folder = Self::empty();
        folder.run("init --node 1 --node 2");
        folder
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap()
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.file(name), text).unwrap();
    }

    fn output(&self, args: &str) -> Output {
        let mut command = ottla();
        command.current_dir(self.path()).args(["--format", "json", "security"]);
        if let Some(server) = &self.server {
            command.env("OTTLA_SERVER", format!("https://{server}"));
            command.env("OTTLA_CA", "ca.crt").env("OTTLA_CREDENTIALS", "admin.password");
        }
        command.args(args.split(' ')).arg(".").output().unwrap()
    }

    /// Runs `ottla security ARGS`, and returns its exit code and standard error.
    pub fn try_run(&self, args: &str) -> (i32, String) {
        code_and_stderr(self.output(args))
    }

    /// Runs a command that must succeed, and returns its standard error.
    pub fn run(&self, args: &str) -> String {
        let (code, stderr) = self.try_run(args);
        assert_eq!(code, 0, "{args}: {stderr}");
        stderr
    }

    pub fn assert_refused(&self, args: &str, reason: &str) {
        let (code, stderr) = self.try_run(args);
        assert!(code != 0 && stderr.contains(reason), "{args}: {code}: {stderr}");
    }

    /// Issues a certificate, and returns it followed by its key.
    pub fn issue_user(&self, user: &str) -> String {
        self.run(&format!("issue --user {user}"));
        ["crt", "key"]
            .map(|extension| self.read(&format!("user-{}.{extension}", user.replace('/', "_"))))
            .concat()
    }

    /// Returns one field of each listed certificate of a node or user, the oldest first.
    pub fn listed(&self, name: &str, field: &str) -> Vec<String> {
        let all: Vec<Value> = serde_json::from_slice(&self.output("list").stdout).unwrap();
        let own = all.iter().filter(|it| it["name"] == name);
        own.map(|it| it[field].as_str().unwrap().to_owned()).collect()
    }

    /// Loads the files of node 1, as that node does when it starts.
    pub fn load(&self) -> Tls {
        Tls::load(&self.file("node-1"), NodeId(1), TlsRequirement::Encryption).unwrap()
    }
}

/// Returns why a node rejects a certificate chain in PEM, or `accepted`.
pub fn verdict(tls: &Tls, chain: &str) -> String {
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).map(Result::unwrap).collect();
    let reason = until_invalid(Some(tls), chain).now_or_never();
    reason.map_or("accepted".to_owned(), |it| it.replace("invalid peer certificate: ", ""))
}

/// Copies the contents of one directory into another.
pub fn copy_dir(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-Rp").arg(from.join(".")).arg(to).status().unwrap().success());
}
