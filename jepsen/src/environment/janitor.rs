//! Cleans up every resource that a run created, regardless of how the run ends.
//!
//! The janitor is a separate process in its own process group. The run registers each resource with
//! it *before* using the resource. When the janitor's standard input closes (the run finished,
//! panicked, or was interrupted or killed), it releases the resources in reverse order: it kills
//! processes, unmounts file systems, detaches loop devices, deletes namespaces and removes
//! directories. This is the only cleanup path, so every run exercises it. The janitor touches only
//! registered resources, and kills a process only if its start time still matches.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use super::tool;
use crate::timeouts::ScaledDeadline;

/// How long to wait for a killed process to exit, or for a busy file system to be released.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A resource that a run created.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Resource {
    /// A process id and its start time in ticks since boot. An id can be reused, but the pair is
    /// unique.
    Process(u32, u64),
    /// A mounted directory.
    Mount(PathBuf),
    /// A loop device with an image.
    Loop(PathBuf),
    /// A network namespace.
    Namespace(String),
    /// A directory and its contents.
    Directory(PathBuf),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum CleanupEntry {
    Made(Resource),
    Gone(Resource),
}

/// The run's handle to the janitor process.
#[derive(Debug)]
pub struct Janitor {
    /// The process and its standard input, or `None` after `finish`.
    inner: Mutex<Option<(Child, ChildStdin)>>,
}

impl Janitor {
    /// Starts the janitor process. `program` is this crate's binary.
    pub fn start(program: &Path) -> io::Result<Self> {
        let mut child = Command::new(program)
            .arg("janitor")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .map_err(|error| io::Error::other(format!("{}: {error}", program.display())))?;
        let input = child.stdin.take().expect("standard input is piped");
        Ok(Self { inner: Mutex::new(Some((child, input))) })
    }

    /// Registers a resource that is about to be created, or has just been created.
    pub fn register(&self, resource: Resource) -> io::Result<()> {
        self.send(&CleanupEntry::Made(resource))
    }

    /// Unregisters a resource that has already been released.
    pub fn unregister(&self, resource: Resource) -> io::Result<()> {
        self.send(&CleanupEntry::Gone(resource))
    }

    fn send(&self, entry: &CleanupEntry) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let Some((_, input)) = inner.as_mut() else { return Ok(()) };
        let mut text = serde_json::to_vec(entry)?;
        text.push(b'\n');
        input.write_all(&text)
    }

    /// Triggers the cleanup and waits for it to complete. Fails if any resource could not be
    /// released.
    pub fn finish(&self) -> io::Result<()> {
        let inner = self.inner.lock().take();
        let Some((child, input)) = inner else { return Ok(()) };
        drop(input);
        let output = child.wait_with_output()?;
        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(String::from_utf8_lossy(&output.stdout).trim().to_owned()))
    }
}

impl Drop for Janitor {
    fn drop(&mut self) {
        if let Err(error) = self.finish() {
            report_leak(&error);
        }
    }
}

fn report_leak(error: &io::Error) {
    // This is called from `drop`, so the error cannot be returned.
    drop(writeln!(io::stderr(), "cleanup failed: {error}"));
}

/// Returns a process's start time in ticks since boot, or `None` if it does not exist or is a
/// zombie.
pub fn process_start_time(pid: u32) -> Option<u64> {
    let line = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // Field 2, the name, may contain spaces and parentheses. Field 3 is the state, and field 22 the
    // start time.
    let mut rest = line.rsplit_once(')')?.1.split_whitespace();
    let state = rest.next()?;
    let start = rest.nth(18)?.parse().ok()?;
    (state != "Z" && state != "X").then_some(start)
}

/// Runs the janitor: reads registrations until `input` ends, then cleans up. Returns one line per
/// failure.
pub fn run_janitor(input: impl BufRead) -> Vec<String> {
    let mut resources: Vec<Resource> = Vec::new();
    for line in input.lines() {
        // A partial line means that the run was killed while writing it.
        let Some(line) = line.ok().and_then(|line| serde_json::from_str(&line).ok()) else { break };
        match line {
            CleanupEntry::Made(resource) => resources.push(resource),
            CleanupEntry::Gone(resource) => resources.retain(|other| *other != resource),
        }
    }
    let mut seen = BTreeSet::new();
    let (processes, others): (Vec<Resource>, Vec<Resource>) = resources
        .into_iter()
        .rev()
        .filter(|resource| seen.insert(resource.clone()))
        .partition(|resource| matches!(resource, Resource::Process(..)));
    // Kill all processes first, because they keep the other resources busy.
    for resource in &processes {
        if let Resource::Process(process, start) = resource {
            kill(*process, *start);
        }
    }
    let released = processes.iter().chain(&others).map(|resource| (resource, release(resource)));
    released
        .filter_map(|(resource, result)| result.err().map(|error| format!("{resource:?}: {error}")))
        .collect()
}

