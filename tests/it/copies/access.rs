//! Backups and mirrors of clusters with access control.

use super::site::{BackgroundCommand, CommandOutput, backup_dir};
use crate::harness::cli::ottla;
use crate::harness::eventually;
use crate::security::access_control::node::{Node, PASSWORD};
use crate::security::secured::client;
use futures::{StreamExt, stream};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Returns a command that connects to `node` with the credentials in this file. Contexts are stored
/// under `home`.
fn command_as(node: &Node, credentials: &Path, home: &Path, line: &str) -> Command {
    let mut command = ottla();
    command.args(["--server", &node.url(""), "--format", "json"]).args(line.split_whitespace());
    command.arg("--ca").arg(node.security_dir.join("ca.crt")).arg("--credentials").arg(credentials);
    command.env("HOME", home).env_remove("XDG_CONFIG_HOME").stdin(Stdio::null());
    command
}

async fn as_admin(node: &Node, home: &Path, line: &str) -> CommandOutput {
    let output = CommandOutput::capture(command_as(
        node,
        &node.security_dir.join("admin.password"),
        home,
        line,
    ))
    .await;
    assert_eq!(output.code, 0, "{line}: {output:?}");
    output
}

pub(super) fn allow_acl(user: &str, operation: &str, resource: &str, name: &str) -> Value {
    json!({
        "principal": format!("User:{user}"), "host": "*", "permission": "allow", "operation": operation,
        "resource": resource, "name": name, "is_prefix": false,
    })
}

