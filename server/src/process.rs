//! What a process has used, as the kernel counts it (proc(5)). Of a process that is gone: nothing.

use std::fs;
use std::time::Duration;

/// Ticks a second of the times in `/proc`: fixed by Linux's interface to programs.
const USER_HZ: u64 = 100;

/// User and system time so far.
pub fn cpu(id: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
    // The name may hold anything; what follows its last parenthesis are numbers.
    let Some((_, numbers)) = stat.rsplit_once(')') else { return Duration::ZERO };
    let ticks: u64 = numbers.split_whitespace().skip(11).take(2).map(number).sum();
    Duration::from_millis(ticks * 1000 / USER_HZ)
}

/// Bytes that it caused to be written to disks so far.
pub fn written_bytes(id: u32) -> u64 {
    io(id, "write_bytes: ")
}

/// How often it called the kernel to read so far. What it received from sockets by `recv` is not counted there.
pub fn reads(id: u32) -> u64 {
    io(id, "syscr: ")
}

/// How often it called the kernel to write so far. What it sent to sockets by `send` is not counted there.
pub fn writes(id: u32) -> u64 {
    io(id, "syscw: ")
}

/// How often its threads stopped to wait so far. Those of threads that have ended are not in it.
pub fn waits(id: u32) -> u64 {
    let threads = fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let statuses = threads.map(|at| fs::read_to_string(at.path().join("status")));
    let waits = statuses.flatten().filter_map(|status| {
        status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:")).map(number)
    });
    waits.sum()
}

/// Bytes of memory that it has now.
pub fn resident_bytes(id: u32) -> u64 {
    status(id, "VmRSS:")
}

/// The most bytes of memory that it ever had.
pub fn resident_bytes_max(id: u32) -> u64 {
    status(id, "VmHWM:")
}

/// How many threads it has now.
pub fn threads(id: u32) -> usize {
    fs::read_dir(format!("/proc/{id}/task")).map_or(0, Iterator::count)
}

fn io(id: u32, name: &str) -> u64 {
    let io = fs::read_to_string(format!("/proc/{id}/io")).unwrap_or_default();
    io.lines().find_map(|line| line.strip_prefix(name)).map_or(0, number)
}

fn status(id: u32, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_whitespace().next()).map_or(0, number) * 1024
}

fn number(text: &str) -> u64 {
    text.trim().parse().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_used_something() {
        let id = std::process::id();
        // Not compared with one another: other tests of this process come and go between two looks.
        assert!(resident_bytes(id) > 0 && resident_bytes_max(id) > 0);
        assert!(threads(id) > 0 && reads(id) > 0 && writes(id) + waits(id) > 0);
        assert_eq!((cpu(u32::MAX), written_bytes(u32::MAX)), (Duration::ZERO, 0));
    }
}
