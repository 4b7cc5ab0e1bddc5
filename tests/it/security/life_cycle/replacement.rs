//! The procedure for replacing the CA in `docs/operate/certificates.md`.

use super::folder::{Folder, copy_dir, verdict};
use crate::harness::{Cluster, DEADLINE, eventually};
use crate::kafka::Connection;
use crate::security::access_control::node::fetch;
use crate::security::certificates::{connect, tls_config};
use crate::security::secured::{admin_credentials, client, start_secured, start_secured_node};
use client::{Call, Client, Security};
use reqwest::Method;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::{fs, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// A cluster under load, and the operator's directory, which the nodes do not read.
struct Site {
    cluster: Cluster,
    installed: PathBuf,
    folder: Folder,
    /// The number of acknowledged records.
    written: watch::Receiver<u32>,
}

impl Site {
    /// Copies its directory to each node in turn, and waits for writes in every mixed state.
    async fn distribute(&mut self) {
        for index in 0..self.cluster.nodes.len() {
            let name = format!("node-{}", index + 1);
            let reloads = self.cluster.log_text(index).matches("certificate was reloaded").count();
            // The node must see all files change at once, or it could log an extra reload.
            let (staged, target) = (self.installed.join("staged"), self.installed.join(&name));
            copy_dir(&self.folder.file(&name), &staged);
            fs::rename(&target, self.installed.join(format!("{name}.{reloads}"))).unwrap();
            fs::rename(staged, target).unwrap();
            self.cluster.reload_certificates(index, reloads + 1).await;
            let target = *self.written.borrow() + 3;
            self.written.wait_for(|count| *count >= target).await.unwrap();
        }
    }

    /// Runs a step until the brokers' reports give the expected refusal, or none.
    async fn step(&self, step: &str, refusal: Option<&str>) {
        eventually(step, async || {
            let (code, stderr) = self.folder.try_run(&format!("replace-ca {step}"));
            assert!(code == 5 || (code == 0 && refusal.is_none()), "{step}: {code}: {stderr}");
            refusal.map_or(code == 0, |reason| stderr.contains(reason)).then_some(())
        })
        .await;
    }

    async fn assert_access(&self, identities: &[String], is_accepted: bool) {
        for pem in identities {
            for node in &self.cluster.nodes {
                let response = self.request_as(pem, &node.http).await;
                if is_accepted {
                    assert!(response.unwrap().starts_with("HTTP/1.1 "));
                } else {
                    let error = response.unwrap_err();
                    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
                    assert!(matches!(cause, Some(rustls::Error::AlertReceived(_))), "{error:?}");
                }
            }
        }
    }

    /// Sends a request without an HTTP client. TLS 1.3 rejects a client's certificate just after
    /// the handshake, and hyper never completes a request that it queues while the connection
    /// closes (hyperium/hyper#4122).
    async fn request_as(&self, pem: &str, address: &str) -> io::Result<String> {
        // The file has both the certificate and its key.
        let identity = tempfile::tempdir().unwrap();
        let certificate = identity.path().join("user.crt");
        fs::write(&certificate, pem).unwrap();
        fs::write(certificate.with_extension("key"), pem).unwrap();
        let config = tls_config(self.folder.path(), Some(&certificate));
        let mut stream = connect(config, "localhost", address).await?;
        let request = "GET /v1/topics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
        // The node may already have closed the connection. The read then returns its alert.
        stream.write_all(request.as_bytes()).await.ok();
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }
}

/// Writes numbered records until it is stopped, each over a new connection. None may fail.
async fn write_records(
    folder: &Path,
    servers: &[String],
    written: watch::Sender<u32>,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        let authority = Some(fs::read(folder.join("ca.crt")).unwrap());
        let security =
            Security { authority, user: Some(admin_credentials(folder)), certificate: None };
        let client = Client::secured(servers, DEADLINE, &security).unwrap();
        let record = json!({"records": [{"value": written.borrow().to_string()}]});
        let call = Call::new(Method::POST, "/v1/topics/t/records").json(&record);
        client.call(&call.repeatable()).await.unwrap();
        written.send_modify(|count| *count += 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_is_replaced_twice_under_load_and_revocations_stay_in_force() {
    let (cluster, installed) = start_secured(3).await;
    cluster.create_topic("t", 1, json!({})).await;
    let mut folder = Folder::empty();
    copy_dir(&installed, folder.path());
    folder.server = Some(cluster.nodes[0].http.clone());
    let (sender, written) = watch::channel(0);
    let stopping = CancellationToken::new();
    let writer = tokio::spawn({
        let (path, servers, stopping) =
            (folder.path().to_owned(), cluster.http_addresses(), stopping.clone());
        async move { write_records(&path, &servers, sender, stopping).await }
    });
    let mut site = Site { cluster, installed, folder, written };
    let mut rejected = vec![site.folder.issue_user("before")];
    site.folder.run("revoke --user before");
    let mut shop = site.folder.issue_user("shop");

    for _replacement in 0..2 {
        let config = tls_config(site.folder.path(), Some(&site.folder.file("user-shop.crt")));
        let stream = connect(config, "localhost", &site.cluster.nodes[1].kafka).await.unwrap();
        let mut old_connection = Connection::from_stream(stream);
        site.step("start", None).await;
        site.step("switch", Some("broker 3 does not trust the new CA")).await;
        site.distribute().await;
        site.assert_access(&rejected, false).await;

        rejected.push(site.folder.issue_user("during"));
        site.step("switch", None).await;
        rejected.push(site.folder.issue_user("during"));
        site.folder.run("revoke --user during");
        site.step("finish", Some("broker 3 still uses a certificate of the old CA")).await;
        site.distribute().await;
        site.assert_access(&rejected, false).await;

        site.step("finish", Some("user shop has no certificate from the new CA")).await;
        let renewed = site.folder.issue_user("shop");
        site.assert_access(&[shop.clone(), renewed.clone()], true).await;
        fetch(&mut old_connection).await;
        site.step("finish", Some("CN=shop is connected to broker 2")).await;
        drop(old_connection);
        site.step("finish", None).await;
        site.step("start", Some("but the directory does not")).await;
        site.distribute().await;
        rejected.push(std::mem::replace(&mut shop, renewed));
        site.assert_access(&rejected, false).await;
        site.assert_access(std::slice::from_ref(&shop), true).await;
    }
    stopping.cancel();
    writer.await.unwrap();

    let Site { mut cluster, installed, folder, written } = site;
    let (name, password) = admin_credentials(folder.path());
    cluster.client = client(folder.path(), Some((&name, &password)));
    cluster.terminate(1).await;
    folder.assert_refused("replace-ca start", "broker 2 is down");
    start_secured_node(&mut cluster, 1, &installed, &[]);
    cluster.wait_until_healthy().await;
    let mut values: Vec<_> =
        cluster.read_all(0, "t", 0).await.into_iter().map(|record| record.1).collect();
    values.dedup();
    assert_eq!(values, (0..*written.borrow()).map(|it| it.to_string()).collect::<Vec<_>>());
}

#[tokio::test]
async fn steps_run_only_in_order_can_be_repeated_and_readmit_no_revoked_node() {
    let folder = Folder::init();
    let shop = folder.issue_user("shop");
    folder.run("revoke --node 2");
    folder.assert_refused("replace-ca switch --offline", "replace-ca start");
    folder.run("replace-ca start --offline");
    let both = folder.read("ca.crt");
    folder.run("replace-ca start --offline");
    assert_eq!(folder.read("ca.crt"), both);

    // The step fails after it has changed the issuing CA.
    let obstacle = folder.file("node-1/node.key.unfinished");
    fs::create_dir(&obstacle).unwrap();
    folder.assert_refused("replace-ca switch --offline", "node.key");
    folder.assert_refused("replace-ca finish --offline --force", "replace-ca switch");
    fs::remove_dir(obstacle).unwrap();
    folder.run("replace-ca switch --offline");
    folder.assert_refused("replace-ca start --offline", "replace-ca finish");
    folder.run("replace-ca finish --offline --force");
    assert_eq!(verdict(&folder.load(), &folder.read("node-1/node.crt")), "accepted");
    assert_eq!(folder.listed("2", "state"), ["revoked"]);
    assert_eq!(folder.listed("shop", "state"), ["untrusted"]);

    // A node that still trusts the old CA gets revocations for it.
    folder.run(&format!("revoke --serial {}", folder.listed("shop", "serial")[0]));
    folder.write("node-1/ca.crt", &both);
    assert_eq!(verdict(&folder.load(), &shop), "Revoked");
}
