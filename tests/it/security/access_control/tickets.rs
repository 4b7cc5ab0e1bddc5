//! A stream ticket allows one read on any node, and no more than the credential behind it does.

use super::node::{Node, RECORDS};
use super::provider::Provider;
use crate::harness::embedded::events::EventReader;
use crate::harness::embedded::{Cluster, header};
use crate::harness::http::{Client, send};
use crate::harness::{DEADLINE, eventually};
use crate::security::secured::{client, start_secured_with};
use serde_json::{Value, json};

const ORIGIN: &str = "https://shop.example";
const READS: [&str; 3] = [
    "/v1/topics/t/records?offset=earliest",
    RECORDS,
    "/v1/groups/g/records?topics=t&auto_offset_reset=earliest",
];

/// Returns `url` with a ticket.
async fn with_ticket(login: &Client, url: &str) -> String {
    let issued = login.call("POST /v1/tickets", &json!({"url": url})).await;
    let separator = if url.contains('?') { '&' } else { '?' };
    let expected = format!("{url}{separator}ticket={}", issued["ticket"].as_str().unwrap());
    assert_eq!(issued["url"], expected);
    assert_eq!(issued["expires_in_ms"], 60_000);
    expected
}

/// Returns a client without credentials.
fn page_of(node: &Node) -> Client {
    node.cluster.http_as(0, &client(&node.security_dir, None))
}

async fn status(client: &Client, url: &str) -> u16 {
    client.get(url).send().await.unwrap().status().as_u16()
}

async fn next_value(events: &mut EventReader) -> Option<String> {
    loop {
        let data = events.next().await?.data.unwrap_or_default();
        if let Some(value) = data["value"].as_str() {
            return Some(value.to_owned());
        }
    }
}

