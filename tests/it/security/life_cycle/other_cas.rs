//! Revocation lists of several CAs, and of intermediate CAs.

use super::folder::{Folder, verdict};
use super::pki::{Identity, ca, leaf};

#[tokio::test]
async fn a_list_applies_only_to_its_own_ca_even_if_another_has_the_same_name() {
    let folder = Folder::init();
    let [old, new] = ["same"; 2].map(|name| Identity::root(name, 365));
    let issued = [(&old, 7), (&old, 8), (&new, 7), (&new, 8)]
        .map(|(ca, serial)| ca.sign(&leaf("app", serial, 365)).certificate);
    // The directory's own CA need not come first, and its commands keep the other lists.
    folder.write("ca.crt", &[&*old.certificate, &new.certificate, &folder.read("ca.crt")].concat());
    folder.write("ca.crl", &[old.list(7), new.list(8)].concat());
    folder.run("issue --node 1");
    folder.issue_user("app");
    let warning = folder.run("revoke --user app");
    assert!(warning.contains("also trusts CN=same"), "{warning}");
    let tls = folder.load();
    assert_eq!(issued.map(|it| verdict(&tls, &it)), ["Revoked", "accepted", "accepted", "Revoked"]);
    let status = tls.report().status;
    assert!(status.problems.is_empty(), "{status:?}");
    assert!(status.warnings[0].contains("list of CN=same in ca.crl has expired"), "{status:?}");
}

#[tokio::test]
async fn revocations_apply_at_every_level_of_a_chain() {
    let folder = Folder::init();
    let root = Identity::root("root", 365);
    let middle = root.sign(&ca("middle", 2, 365));
    let client = middle.sign(&leaf("app", 3, 365)).certificate;
    let chain = [&*client, &middle.certificate].concat();
    let trusted = folder.read("ca.crt") + &root.certificate;
    folder.write("node-1/ca.crt", &trusted);
    for (lists, expected) in [
        (root.list(3), "accepted"),
        (middle.list(2) + &middle.list(3), "Revoked"),
        (root.list(2), "Revoked"),
    ] {
        folder.write("node-1/ca.crl", &lists);
        assert_eq!(verdict(&folder.load(), &chain), expected);
    }
    folder.write("node-1/ca.crt", &(trusted + &middle.certificate));
    assert_eq!(verdict(&folder.load(), &client), "UnknownIssuer");
}
