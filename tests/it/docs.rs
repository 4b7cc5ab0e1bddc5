//! The documentation is true: its commands exist and do what it says, and its links lead somewhere.

use crate::harness::demo::Demo;
use crate::harness::{Cluster, eventually};
use crate::moves::nodes;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// README.md, and every page of the book.
fn pages() -> Vec<(PathBuf, String)> {
    let mut paths: Vec<PathBuf> = std::fs::read_dir(root().join("docs"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect();
    paths.push(root().join("README.md"));
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), std::fs::read_to_string(path).unwrap())).collect()
}

/// The lines of shell examples, continued ones joined, without comments.
fn commands(page: &str) -> Vec<String> {
    let mut commands = Vec::new();
    for (number, part) in page.split("```").enumerate() {
        let Some(script) = part.strip_prefix("sh\n").filter(|_| number % 2 == 1) else { continue };
        let script = script.replace("\\\n", " ");
        let lines = script.lines().map(|line| line.split("  #").next().unwrap().trim());
        commands.extend(lines.filter(|line| !line.is_empty()).map(str::to_owned));
    }
    commands
}

/// The links of a page: their targets.
fn links(page: &str) -> Vec<&str> {
    let after = page.split("](").skip(1);
    after.filter_map(|rest| rest.split_once(')').map(|(target, _)| target)).collect()
}

/// The names by which the headings of a page are linked.
fn anchors(page: &str) -> BTreeSet<String> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase();
        let kept = text.chars().filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
        kept.map(|c| if c == ' ' { '-' } else { c }).collect()
    };
    headings.map(anchor).collect()
}