fn kill(process: u32, start: u64) {
    if process_start_time(process) == Some(start)
        && let Some(pid) = Pid::from_raw(process.cast_signed())
    {
        // The process may have just exited.
        kill_process(pid, Signal::KILL).ok();
    }
}

fn release(resource: &Resource) -> io::Result<()> {
    match resource {
        Resource::Process(process, start) => poll_until("the process survived SIGKILL", || {
            process_start_time(*process) != Some(*start)
        }),
        Resource::Mount(path) => unmount(path),
        Resource::Loop(device) => {
            let device = tool::argument(device)?;
            if tool::run("losetup", &[device]).is_err() {
                return Ok(());
            }
            tool::run("losetup", &["--detach", device]).map(drop)
        }
        Resource::Namespace(name) => {
            if !Path::new("/run/netns").join(name).exists() {
                return Ok(());
            }
            tool::run("ip", &["netns", "delete", name]).map(drop)
        }
        Resource::Directory(path) => match fs::remove_dir_all(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        },
    }
}

/// Unmounts `path`, retrying while it is busy. It can be busy briefly while another thread spawns a
/// program, because the child holds this process's open files until it calls `exec`.
pub(super) fn unmount(path: &Path) -> io::Result<()> {
    let text = tool::argument(path)?;
    let mut last_result = Ok(());
    let unmounted = poll_until("", || {
        if !is_mounted(path) {
            return true;
        }
        last_result = tool::run("umount", &[text]).map(drop);
        last_result.is_ok()
    });
    if unmounted.is_ok() { Ok(()) } else { last_result }
}

/// Returns whether a file system is mounted at `path`.
pub fn is_mounted(path: &Path) -> bool {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let escaped = path.to_string_lossy().replace(' ', "\\040");
    mounts.lines().any(|line| line.split(' ').nth(1) == Some(escaped.as_str()))
}

pub(super) fn poll_until(
    timeout_message: &str,
    mut condition: impl FnMut() -> bool,
) -> io::Result<()> {
    let mut deadline = ScaledDeadline::after(RELEASE_TIMEOUT);
    while !condition() {
        if deadline.is_expired() {
            return Err(io::Error::new(io::ErrorKind::TimedOut, timeout_message));
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "the exit of another process's child can only be polled"
        )]
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(entries: &[CleanupEntry]) -> Vec<u8> {
        let texts = entries.iter().map(|line| serde_json::to_string(line).unwrap() + "\n");
        texts.collect::<String>().into_bytes()
    }

    #[test]
    fn janitor_removes_directories_except_those_marked_as_gone() {
        let dir = tempfile::tempdir().unwrap();
        let removed = dir.path().join("made");
        let kept = dir.path().join("kept");
        for path in [&removed, &kept] {
            fs::create_dir_all(path.join("inside")).unwrap();
        }
        let input = encode(&[
            CleanupEntry::Made(Resource::Directory(removed.clone())),
            CleanupEntry::Made(Resource::Directory(kept.clone())),
            CleanupEntry::Made(Resource::Directory(dir.path().join("never was"))),
            CleanupEntry::Gone(Resource::Directory(kept.clone())),
        ]);
        assert_eq!(run_janitor(&*input), Vec::<String>::new());
        assert!(!removed.exists() && kept.exists());
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn process_is_killed_only_if_its_pid_was_not_reused() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let start = process_start_time(child.id()).unwrap();
        let reused_pid = encode(&[CleanupEntry::Made(Resource::Process(child.id(), start + 1))]);
        assert_eq!(run_janitor(&*reused_pid), Vec::<String>::new());
        assert_eq!(child.try_wait().unwrap(), None);
        let same_process = encode(&[CleanupEntry::Made(Resource::Process(child.id(), start))]);
        std::thread::scope(|scope| {
            let waiter = scope.spawn(|| child.wait().unwrap());
            assert_eq!(run_janitor(&*same_process), Vec::<String>::new());
            assert!(!waiter.join().unwrap().success());
        });
    }
}
