//! Starts a client program and feeds its events to the tally.
//!
//! The program is called as `COMMAND BOOTSTRAP_SERVERS TOPIC PARTITIONS`. It stops its producers
//! when it reads a line from standard input, and closes its clients and exits when standard input
//! ends.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::task::JoinSet;

use super::checker::Tally;
use crate::cluster::Cluster;
use crate::environment::janitor::process_start_time;
use crate::environment::{Janitor, Resource};
use crate::timeouts::ScaledDeadline;

/// The time limit for a program to close its clients and exit.
const EXIT_TIMEOUT: Duration = Duration::from_mins(1);

/// A program that runs producers and consumers of one client library, written as `NAME=COMMAND`.
#[derive(Debug, Clone)]
pub struct ClientProgram {
    name: String,
    /// A shell command, to which the arguments are appended.
    command: String,
}

impl FromStr for ClientProgram {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
        };
        match text.split_once('=') {
            Some((name, command)) if is_name(name) && !command.trim().is_empty() => {
                Ok(Self { name: name.to_owned(), command: command.to_owned() })
            }
            _ => {
                Err("expected NAME=COMMAND, where NAME has letters, digits and hyphens".to_owned())
            }
        }
    }
}

/// The process of a [`ClientProgram`].
pub(super) struct RunningClient {
    name: String,
    child: Child,
    stdin: ChildStdin,
    /// Set before standard input is closed. Output that ends earlier is a violation.
    is_closing: Arc<AtomicBool>,
    reader: JoinSet<()>,
    tally: Arc<Mutex<Tally>>,
    janitor: Arc<Janitor>,
    process: Resource,
}

impl RunningClient {
    /// Starts `program` in the network namespace of the calling thread. Its standard error goes to
    /// `NAME.log` in `dir`.
    pub(super) fn start(
        program: &ClientProgram,
        cluster: &Cluster,
        dir: &Path,
        tally: &Arc<Mutex<Tally>>,
    ) -> io::Result<Self> {
        let name = program.name.clone();
        let servers: Vec<String> =
            cluster.nodes.iter().map(|it| it.site.kafka.to_string()).collect();
        let mut child = Command::new("sh")
            .args(["-c", &format!("exec {} \"$@\"", program.command), &name])
            .args([&servers.join(","), &cluster.product.topic])
            .arg(cluster.product.partitions.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(dir.join(format!("{name}.log")))?)
            .kill_on_drop(true)
            .spawn()?;
        let (Some(id), Some(stdin), Some(stdout)) =
            (child.id(), child.stdin.take(), child.stdout.take())
        else {
            return Err(io::Error::other(format!("{name} has no process")));
        };
        let process = Resource::Process(id, process_start_time(id).unwrap_or_default());
        cluster.janitor.register(process.clone())?;
        let is_closing = Arc::new(AtomicBool::new(false));
        let mut reader = JoinSet::new();
        reader.spawn(read_events(name.clone(), stdout, Arc::clone(tally), Arc::clone(&is_closing)));
        let tally = Arc::clone(tally);
        let janitor = Arc::clone(&cluster.janitor);
        Ok(Self { name, child, stdin, is_closing, reader, tally, janitor, process })
    }

    /// Stops the program's producers.
    pub(super) async fn stop_producing(&mut self) -> io::Result<()> {
        match self.stdin.write_all(b"stop\n").await {
            // The program has exited, which the reader of its output reports.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            result => result,
        }
    }

    /// Closes standard input and waits for the program to exit. Once the run has failed, the
    /// program is killed instead.
    pub(super) async fn close(mut self) -> io::Result<()> {
        self.is_closing.store(true, Ordering::Relaxed);
        drop(self.stdin);
        if self.tally.lock().is_valid() {
            match ScaledDeadline::after(EXIT_TIMEOUT).within(self.child.wait()).await.transpose()? {
                Some(status) if status.success() => {}
                Some(status) => self.tally.lock().add_violation(format!("{}: {status}", self.name)),
                None => self.tally.lock().add_violation(format!("{} did not exit", self.name)),
            }
        }
        if self.child.try_wait()?.is_none() {
            self.child.kill().await?;
        }
        self.reader.join_next().await;
        self.janitor.unregister(self.process)
    }
}

async fn read_events(
    name: String,
    stdout: ChildStdout,
    tally: Arc<Mutex<Tally>>,
    is_closing: Arc<AtomicBool>,
) {
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        match serde_json::from_str(&line) {
            Ok(event) => tally.lock().record(event),
            Err(error) => tally.lock().add_violation(format!("{name} printed {line:?}: {error}")),
        }
    }
    if !is_closing.load(Ordering::Relaxed) {
        tally
            .lock()
            .add_violation(format!("{name} exited before the end of the run; see {name}.log"));
    }
}