#[test]
fn every_command_of_the_documentation_is_one() {
    let mut wrong = Vec::new();
    let mut count = 0;
    for (path, page) in pages() {
        for line in commands(&page) {
            // `a | b` are two commands; what follows `>` is a file.
            for command in line.split(" | ").filter_map(|part| part.trim().strip_prefix("ottla ")) {
                let command = command.split(" > ").next().unwrap();
                let words = command.split_whitespace();
                let Output { status, stderr, .. } = Command::new(env!("CARGO_BIN_EXE_ottla"))
                    .args(words)
                    .arg("--help")
                    .stdin(Stdio::null())
                    .output()
                    .unwrap();
                count += 1;
                if !status.success() {
                    let why = String::from_utf8_lossy(&stderr).into_owned();
                    wrong.push(format!("{}: ottla {command}: {why}", path.display()));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(count > 20, "only {count} commands were found");
}

/// Pages whose commands are run one after the other, and what the commands of each show.
const PLAYED: &[(&str, &str)] = &[
    ("README.md", r#"\"count\":2"#),
    ("docs/api.md", "retry: 1000"),
    ("docs/groups.md", r#""lag":"#),
    ("docs/command-line.md", "COMMITTED"),
    ("docs/console.md", r#""end":"all""#),
    ("docs/monitor.md", "leads"),
    ("docs/operate.md", "feature level"),
    ("docs/backup.md", "restored"),
    ("docs/mirror.md", "promoted"),
];

/// Waits for the first line of a command that goes on for ever, and ends it.
const FIRST_LINE: &str =
    r#"first_line() { exec 3< <(exec "$@"); read -r line <&3; kill $!; echo "$line"; }"#;

/// How a command of the documentation is run here; `None` for those that the test has done in its own way before: it has built
/// the program, started the demo, and named the cluster.
fn played(command: &str) -> Option<String> {
    if ["cargo ", "ottla demo", "export OTTLA"].iter().any(|done| command.starts_with(done)) {
        return None;
    }
    Some(match command {
        "ottla top" => "ottla top --once".to_owned(),
        _ if command.starts_with("curl -N") => format!("{{ {command} || true; }} | head -n 1"),
        _ if command.contains("--follow") || command.contains("--watch") => {
            format!("first_line {command}")
        }
        // Its hosts do not exist: the settings are checked, and nothing listens.
        _ if command.starts_with("ottla server") => format!("{command} --check"),
        _ if command.starts_with("ottla mirror --from") => format!("{command} --once"),
        _ if command.starts_with("ottla bench") => shortened(command),
        // A member would follow the topic for ever.
        _ if command.contains("ottla consume") && !command.contains("--no-follow") => {
            format!("{command} --no-follow")
        }
        _ => command.to_owned(),
    })
}

/// A benchmark that takes seconds.
fn shortened(command: &str) -> String {
    let mut words: Vec<&str> = command.split(' ').collect();
    for at in 1..words.len() {
        words[at] = match words[at - 1] {
            "--duration" => "1s",
            "--records" => "10000",
            "--times" => "1",
            "--size" => "16MiB",
            _ => words[at],
        };
    }
    let has_end = words.contains(&"--duration") || ["work", "failover"].contains(&words[2]);
    words.join(" ") + if has_end { "" } else { " --duration 1s" }
}

/// The commands of a page, as they are run here.
fn script(page: &str) -> Vec<String> {
    let text = std::fs::read_to_string(root().join(page)).unwrap();
    commands(&text).iter().filter_map(|it| played(it)).collect()
}

/// Runs commands; returns what they print. `OTTLA` may name another binary than that of the tests.
fn play(
    commands: &[String],
    before: &str,
    places: &[(&str, &str)],
    environment: &[(&str, &str)],
) -> String {
    let mut script = format!("{FIRST_LINE}\n{before}\n{}", commands.join("\n"));
    for (named, here) in places {
        script = script.replace(named, here);
    }
    let binary = std::env::var("OTTLA").unwrap_or_else(|_| env!("CARGO_BIN_EXE_ottla").to_owned());
    let binary = Path::new(&binary).parent().unwrap();
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap());
    let folder = tempfile::tempdir().unwrap();
    let Output { status, stdout, stderr } = Command::new("bash")
        .args(["-eu", "-c", &script])
        .current_dir(folder.path())
        .env("PATH", path)
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let (said, errors) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    assert!(status.success(), "{script}\n{said}{errors}");
    said.into_owned()
}

#[test]
fn the_documentation_can_be_followed() {
    let (demo, folder) = (Demo::start(), tempfile::tempdir().unwrap());
    let [other, mirror] =
        [(); 2].map(|()| Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1"]));
    let http = |at: usize| demo.nodes[at]["http"].as_str().unwrap();
    let backups = folder.path().join("backups").display().to_string();
    let data = format!("{}/", demo.data.path().display());
    let places = [
        ("localhost:8080", http(0)),
        ("localhost:9080", http(1)),
        ("localhost:10080", http(2)),
        ("other.example:8080", &other.servers),
        ("--from a.example:8080", &format!("--from {}", http(0))),
        ("--server b.example:8080", &format!("--server {}", mirror.servers)),
        ("/mnt/backups", &backups),
        ("ottla-demo/", &data),
    ];
    for (page, shown) in PLAYED {
        let before =
            "ottla topic create users --if-not-exists; ottla topic create copy --if-not-exists";
        let said = play(&script(page), before, &places, &[("OTTLA_SERVER", &demo.servers)]);
        assert!(said.contains(shown), "{page}: {shown}: {said}");
    }
}

#[test]
fn the_page_on_security_can_be_followed() {
    let demo = Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1", "--secure"]);
    let file = |name: &str| demo.data.path().join("security").join(name).display().to_string();
    let environment = [
        ("OTTLA_SERVER", &*format!("https://{}", demo.servers)),
        ("OTTLA_CA", &file("ca.crt")),
        ("OTTLA_CREDENTIALS", &file("admin.password")),
    ];
    let before = "echo a-new-password > new";
    let said = play(&script("docs/security.md"), before, &[], &environment);
    assert!(said.contains("alice:") && said.contains("allowed"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_on_moves_can_be_followed() {
    let mut cluster = Cluster::start(nodes(5)).await;
    cluster.create_topic("orders", 2, serde_json::json!({})).await;
    // Broker 6 registers, and never comes again.
    cluster.join();
    cluster.until_healthy().await;
    cluster.kill(5);
    let view = eventually("broker 6 is missed", async || {
        cluster.get(0, "/v1/cluster").await.filter(|view| view["brokers"][5]["alive"] == false)
    })
    .await;
    let (server, data) = (cluster.nodes[0].http.clone(), cluster.nodes[0].data.clone());
    let places = [
        ("6f9619ff-8b86-4d11-b42d-00c04fc964ff", view["cluster_id"].as_str().unwrap()),
        ("/var/lib/ottla", data.to_str().unwrap()),
        ("--lost 2,3", "--lost 4,5"),
        ("systemctl", "true"),
    ];
    let plan = r#"echo '{"partitions": [{"topic": "orders", "partition": 1, "replicas": [5]}]}' > plan.json"#;
    let run = |commands: &[String]| play(commands, plan, &places, &[("OTTLA_SERVER", &server)]);
    let mut moves = script("docs/moves.md");
    let mut taken = |words| moves.extract_if(.., |it| it.contains(words)).collect::<Vec<_>>();
    let (metadata, partitions) = (taken("recover metadata"), taken("recover"));

    assert!(run(&moves).contains("broker 4 is the preferred leader"));
    for at in [3, 4, 0] {
        cluster.kill(at);
    }
    run(&metadata);
    cluster.start_node(0);
    eventually("the metadata has a leader", async || cluster.get(0, "/v1/topics").await).await;
    assert!(run(&partitions).contains("orders-1"));
}

#[test]
#[ignore = "it needs kcat: .ci/nightly runs it"]
fn the_page_on_kafka_can_be_followed() {
    let demo = Demo::start();
    let places = [("127.0.0.1:9092", demo.nodes[0]["kafka"].as_str().unwrap())];
    let said = play(&script("docs/kafka.md"), "", &places, &[("OTTLA_SERVER", &demo.servers)]);
    assert_eq!(said.matches("hello").count(), 2, "{said}");
}

#[test]
#[ignore = "it takes minutes, and a release build: .ci/nightly runs it"]
fn the_page_on_benchmarks_can_be_followed() {
    let demo = Demo::start();
    let said = play(&script("docs/bench.md"), "", &[("a.example:8080", &demo.servers)], &[]);
    assert!(said.contains("idle ones take"), "{said}");
}

#[test]
fn every_page_with_commands_is_followed_by_a_test() {
    for (path, page) in pages() {
        let name = path.strip_prefix(root()).unwrap().display().to_string();
        let runs_ottla =
            commands(&page).iter().any(|it| it.starts_with("ottla ") || it.starts_with("curl "));
        let is_played = PLAYED.iter().any(|(played, _)| *played == name)
            || include_str!("docs.rs").contains(&format!("script({name:?})"));
        assert!(is_played || !runs_ottla, "no test runs the commands of {name}");
    }
}

/// The rows of the table in `docs/faults.md` that begins with these words.
fn rows<'a>(page: &'a str, head: &str) -> Vec<Vec<&'a str>> {
    let table = page.split_once(head).unwrap().1;
    let rows = table.lines().skip(2).take_while(|line| line.starts_with('|'));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect()).collect()
}

/// The names in backticks.
fn names(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

#[test]
fn each_promise_rests_on_tests_and_planted_bugs_that_there_are() {
    let page = std::fs::read_to_string(root().join("docs/faults.md")).unwrap();
    let sources = ["tests/it", "raft/tests", "storage/tests"].map(|dir| root().join(dir));
    let files = sources.iter().flat_map(|dir| std::fs::read_dir(dir).unwrap());
    let files = files.map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
    let tests: String = files.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let rows = rows(&page, "| promise | test | planted bugs |");
    assert!(rows.len() > 10, "only {} promises were found", rows.len());
    for row in rows {
        let [promise, shown_by, bugs] = row.as_slice() else { panic!("a row of {}", row.len()) };
        assert!(names(shown_by).count() > 0 && names(bugs).count() > 0, "{promise}");
        for test in names(shown_by) {
            assert!(tests.contains(&format!("fn {test}(")), "{promise}: no test {test}");
        }
        for bug in names(bugs) {
            assert!(storage::sabotage::Bug::named(bug).is_some(), "{promise}: no bug {bug}");
        }
    }
}

#[test]
fn links_lead_somewhere() {
    let mut broken = Vec::new();
    for (path, page) in pages() {
        for link in links(&page).into_iter().filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target =
                if file.is_empty() { path.clone() } else { path.parent().unwrap().join(file) };
            let text = std::fs::read_to_string(&target);
            let is_there = target.exists()
                && (anchor.is_empty() || text.is_ok_and(|text| anchors(&text).contains(anchor)));
            if !is_there {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn every_page_is_in_the_book_and_the_readme() {
    let read = |name: &str| std::fs::read_to_string(root().join(name)).unwrap();
    let (contents, readme) = (read("docs/SUMMARY.md"), read("README.md"));
    assert!(readme.lines().count() <= 120, "README.md is an introduction");
    for (path, _) in pages() {
        let name = path.file_name().unwrap().to_str().unwrap();
        if !["README.md", "SUMMARY.md"].contains(&name) {
            assert!(contents.contains(&format!("({name})")), "{name} is not in SUMMARY.md");
            assert!(readme.contains(&format!("(docs/{name})")), "{name} is not in README.md");
        }
    }
}