/// Changes the characters of the ticket at the end of `url`, one at a time.
async fn assert_alterations_fail(page: &Client, url: &str) {
    for at in url.rfind('=').unwrap() + 1..url.len() {
        let mut altered = url.to_owned();
        altered.replace_range(at..=at, if url[at..].starts_with('A') { "B" } else { "A" });
        assert_eq!(send(page.get(&altered)).await.0, 401, "character {at} of {url}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_streams_from_any_node_even_without_the_issuing_one() {
    let (mut cluster, dir) = start_secured_with(3, &["--cors-origin", ORIGIN]).await;
    cluster.create_default_topic("t").await;
    cluster.produce_until_accepted(0, "t", &[json!({"partition": 0, "value": "a"})]).await;
    let pages = [0, 1, 2].map(|index| cluster.http_as(index, &client(&dir, None)));
    for read in READS {
        let url = with_ticket(&cluster.http(0), read).await;
        let request = pages[1].get(&url).header("accept", "text/event-stream");
        let response = request.header("origin", ORIGIN).send().await.unwrap();
        assert_eq!(header(&response, "access-control-allow-origin"), ORIGIN);
        assert_eq!(header(&response, "access-control-expose-headers"), "*");
        assert_eq!(next_value(&mut EventReader::from_response(response)).await.unwrap(), "a");
    }
    let group = with_ticket(&cluster.http(0), READS[2]).await;
    assert_eq!(send(pages[1].get(&group).header("origin", "https://other.example")).await.0, 403);

    let url = with_ticket(&cluster.http(0), RECORDS).await;
    for page in &pages {
        assert_eq!(send(page.get(&url).header("prefer", "redirect")).await.0, 200);
    }
    cluster.kill(0);
    eventually("the read succeeds", async || (status(&pages[2], &url).await == 200).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_allows_only_its_read_and_is_never_recorded() {
    let dir = tempfile::tempdir().unwrap();
    let audit = dir.path().join("audit.log");
    let mut node = Node::start(&["--audit-file", audit.to_str().unwrap()]).await;
    node.produce_as_admin("a").await;
    node.produce_as_admin("b").await;
    let page = page_of(&node);
    let url = with_ticket(&node.cluster.http(0), &format!("{RECORDS}?offset=0")).await;
    let (id, _) = EventReader::open(page.get(&url)).await.next_record().await;
    for resumed in [
        page.get(&url).header("last-event-id", &id),
        page.get(&format!("{url}&last_event_id={id}")),
    ] {
        assert_eq!(EventReader::open(resumed).await.next_record().await.1, "b");
    }

    let (_, ticket) = url.rsplit_once('=').unwrap();
    let mut outputs = Vec::new();
    for line in [
        format!("GET {url}&isolation=uncommitted"),
        format!("GET {url}&ticket={ticket}"),
        format!("GET {}", url.replace("offset=0", "offset=1")),
        format!("GET {}", url.replace("/t/", "/u/")),
        format!("GET {}", url.replace("/0/", "/1/")),
        format!("GET {}", url.replace("/partitions/0", "")),
        format!("GET {RECORDS}?ticket="),
        format!("GET /v1/users?ticket={ticket}"),
        format!("HEAD {url}"),
        format!("POST {url}"),
        format!("POST /v1/tickets?ticket={ticket}"),
    ] {
        let (status, body) = send(page.line(&line, &Value::Null)).await;
        assert_eq!(status, 401, "{line}");
        outputs.push(body.to_string());
    }
    assert_eq!(send(page.get(RECORDS).bearer_auth(ticket)).await.0, 401);
    assert_alterations_fail(&page, &url).await;

    outputs.push(node.cluster.http(0).metrics().await);
    node.cluster.terminate(0).await;
    let audit = std::fs::read_to_string(audit).unwrap();
    assert!(audit.contains("POST /v1/tickets"), "{audit}");
    outputs.extend([audit, node.cluster.log_text(0)]);
    assert!(outputs.iter().all(|text| !text.contains(&ticket[..40])));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_ends_a_ticket_and_its_stream() {
    let provider = Provider::start().await;
    let node = Node::start(&["--oidc-issuer", &provider.address]).await;
    let page = page_of(&node);
    node.add_user("cy").await;
    let token = node.run("token create cy web").await["token"].take();
    let certified = |user| node.with_certificate(&node.issue_certificate(user));
    let password = node.security_dir.join("new.password");
    std::fs::write(&password, "another-password").unwrap();
    let change = format!("user alter bo --password-file {}", password.display());
    let revoke = format!("security revoke {} --user ed", node.security_dir.display());
    for (user, login, command, expected) in [
        ("al", node.add_user("al").await, "user delete al", 401),
        ("bo", node.add_user("bo").await, change.as_str(), 401),
        ("cy", node.with_token(token.as_str().unwrap()), "token delete cy web", 401),
        ("di", certified("di"), "user delete di", 401),
        ("ed", certified("ed"), revoke.as_str(), 401),
        ("sso:flo", node.with_token(&provider.token("flo", 3600)), "user delete sso:flo", 401),
        ("gus", node.add_user("gus").await, "acl deny gus read --topic t", 403),
    ] {
        node.run(&format!("acl allow {user} read --topic t")).await;
        let url = with_ticket(&node.cluster.http_as(0, &login), RECORDS).await;
        let mut events = EventReader::open(page.get(&url)).await;
        node.run(command).await;
        if command == revoke {
            node.cluster.reload_certificates(0, 1).await;
        }
        assert_eq!(status(&page, &url).await, expected, "{command}");
        let end = tokio::time::timeout(DEADLINE, next_value(&mut events)).await;
        assert_eq!(end, Ok(None), "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ticket_has_neither_more_rights_nor_more_time_than_its_issuer() {
    let provider = Provider::start().await;
    let node = Node::start(&["--oidc-issuer", &provider.address, "--oidc-user-prefix="]).await;
    // A subject inherits nothing from the local administrator of its name.
    let subject = node.cluster.http_as(0, &node.with_token(&provider.token("admin", 3600)));
    node.run("acl allow admin read --group g").await;
    for read in READS {
        assert_eq!(send(subject.line("POST /v1/tickets", &json!({"url": read}))).await.0, 403);
    }
    node.run("acl allow admin read --topic t").await;
    let url = with_ticket(&subject, RECORDS).await;
    node.run("acl deny admin read --topic t").await;
    assert_eq!(status(&page_of(&node), &url).await, 403);

    let token = node.run("token create admin brief --expires 50s").await["token"].take();
    let brief = node.cluster.http_as(0, &node.with_token(token.as_str().unwrap()));
    let issued = brief.call("POST /v1/tickets", &json!({"url": RECORDS})).await;
    assert!(issued["expires_in_ms"].as_u64().unwrap() <= 51_000, "{issued}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_stream_outlasts_its_ticket() {
    let node = Node::start(&[]).await;
    let page = page_of(&node);
    let mut lifetime_ms = 100;
    let (url, mut events) = eventually("a ticket lasts until it is used", async || {
        lifetime_ms *= 2;
        let request = json!({"url": RECORDS, "expires_in_ms": lifetime_ms});
        let issued = node.send_as_admin("POST /v1/tickets", request).await;
        let url = issued["url"].as_str().unwrap().to_owned();
        let response = page.get(&url).header("accept", "text/event-stream").send().await.unwrap();
        (response.status() == 200).then(|| (url, EventReader::from_response(response)))
    })
    .await;
    let refusal = eventually("the ticket expires", async || {
        Some(page.get(&url).send().await.unwrap()).filter(|response| response.status() == 401)
    })
    .await;
    assert!(header(&refusal, "www-authenticate").starts_with("Bearer"), "a browser would prompt");
    // A change of the users makes the node check its streams again.
    node.add_user("bystander").await;
    node.produce_as_admin("late").await;
    assert_eq!(events.next_record().await.1, "late");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsecured_cluster_issues_tickets_that_a_secured_one_rejects() {
    let secured = Node::start(&[]).await;
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    client.produce("t", &["a"]).await;
    for read in READS {
        let url = with_ticket(&client, read).await;
        assert_eq!(next_value(&mut EventReader::open(client.get(&url)).await).await.unwrap(), "a");
        assert_eq!(status(&page_of(&secured), &url).await, 401);
        assert_alterations_fail(&client, &url).await;
    }
    for body in [
        json!({"url": ""}),
        json!({"url": "/v1/users"}),
        json!({"url": "/v1/topics//records"}),
        json!({"url": "/v1/groups/g/members/m/records"}),
        json!({"url": "http://localhost/v1/topics/t/records"}),
        json!({"url": "/v1/topics/t/records#top"}),
        json!({"url": "/v1/topics/t/records?ticket=a"}),
        json!({"url": RECORDS, "expires_in_ms": 0}),
        json!({"url": RECORDS, "expires_in_ms": 60_001}),
    ] {
        assert_eq!(send(client.line("POST /v1/tickets", &body)).await.0, 400, "{body}");
    }
    cluster.stop().await;
}
