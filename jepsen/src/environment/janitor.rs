//! Cleans up every resource that a run created, regardless of how the run ends.
//!
//! The janitor is a separate process in its own process group. The run registers each resource with it *before* using
//! the resource. When the janitor's standard input closes (the run finished, panicked, or was interrupted or killed),
//! it releases the resources in reverse order: it kills processes, unmounts file systems, detaches loop devices,
//! deletes namespaces and removes directories. This is the only cleanup path, so every run exercises it. The janitor
//! touches only registered resources, and kills a process only if its start time still matches.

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
use crate::timeouts::Patience;

/// How long to wait for a killed process to exit, or for a busy file system to be released.
const UNDO_PATIENCE: Duration = Duration::from_secs(10);
/// The polling interval.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// A resource that a run created.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Made {
    /// A process id and its start time in ticks since boot. An id can be reused, but the pair is unique.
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
    Made(Made),
    Gone(Made),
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
    pub fn made(&self, made: Made) -> io::Result<()> {
        self.tell(&CleanupEntry::Made(made))
    }

    /// Unregisters a resource that has already been released.
    pub fn gone(&self, made: Made) -> io::Result<()> {
        self.tell(&CleanupEntry::Gone(made))
    }

    fn tell(&self, line: &CleanupEntry) -> io::Result<()> {
        let mut inner = self.inner.lock();
        let Some((_, input)) = inner.as_mut() else { return Ok(()) };
        let mut text = serde_json::to_vec(line)?;
        text.push(b'\n');
        input.write_all(&text)
    }

    /// Triggers the cleanup and waits for it to complete. Fails if any resource could not be released.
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
            tell_operator(&error);
        }
    }
}

fn tell_operator(error: &io::Error) {
    // This is called from `drop`, so the error cannot be returned.
    drop(writeln!(io::stderr(), "cleanup failed: {error}"));
}

/// Returns a process's start time in ticks since boot, or `None` if it does not exist or is a zombie.
pub fn began(process: u32) -> Option<u64> {
    let line = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // Field 2, the name, may contain spaces and parentheses. Field 3 is the state, and field 22 the start time.
    let mut rest = line.rsplit_once(')')?.1.split_whitespace();
    let state = rest.next()?;
    let start = rest.nth(18)?.parse().ok()?;
    (state != "Z" && state != "X").then_some(start)
}

/// Runs the janitor: reads registrations until `input` ends, then cleans up. Returns one line per failure.
pub fn work(input: impl BufRead) -> Vec<String> {
    let mut made: Vec<Made> = Vec::new();
    for line in input.lines() {
        // A partial line means that the run was killed while writing it.
        let Some(line) = line.ok().and_then(|line| serde_json::from_str(&line).ok()) else { break };
        match line {
            CleanupEntry::Made(thing) => made.push(thing),
            CleanupEntry::Gone(thing) => made.retain(|other| *other != thing),
        }
    }
    let mut seen = BTreeSet::new();
    let (processes, others): (Vec<Made>, Vec<Made>) = made
        .into_iter()
        .rev()
        .filter(|thing| seen.insert(thing.clone()))
        .partition(|thing| matches!(thing, Made::Process(..)));
    // Kill all processes first, because they keep the other resources busy.
    for thing in &processes {
        if let Made::Process(process, start) = thing {
            kill(*process, *start);
        }
    }
    let undone = processes.iter().chain(&others).map(|thing| (thing, undo(thing)));
    undone
        .filter_map(|(thing, result)| result.err().map(|error| format!("{thing:?}: {error}")))
        .collect()
}

fn kill(process: u32, start: u64) {
    if began(process) == Some(start)
        && let Some(pid) = Pid::from_raw(process.cast_signed())
    {
        // The process may have just exited.
        kill_process(pid, Signal::KILL).ok();
    }
}

fn undo(thing: &Made) -> io::Result<()> {
    match thing {
        Made::Process(process, start) => {
            until("the process survived SIGKILL", || began(*process) != Some(*start))
        }
        Made::Mount(path) => until_unmounted(path),
        Made::Loop(device) => {
            let device = tool::argument(device)?;
            if tool::run("losetup", &[device]).is_err() {
                return Ok(());
            }
            tool::run("losetup", &["--detach", device]).map(drop)
        }
        Made::Namespace(name) => {
            if !Path::new("/run/netns").join(name).exists() {
                return Ok(());
            }
            tool::run("ip", &["netns", "delete", name]).map(drop)
        }
        Made::Directory(path) => match fs::remove_dir_all(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        },
    }
}

/// Unmounts `path`, retrying while it is busy. It can be busy briefly while another thread spawns a program, because
/// the child holds this process's open files until it calls `exec`.
pub(super) fn until_unmounted(path: &Path) -> io::Result<()> {
    let text = tool::argument(path)?;
    let mut last = Ok(());
    let free = until("", || {
        if !is_mounted(path) {
            return true;
        }
        last = tool::run("umount", &[text]).map(drop);
        last.is_ok()
    });
    if free.is_ok() { Ok(()) } else { last }
}

/// Returns whether a file system is mounted at `path`.
pub fn is_mounted(path: &Path) -> bool {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let wanted = path.to_string_lossy().replace(' ', "\\040");
    mounts.lines().any(|line| line.split(' ').nth(1) == Some(wanted.as_str()))
}

fn until(otherwise: &str, mut condition: impl FnMut() -> bool) -> io::Result<()> {
    let mut patience = Patience::of(UNDO_PATIENCE);
    while !condition() {
        if patience.is_over() {
            return Err(io::Error::new(io::ErrorKind::TimedOut, otherwise));
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "the exit of another process's child can only be polled"
        )]
        std::thread::sleep(LOOK_AGAIN);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(lines: &[CleanupEntry]) -> Vec<u8> {
        let texts = lines.iter().map(|line| serde_json::to_string(line).unwrap() + "\n");
        texts.collect::<String>().into_bytes()
    }

    #[test]
    fn janitor_removes_directories_except_those_marked_as_gone() {
        let dir = tempfile::tempdir().unwrap();
        let (made, kept) = (dir.path().join("made"), dir.path().join("kept"));
        for path in [&made, &kept] {
            fs::create_dir_all(path.join("inside")).unwrap();
        }
        let input = told(&[
            CleanupEntry::Made(Made::Directory(made.clone())),
            CleanupEntry::Made(Made::Directory(kept.clone())),
            CleanupEntry::Made(Made::Directory(dir.path().join("never was"))),
            CleanupEntry::Gone(Made::Directory(kept.clone())),
        ]);
        assert_eq!(work(&*input), Vec::<String>::new());
        assert!(!made.exists() && kept.exists());
    }

    #[test]
    fn process_is_killed_only_if_its_pid_was_not_reused() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let start = began(child.id()).unwrap();
        let other = told(&[CleanupEntry::Made(Made::Process(child.id(), start + 1))]);
        assert_eq!(work(&*other), Vec::<String>::new());
        assert_eq!(child.try_wait().unwrap(), None);
        let same = told(&[CleanupEntry::Made(Made::Process(child.id(), start))]);
        std::thread::scope(|scope| {
            let waiter = scope.spawn(|| child.wait().unwrap());
            assert_eq!(work(&*same), Vec::<String>::new());
            assert!(!waiter.join().unwrap().success());
        });
    }
}
