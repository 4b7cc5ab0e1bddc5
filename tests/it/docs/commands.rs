//! Runs the shell examples of the manual against real clusters.

use super::{pages, read};
use crate::cluster::moves::options_with_nodes;
use crate::harness::demo::Demo;
use crate::harness::{Cluster, eventually};
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// Returns the commands in the shell examples of a page, with continuation lines joined and
/// comments removed.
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

#[test]
fn every_documented_command_parses() {
    let mut failures = Vec::new();
    let mut count = 0;
    for (path, page) in pages() {
        for line in commands(&page) {
            // A pipeline has several commands, and `>` is followed by a file name.
            for command in line.split(" | ").filter_map(|part| part.trim().strip_prefix("ottla ")) {
                let command = command.split(" > ").next().unwrap();
                // After `--`, the added `--help` would go to a program.
                let command = command.split(" -- ").next().unwrap();
                // The shell splits the quoted arguments.
                let Output { status, stderr, .. } = Command::new("bash")
                    .args(["-c", &format!("\"$0\" {command} --help"), env!("CARGO_BIN_EXE_ottla")])
                    .stdin(Stdio::null())
                    .output()
                    .unwrap();
                count += 1;
                if !status.success() {
                    let reason = String::from_utf8_lossy(&stderr).into_owned();
                    failures.push(format!("{path}: ottla {command}: {reason}"));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(count > 20, "only {count} commands were found");
}

/// Groups of pages whose commands run as one script, in this order, each with a text that the
/// output must contain.
const SCRIPTS: &[(&[&str], &str)] = &[
    (&["README.md"], r#"\"count\":2"#),
    (&["docs/develop/http.md"], "retry: 1000"),
    (&["docs/develop/keys.md"], r#""error_code":41202"#),
    (&["docs/develop/http-consumers.md"], r#""lag":"#),
    (&["docs/develop/queues.md"], r#"{"results":["ok"]}"#),
    (&["docs/develop/rest-proxy.md"], "base_uri"),
    (&["docs/concepts/consumer-groups.md"], "offset-retention-ms"),
    (&["docs/develop/command-line.md"], "COMMITTED"),
    (&["docs/develop/input-files.md"], r#"3 {"id":"3","item":"jam","price":2.50}"#),
    (&["docs/operate/console.md"], r#""end":"all""#),
    (&["docs/operate/monitoring.md"], "trace-every"),
    (
        &["docs/operate/deploy.md", "docs/operate/configuration.md", "docs/operate/upgrades.md"],
        "feature level",
    ),
    (&["docs/operate/backup.md"], "restored"),
    (&["docs/operate/mirror.md"], "promoted"),
    (&["docs/operate/zones.md"], "leader.rack"),
    (&["docs/operate/what-if.md"], "broker"),
];

/// A shell function that prints the first line of an endless command and then stops it.
const FIRST_LINE: &str =
    r#"first_line() { exec 3< <(exec "$@"); read -r line <&3; kill $!; echo "$line"; }"#;

/// Adapts a documented command to the test. Returns `None` for the commands that build the binary,
/// start the demo and select the cluster, because the test does that itself.
fn adapt(command: &str) -> Option<String> {
    let skipped = ["cargo ", "ottla demo -", "export OTTLA"];
    if command == "ottla demo" || skipped.iter().any(|prefix| command.starts_with(prefix)) {
        return None;
    }
    Some(match command {
        "ottla demo heal" => format!("{command} --timeout 5m"),
        _ if command.starts_with("ottla demo isolate") && !cfg!(target_os = "linux") => {
            command.replace("isolate", "pause")
        }
        "ottla top" => "ottla top --once".to_owned(),
        _ if command.starts_with("curl -N") => format!("{{ {command} || true; }} | head -n 1"),
        _ if command.contains("--follow") || command.contains("--watch") => {
            format!("first_line {command}")
        }
        // Exit code 7 predicts an outage, which is correct while a replica lags.
        _ if command.starts_with("ottla cluster what-if") => {
            format!("{{ {command}\n}} || [ $? = 7 ]")
        }
        // The example hosts do not exist, so only the settings are checked.
        _ if command.starts_with("ottla server") => format!("{command} --check"),
        _ if command.starts_with("ottla mirror --from") => format!("{command} --once"),
        _ if command.starts_with("ottla bench") => shorten_bench(command),
        // Without the flag, the consumer would never exit.
        _ if command.contains("ottla consume") && !command.contains("--no-follow") => {
            format!("{command} --no-follow")
        }
        _ => command.to_owned(),
    })
}

/// Shortens a benchmark command to a few seconds.
fn shorten_bench(command: &str) -> String {
    let mut args: Vec<&str> = command.split(' ').collect();
    for index in 1..args.len() {
        args[index] = match args[index - 1] {
            "--duration" => "1s",
            "--records" => "10000",
            "--times" => "1",
            "--size" => "16MiB",
            _ => args[index],
        };
    }
    let is_bounded = args.contains(&"--duration") || ["work", "failover"].contains(&args[2]);
    args.join(" ") + if is_bounded { "" } else { " --duration 1s" }
}

/// Returns the adapted commands of the pages.
fn script(pages: &[&str]) -> Vec<String> {
    pages
        .iter()
        .flat_map(|page| commands(&read(page)))
        .filter_map(|command| adapt(&command))
        .collect()
}

/// Runs commands in a shell and returns their output. The `OTTLA` variable can select another
/// binary.
fn run_script(
    commands: &[String],
    setup: &str,
    replacements: &[(&str, &str)],
    environment: &[(&str, &str)],
) -> String {
    let mut script = format!("{FIRST_LINE}\n{setup}\n{}", commands.join("\n"));
    for (documented, actual) in replacements {
        script = script.replace(documented, actual);
    }
    let binary = std::env::var("OTTLA").unwrap_or_else(|_| env!("CARGO_BIN_EXE_ottla").to_owned());
    let binary = Path::new(&binary).parent().unwrap();
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap());
    let folder = tempfile::tempdir().unwrap();
    let mut shell = Command::new("bash");
    shell.args(["-eu", "-c", &script]).current_dir(folder.path()).env("PATH", path);
    shell.envs(environment.iter().copied()).stdin(Stdio::null());
    let Output { status, stdout, stderr } = crate::harness::cli::capture(shell);
    let output = String::from_utf8_lossy(&stdout);
    let errors = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{script}\n{output}{errors}");
    output.into_owned()
}

#[test]
fn the_examples_work() {
    let demo = Demo::start();
    let folder = tempfile::tempdir().unwrap();
    let [other, mirror] =
        [(); 2].map(|()| Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1"]));
    let http = |node: usize| demo.nodes[node]["http"].as_str().unwrap();
    let backups = folder.path().join("backups").display().to_string();
    let data = format!("{}/", demo.data.path().display());
    let replacements = [
        ("localhost:8080", http(0)),
        ("localhost:7080", &demo.stable),
        ("localhost:9080", http(1)),
        ("localhost:10081", http(2)),
        ("other.example:8080", &other.servers),
        ("--from a.example:8080", &format!("--from {}", http(0))),
        ("--server b.example:8080", &format!("--server {}", mirror.servers)),
        ("/mnt/backups", &backups),
        ("ottla-demo/", &data),
    ];
    for (pages, expected) in SCRIPTS {
        let setup =
            "ottla topic create users --if-not-exists; ottla topic create copy --if-not-exists";
        let mut commands = script(pages);
        // Later pages need all nodes, so the README's faults have a test of their own.
        commands.retain(|it| !it.starts_with("ottla demo kill") && it != "ottla chaos");
        let output =
            run_script(&commands, setup, &replacements, &[("OTTLA_SERVER", &demo.servers)]);
        assert!(output.contains(expected), "{pages:?}: {expected}: {output}");
    }
}

/// `jepsen/tests/run` runs the README's command for the harness, whose binary it has.
#[test]
fn the_faults_of_the_readme_work() {
    let demo = Demo::start();
    let http = |node: usize| demo.nodes[node]["http"].as_str().unwrap();
    let replacements = [("localhost:8080", http(0)), ("localhost:9080", http(1))];
    let commands = script(&["README.md"]);
    let output = run_script(&commands, "", &replacements, &[("OTTLA_SERVER", &demo.servers)]);
    for expected in [r#"\"count\":2"#, "killed node", "Passed: no mistake was found."] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
}

/// These pages need a cluster of their own, because leaders keep moving after their faults.
#[test]
fn the_tutorial_and_the_demo_examples_work() {
    let demo = Demo::start();
    let mut commands = script(&["docs/start/tutorial.md", "docs/start/demo.md"]);
    commands.retain(|command| !command.contains("ottla chaos"));
    let replacements = [("localhost:7080", demo.stable.as_str())];
    let output = run_script(&commands, "", &replacements, &[("OTTLA_SERVER", &demo.stable)]);
    for expected in ["\nmilk\n", "killed node", "\nsoup\n", "started node", "led payments-0"] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
}

#[test]
#[ignore = "run by .ci/nightly"]
fn the_program_of_the_tutorial_passes_only_after_its_correction() {
    let page = read("docs/start/tutorial.md");
    let blocks: Vec<&str> =
        page.split("```").filter_map(|block| block.strip_prefix("bash\n")).collect();
    let [program, header] = blocks[..] else { panic!("{blocks:?}") };
    let command =
        commands(&page).into_iter().find(|command| command.starts_with("ottla chaos")).unwrap();
    let run = |program: &str| {
        let commands = [format!("{command} && echo 'exit 0' || echo \"exit $?\"")];
        run_script(&commands, r#"echo "$PROGRAM" > shop.sh"#, &[], &[("PROGRAM", program)])
    };
    let output = run(program);
    assert!(output.contains("Idempotency-Key") && output.ends_with("exit 1\n"), "{output}");
    let output = run(&program.replace("    -d ", &format!("{header}    -d ")));
    assert!(output.ends_with("exit 0\n"), "{output}");
}

#[test]
fn the_security_examples_work() {
    let demo = Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1", "--secure"]);
    let file = |name: &str| demo.data.path().join("security").join(name).display().to_string();
    let environment = [
        ("OTTLA_SERVER", &*format!("https://{}", demo.servers)),
        ("OTTLA_CA", &file("ca.crt")),
        ("OTTLA_CREDENTIALS", &file("admin.password")),
    ];
    let setup = "echo a-new-password > new";
    let pages = [
        "docs/operate/security.md",
        "docs/operate/certificates.md",
        "docs/operate/authentication.md",
        "docs/operate/authorization.md",
        "docs/operate/quotas.md",
    ];
    let output = run_script(&script(&pages), setup, &[], &environment);
    assert!(output.contains("alice:") && output.contains("allowed"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scaling_and_recovery_examples_work() {
    let mut cluster = Cluster::start(options_with_nodes(5)).await;
    cluster.create_topic("orders", 2, serde_json::json!({})).await;
    // Broker 6 registers and then stays down.
    cluster.join();
    cluster.wait_until_healthy().await;
    cluster.kill(5);
    let view = eventually("broker 6 is reported down", async || {
        cluster.get(0, "/v1/cluster").await.filter(|view| view["brokers"][5]["alive"] == false)
    })
    .await;
    let server = cluster.nodes[0].http.clone();
    let data = cluster.nodes[0].data.clone();
    let replacements = [
        ("6f9619ff-8b86-4d11-b42d-00c04fc964ff", view["cluster_id"].as_str().unwrap()),
        ("/var/lib/ottla", data.to_str().unwrap()),
        ("--lost 2,3", "--lost 4,5"),
        ("systemctl", "true"),
    ];
    let plan = r#"echo '{"partitions": [{"topic": "orders", "partition": 1, "replicas": [5]}]}' > plan.json"#;
    let run = |commands: &[String]| {
        run_script(commands, plan, &replacements, &[("OTTLA_SERVER", &server)])
    };
    let mut moves = script(&["docs/operate/scaling.md", "docs/operate/repair.md"]);
    let mut extract = |pattern| moves.extract_if(.., |it| it.contains(pattern)).collect::<Vec<_>>();
    let metadata = extract("recover metadata");
    let partitions = extract("recover");
    // Skip `topic discard`, which needs lost records and has a test of its own.
    extract("topic discard");

    assert!(run(&moves).contains("the preferred leader of orders-0"));
    for node in [3, 4, 0] {
        cluster.kill(node);
    }
    run(&metadata);
    cluster.start_node(0);
    eventually("the metadata has a leader", async || cluster.get(0, "/v1/topics").await).await;
    assert!(run(&partitions).contains("orders-1"));
}

#[test]
fn the_migration_examples_work() {
    let [source, target] =
        [(); 2].map(|()| Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1"]));
    let setup = format!(
        "echo acks=all > client.properties; for topic in orders users; do \
         ottla --server {0} topic create $topic; echo tea | ottla --server {0} produce $topic; done",
        source.servers
    );
    let replacements = [("old:9092", source.nodes[0]["kafka"].as_str().unwrap())];
    let commands = script(&["docs/operate/migration.md"]);
    let output = run_script(&commands, &setup, &replacements, &[("OTTLA_SERVER", &target.servers)]);
    assert!(output.contains("2 records equal, 0 differences"), "{output}");
    assert_eq!(output.matches("promoted 1 topic").count(), 2, "{output}");
}

#[test]
fn the_tiering_examples_work() {
    let location = tempfile::tempdir().unwrap();
    let flags = ["-n", "1", "--tier-location", location.path().to_str().unwrap()];
    let demo = Demo::start_with(tempfile::tempdir().unwrap(), &flags);
    let commands = script(&["docs/operate/tiering.md"]);
    let output = run_script(&commands, "", &[], &[("OTTLA_SERVER", &demo.servers)]);
    assert!(output.contains("\n1\n2\n3\n"), "{output}");
}

/// These pages need a cluster of their own, because they make `orders` reject records without a
/// schema.
#[test]
fn the_schema_examples_work() {
    let demo = Demo::start_with(tempfile::tempdir().unwrap(), &["-n", "1"]);
    let commands = script(&["docs/develop/schemas.md", "docs/develop/schema-records.md"]);
    let replacements = [("localhost:8080", demo.servers.as_str())];
    let output = run_script(&commands, "", &replacements, &[("OTTLA_SERVER", &demo.servers)]);
    assert_eq!(output.matches(r#"{"tea":"sencha"}"#).count(), 3, "{output}");
    assert_eq!(output.matches(r#"{"tea":"assam"}"#).count(), 2, "{output}");
}

#[test]
#[ignore = "needs kcat; run by .ci/nightly"]
fn the_kafka_examples_work() {
    let demo = Demo::start();
    let replacements = [("127.0.0.1:9092", demo.nodes[0]["kafka"].as_str().unwrap())];
    let output = run_script(
        &script(&["docs/develop/kafka.md"]),
        "",
        &replacements,
        &[("OTTLA_SERVER", &demo.servers)],
    );
    assert_eq!(output.matches("hello").count(), 2, "{output}");
}

#[test]
fn the_node_state_examples_work() {
    let data = Demo::start().stop();
    let dir = data.path().join("node-1");
    let mut commands = script(&["docs/operate/node-state.md"]);
    // Skip `broker replace`, which the scaling examples cover.
    commands.retain(|it| !it.contains("broker replace"));
    let setup =
        "id=$(ottla inspect --data /var/lib/ottla | sed -n 's/.* cluster \\(.*\\),.*/\\1/p')";
    let replacements = [
        ("/var/lib/ottla", dir.to_str().unwrap()),
        ("7f0c1a52-3b1e-4c55-9d3a-0e6f2b8a41c7", "$id"),
        ("group 17", "group 0"),
    ];
    let output = run_script(&commands, setup, &replacements, &[]);
    assert!(output.contains("does not need this recovery"), "{output}");
}

#[test]
#[ignore = "slow, and needs a release build; run by .ci/nightly"]
fn the_benchmark_examples_work() {
    let demo = Demo::start();
    let output = run_script(
        &script(&["docs/develop/benchmarking.md"]),
        "",
        &[("a.example:8080", &demo.servers)],
        &[],
    );
    assert!(output.contains("idle connections use"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_discard_example_accepts_a_loss() {
    let site = crate::logs::loss::with_lost_batch().await;
    let commands = commands(&read("docs/operate/repair.md"));
    let command = commands.iter().find(|it| it.contains("topic discard")).unwrap();
    let line = command.replace("ottla ", "").replace("orders", "t").replace("300", "2");
    let line = format!("{} --yes", line.replace(" --yes", ""));
    assert_eq!(site.run_ok(&line).await.result["last_offset"], 3);
}

#[test]
fn every_page_with_commands_has_a_test() {
    for (path, page) in pages() {
        let runs_ottla = commands(&page)
            .iter()
            .any(|command| command.starts_with("ottla ") || command.starts_with("curl "));
        let tests = [include_str!("commands.rs"), include_str!("../../containers/manual.py")];
        let is_tested = tests.iter().any(|test| test.contains(&format!("{path:?}")));
        assert!(is_tested || !runs_ottla, "no test runs the commands of {path}");
    }
}
