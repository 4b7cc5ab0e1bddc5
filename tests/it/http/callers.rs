//! Which HTTP requests a node serves, and the resources that one client can use: host names,
//! cross-origin requests, responses sent before the request is complete, and the memory held by
//! bodies and responses.

use crate::harness::embedded::{Client, Cluster, DEADLINE, HttpServer, eventually, header};
use crate::harness::http::client_builder;
use crate::observability::memory::bodies_bytes;
use protocol::ErrorKind;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use server_http::{HostPolicy, Limits};
use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

const RECORDS: &str = "/v1/topics/t/partitions/0/records";
const JSON: &str = "application/json";
const OCTETS: &str = "application/octet-stream";

/// Sends bytes and reads until the connection ends.
async fn exchange(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    timeout(DEADLINE, stream.read_to_end(&mut response)).await.unwrap().unwrap();
    String::from_utf8(response).unwrap()
}

/// Parses the status code of a raw response.
fn status(response: &str) -> u16 {
    response.split(' ').nth(1).unwrap_or_else(|| panic!("{response:?}")).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ambiguously_framed_http_request_is_rejected() {
    let cluster = Cluster::start(1).await;
    let address = cluster.address(0);
    let close = "Connection: close\r\n";
    for (request, expected) in [
        (format!("GET /livez HTTP/1.1\r\nHost: localhost\r\n{close}\r\n"), 200),
        (format!("GET /livez HTTP/1.1\r\n{close}\r\n"), 400),
        (format!("GET /livez HTTP/1.1\r\nHost:\r\n{close}\r\n"), 400),
        (format!("GET /livez HTTP/1.1\r\nHost: localhost\r\nHost: localhost\r\n{close}\r\n"), 400),
        (format!("GET /livez HTTP/1.1\nHost: localhost\r\n{close}\r\n"), 400),
        (format!("GET /livez HTTP/1.1\r\nHost: localhost\n{close}\r\n"), 400),
        (format!("GET /livez HTTP/1.1\r\nHost: localhost\r\n{close}\n"), 400),
        (format!("GET /livez HTTP/1.1\r\nHost: evil.example\r\n{close}\r\n"), 421),
        (format!("GET http://evil.example/livez HTTP/1.1\r\nHost: localhost\r\n{close}\r\n"), 421),
        (format!("GET http://localhost/livez HTTP/1.1\r\nHost: localhost\r\n{close}\r\n"), 200),
        ("GET /livez HTTP/1.0\r\n\r\n".to_owned(), 200),
    ] {
        let response = exchange(address, &request).await;
        assert_eq!(status(&response), expected, "{request:?}: {response}");
    }
    // Requests that precede the invalid one on the connection get a response; later ones do not.
    let good = "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let bad = "POST /topics HTTP/1.1\nHost: localhost\r\nContent-Length: 60\r\n\r\n";
    let response = exchange(address, &format!("{good}{bad}{good}")).await;
    let statuses: Vec<u16> =
        response.split("HTTP/1.1 ").skip(1).map(|part| part[..3].parse().unwrap()).collect();
    assert_eq!(statuses, [200, 400], "{response}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_rejects_requests_for_unknown_host_names() {
    let cluster = Cluster::start_with(1, |config| {
        config.advertise_http = Some("node1.ottla.example:80".into());
        config.http_hosts = vec!["*.cluster.local".parse().unwrap()];
    })
    .await;
    let client = cluster.client(0);
    for (host, expected) in [
        ("node1.ottla.example", 200),
        ("ottla.default.svc.cluster.local:8080", 200),
        ("10.0.0.1:8080", 200),
        ("localhost:3000", 200),
        ("rebound.evil.example", 421),
        ("0.0.0.0:8080", 421),
        ("[::ffff:127.0.0.1]:8080", 421),
    ] {
        let response = client.get("/v1/topics").header("host", host).send().await.unwrap();
        assert_eq!(response.status().as_u16(), expected, "{host}");
        if expected == 421 {
            let body: Value = response.json().await.unwrap();
            assert_eq!(body["error_code"], ErrorKind::WrongHost.row().code);
            assert!(
                body["message"].as_str().unwrap().contains(host.trim_end_matches(":8080")),
                "{body}"
            );
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cross_origin_request_cannot_change_state() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    assert_eq!(client.produce("t", &["a"]).await.status(), 200);
    let join = client.post("/v1/groups/g/members", JSON, r#"{"topics":["t"],"member_id":"m"}"#);
    assert_eq!(join.send().await.unwrap().status(), 201);
    let instance = client.post("/consumers/c", JSON, r#"{"name":"i"}"#).send().await.unwrap();
    assert_eq!(instance.status(), 200);
    let cross_origin = [("origin", "http://evil.example"), ("sec-fetch-site", "cross-site")];
    let changes = [
        (Method::POST, "/v1/topics/t/records"),
        (Method::POST, "/topics/t"),
        (Method::PUT, "/v1/topics/u"),
        (Method::DELETE, "/v1/topics/t"),
        (Method::POST, "/v1/groups/g/members"),
        (Method::POST, "/consumers/c"),
        (Method::GET, "/v1/groups/g/records"),
        (Method::GET, "/v1/groups/g/members/m/records"),
        (Method::GET, "/consumers/c/instances/i/records"),
        (Method::HEAD, "/consumers/c/instances/i/records/"),
    ];
    // A page can suppress those headers when it navigates.
    for (name, value) in
        [("accept", "text/html,*/*"), ("user-agent", "Mozilla/5.0 (KHTML, like Gecko)")]
    {
        for (method, path) in changes.iter().filter(|(method, _)| method.is_safe()) {
            let response = client.request(method.clone(), path).header(name, value).send().await;
            assert_eq!(response.unwrap().status(), StatusCode::FORBIDDEN, "{name}: {path}");
        }
    }
    for (name, value) in cross_origin {
        for (method, path) in &changes {
            let response = client.request(method.clone(), path).header(name, value).send().await;
            let response = response.unwrap();
            assert_eq!(response.status(), StatusCode::FORBIDDEN, "{name}: {method} {path}");
            assert!(!response.headers().contains_key("access-control-allow-origin"));
        }
        let read_response = client.get(RECORDS).header(name, value).send().await.unwrap();
        assert_eq!(read_response.status(), StatusCode::OK);
        assert_eq!(header(&read_response, "cross-origin-resource-policy"), "same-origin");
        assert_eq!(header(&read_response, "x-content-type-options"), "nosniff");
    }
    // Same-origin requests and non-browser requests are allowed.
    for (name, value) in [("sec-fetch-site", "same-origin"), ("accept", "*/*")] {
        let request = client.get("/v1/groups/g/members/m/records?delivery=0");
        let polled: Value = request.header(name, value).send().await.unwrap().json().await.unwrap();
        assert!(polled["records"].is_array(), "{polled}");
    }
    assert_eq!(client.json("/v1/topics/t").await["name"], "t");
    let docs = client.get("/").header("accept", "text/html").send().await.unwrap();
    assert!(header(&docs, "content-security-policy").contains("frame-ancestors 'none'"));
    assert_eq!(header(&docs, "x-frame-options"), "DENY");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_get_that_advances_a_consumer_is_treated_as_state_changing() {
    let openapi = server_http::description();
    let reads_records = |path: &&String| {
        path.ends_with("/records") && (path.contains("/groups/") || path.contains("/consumers/"))
    };
    let paths = openapi["paths"].as_object().unwrap();
    let gets: Vec<&String> =
        paths.iter().filter(|(_, item)| item.get("get").is_some()).map(|(path, _)| path).collect();
    let advancing: Vec<_> = gets.into_iter().filter(reads_records).collect();
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    assert!(advancing.len() >= 3, "{advancing:?}");
    for path in advancing {
        let path = path.replace(['{', '}'], "");
        let request = client.get(&path).header("origin", "http://evil.example");
        assert_eq!(request.send().await.unwrap().status(), StatusCode::FORBIDDEN, "{path}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_allowed_origin_receives_cors_headers() {
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({})).await;
    let allowed_origin = "https://console.example";
    let access =
        HostPolicy { origins: vec![allowed_origin.parse().unwrap()], ..HostPolicy::default() };
    let server = HttpServer::start_with_access(cluster.broker(0), Limits::DEFAULT, access).await;
    let client = server.client();
    let preflight = |client: &Client, origin: &str| {
        let request = client.request(Method::OPTIONS, RECORDS).header("origin", origin);
        let request = request.header("access-control-request-method", "POST");
        request.header("access-control-request-headers", "content-type,producer-id")
    };
    let response = preflight(&client, allowed_origin).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::NO_CONTENT);
    assert_eq!(header(&response, "access-control-allow-origin"), allowed_origin);
    assert!(header(&response, "access-control-allow-methods").contains("POST"));
    let allowed_headers = header(&response, "access-control-allow-headers");
    assert_eq!(allowed_headers, "content-type,producer-id");
    assert_eq!(header(&response, "access-control-max-age"), "600");
    assert!(header(&response, "vary").contains("origin"));

    let post = client.post(RECORDS, JSON, r#"{"records":[{"value":"a"}]}"#);
    let post = post.header("origin", allowed_origin).header("sec-fetch-site", "cross-site");
    let response = post.send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(header(&response, "access-control-allow-origin"), allowed_origin);
    assert_eq!(header(&response, "access-control-expose-headers"), "*");
    // Error responses also carry the CORS header.
    let response =
        client.get("/v1/topics/none").header("origin", allowed_origin).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::NOT_FOUND);
    assert_eq!(header(&response, "access-control-allow-origin"), allowed_origin);

    for origin in ["https://evil.example", "https://console.example.evil.example", "null"] {
        let response = preflight(&client, origin).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::FORBIDDEN, "{origin}");
        let response = client.get(RECORDS).header("origin", origin).send().await.unwrap();
        assert!(!response.headers().contains_key("access-control-allow-origin"));
        assert!(header(&response, "vary").contains("accept"));
        let varies = response.headers().get_all("vary");
        assert!(varies.iter().any(|value| value == "origin"));
    }
    // Without configured origins, CORS is disabled.
    let response = preflight(&cluster.client(0), allowed_origin).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::METHOD_NOT_ALLOWED);
    assert!(!response.headers().contains_key("access-control-allow-origin"));
    server.stop().await;
    cluster.stop().await;
}

/// Sends the whole request before reading the response, as many clients do.
async fn send_then_read(address: SocketAddr, headers: &str, body: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(headers.as_bytes()).await.unwrap();
    stream.write_all(body).await.unwrap_or_else(|error| panic!("{headers:?}: {error}"));
    let mut response = Vec::new();
    timeout(DEADLINE, stream.read_to_end(&mut response)).await.unwrap().unwrap();
    String::from_utf8(response).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_is_still_sending_can_read_an_early_response() {
    const BODY_BYTES: usize = 24 << 20;
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({})).await;
    let limits = Limits { body_bytes_max: 1 << 20, ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let saturated = Limits { requests_max: 0, ..Limits::DEFAULT };
    let saturated = HttpServer::start(cluster.broker(0), saturated).await;
    let body = vec![b'x'; BODY_BYTES];
    let mut chunks = Vec::new();
    for chunk in body.chunks(1 << 20) {
        write!(chunks, "{:x}\r\n", chunk.len()).unwrap();
        chunks.extend_from_slice(chunk);
        chunks.extend_from_slice(b"\r\n");
    }
    chunks.extend_from_slice(b"0\r\n\r\n");
    let length = format!("Content-Length: {BODY_BYTES}\r\n");
    let chunked = "Transfer-Encoding: chunked\r\n";
    let octets = format!("Content-Type: {OCTETS}\r\n");
    for (address, path, fields, expected) in [
        (server.address, RECORDS, format!("{length}{octets}"), 413),
        (server.address, RECORDS, format!("{chunked}{octets}"), 413),
        (server.address, RECORDS, format!("{length}Content-Type: text/html\r\n"), 415),
        (server.address, "/v1/topics/none/records", format!("{length}{octets}"), 404),
        (server.address, "/nowhere", format!("{chunked}{octets}"), 404),
        (server.address, "/v1/cluster", format!("{length}{octets}"), 405),
        (server.address, RECORDS, format!("{length}{octets}Origin: http://evil.example\r\n"), 403),
        (saturated.address, RECORDS, format!("{length}{octets}"), 429),
    ] {
        let headers = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\n{fields}\r\n");
        let body = if headers.contains("chunked") { &chunks } else { &body };
        let response = send_then_read(address, &headers, body).await;
        assert_eq!(status(&response), expected, "{headers}");
        assert!(response.to_ascii_lowercase().contains("connection: close"), "{response}");
    }
    let headers = format!("POST {RECORDS} HTTP/1.1\r\nHost: evil.example\r\n{length}{octets}\r\n");
    assert_eq!(status(&send_then_read(server.address, &headers, &body).await), 421);
    server.stop().await;
    saturated.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn declared_but_unsent_body_bytes_do_not_count_against_the_budget() {
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({})).await;
    let limits =
        Limits { bodies_bytes_max: 256 << 10, body_pause_max: DEADLINE, ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let client = server.client();
    let mut connections = Vec::new();
    for _ in 0..9 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let headers = format!(
            "POST {RECORDS} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {OCTETS}\r\n\
             Content-Length: 67108864\r\n\r\nx"
        );
        stream.write_all(headers.as_bytes()).await.unwrap();
        connections.push(stream);
    }
    wait_for_in_flight(&client, 10).await;
    let produced = client.post(RECORDS, OCTETS, vec![b'x'; 100 << 10]).send().await.unwrap();
    assert_eq!(produced.status(), StatusCode::OK);
    drop(connections);
    server.stop().await;
    cluster.stop().await;
}

/// Waits until `count` requests are in flight, including the metrics request itself.
async fn wait_for_in_flight(client: &Client, count: usize) {
    let expected = format!("ottla_http_requests_in_flight {count}");
    eventually("the requests are in flight", async || {
        let metrics = client.get("/metrics").send().await.unwrap().text().await.unwrap();
        metrics.lines().any(|actual| actual == expected).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs a second loopback address")]
async fn one_client_address_can_use_only_its_share_of_the_budget() {
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({})).await;
    let limits = Limits {
        bodies_bytes_max: 1 << 20,
        bodies_bytes_per_address_max: 256 << 10,
        body_pause_max: DEADLINE,
        body_time_max: DEADLINE,
        ..Limits::DEFAULT
    };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let client = server.client();
    // The first request holds most of this address's budget.
    let mut first = TcpStream::connect(server.address).await.unwrap();
    let headers = format!(
        "POST {RECORDS} HTTP/1.1\r\nHost: localhost\r\nContent-Type: {OCTETS}\r\n\
         Content-Length: 1000000\r\n\r\n"
    );
    first.write_all(headers.as_bytes()).await.unwrap();
    first.write_all(&vec![b'x'; 250 << 10]).await.unwrap();
    let is_counted = async || (bodies_bytes(&client).await >= 250 << 10).then_some(());
    eventually("all sent bytes are accounted for", is_counted).await;
    let body = vec![b'x'; 100 << 10];
    let response = client.post(RECORDS, OCTETS, body.clone()).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::TOO_MANY_REQUESTS);
    // Another address is not limited.
    let other = client_builder().local_address(Some([127, 0, 0, 2].into()));
    let other = other.build().unwrap().post(format!("http://{}{RECORDS}", server.address));
    let response = other.header("content-type", OCTETS).body(body.clone()).send().await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    drop(first);
    eventually("the request's memory is released", async || {
        let response = client.post(RECORDS, OCTETS, body.clone()).send().await.unwrap();
        (response.status() == StatusCode::OK).then_some(())
    })
    .await;
    server.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decompression_bomb_is_rejected_within_the_memory_budget() {
    let cluster = Cluster::start(1).await;
    cluster.client(0).create_topic("t", json!({})).await;
    let limits = Limits { bodies_bytes_max: 4 << 20, ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let client = server.client();
    // Use streaming compression, which does not declare the decompressed size.
    let mut zstd = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    for _ in 0..64 {
        zstd.write_all(&vec![b'0'; 1 << 20]).unwrap();
        gzip.write_all(&vec![b'0'; 1 << 20]).unwrap();
    }
    for (coding, bomb) in [("zstd", zstd.finish().unwrap()), ("gzip", gzip.finish().unwrap())] {
        let requests = (0..8).map(|_| {
            let request = client.post(RECORDS, OCTETS, bomb.clone());
            request.header("content-encoding", coding).send()
        });
        for response in futures::future::join_all(requests).await {
            assert_eq!(response.unwrap().status(), StatusCode::TOO_MANY_REQUESTS, "{coding}");
        }
    }
    assert_eq!(client.produce("t", &["a"]).await.status(), 200);
    server.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_share_one_memory_limit() {
    const VALUE_BYTES: usize = 900 << 10;
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({ "config": { "compression.type": "zstd" } })).await;
    let value = "0123456789".repeat(VALUE_BYTES / 10);
    // The response must be larger than the kernel's socket buffers.
    for _ in 0..12 {
        let response = client.post(RECORDS, OCTETS, value.clone()).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
    }
    let limits = Limits {
        answers_bytes_max: 40 << 20,
        answers_bytes_per_address_max: 40 << 20,
        answer_pause_max: DEADLINE,
        ..Limits::DEFAULT
    };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let other = server.client();
    let path = format!("{RECORDS}?max_bytes=33554432");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nAccept: {JSON}\r\n\r\n");
    let mut readers = Vec::new();
    let is_rejected = eventually("the budget is full", async || {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(16 * 1024).unwrap();
        let mut reader = socket.connect(server.address).await.unwrap();
        reader.write_all(request.as_bytes()).await.unwrap();
        let mut status_line = [0; 12];
        timeout(DEADLINE, reader.read_exact(&mut status_line)).await.unwrap().unwrap();
        readers.push(reader);
        let is_rejected = status_line.ends_with(b"429");
        (is_rejected || readers.len() > 50).then_some(is_rejected)
    })
    .await;
    assert!(is_rejected, "{} responses are pending", readers.len());
    assert_eq!(other.get("/livez").send().await.unwrap().status(), StatusCode::OK);
    drop(readers);
    eventually("the responses' memory is released", async || {
        let response = other.get(RECORDS).send().await.unwrap();
        (response.status() == StatusCode::OK).then_some(())
    })
    .await;
    server.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn client_supplied_values_never_become_metric_labels() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    for index in 0..20 {
        let method = Method::from_bytes(format!("MADE{index}UP").as_bytes()).unwrap();
        for path in ["/livez", "/made/up/path"] {
            let response = client.request(method.clone(), path).send().await.unwrap();
            assert!(response.status().is_client_error(), "{path}");
        }
        let path = format!("/v1/topics/none-{index}");
        assert_eq!(client.get(&path).send().await.unwrap().status(), StatusCode::NOT_FOUND);
    }
    let metrics = client.get("/metrics").send().await.unwrap().text().await.unwrap();
    for made_up in ["MADE", "made/up", "none-"] {
        assert!(!metrics.contains(made_up), "{made_up}");
    }
    assert!(metrics.contains("method=\"other\""), "{metrics}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_non_json_body_is_rejected_with_a_readable_message() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    for (body, expected) in [
        (&b""[..], "the body is empty"),
        (b"\xff\xfe{\0}\0", "UTF-16"),
        (b"[]", "an object with a field `records`"),
        (b"{\"records\":[[\"k\",\"v\"]]}", "sequence"),
    ] {
        let response = client.post(RECORDS, JSON, body).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::BAD_REQUEST);
        let error: Value = response.json().await.unwrap();
        assert!(error["message"].as_str().unwrap().contains(expected), "{error}");
    }
    let with_bom = "\u{feff}{\"records\":[{\"value\":\"a\"}]}";
    assert_eq!(client.post(RECORDS, JSON, with_bom).send().await.unwrap().status(), StatusCode::OK);
    let with_bom = "\u{feff}{}";
    let put =
        client.request(Method::PUT, "/v1/topics/u").header("content-type", JSON).body(with_bom);
    assert_eq!(put.send().await.unwrap().status(), StatusCode::CREATED);
    for body in ["[]", "[null]", "[1,1,{},false]"] {
        let put =
            client.request(Method::PUT, "/v1/topics/v").header("content-type", JSON).body(body);
        assert_eq!(put.send().await.unwrap().status(), StatusCode::BAD_REQUEST, "{body}");
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_reader_is_disconnected_after_the_configured_timeout() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client(0);
    client.create_topic("t", json!({})).await;
    let value = vec![b'0'; 900 << 10];
    assert_eq!(client.post(RECORDS, OCTETS, value).send().await.unwrap().status(), 200);
    let limits = Limits { answer_pause_max: Duration::from_secs(1), ..Limits::DEFAULT };
    let server = HttpServer::start(cluster.broker(0), limits).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    let mut slow = socket.connect(server.address).await.unwrap();
    let request = format!("GET {RECORDS} HTTP/1.1\r\nHost: localhost\r\nAccept: {JSON}\r\n\r\n");
    slow.write_all(request.repeat(8).as_bytes()).await.unwrap();
    // Reading an occasional byte does not keep the connection open.
    let other = server.client();
    eventually("the slow reader is disconnected", async || {
        let _read = timeout(Duration::from_millis(1), slow.read(&mut [0; 1])).await;
        let metrics = other.get("/metrics").send().await.unwrap().text().await.unwrap();
        metrics.lines().any(|line| line == "ottla_http_connections 1").then_some(())
    })
    .await;
    server.stop().await;
    cluster.stop().await;
}