async fn add_acls(node: &Node, acls: &[Value]) {
    node.send_as_admin("POST /v1/acls", json!({"add": acls})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn apply_warns_before_it_prunes_the_right_of_its_caller() {
    let node = Node::start(&[]).await;
    let (dir, _) = backup_dir();
    node.add_user("deploy").await;
    let credentials = dir.path().join("deploy.password");
    std::fs::write(&credentials, format!("deploy:{PASSWORD}")).unwrap();
    let own = [
        allow_acl("deploy", "all", "cluster", "kafka-cluster"),
        allow_acl("deploy", "all", "topic", "*"),
    ];
    add_acls(&node, &own).await;
    add_acls(&node, &[allow_acl("other", "read", "topic", "t")]).await;
    let prune = async |kept: &[Value], flags: &str| {
        let file = dir.path().join("cluster.json");
        std::fs::write(&file, json!({"topics": {}, "access_rules": kept}).to_string()).unwrap();
        let line = format!("cluster apply --prune {flags} {}", file.display());
        let mut command = command_as(&node, &credentials, dir.path(), &line);
        let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
        let listed = node.send_as_admin("GET /v1/acls", Value::Null).await;
        let is_warned = String::from_utf8_lossy(&output.stderr).contains("does not let deploy");
        (output.status.success(), is_warned, listed["rules"].as_array().unwrap().len())
    };

    assert_eq!(prune(&own, "").await, (true, false, 2));
    let mut elsewhere = own.clone();
    elsewhere[0]["host"] = json!("192.0.2.1");
    assert_eq!(prune(&elsewhere, "--dry-run").await, (true, true, 2));
    let mut denial = allow_acl("*", "alter", "cluster", "kafka-cluster");
    denial["permission"] = json!("deny");
    assert_eq!(prune(&[&own[..], &[denial]].concat(), "--dry-run").await, (true, true, 2));
    assert_eq!(prune(&own[1..], "--dry-run").await, (true, true, 2));
    assert_eq!(prune(&own[1..], "").await, (false, true, 2));
    assert_eq!(prune(&own[1..], "--yes").await, (true, true, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_cannot_see_everything_fails_and_prunes_nothing() {
    let node = Node::start(&[]).await;
    let (dir, location) = backup_dir();
    node.produce_as_admin("one").await;
    let commit = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 1}]});
    node.send_as_admin("PUT /v1/groups/g/offsets", commit).await;
    node.run("queue create q -t t").await;
    let complete_snapshot = node.run(&format!("backup create {location}")).await["snapshot"].take();
    let user = node.add_user("backup").await;
    let credentials = dir.path().join("backup.password");
    std::fs::write(&credentials, format!("backup:{PASSWORD}")).unwrap();
    let create = format!("backup create {location} --keep 1");
    add_acls(
        &node,
        &[
            allow_acl("backup", "describe", "cluster", "kafka-cluster"),
            allow_acl("backup", "describe-configs", "cluster", "kafka-cluster"),
        ],
    )
    .await;

    for (omitted, missing_acl) in [
        ("1 topic: this user lacks", allow_acl("backup", "describe", "topic", "*")),
        ("describe-configs on topic t", allow_acl("backup", "describe-configs", "topic", "*")),
        ("read on topic", allow_acl("backup", "read", "topic", "*")),
        ("1 queue: this user lacks", allow_acl("backup", "describe", "group", "q")),
        ("1 consumer group: this user lacks", allow_acl("backup", "describe", "group", "*")),
    ] {
        // Without new records, the backup would not have to read any.
        node.produce_as_admin("more").await;
        let output =
            CommandOutput::capture(command_as(&node, &credentials, dir.path(), &create)).await;
        assert!(output.code == 1 && output.stderr.contains(omitted), "{omitted}: {output:?}");
        assert_eq!(
            node.run(&format!("backup verify {location}")).await["snapshot"],
            complete_snapshot
        );
        add_acls(&node, &[missing_acl]).await;
    }
    let output = CommandOutput::capture(command_as(&node, &credentials, dir.path(), &create)).await;
    assert_eq!((output.code, &output.result["removed"][0]), (0, &complete_snapshot), "{output:?}");

    // These permissions allow reading the cluster, and no more.
    let session = "/v1/copy-sessions/00000000-0000-0000-0000-000000000001";
    for (line, body) in [
        ("GET /v1/credentials", Value::Null),
        ("PUT /v1/credentials/backup", json!({"admin": true})),
        ("POST /v1/mirrors/promote", json!({"topics": ["t"]})),
        (&format!("PUT {session}"), json!({})),
    ] {
        assert_eq!(node.send(&user, line, body).await.status(), 403, "{line}");
    }
    let id = node.send_as_admin("GET /v1/topics/t", Value::Null).await["id"].take();
    let import = json!({"offsets": [{"group": "g", "topic_id": id, "partition": 0, "offset": 2}]});
    let imported: Value = node.send(&user, "PUT /v1/offsets", import).await.json().await.unwrap();
    assert_eq!(imported["refused"][0]["error_code"], 40301, "{imported}");
}

/// Creates the user `copier` with all permissions, and returns the file with its credentials.
async fn add_copier(node: &Node, dir: &Path) -> PathBuf {
    node.add_user("copier").await;
    let resources = [("topic", "*"), ("group", "*"), ("cluster", "kafka-cluster")];
    add_acls(node, &resources.map(|(kind, name)| allow_acl("copier", "all", kind, name))).await;
    let credentials = dir.join("copier.password");
    std::fs::write(&credentials, format!("copier:{PASSWORD}")).unwrap();
    credentials
}

/// Adds or removes a denial for the user `copier`.
async fn change_denial(node: &Node, change: &str, operation: &str, resource: &str, name: &str) {
    let mut acl = allow_acl("copier", operation, resource, name);
    acl["permission"] = json!("deny");
    node.send_as_admin("POST /v1/acls", json!({change: [acl]})).await;
}

/// Starts a node with the topics `t` and `u`, and with the group `g` and the queue `q` on `t`.
async fn start_source() -> Node {
    let node = Node::start(&[]).await;
    node.produce_as_admin("one").await;
    node.run("topic create u").await;
    let commit = json!({"offsets": [{"topic": "t", "partition": 0, "offset": 1}]});
    node.send_as_admin("PUT /v1/groups/g/offsets", commit).await;
    node.run("queue create q -t t").await;
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_selected_topics_fails_if_it_loses_sight_of_something() {
    let node = start_source().await;
    let (dir, location) = backup_dir();
    let credentials = add_copier(&node, dir.path()).await;
    let run = async |line: &str| {
        CommandOutput::capture(command_as(&node, &credentials, dir.path(), line)).await
    };
    let create = format!("backup create {location} --topics t|u --keep 1");
    let complete = run(&create).await.result["snapshot"].take();
    for (resource, name, omitted, noun) in [
        ("topic", "u", "topic \"u\"", "1 topic"),
        ("group", "g", "group \"g\"", "1 consumer group"),
        ("group", "q", "queue \"q\"", "1 queue"),
    ] {
        change_denial(&node, "add", "all", resource, name).await;
        let output = run(&create).await;
        let error: Value = serde_json::from_str(output.stderr.lines().last().unwrap()).unwrap();
        assert!(
            output.code == 1 && error["error"]["message"].as_str().unwrap().contains(omitted),
            "{output:?}"
        );
        assert_eq!(node.run(&format!("backup verify {location}")).await["snapshot"], complete);
        let export = run("cluster export --offsets").await;
        assert!(export.stderr.contains(&format!("the export omits {noun}")), "{export:?}");
        change_denial(&node, "remove", "all", resource, name).await;
    }
    for deletion in ["topic delete u --yes", "group delete g --yes", "queue delete q --yes"] {
        node.run(deletion).await;
    }
    let output = run(&create).await;
    assert_eq!((output.code, &output.result["removed"][0]), (0, &complete), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_changes_nothing_if_it_may_not_commit_in_a_new_topic() {
    let node = start_source().await;
    let (dir, location) = backup_dir();
    let credentials = add_copier(&node, dir.path()).await;
    node.run("queue delete q --yes").await;
    node.run(&format!("backup create {location}")).await;
    node.run("topic delete t --yes").await;
    change_denial(&node, "add", "read", "topic", "t").await;
    let restore =
        command_as(&node, &credentials, dir.path(), &format!("backup restore {location}"));
    let output = CommandOutput::capture(restore).await;
    assert!(output.code == 1 && output.stderr.contains("not allowed: read on topic"), "{output:?}");
    assert!(!node.try_run("topic describe t").await.status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_that_cannot_see_everything_fails_and_is_not_promoted() {
    let (source, target) = tokio::join!(start_source(), Node::start(&[]));
    let (home, _) = backup_dir();
    let credentials = add_copier(&source, home.path()).await;
    let add_context = command_as(&source, &credentials, home.path(), "context add source");
    assert_eq!(CommandOutput::capture(add_context).await.code, 0);
    let admin = target.security_dir.join("admin.password");
    let command = |line: &str| command_as(&target, &admin, home.path(), line);
    let assert_refused = async |line: &str, hidden: &str| {
        let output = CommandOutput::capture(command(line)).await;
        let cause = format!("the copy lacks 1 {hidden} that");
        assert!(output.code == 5 && output.stderr.contains(&cause), "{line}: {output:?}");
    };
    for (resource, name, hidden) in
        [("group", "q", "queue"), ("topic", "u", "topic"), ("group", "g", "consumer group")]
    {
        change_denial(&source, "add", "all", resource, name).await;
        assert_refused("mirror --from source --dry-run", hidden).await;
        assert_refused("mirror --from source --once", hidden).await;
        as_admin(&target, home.path(), "mirror --from source --once --topics t").await;
        change_denial(&source, "remove", "all", resource, name).await;
    }

    change_denial(&source, "add", "all", "group", "g").await;
    assert_refused("mirror promote --from source", "consumer group").await;
    let mut mirror = command("mirror --from source");
    let mirror = BackgroundCommand(mirror.stdout(Stdio::null()).spawn().unwrap().into());
    eventually("the status shows the hidden group", async || {
        let status = target.send_as_admin("GET /v1/mirrors", Value::Null).await;
        let is_failing = |view: &Value| {
            view["state"] == "failing" && view["error"].to_string().contains("1 consumer group")
        };
        status["topics"].as_array()?.iter().all(is_failing).then_some(())
    })
    .await;
    assert_refused("mirror promote --timeout 1s", "consumer group").await;
    assert_eq!(mirror.terminate().await, Some(0));
    as_admin(&target, home.path(), "mirror promote --from source --accept-loss offsets").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn users_are_restored_on_request_and_a_revoked_acl_does_not_return() {
    let (source, target) = tokio::join!(Node::start(&[]), Node::start(&[]));
    let (dir, location) = backup_dir();
    source.add_user("alice").await;
    let token =
        source.send_as_admin("POST /v1/users/alice/tokens", json!({"name": "job"})).await["token"]
            .take();
    let acl = allow_acl("alice", "read", "topic", "t");
    add_acls(&source, std::slice::from_ref(&acl)).await;
    let name = source.run(&format!("backup create {location}")).await["snapshot"].take();
    let snapshot = dir.path().join(format!("snapshots/{}.json", name.as_str().unwrap()));
    assert!(!std::fs::read_to_string(snapshot).unwrap().contains("SCRAM"));
    source.run(&format!("backup create {location} --include users")).await;

    target.run("topic delete t --yes").await;
    as_admin(&target, dir.path(), &format!("backup restore {location} --include users")).await;
    for alice in [
        client(&target.security_dir, Some(("alice", PASSWORD))),
        target.with_token(token.as_str().unwrap()),
    ] {
        assert_eq!(target.status(&alice, "/v1/topics/t").await, 200);
    }
    // The target's administrator has the same name as the source's, and keeps its own password.
    target.send_as_admin("POST /v1/acls", json!({"remove": [acl]})).await;
    let second_restore = as_admin(&target, dir.path(), &format!("backup restore {location}")).await;
    assert!(second_restore.plan_contains("skipped 1 ACL"), "{second_restore:?}");
    assert_eq!(target.send_as_admin("GET /v1/acls", Value::Null).await["rules"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_follows_users_acls_and_quotas_including_their_removal() {
    let (source, target) = tokio::join!(Node::start(&[]), Node::start(&[]));
    let (home, _) = backup_dir();
    as_admin(&source, home.path(), "context add source").await;
    source.add_user("alice").await;
    add_acls(&source, &[allow_acl("alice", "read", "topic", "t")]).await;
    source.run("quota set --user alice --fetch 1000000").await;
    target.add_user("local").await;
    let admin = target.security_dir.join("admin.password");
    let line = "mirror --from source --include users,acls,quotas";
    let mut mirror = command_as(&target, &admin, home.path(), line);
    let mirror = BackgroundCommand(mirror.stdout(Stdio::null()).spawn().unwrap().into());

    let wait_for_counts = async |expected: [usize; 3]| {
        eventually("the target has the source's entries", async || {
            let mut counts = Vec::new();
            for (path, field) in [("users", "users"), ("acls", "rules"), ("quotas", "quotas")] {
                let listed = target.send_as_admin(&format!("GET /v1/{path}"), Value::Null).await;
                counts.push(listed[field].as_array()?.len());
            }
            (counts == expected).then_some(())
        })
        .await;
    };
    wait_for_counts([3, 1, 1]).await;
    let alice = client(&target.security_dir, Some(("alice", PASSWORD)));
    assert_eq!(target.status(&alice, "/v1/topics/t").await, 200);
    source.send_as_admin("DELETE /v1/users/alice", Value::Null).await;
    wait_for_counts([2, 0, 0]).await;
    assert_eq!(mirror.terminate().await, Some(0));

    let pruned = as_admin(&target, home.path(), &format!("{line} --once --prune")).await;
    assert_eq!(pruned.plan, ["- user local"]);
    wait_for_counts([1, 0, 0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_fails_on_a_copy_whose_source_is_hidden_but_not_deleted() {
    let (source, target) = tokio::join!(Node::start(&[]), Node::start(&[]));
    let (home, _) = backup_dir();
    target.run("topic delete t --yes").await;
    source.run("topic create closed -p 1").await;
    source.add_user("weak").await;
    let acls =
        ["read", "describe-configs"].map(|operation| allow_acl("weak", operation, "topic", "t"));
    add_acls(&source, &acls).await;
    let credentials = home.path().join("weak.password");
    std::fs::write(&credentials, format!("weak:{PASSWORD}")).unwrap();
    let add = command_as(&source, &credentials, home.path(), "context add weak");
    assert_eq!(CommandOutput::capture(add).await.code, 0);
    as_admin(&source, home.path(), "context add full").await;
    as_admin(&target, home.path(), "mirror --from full --once").await;

    let admin = target.security_dir.join("admin.password");
    let verify = command_as(&target, &admin, home.path(), "mirror verify --from weak");
    let failed = CommandOutput::capture(verify).await;
    assert_eq!(failed.code, 1, "{failed:?}");
    assert!(failed.result["losses"].to_string().contains("topic closed"), "{failed:?}");
    as_admin(&target, home.path(), "mirror verify --from weak --exclude-topics closed").await;
    source.run("topic delete closed --yes").await;
    as_admin(&target, home.path(), "mirror verify --from full").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_tokens_are_removed_and_any_number_of_valid_ones_is_restored() {
    const TOKENS: usize = 1001;
    let flags = ["--retention-check-ms", "100"];
    let (source, target) = tokio::join!(Node::start(&flags), Node::start(&[]));
    let (dir, location) = backup_dir();
    source.add_user("job").await;
    let create =
        async |request| drop(source.send_as_admin("POST /v1/users/job/tokens", request).await);
    let valid = (0..TOKENS).map(|number| json!({"name": format!("valid-{number}")}));
    let expiring = json!({"name": "hourly", "expires_in_seconds": 1});
    stream::iter(valid.chain([expiring])).for_each_concurrent(16, &create).await;
    let tokens = async |node: &Node| {
        node.send_as_admin("GET /v1/credentials", Value::Null).await["users"]["job"]["tokens"]
            .take()
    };
    eventually("the expired token is removed", async || {
        (!tokens(&source).await.to_string().contains("hourly")).then_some(())
    })
    .await;

    source.run(&format!("backup create {location} --include users")).await;
    target.run("topic delete t --yes").await;
    // Each token is one change of the metadata, so a loaded machine needs more than the default.
    let restore = format!("backup restore {location} --include users --timeout 4m");
    as_admin(&target, dir.path(), &restore).await;
    assert_eq!(tokens(&target).await.as_array().unwrap().len(), TOKENS);
    assert_eq!(tokens(&target).await, tokens(&source).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_says_that_it_lacks_the_schemas_of_its_records() {
    const WARNING: &str = "has no schemas, but records of t name some";
    let node = Node::start(&[]).await;
    let (dir, location) = backup_dir();
    node.send_as_admin("POST /subjects/t-value/versions", json!({"schema": "\"string\""})).await;
    node.add_user("backup").await;
    let credentials = dir.path().join("backup.password");
    std::fs::write(&credentials, format!("backup:{PASSWORD}")).unwrap();
    let allow = async |topic| {
        let acls = ["read", "describe-configs"]
            .map(|operation| allow_acl("backup", operation, "topic", topic));
        add_acls(&node, &acls).await;
    };
    let warns = async |command: &str| {
        let output =
            CommandOutput::capture(command_as(&node, &credentials, dir.path(), command)).await;
        assert_eq!(output.code, 0, "{output:?}");
        output.stderr.contains(WARNING)
    };
    let create = format!("backup create {location} --topics t");
    allow("t").await;
    node.produce_as_admin("plain").await;
    assert!(!warns(&create).await);

    // Schema 1 and the string `a`. The second backup reads no record.
    node.produce_as_admin("\0\0\0\0\u{1}\u{2}a").await;
    assert!(warns(&create).await && warns(&create).await);
    assert!(warns(&format!("backup verify {location}")).await);
    let restore = format!("backup restore {location} --dry-run");
    assert!(as_admin(&node, dir.path(), &restore).await.stderr.contains(WARNING));
    allow("_schemas").await;
    assert!(!warns(&create).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_that_cannot_be_compared_count_as_a_loss() {
    let (source, target) = tokio::join!(Node::start(&[]), Node::start(&[]));
    let (home, _) = backup_dir();
    source.produce_as_admin("one").await;
    add_copier(&source, home.path()).await;
    let credentials = add_copier(&target, home.path()).await;
    let properties = home.path().join("client.properties");
    let login = format!(
        "security.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism=PLAIN\nsasl.username=copier\nsasl.password={PASSWORD}\n",
        source.security_dir.join("ca.crt").display()
    );
    std::fs::write(&properties, login).unwrap();
    let run = async |arguments: &str| {
        let (kafka, file) = (&source.cluster.nodes[0].kafka, properties.display());
        let line = format!("mirror {arguments} --from kafka://{kafka} --from-config {file}");
        CommandOutput::capture(command_as(&target, &credentials, home.path(), &line)).await
    };
    assert_eq!(run("--once").await.code, 0);
    change_denial(&target, "add", "describe", "cluster", "kafka-cluster").await;
    let refused = run("verify").await;
    assert!(
        refused.code != 0 && format!("{refused:?}").contains("cannot be compared"),
        "{refused:?}"
    );
    assert_eq!(run("verify --accept-loss acls").await.code, 0);
}
