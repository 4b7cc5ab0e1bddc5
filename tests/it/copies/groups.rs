//! Groups that a mirror's source has rewound or deleted.

use super::site::{BackgroundCommand, Site, assert_copied};
use crate::harness::eventually;
use std::process::Stdio;

async fn source_and_target() -> (Site, Site) {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create t -p 1").await;
    source.produce("t", 0, "k=1 k=2 k=3").await;
    for group in ["rewound", "deleted"] {
        source.commit(group, "t", 0, 3).await;
    }
    (source, target)
}

async fn rewind_and_delete(source: &Site) {
    source.commit("rewound", "t", 0, 1).await;
    source.run_ok("group delete deleted --yes").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_mirror_follows_rewound_and_deleted_groups() {
    let (source, target) = source_and_target().await;
    let _mirror = target.spawn(&source.mirror_command(""));
    let await_groups = async || {
        let groups = source.topic("t").await.unwrap().groups;
        eventually("the groups are copied", async || {
            target.topic("t").await.filter(|copy| copy.groups == groups)
        })
        .await;
    };
    await_groups().await;
    rewind_and_delete(&source).await;
    await_groups().await;
    target.run_ok("mirror promote --timeout 2m").await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_that_diverged_without_a_mirror_fail_verification_and_need_a_decision() {
    let (source, target) = source_and_target().await;
    target.run_ok(&source.mirror_command("--once")).await;
    let verify = format!("mirror verify --from {}", source.address());
    target.run_ok(&verify).await;
    rewind_and_delete(&source).await;
    let output = target.run(&verify).await;
    let report = format!("{output:?}");
    assert_ne!(output.code, 0, "{report}");
    assert!(report.contains("has offset 1 in t-0, but offset 3 in its copy"), "{report}");
    assert!(report.contains("has no offset in t-0, but offset 3 in its copy"), "{report}");

    let promote = format!("mirror promote --from {}", source.address());
    target.run_failing(&promote, 5, r#"the source lacks: \"deleted\", \"rewound\""#).await;
    for flag in ["--dry-run", ""] {
        let output = target.run_ok(&format!("{promote} --later-offsets rewind {flag}")).await;
        assert!(output.plan_contains(r#"~ group "rewound": rewind"#), "{output:?}");
        assert!(output.plan_contains(r#"- group "deleted": delete"#), "{output:?}");
    }
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_needs_a_decision_about_the_groups_that_the_mirror_has_reported() {
    let (source, target) = source_and_target().await;
    target.run_ok(&source.mirror_command("--once")).await;
    rewind_and_delete(&source).await;
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = target.command(&source.mirror_command(""));
    command.stdout(Stdio::null()).stderr(log.reopen().unwrap());
    let _mirror = BackgroundCommand(command.spawn().unwrap().into());
    eventually("the mirror warns about the groups", async || {
        let text = std::fs::read_to_string(log.path()).unwrap();
        (text.contains("a promotion needs --later-offsets") && text.contains("rewound"))
            .then_some(())
    })
    .await;
    eventually("the mirror reports the groups", async || {
        let body = serde_json::json!({ "topics": ["t"] });
        let rounds = target.call("POST /v1/mirrors/rounds", body).await;
        (rounds["rounds"][0]["diverged_groups"] == serde_json::json!(["deleted", "rewound"]))
            .then_some(())
    })
    .await;
    target.run_failing("mirror promote --force", 5, "later than in the source").await;
    target.run_ok("mirror promote --force --later-offsets keep").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_pass_reports_diverged_groups_so_that_a_forced_promotion_needs_a_decision() {
    let (source, target) = source_and_target().await;
    let once = source.mirror_command("--once");
    let warning = "a promotion needs --later-offsets";
    let stderr = target.run_ok(&once).await.stderr;
    assert!(!stderr.contains(warning), "{stderr}");
    rewind_and_delete(&source).await;
    let stderr = target.run_ok(&once).await.stderr;
    for text in [warning, "deleted", "rewound"] {
        assert!(stderr.contains(text), "{stderr}");
    }
    let groups = r#"the source lacks: \"deleted\", \"rewound\""#;
    target.run_failing("mirror promote --force", 5, groups).await;
    let stderr = target.run_ok("mirror promote --force --later-offsets keep").await.stderr;
    assert!(stderr.contains("rewound in the source since then would skip records"), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_group_stays_in_the_target_only_if_it_has_other_offsets_there() {
    let (source, target) = source_and_target().await;
    source.commit("shared", "t", 0, 3).await;
    target.run_ok(&source.mirror_command("--once")).await;
    target.run_ok("topic create own -p 1").await;
    target.commit("shared", "own", 0, 0).await;
    rewind_and_delete(&source).await;
    source.run_ok("group delete shared --yes").await;

    let promote = format!("mirror promote --from {} --later-offsets rewind", source.address());
    target.run_ok(&promote).await;
    let listed = target.get("/v1/groups").await;
    let groups = listed["groups"].as_array().unwrap().iter();
    let mut names: Vec<&str> = groups.map(|it| it["group"].as_str().unwrap()).collect();
    names.sort_unstable();
    assert_eq!(names, ["rewound", "shared"]);
    assert_copied(&source, &target, "t").await;
}
