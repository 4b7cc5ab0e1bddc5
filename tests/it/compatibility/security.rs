//! The security directory of an earlier release keeps working.
//!
//! The certificates in the fixture expire, so no test needs one of them to be valid. A node does
//! not check the dates of a trusted CA.

use super::deployment::{Binary, release_dir};
use server::security::folder::ClusterFolder;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The last release that recorded no serial numbers and gave all CAs of a cluster one subject.
const RELEASE: &str = "e3ae931c";
const ARCHIVE: &str = "security.tar.zst";
const CLUSTER: &str = "6f9619ff-8b86-4d11-b42d-00c04fc964ff";

/// Records a directory with the renewed user `shop`, the renewed node 2 and the revoked user
/// `gone`. `overwritten/` has the first certificates, and `second/` another CA of the cluster.
#[test]
#[ignore = "it writes fixtures: tests/releases/capture runs it"]
fn write_release_security() {
    let env_var = |name| std::env::var(name).expect("run tests/releases/capture");
    let binary = Binary::at(Path::new(&env_var("RELEASE_BINARY")));
    let dir = tempfile::tempdir().unwrap();
    let run = |args: &str| {
        let mut command = binary.command();
        let output =
            command.arg("security").args(args.split(' ')).current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{args}: {output:?}");
    };
    run(&format!("init . --cluster {CLUSTER} --node 1=a.example --node 2=b.example+10.0.0.2"));
    run(&format!("init second --cluster {CLUSTER} --node 1=a.example"));
    run("issue . --user shop");
    let overwritten = dir.path().join("overwritten");
    fs::create_dir(&overwritten).unwrap();
    fs::copy(dir.path().join("user-shop.crt"), overwritten.join("shop.crt")).unwrap();
    fs::copy(dir.path().join("node-2/node.crt"), overwritten.join("2.crt")).unwrap();
    run("issue . --user shop");
    run("issue . --node 2=b.example+10.0.0.2");
    run("issue . --user gone");
    run("revoke . --user gone");
    let tar = Command::new("tar")
        .args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "."])
        .current_dir(&dir)
        .output()
        .unwrap();
    assert!(tar.status.success(), "{tar:?}");
    let target = release_dir(&env_var("RELEASE_NAME"));
    fs::create_dir_all(&target).unwrap();
    fs::write(target.join(ARCHIVE), zstd::encode_all(tar.stdout.as_slice(), 0).unwrap()).unwrap();
}

fn unpack(dir: &Path) {
    let archive = fs::read(release_dir(RELEASE).join(ARCHIVE)).unwrap();
    let tar = tempfile::NamedTempFile::new().unwrap();
    fs::write(&tar, zstd::decode_all(archive.as_slice()).unwrap()).unwrap();
    let mut extract = Command::new("tar");
    extract.args(["--extract", "--no-same-owner", "--file"]).arg(tar.path()).current_dir(dir);
    assert!(extract.status().unwrap().success());
}

#[test]
fn an_earlier_directory_still_issues_and_revokes() {
    let dir = tempfile::tempdir().unwrap();
    unpack(dir.path());
    let folder = ClusterFolder::open(dir.path()).unwrap();
    folder.issue_node(raft::NodeId(3), &[]).unwrap();
    folder.revoke_node(raft::NodeId(2)).unwrap();
}
