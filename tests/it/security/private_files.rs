//! Other users cannot read what Ottla writes, and `ottla doctor` reports the files that they can.

use crate::harness::cli::{expect_success, ottla, output_of, stdout_at};
use crate::harness::demo::Demo;
use crate::harness::{Cluster, Options, eventually, on_engines};
use serde_json::{Value, json};
use std::fs::{self, File, Permissions};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
const NONE: [PathBuf; 0] = [];

on_engines! {
    a_node_and_its_backups_are_private_in_directories_that_are_not: segment sled;
}

/// Creates a directory that every user can reach. `TMPDIR` may be private.
fn public_dir() -> TempDir {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
    dir
}

fn with_umask(umask: &str, dir: &Path, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"umask "$0" && exec "$@""#, umask]).current_dir(dir);
    shell.arg(command.get_program()).args(command.get_args());
    shell.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell
}

fn shell(dir: &Path, script: &str) {
    let status = Command::new("sh").args(["-ec", script]).current_dir(dir).status().unwrap();
    assert!(status.success(), "{script}");
}

fn mode(path: PathBuf) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o777
}

/// Lists the files that these classes of users can reach and use.
fn files_open_to(classes: u32, path: &Path) -> Vec<PathBuf> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.mode() & classes != 0 && metadata.is_dir() => fs::read_dir(path)
            .into_iter()
            .flatten()
            .flat_map(|entry| files_open_to(classes, &entry.unwrap().path()))
            .collect(),
        Ok(metadata) if metadata.mode() & classes != 0 => vec![path.to_owned()],
        // Ignore errors, because a running node may delete files during the walk.
        Ok(_) | Err(_) => Vec::new(),
    }
}

/// A node whose data, audit log, tier location and home are in one public directory.
struct Machine {
    cluster: Cluster,
    dir: TempDir,
    umask: &'static str,
}

impl Machine {
    /// Runs the operator's script, starts the node, and waits until it has written everywhere.
    async fn start(engine: &'static str, umask: &'static str, script: &str) -> Self {
        let dir = public_dir();
        shell(dir.path(), script);
        let flags = ["--audit-file=audit.log", "--tier-location=tier"].map(str::to_owned).into();
        let mut cluster = Cluster::prepare(Options { nodes: 1, engine, flags });
        cluster.nodes[0].data = dir.path().join("data");
        let mut machine = Self { cluster, dir, umask };
        machine.start_node().await;
        let create = ["topic", "create", "t", "-c", "remote.storage.enable=true"];
        stdout_at(&machine.cluster.nodes[0].http, &create).await;
        machine.cluster.produce_until_accepted(0, "t", &[json!({"value": "secret"})]).await;
        eventually("the tier location and the audit log are written", async || {
            let cluster = fs::read_dir(machine.path("tier")).ok()?.next()?.ok()?.path();
            let audited = fs::metadata(machine.path("audit.log")).ok()?.len();
            (cluster.join("marker").exists() && audited > 0).then_some(())
        })
        .await;
        machine
    }

    async fn start_node(&mut self) {
        let mut command = with_umask(self.umask, self.dir.path(), &self.cluster.command(0));
        command.env("HOME", self.dir.path());
        self.cluster.start_node_with(0, command);
        self.cluster.wait_until_healthy().await;
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = with_umask(self.umask, self.dir.path(), &ottla());
        command.args(["--format", "json", "--server", &self.cluster.nodes[0].http]).args(args);
        command
    }

    /// Creates a backup, and returns whether the command warned of its permissions.
    async fn backup_warns(&self, location: &str) -> bool {
        let output = output_of(self.command(&["backup", "create", location])).await;
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap().contains("every user can read")
    }

    /// Returns the commands that `ottla doctor` suggests. Each path has a source of its own.
    async fn remedies(&self) -> Vec<String> {
        let config = tempfile::NamedTempFile::new().unwrap();
        fs::write(&config, "data = 'overridden'\naudit-file = 'audit.log'").unwrap();
        let mut command = self.command(&["doctor", "--tier-location=tier", "--backup=backups"]);
        command.env("OTTLA_DATA", "data").env("OTTLA_CONFIG", config.path());
        let output = output_of(command).await;
        let mut findings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
        let flush = findings.iter().find(|it| it["what"] == "flush").unwrap();
        assert!(flush["found"].as_str().unwrap().contains("/data flushes"), "{flush}");
        findings.retain(|it| it["what"] == "permissions");
        assert_eq!(findings.len(), 4, "{findings:?}");
        findings.retain(|it| it["level"] != "ok");
        assert!(findings.is_empty() || output.status.code() == Some(7), "{output:?}");
        let advice = findings.iter().map(|it| it["advice"].as_str().unwrap());
        advice.map(|it| it.strip_prefix("run ").unwrap().to_owned()).collect()
    }
}

