//! A revocation ends all certificates of its holder, and no others.

use super::folder::{Folder, copy_dir, verdict};
use crate::security::access_control::node::{Node, fetch};
use protocol::kafka::ErrorCode;
use std::fs;

#[tokio::test]
async fn a_revocation_ends_every_renewal_but_no_later_certificate() {
    let folder = Folder::init();
    let bystander = folder.issue_user("other");
    for (flag, name, file) in
        [("--user", "shop", "user-shop.crt"), ("--node", "2", "node-2/node.crt")]
    {
        let mut issued = Vec::new();
        for _revocation in 0..2 {
            for _renewal in 0..3 {
                folder.run(&format!("issue {flag} {name}"));
                assert_eq!(verdict(&folder.load(), &folder.read(file)), "accepted");
                issued.push(folder.read(file));
            }
            let stderr = folder.run(&format!("revoke {flag} {name}"));
            assert!(!stderr.contains("warning"), "{stderr}");
            for certificate in &issued {
                assert_eq!(verdict(&folder.load(), certificate), "Revoked");
            }
        }
    }
    assert_eq!(folder.listed("shop", "state"), ["revoked"; 6]);
    assert_eq!(folder.listed("2", "state"), ["revoked"; 7]);
    assert_eq!(verdict(&folder.load(), &bystander), "accepted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_closes_the_connections_of_earlier_certificates() {
    let node = Node::start(&[]).await;
    let mut connections = Vec::new();
    for _ in 0..3 {
        let mut connection = node.kafka(Some(&node.issue_certificate("admin"))).await;
        assert_eq!(fetch(&mut connection).await, ErrorCode::NONE);
        connections.push(connection);
    }
    node.run(&format!("security revoke {} --user admin", node.security_dir.display())).await;
    node.cluster.reload_certificates(0, 1).await;
    for connection in &mut connections {
        connection.wait_for_close().await;
    }
}

#[tokio::test]
async fn a_single_certificate_is_revoked_by_serial_number_or_file() {
    let folder = Folder::init();
    let issued = ["shop"; 3].map(|user| folder.issue_user(user));
    folder.run(&format!("revoke --serial {}", folder.listed("shop", "serial")[0].to_lowercase()));
    folder.write("second.pem", &issued[1]);
    folder.run("revoke --certificate second.pem");
    assert_eq!(issued.map(|it| verdict(&folder.load(), &it)), ["Revoked", "Revoked", "accepted"]);

    folder.write("foreign.pem", &Folder::init().issue_user("shop"));
    folder.assert_refused("revoke --certificate foreign.pem", "lacks the key");
    folder.assert_refused("revoke --certificate ca.crt", "replace-ca");
    folder.assert_refused("revoke --serial 1234", "knows no certificate");
}

#[tokio::test]
async fn a_certificate_from_a_copy_of_the_directory_is_revoked_by_name() {
    let (folder, copy) = (Folder::init(), Folder::empty());
    copy_dir(folder.path(), copy.path());
    let unknown = copy.issue_user("shop");
    folder.assert_refused("revoke --user shop", "--force");
    folder.run("revoke --user shop --force");
    assert_eq!(verdict(&folder.load(), &unknown), "Revoked");
}

#[tokio::test]
async fn users_with_the_same_file_name_are_revoked_separately() {
    let folder = Folder::init();
    let issued = ["a/b", "a_b"].map(|user| folder.issue_user(user));
    folder.run("revoke --user a/b");
    assert_eq!(issued.map(|it| verdict(&folder.load(), &it)), ["Revoked", "accepted"]);
}

#[tokio::test]
async fn concurrent_revocations_all_take_effect() {
    let folder = &Folder::init();
    let users = ["a", "b", "c", "d", "e", "f"];
    let issued = users.map(|user| folder.issue_user(user));
    std::thread::scope(|scope| {
        for user in users {
            scope.spawn(move || folder.run(&format!("revoke --user {user}")));
        }
    });
    assert_eq!(issued.map(|it| verdict(&folder.load(), &it)), ["Revoked"; 6]);
}

#[test]
fn an_interrupted_renewal_is_recorded_and_leaves_a_matching_key() {
    let folder = Folder::init();
    let (file, unfinished) = ("node-1/node.crt", folder.file("node-1/node.crt.unfinished"));
    let first = folder.read(file);
    // The key can be written, but the certificate cannot.
    fs::create_dir(&unfinished).unwrap();
    folder.assert_refused("issue --node 1", "node.crt");
    folder.load();
    assert_eq!(folder.listed("1", "state"), ["valid"; 2]);
    fs::remove_dir(&unfinished).unwrap();

    // The state after a crash between the renaming of the key and that of the certificate.
    folder.run("issue --node 1");
    fs::rename(folder.file(file), &unfinished).unwrap();
    folder.write(file, &first);
    folder.issue_user("shop");
    folder.load();
}

#[tokio::test]
async fn a_missing_or_outdated_list_readmits_nobody() {
    let folder = Folder::init();
    let [_, second] = ["a", "b"].map(|user| folder.issue_user(user));
    folder.run("revoke --user a");
    let outdated = folder.read("ca.crl");
    folder.run("revoke --user b");
    let tls = folder.load();
    for (list, problems) in [(outdated, 1), (String::new(), 1), (folder.read("ca.crl"), 0)] {
        folder.write("node-1/ca.crl", &list);
        tls.reload().unwrap();
        assert_eq!(verdict(&tls, &second), "Revoked");
        assert_eq!(tls.report().status.problems.len(), problems);
    }
    fs::remove_file(folder.file("ca.crl")).unwrap();
    folder.run("revoke --node 2");
    assert_eq!(verdict(&folder.load(), &second), "Revoked");
}

#[tokio::test]
async fn a_revocation_applies_although_other_files_are_refused() {
    let folder = Folder::init();
    let certificate = folder.issue_user("shop");
    let tls = folder.load();
    folder.write("node-1/node.key", "");
    folder.run("revoke --user shop");
    tls.reload().unwrap_err();
    assert_eq!(verdict(&tls, &certificate), "Revoked");
}
