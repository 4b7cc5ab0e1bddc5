//! The certificate life cycle: authentication, expiry, revocation and CA rotation.

use crate::harness::{Cluster, DEADLINE, eventually};
use crate::kafka::{Connection, PRODUCE, produce_request};
use crate::security::secured::{
    admin_credentials, client, run_with_credentials, start_secured, start_secured_node,
};
use raft::NodeId;
use raft::transport::Secured;
use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use serde_json::json;
use server_core::security::UserName;
use server_core::security::folder::ClusterFolder;
use server_core::security::tls::provider;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

const DAY_SECS: u64 = 86_400;

/// Returns a client TLS configuration that trusts the CA in `path`. The key of the optional client
/// `certificate` must be next to it, with the extension `key`.
pub fn tls_config(path: &Path, certificate: Option<&Path>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(path.join("ca.crt")).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(provider());
    let config =
        config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let Some(certificate) = certificate else { return config.with_no_client_auth() };
    let key = PrivateKeyDer::from_pem_file(certificate.with_extension("key")).unwrap();
    let chain = vec![CertificateDer::from_pem_file(certificate).unwrap()];
    config.with_client_auth_cert(chain, key).unwrap()
}

pub async fn connect(
    config: ClientConfig,
    name: &'static str,
    address: &str,
) -> io::Result<Secured<TcpStream>> {
    let socket = TcpStream::connect(address).await?;
    Secured::connect(Arc::new(config).into(), name.try_into().unwrap(), socket).await
}