async fn a_node_and_its_backups_are_private_in_directories_that_are_not(engine: &'static str) {
    let script = "mkdir -m 777 data tier backups; mkdir -m 0 data/lost+found";
    let mut machine = Machine::start(engine, "000", script).await;
    for location in ["backups", "parent/new"] {
        assert!(!machine.backup_warns(location).await);
    }
    assert_eq!(mode(machine.path("parent/new")), 0o700);
    output_of(machine.command(&["doctor", "--bundle", "bundle.json"])).await;
    assert_eq!(mode(machine.path("bundle.json")), 0o600);

    let audit = File::options().append(true).open(machine.path("audit.log")).unwrap();
    audit.set_len(64 << 20).unwrap();
    stdout_at(&machine.cluster.nodes[0].http, &["topic", "create", "rotates"]).await;
    machine.cluster.terminate(0).await;
    assert!(machine.path("audit.log.1").exists());
    assert_eq!(files_open_to(GROUP | OTHERS, machine.dir.path()), NONE);
    assert_eq!(mode(machine.path("data")), 0o777);

    // In a pod, the volume may be the only writable directory.
    let mut inspect = machine.command(&["inspect"]);
    inspect.env("OTTLA_DATA", "data").env("OTTLA_ENGINE", engine);
    inspect.env("TMPDIR", machine.path("data"));
    expect_success(&["inspect"], output_of(inspect).await);

    // Grant the group access, as the kubelet does for an `fsGroup`.
    shell(machine.dir.path(), "rmdir data/lost+found; chmod -R g+rwX data");
    machine.start_node().await;
    assert_eq!(machine.remedies().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn readable_files_are_reported_and_stay_readable_until_the_operator_acts() {
    let mut machine = Machine::start("segment", "022", "true").await;
    assert_eq!(mode(machine.path("tier")), 0o700);
    assert!(!machine.backup_warns("backups").await);
    machine.cluster.terminate(0).await;
    shell(machine.dir.path(), "chmod -R go=rX data tier backups audit.log");
    machine.start_node().await;
    assert_eq!(["data", "data/state"].map(|it| mode(machine.path(it))), [0o755; 2]);
    assert!(machine.backup_warns("backups").await);

    let remedies = machine.remedies().await;
    assert_eq!(remedies.len(), 4, "{remedies:?}");
    shell(machine.dir.path(), &remedies.join("\n"));
    assert!(!machine.backup_warns("backups").await);
    assert_eq!(machine.remedies().await, [""; 0]);
    assert_eq!(files_open_to(OTHERS, machine.dir.path()), NONE);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_location_that_is_shared_with_a_group_stays_usable_for_it() {
    let script = "mkdir -m 775 tier; mkdir -m 770 backups";
    let mut machine = Machine::start("segment", "002", script).await;
    assert!(!machine.backup_warns("backups").await);
    machine.cluster.terminate(0).await;
    for location in ["tier", "backups"].map(|name| machine.path(name)) {
        let all = files_open_to(0o700, &location);
        assert_ne!(all, NONE);
        for permission in [0o040, 0o020] {
            assert_eq!(files_open_to(permission, &location), all);
        }
        assert_eq!(files_open_to(OTHERS, &location), NONE);
    }
}

#[test]
fn dev_creates_private_directories_whose_parents_others_can_enter() {
    let dir = public_dir();
    for args in [&[][..], &["--data", "parent/data"]] {
        let mut command = with_umask("000", dir.path(), &ottla());
        command.args(["dev", "--any-port", "--exit-with-parent"]).args(args);
        command.env("TMPDIR", dir.path()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut dev = command.spawn().unwrap();
        let ready = BufReader::new(dev.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap();
        let ready: Value = serde_json::from_str(&ready).unwrap();
        assert_eq!(mode(dir.path().join(ready["data"].as_str().unwrap())), 0o700);
        // `wait` closes standard input, which stops the node.
        assert!(dev.wait().unwrap().success());
    }
    assert_eq!(mode(dir.path().join("parent")), 0o755);
}

#[test]
fn a_demo_is_private_in_a_directory_that_is_not() {
    let dir = public_dir();
    let dir = Demo::start_from(with_umask("000", dir.path(), &ottla()), dir, &[]).stop();
    assert_eq!(mode(dir.path().join("node-1")), 0o700);
    assert_eq!(files_open_to(GROUP | OTHERS, dir.path()), NONE);
}
