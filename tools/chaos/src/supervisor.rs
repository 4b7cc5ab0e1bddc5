//! A process between the test and the program, which makes sure that no process of the program
//! survives. It is separate from the test, so that it also works if the test gets SIGKILL.
//!
//! | event | reaction |
//! |---|---|
//! | SIGTERM | Passes it to the program's process group, and waits until the group is empty |
//! | SIGHUP, the exit of the test or of the program | Kills all processes of the program |
//!
//! On Linux it adopts orphans, so it also finds daemons that have left the process group. Like a
//! shell, it exits with the program's code, or with 128 plus the signal that ended the program.

use cli::output::stderr;
use rustix::process::{self, Pid, Signal, WaitOptions};
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

/// The exit code for a program that cannot be started.
const CANNOT_START: u8 = 127;
/// The number that is added to a signal to make an exit code.
pub(super) const SIGNAL_BASE: i32 = 128;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to try to kill processes. Those of another user cannot be killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs `command` for the test whose process id is `test`.
pub(super) async fn run(test: i32, command: &[OsString]) -> ExitCode {
    match supervise(Pid::from_raw(test.max(0)), command).await {
        Ok(code) => ExitCode::from(u8::try_from(code).unwrap_or(u8::MAX)),
        Err(error) => {
            stderr::print(&format!("cannot start the program or its interpreter: {error}"));
            ExitCode::from(CANNOT_START)
        }
    }
}

async fn supervise(test: Option<Pid>, command: &[OsString]) -> io::Result<i32> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    #[cfg(target_os = "linux")]
    process::set_child_subreaper(Some(process::getpid()))?;
    let (path, args) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let program = Pid::from_child(&Command::new(path).args(args).process_group(0).spawn()?);

    let mut code = None;
    let mut is_stopping = false;
    while process::getppid() == test {
        reap(program, &mut code);
        // Wait for the whole process group, because a shell exits at once on SIGTERM while its
        // children still shut down.
        let is_group_stopping = is_stopping && process::test_kill_process_group(program).is_ok();
        if code.is_some() && !is_group_stopping {
            break;
        }
        tokio::select! {
            _ = terminate.recv() => {
                is_stopping = true;
                process::kill_process_group(program, Signal::TERM).ok();
            }
            _ = hangup.recv() => break,
            () = sleep(POLL_INTERVAL) => {}
        }
    }

    // These calls fail for processes that have already exited.
    process::kill_process_group(program, Signal::KILL).ok();
    let deadline = Instant::now() + KILL_TIMEOUT;
    while reap(program, &mut code) && Instant::now() < deadline {
        for child in children() {
            process::kill_process(child, Signal::KILL).ok();
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(code.unwrap_or(SIGNAL_BASE + Signal::KILL.as_raw()))
}

/// Collects the children that have exited, and returns whether any are left. Sets `code` if the
/// program is among them.
fn reap(program: Pid, code: &mut Option<i32>) -> bool {
    loop {
        match process::wait(WaitOptions::NOHANG) {
            Ok(Some((child, status))) if child == program => {
                let by_signal = status.terminating_signal().map(|signal| SIGNAL_BASE + signal);
                *code = status.exit_status().or(by_signal);
            }
            Ok(Some(_orphan)) => {}
            Ok(None) => return true,
            Err(_no_children) => return false,
        }
    }
}

/// Returns the children of this process. Their ids cannot be reused until `reap` collects them.
fn children() -> Vec<Pid> {
    let own_id = std::process::id().to_string();
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let children = processes.filter_map(|entry| {
        let id = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let stat = std::fs::read(entry.path().join("stat")).ok()?;
        // The process name may contain any byte, so find its last `)`. The state and the parent's
        // id follow it.
        let stat = String::from_utf8_lossy(&stat);
        (stat.rsplit_once(')')?.1.split_whitespace().nth(1)? == own_id).then_some(id)
    });
    children.collect()
}
