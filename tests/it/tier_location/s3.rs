//! An S3 bucket as the location, against a loopback server that replays responses in the format of
//! the S3 API.

use bucket::{Environment, ErrorKind, Objects};
use std::fs;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

const KEYS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];

/// Opens `s3://b/p` on a server that follows a script. Each step has a text that the request must
/// contain, and a response.
async fn open(credentials: &[(&str, &str)], script: Vec<(&'static str, String)>) -> Objects {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for (expected, response) in script {
            let mut socket = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while socket.read_line(&mut head).await.unwrap() > 2 {}
            let length =
                head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
            socket.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
            assert!(head.contains(expected), "expected {expected}: {head}");
            socket.write_all(response.as_bytes()).await.unwrap();
        }
        // Keep the port, so that an unexpected request cannot reach another test.
        while listener.accept().await.is_ok() {}
    });
    let loopback = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    let env: Environment = loopback
        .iter()
        .chain(credentials)
        .map(|&(name, value)| (name.into(), value.into()))
        .collect();
    Objects::open("s3://b/p/", env).unwrap()
}

fn response(head: &str, length: usize, body: &str) -> String {
    format!(
        "HTTP/1.1 {head}\r\nConnection: close\r\nETag: \"e\"\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

fn error(status: u16, code: &str) -> String {
    let body = format!(
        "<Error><Code>{code}</Code><Message>hunter2</Message><Token-0>hunter2</Token-0></Error>"
    );
    response(&format!("{status} Error"), body.len(), &body)
}

/// Returns a part of an object of five bytes.
fn part(range: &str, length: usize, body: &str) -> String {
    response(&format!("206 Partial Content\r\nContent-Range: bytes {range}/5"), length, body)
}

/// Returns a page of a listing of `p/d/`, with at most one object or directory.
fn page(name: &str, token: Option<&str>) -> String {
    let entry = match name {
        "" => String::new(),
        _ if name.ends_with('/') => {
            format!("<CommonPrefixes><Prefix>p/d/{name}</Prefix></CommonPrefixes>")
        }
        _ => format!(
            "<Contents><Key>p/d/{name}</Key><Size>5</Size><LastModified>2020-01-01T00:00:00Z</LastModified></Contents>"
        ),
    };
    let next = token.map(|token| {
        format!(
            "<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>"
        )
    });
    let body = format!("<ListBucketResult>{}{entry}</ListBucketResult>", next.unwrap_or_default());
    response("200 OK", body.len(), &body)
}

#[tokio::test]
async fn listings_follow_pages_up_to_their_limit() {
    let script = vec![
        ("prefix=p%2Fd%2F", page("a", Some("1"))),
        ("continuation-token=1", page("", Some("2"))),
        ("continuation-token=2", error(503, "SlowDown")),
        ("continuation-token=2", page("x/b", Some("unread"))),
        ("delimiter=%2F", page("x/", Some("3"))),
        ("continuation-token=3", page("y/", None)),
    ];
    let objects = open(&KEYS, script).await;
    assert_eq!(
        objects.list("d", 2).await.unwrap(),
        [("d/a".to_owned(), 5), ("d/x/b".to_owned(), 5)]
    );
    assert_eq!(objects.directories("d").await.unwrap(), ["x", "y"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn throttling_is_retried_three_times() {
    let mut script = vec![("PUT /b/p/a ", error(503, "SlowDown")); 5];
    script.push(("PUT /b/p/a ", response("200 OK", 0, "")));
    let objects = open(&KEYS, script).await;
    let failure = objects.put("a", vec!["x".into()]).await.unwrap_err();
    assert_eq!(failure.message, "s3://b/p: SlowDown (503 Service Unavailable)");
    objects.put("a", vec!["x".into()]).await.unwrap();
}

#[tokio::test]
async fn a_read_is_short_only_at_the_end_of_the_object() {
    let script = vec![
        ("bytes=0-4", part("0-4", 5, "01")),
        ("bytes=2-4", part("2-4", 3, "234")),
        ("bytes=3-8", part("3-4", 2, "34")),
        ("bytes=5-8", error(416, "InvalidRange")),
        ("bytes=0-4", part("0-4", 2, "01")),
        ("bytes=0-4", part("0-1", 2, "01")),
    ];
    let objects = open(&KEYS, script).await;
    for (range, expected) in [(0..5, "01234"), (3..9, "34"), (5..9, "")] {
        assert_eq!(objects.get("a", range).await.unwrap(), expected);
    }
    for reason in ["expected 5 bytes, got 2", "got 0..2"] {
        let failure = objects.get("a", 0..5).await.unwrap_err();
        assert!(failure.message.contains(reason), "{failure}");
    }
}

#[tokio::test]
async fn only_a_missing_key_is_not_found_and_errors_have_no_secrets() {
    for (response, kind, reason) in [
        (error(404, "NoSuchKey"), ErrorKind::NotFound, "does not exist"),
        (error(404, "NoSuchBucket"), ErrorKind::Unavailable, "NoSuchBucket"),
        (error(403, "AccessDenied"), ErrorKind::Unavailable, "AccessDenied"),
        (response("404 Not Found", 7, "hunter2"), ErrorKind::Unavailable, "404"),
    ] {
        let objects = open(&KEYS, vec![(" /b/p/a ", response); 4]).await;
        let failure = objects.get("a", 0..5).await.unwrap_err();
        assert!(failure.kind == kind && failure.message.contains(reason), "{failure:?}");
        assert!(!format!("{failure:?} {objects:?}").contains("hunter2"));
        assert_eq!(objects.delete("a").await.is_ok(), kind == ErrorKind::NotFound);
    }
}

#[tokio::test]
async fn rejected_credentials_are_read_again() {
    let dir = tempfile::tempdir().unwrap();
    let profile = dir.path().join("credentials");
    let issued = dir.path().join("issued.json");
    for (uses_process, rejection) in
        [(false, error(400, "ExpiredToken")), (true, error(403, "InvalidAccessKeyId"))]
    {
        let issue = |id: &str| {
            fs::write(&issued, format!(r#"{{"AccessKeyId": "{id}", "SecretAccessKey": "s"}}"#))
                .unwrap();
            let source = if uses_process {
                format!("credential_process = cat {}", issued.display())
            } else {
                format!("aws_access_key_id = {id}\naws_secret_access_key = s")
            };
            fs::write(&profile, format!("[default]\n{source}\n")).unwrap();
        };
        let deleted = response("204 No Content", 0, "");
        let script = vec![
            ("Credential=old/", deleted.clone()),
            ("Credential=old/", rejection),
            ("Credential=new/", deleted),
        ];
        issue("old");
        let objects =
            open(&[("AWS_SHARED_CREDENTIALS_FILE", profile.to_str().unwrap())], script).await;
        objects.delete("a").await.unwrap();
        issue("new");
        objects.delete("a").await.unwrap();
    }
}
