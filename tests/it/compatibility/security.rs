//! The security directory of an earlier release keeps working.
//!
//! The certificates in the fixture expire, so no test needs one of them to be valid. A node does
//! not check the dates of a trusted CA.

use super::capture::capture_target;
use super::deployment::release_dir;
use crate::security::life_cycle::folder::{Folder, verdict};
use crate::security::life_cycle::pki::{Identity, holder};
use server_core::security::folder::ClusterFolder;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The last release that recorded no serial numbers and gave all CAs of a cluster one subject.
const RELEASE: &str = "e3ae931c";
/// The releases that recorded every certificate that they issued.
const RECORDING_RELEASES: [&str; 3] = ["1acc75d7", "5a6de9b2", "23a17fc2"];
const ARCHIVE: &str = "security.tar.zst";
const CLUSTER: &str = "6f9619ff-8b86-4d11-b42d-00c04fc964ff";

/// Records a directory with the renewed user `shop`, the renewed node 2 and the revoked user
/// `gone`. `overwritten/` has the first certificates, and `second/` another CA of the cluster.
#[test]
#[ignore = "it writes fixtures: tests/releases/capture runs it"]
fn write_release_security() {
    let (release, binary) = capture_target();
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
    let target = release_dir(&release);
    fs::write(target.join(ARCHIVE), zstd::encode_all(tar.stdout.as_slice(), 0).unwrap()).unwrap();
}

fn unpack(release: &str, dir: &Path) {
    let archive = fs::read(release_dir(release).join(ARCHIVE)).unwrap();
    let tar = tempfile::NamedTempFile::new().unwrap();
    fs::write(&tar, zstd::decode_all(archive.as_slice()).unwrap()).unwrap();
    let mut extract = Command::new("tar");
    extract.args(["--extract", "--no-same-owner", "--file"]).arg(tar.path()).current_dir(dir);
    assert!(extract.status().unwrap().success());
}

#[test]
fn an_earlier_directory_still_issues_and_revokes() {
    for release in RECORDING_RELEASES.into_iter().chain([RELEASE]) {
        let dir = tempfile::tempdir().unwrap();
        unpack(release, dir.path());
        let folder = ClusterFolder::open(dir.path()).unwrap();
        folder.issue_node(raft::NodeId(3), &[]).unwrap();
        folder.revoke_node(raft::NodeId(2)).unwrap();
    }
}

#[test]
fn a_revocation_ends_the_overwritten_certificates_that_an_earlier_release_recorded() {
    for release in RECORDING_RELEASES {
        let folder = Folder::empty();
        unpack(release, folder.path());
        assert!(!folder.run("list").contains("may be incomplete"));
        assert_eq!(folder.listed("gone", "state"), ["revoked"]);
        for (kind, name) in [("user", "shop"), ("node", "2")] {
            folder.run(&format!("revoke --{kind} {name}"));
            assert_eq!(folder.listed(name, "state"), ["revoked"; 2]);
        }
    }
}

fn earlier_folder() -> Folder {
    let folder = Folder::empty();
    unpack(RELEASE, folder.path());
    folder
}

/// Returns an unexpired certificate that the CA in `dir` issued long ago without a record.
fn unrecorded(folder: &Folder, dir: &str, name: &str) -> String {
    let [certificate, key] =
        ["crt", "key"].map(|extension| folder.read(&format!("{dir}/ca.{extension}")));
    Identity { certificate, key }.sign(&holder(CLUSTER.parse().unwrap(), name)).certificate
}

#[tokio::test]
async fn a_revocation_ends_the_certificates_that_an_earlier_release_did_not_record() {
    let folder = earlier_folder();
    assert!(folder.run("list").contains("may be incomplete"));
    for (kind, name, file) in [("user", "shop", "user-shop.crt"), ("node", "2", "node-2/node.crt")]
    {
        let certificate = unrecorded(&folder, ".", &format!("{kind}/{name}"));
        assert_eq!(verdict(&folder.load(), &certificate), "accepted");
        folder.run(&format!("issue --{kind} {name}"));
        let warning = folder.run(&format!("revoke --{kind} {name}"));
        assert!(warning.contains("may lack the serial numbers"), "{warning}");
        assert_eq!(verdict(&folder.load(), &certificate), "Revoked");
        folder.run(&format!("revoke --certificate overwritten/{name}.crt"));
        assert_eq!(folder.listed(name, "state"), ["revoked"; 3]);
        folder.run(&format!("issue --{kind} {name}"));
        assert_eq!(verdict(&folder.load(), &folder.read(file)), "accepted");
    }
    assert_eq!(folder.listed("gone", "state"), ["revoked"]);
}

#[tokio::test]
async fn the_list_of_an_earlier_ca_does_not_reject_a_second_ca_with_its_subject() {
    let folder = earlier_folder();
    let certificate = unrecorded(&folder, "second", "user/shop");
    let second = folder.read("second/ca.crt");
    for trusted in [folder.read("ca.crt") + &second, second] {
        folder.write("node-1/ca.crt", &trusted);
        assert_eq!(verdict(&folder.load(), &certificate), "accepted");
    }
    folder.run("revoke --user shop");
    assert_eq!(verdict(&folder.load(), &certificate), "Revoked");
}

#[tokio::test]
async fn the_ca_of_an_earlier_release_is_replaced() {
    let folder = earlier_folder();
    let old = unrecorded(&folder, ".", "user/shop");
    folder.run("replace-ca start --offline");
    folder.run("replace-ca switch --offline");
    let issued = [old, folder.issue_user("shop"), folder.read("node-2/node.crt")];
    assert_eq!(issued.each_ref().map(|it| verdict(&folder.load(), it)), ["accepted"; 3]);
    folder.run("replace-ca finish --offline");
    assert_eq!(
        issued.map(|it| verdict(&folder.load(), &it)),
        ["UnknownIssuer", "accepted", "accepted"]
    );
    assert_eq!(folder.listed("gone", "state"), ["revoked"]);
    assert_eq!(folder.run("list"), "", "the record is complete");
}
