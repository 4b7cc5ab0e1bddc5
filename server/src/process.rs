//! Resource usage of a process, as the kernel reports it (proc(5)). All values are zero for a process that has exited.

use std::fs;
use std::time::Duration;

/// The clock ticks per second of the times in `/proc`, which the Linux ABI fixes.
const USER_HZ: u64 = 100;

/// Returns the total user and system CPU time.
pub fn cpu(pid: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The process name may contain any character, so parse the fields after its last parenthesis.
    let Some((_, numbers)) = stat.rsplit_once(')') else { return Duration::ZERO };
    let ticks: u64 = numbers.split_whitespace().skip(11).take(2).map(parse_or_zero).sum();
    Duration::from_millis(ticks * 1000 / USER_HZ)
}

/// Returns the total bytes that the process has caused to be written to disk.
pub fn written_bytes(pid: u32) -> u64 {
    io_counter(pid, "write_bytes: ")
}

/// Returns the number of read system calls, which excludes `recv` on sockets.
pub fn reads(pid: u32) -> u64 {
    io_counter(pid, "syscr: ")
}

/// Returns the number of write system calls, which excludes `send` on sockets.
pub fn writes(pid: u32) -> u64 {
    io_counter(pid, "syscw: ")
}

/// Returns the number of voluntary context switches, excluding those of threads that have exited.
pub fn waits(pid: u32) -> u64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let statuses = threads.map(|entry| fs::read_to_string(entry.path().join("status")));
    let waits = statuses.flatten().filter_map(|status| {
        status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))
            .map(parse_or_zero)
    });
    waits.sum()
}

/// Returns the current resident memory, in bytes.
pub fn resident_bytes(pid: u32) -> u64 {
    status_bytes(pid, "VmRSS:")
}

/// Returns the peak resident memory, in bytes.
pub fn resident_bytes_max(pid: u32) -> u64 {
    status_bytes(pid, "VmHWM:")
}

/// Returns the current number of threads.
pub fn threads(pid: u32) -> usize {
    fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count)
}

fn io_counter(pid: u32, name: &str) -> u64 {
    let io = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    io.lines().find_map(|line| line.strip_prefix(name)).map_or(0, parse_or_zero)
}

fn status_bytes(pid: u32, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    line.and_then(|line| line.split_whitespace().next()).map_or(0, parse_or_zero) * 1024
}

fn parse_or_zero(text: &str) -> u64 {
    text.trim().parse().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_usage_of_the_current_process_is_nonzero() {
        let pid = std::process::id();
        // The values are not compared with each other, because concurrent tests change them between two reads.
        assert!(resident_bytes(pid) > 0 && resident_bytes_max(pid) > 0);
        assert!(threads(pid) > 0 && reads(pid) > 0 && writes(pid) + waits(pid) > 0);
        assert_eq!((cpu(u32::MAX), written_bytes(u32::MAX)), (Duration::ZERO, 0));
    }
}
