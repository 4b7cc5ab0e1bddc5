//! A stopped group has yet to read the partitions in which it has never committed.

use crate::copies::site::Site;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn previews_and_resets_cover_the_partitions_without_a_commit() {
    let site = Site::start(1, &[]).await;
    site.call("PUT /v1/topics/t", json!({"partitions": 3})).await;
    for partition in 0..3 {
        site.produce("t", partition, "a=1 b=2").await;
    }
    site.commit("g", "t", 0, 2).await;
    for (line, body) in [
        ("DELETE /v1/groups/g?dry_run=true", Value::Null),
        ("DELETE /v1/groups/g/offsets?dry_run=true", Value::Null),
        ("POST /v1/groups/g/reset?dry_run=true", json!({"to": "latest"})),
    ] {
        let losses = site.call(line, body).await["impact"]["losses"].take();
        assert_eq!(
            (&losses[0]["kind"], &losses[0]["count"]),
            (&json!("unread"), &json!(4)),
            "{line}"
        );
    }
    let reset =
        site.call("POST /v1/groups/g/reset?accept_loss=true", json!({"to": "latest"})).await;
    let rows = reset["offsets"].as_array().unwrap().iter();
    assert_eq!(
        rows.map(|row| json!([row["from"], row["to"]])).collect::<Value>(),
        json!([[2, 2], [null, 2], [null, 2]])
    );
}