/// Sends a request that only an administrator may make, and returns the raw response.
async fn list_users(cluster: &Cluster, config: ClientConfig) -> io::Result<String> {
    let mut stream = connect(config, "localhost", &cluster.nodes[0].http).await?;
    let request = "GET /v1/users HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

/// Issues an administrator certificate that is valid for one day from the Unix time `not_before`,
/// and returns its path.
fn issue_valid_from(path: &Path, not_before: u64) -> PathBuf {
    let read = |name: &str| fs::read_to_string(path.join(name)).unwrap();
    let key = KeyPair::from_pem(&read("ca.key")).unwrap();
    let issuer = Issuer::from_ca_cert_pem(&read("ca.crt"), key).unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "admin");
    params.not_before = date_time_ymd(1970, 1, 1) + Duration::from_secs(not_before);
    params.not_after = params.not_before + Duration::from_secs(DAY_SECS);
    let key = KeyPair::generate().unwrap();
    let file = path.join(format!("{not_before}.crt"));
    fs::write(&file, params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
    fs::write(file.with_extension("key"), key.serialize_pem()).unwrap();
    file
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_accepted_only_for_its_name_and_validity_period() {
    let (cluster, path) = start_secured(1).await;
    let node = &cluster.nodes[0];
    let config_valid_from = |second| tls_config(&path, Some(&issue_valid_from(&path, second)));
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    assert!(
        list_users(&cluster, config_valid_from(now - 60))
            .await
            .unwrap()
            .starts_with("HTTP/1.1 200")
    );
    list_users(&cluster, config_valid_from(now - 2 * DAY_SECS))
        .await
        .expect_err("the certificate has expired");
    list_users(&cluster, config_valid_from(now + DAY_SECS))
        .await
        .expect_err("the certificate is not valid yet");
    let misnamed = connect(tls_config(&path, None), "other.example", &node.http).await.unwrap_err();
    assert!(misnamed.to_string().contains("not valid for name"), "{misnamed}");

    let expiring =
        connect(config_valid_from(now - DAY_SECS + 3), "localhost", &node.kafka).await.unwrap();
    Connection::from_stream(expiring).wait_for_close().await;
    eventually("the log reports the expired certificate", async || {
        cluster.log_text(0).contains("certificate expired").then_some(())
    })
    .await;

    let mut config = tls_config(&path, None);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let Ok(Secured::Tls(stream)) = connect(config, "localhost", &node.http).await else {
        panic!("no handshake")
    };
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_can_be_required_and_its_connections_end_when_it_is_revoked() {
    let (mut cluster, path) = start_secured(1).await;
    cluster.create_default_topic("t").await;
    let files = ClusterFolder::open(&path).unwrap();
    let user = UserName::new("admin").unwrap();
    let (certificate, _) = files.issue_user(&user).unwrap();
    cluster.terminate(0).await;
    start_secured_node(&mut cluster, 0, &path, &["--require-client-certificates"]);
    eventually("the CLI authenticates with the certificate", async || {
        let health =
            run_with_credentials(&cluster, &path, &certificate, &["cluster", "health"]).await;
        let topic =
            run_with_credentials(&cluster, &path, &certificate, &["topic", "describe", "t"]).await;
        (health.status.success() && topic.status.success()).then_some(())
    })
    .await;
    cluster.client.get(cluster.url(0, "/v1/topics")).send().await.expect_err("no certificate");

    let node = &cluster.nodes[0];
    let config = tls_config(&path, Some(&certificate));
    let mut kafka =
        Connection::from_stream(connect(config.clone(), "localhost", &node.kafka).await.unwrap());
    let produced = kafka.call(PRODUCE, &produce_request("t", &["a"])).await;
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
    let mut http = connect(config.clone(), "localhost", &node.http).await.unwrap();
    let follow = "GET /v1/topics/t/partitions/0/records?offset=0 HTTP/1.1\r\nhost: localhost\r\naccept: text/event-stream\r\n\r\n";
    http.write_all(follow.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    http.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");

    fs::copy(files.revoke_user(&user).unwrap(), path.join("node-1/ca.crl")).unwrap();
    cluster.reload_certificates(0, 1).await;
    kafka.wait_for_close().await;
    let ended = tokio::time::timeout(DEADLINE, http.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_ok(), "the stream is still open");
    list_users(&cluster, config).await.expect_err("the certificate is revoked");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_is_rotated_while_records_are_produced() {
    let (mut cluster, old) = start_secured(3).await;
    cluster.create_topic("t", 1, json!({})).await;
    let id = cluster.get(0, "/v1/cluster").await.unwrap()["cluster_id"].take();
    let new = old.with_file_name("new");
    let files = ClusterFolder::create(&new, serde_json::from_value(id).unwrap()).unwrap();
    let both = [&old, &new].map(|dir| fs::read(dir.join("ca.crt")).unwrap()).concat();
    let security = client::Security {
        authority: Some(both.clone()),
        user: Some(admin_credentials(&old)),
        certificate: None,
    };
    let servers: Vec<String> = cluster.http_addresses();
    let rotated = CancellationToken::new();

    let writer = async {
        let mut count = 0;
        while !rotated.is_cancelled() {
            // Use a new client for each record, so that each one needs a TLS handshake.
            let client = client::Client::secured(&servers, DEADLINE, &security).unwrap();
            let call = client::Call::new(reqwest::Method::POST, "/v1/topics/t/records");
            let record = json!({"records": [{"value": count.to_string()}]});
            client.call(&call.json(&record).repeatable()).await.unwrap();
            count += 1;
        }
        count
    };
    let rotation = async {
        for (step, names) in [&[][..], &["node.key", "node.crt"], &["ca.crt"]].iter().enumerate() {
            for (index, node) in cluster.nodes.iter().enumerate() {
                let host = node.http.rsplit_once(':').unwrap().0.to_owned();
                let from = files.issue_node(NodeId(node.id), &[host]).unwrap();
                let to = old.join(format!("node-{}", node.id));
                if step == 0 {
                    fs::write(to.join("ca.crt"), &both).unwrap();
                }
                for name in *names {
                    fs::rename(from.join(name), to.join(name)).unwrap();
                }
                cluster.reload_certificates(index, step + 1).await;
            }
        }
        rotated.cancel();
    };
    let (count, ()) = tokio::join!(writer, rotation);

    connect(tls_config(&old, None), "localhost", &servers[0])
        .await
        .expect_err("the client trusts only the old CA");
    let (name, password) = admin_credentials(&old);
    cluster.client = client(&new, Some((&name, &password)));
    // Restart a node to check that the nodes accept each other's new certificates.
    cluster.terminate(1).await;
    start_secured_node(&mut cluster, 1, &old, &[]);
    cluster.wait_until_healthy().await;
    let mut values: Vec<_> =
        cluster.read_all(0, "t", 0).await.into_iter().map(|record| record.1).collect();
    values.dedup();
    assert_eq!(values, (0..count).map(|it: u32| it.to_string()).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_certificate_is_revoked_is_cut_off_until_it_has_another_one() {
    let (cluster, path) = start_secured(3).await;
    let files = ClusterFolder::open(&path).unwrap();
    files.revoke_node(NodeId(3)).unwrap();
    for node in 0..2 {
        cluster.reload_certificates(node, 1).await;
        eventually("the other nodes disconnect from node 3", async || {
            (cluster.get(node, "/v1/cluster/health").await?["nodes_down"] == json!([3]))
                .then_some(())
        })
        .await;
    }
    eventually("node 3 cannot reach the other nodes", async || {
        (cluster.get(2, "/v1/cluster/health").await?["nodes_down"] == json!([1, 2])).then_some(())
    })
    .await;
    let host = cluster.nodes[2].http.rsplit_once(':').unwrap().0.to_owned();
    files.issue_node(NodeId(3), &[host]).unwrap();
    cluster.wait_until_healthy().await;
}
