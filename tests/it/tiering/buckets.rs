//! Prefixes and storage classes. A loopback server presents a directory as a read-only bucket,
//! because the S3 servers that tests can install have no archive class.

use super::{ONE_OBJECT_EACH, files_in, objects_in, start_at};
use crate::copies::site::{CommandOutput, Site, backup_dir};
use crate::harness::eventually;
use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use tokio::net::TcpListener;

/// The content of a file that stands for an archived object.
const ARCHIVED: &[u8] = b"archived";

async fn list(
    State(root): State<PathBuf>,
    Query(query): Query<BTreeMap<String, String>>,
) -> String {
    let prefix = &query["prefix"];
    let directory = root.join(prefix);
    let entry = |file: &PathBuf| {
        let name = file.strip_prefix(&directory).unwrap().to_str().unwrap();
        match name.split_once('/').filter(|_| query.contains_key("delimiter")) {
            Some((top, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{top}/</Prefix></CommonPrefixes>")
            }
            None => format!(
                "<Contents><Key>{prefix}{name}</Key><Size>{}</Size>\
                 <LastModified>2020-01-01T00:00:00Z</LastModified></Contents>",
                file.metadata().unwrap().len()
            ),
        }
    };
    let entries: BTreeSet<String> = files_in(&directory).iter().map(entry).collect();
    format!("<ListBucketResult>{}</ListBucketResult>", entries.into_iter().collect::<String>())
}

async fn read(State(root): State<PathBuf>, Path(key): Path<String>) -> Response {
    let content = fs::read(root.join(key)).unwrap();
    if content == ARCHIVED {
        let error = "<Error><Code>InvalidObjectState</Code><Message>Archived</Message></Error>";
        return (StatusCode::FORBIDDEN, error).into_response();
    }
    ([("etag", "\"e\"")], content).into_response()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_literal_prefix_is_restored_with_encoded_backups_and_without_archived_objects() {
    let (root, path) = backup_dir();
    let location = root.path().join("zürich~eu");
    let (mut source, target) = tokio::join!(start_at(&location, 1, "segment"), Site::start(1, &[]));
    source.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH}")).await;
    for end in 1..=3 {
        source.produce("t", 0, "k=v").await;
        eventually("the record can be restored", async || {
            (source.tier_status("t", 0).await?["restorable_end_offset"] == end).then_some(())
        })
        .await;
    }
    source.run_ok(&format!("backup create {path}/z%C3%BCrich%7Eeu")).await;
    let id = source.cluster_id().await;
    source.cluster.kill(0);
    fs::write(&objects_in(&location)[1], ARCHIVED).unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let routes = Router::new().route("/b", get(list)).route("/b/{*key}", get(read));
    tokio::spawn(axum::serve(listener, routes.with_state(root.path().to_owned())).into_future());
    let run = async |line: &str| {
        let mut command = target.command(&format!("backup {line} s3://b/zürich~eu"));
        command.env_clear().envs([
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "key"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_CONFIG_FILE", "/dev/null"),
            ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ]);
        CommandOutput::capture(command).await
    };
    let listed = run("list").await;
    assert_eq!(listed.result[1]["snapshot"], id, "{listed:?}");
    assert_eq!(run("restore --topic t --as saved").await.result["records"], 3);

    let refused = run(&format!("restore --snapshot {id}")).await;
    assert!(refused.code == 5 && refused.stderr.contains("is archived"), "{refused:?}");
    let restored = run(&format!("restore --snapshot {id} --allow-incomplete")).await;
    assert!(restored.plan_contains("t-0: offsets 1 to 1 are missing"), "{restored:?}");
    assert_eq!(target.offsets_of_t().await, [0, 2]);
}
