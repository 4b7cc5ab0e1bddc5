//! The process layer on Linux, which reads and writes `/proc` (proc(5)).

use super::cgroup;
use std::io::Read;
use std::time::Duration;
use std::{fs, io};

/// The highest soft limit on open files that a process may request, apart from its hard limit.
pub(super) const OPEN_FILES_CAP: Option<u64> = None;
/// The clock ticks per second of the times in `/proc`, which the Linux ABI fixes.
const USER_HZ: u64 = 100;

/// Returns the total user and system CPU time.
pub fn cpu(pid: u32) -> Duration {
    let stat = read_statistics(pid, "stat");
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

/// Returns the number of file descriptors that this process has open.
pub fn open_files() -> usize {
    fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

/// Returns the memory that this process can still use, in bytes, if it is known.
pub fn available_memory() -> Option<u64> {
    let host = fs::read_to_string("/proc/meminfo").ok().and_then(|text| parse_mem_available(&text));
    let left = container_memory().map(|limit| limit.saturating_sub(private_bytes()));
    host.into_iter().chain(left).min()
}

/// Returns the resident memory of this process that no file backs. Unlike its code and the page
/// cache, the kernel cannot reclaim it.
pub fn private_bytes() -> u64 {
    status_bytes(std::process::id(), "RssAnon:")
}

/// Returns the size of the machine's memory.
pub(crate) fn machine_memory() -> Option<u64> {
    parse_meminfo(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

/// Returns the memory limit of this process's control group.
pub(crate) fn container_memory() -> Option<u64> {
    cgroup::memory_limit(|path| Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned()))
}

/// Keeps the memory of this process out of core dumps, wherever the system sends them.
pub fn restrict_core_dumps() -> io::Result<()> {
    fs::write("/proc/self/coredump_filter", "0")
}

/// Raises the nice value of the calling thread by `increment`.
pub(crate) fn lower_thread_priority(increment: i32) -> io::Result<()> {
    // On Linux, `nice` affects only the calling thread.
    rustix::process::nice(increment)?;
    Ok(())
}

/// Parses `MemAvailable` from the contents of `/proc/meminfo`, and returns it in bytes.
fn parse_mem_available(meminfo: &str) -> Option<u64> {
    parse_meminfo(meminfo, "MemAvailable:")
}

fn parse_meminfo(meminfo: &str, name: &str) -> Option<u64> {
    let line = meminfo.lines().find(|line| line.starts_with(name))?;
    let kilobytes: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kilobytes << 10)
}

/// Reads a file about a process, or returns an empty text. Such a file reports no size, so
/// `fs::read_to_string` would grow its buffer over as many as eight calls.
fn read_statistics(pid: u32, name: &str) -> String {
    let mut text = String::with_capacity(4096);
    let file = fs::File::open(format!("/proc/{pid}/{name}"));
    drop(file.and_then(|mut file| file.read_to_string(&mut text)));
    text
}

fn io_counter(pid: u32, name: &str) -> u64 {
    let io = read_statistics(pid, "io");
    io.lines().find_map(|line| line.strip_prefix(name)).map_or(0, parse_or_zero)
}

fn status_bytes(pid: u32, name: &str) -> u64 {
    let status = read_statistics(pid, "status");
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
        // The values are not compared with each other, because concurrent tests change them between
        // two reads.
        assert!(resident_bytes(pid) > 0 && resident_bytes_max(pid) > 0);
        assert!(threads(pid) > 0 && reads(pid) > 0 && writes(pid) + waits(pid) > 0);
        assert_eq!((cpu(u32::MAX), written_bytes(u32::MAX)), (Duration::ZERO, 0));
    }

    #[test]
    fn free_memory_is_in_bytes() {
        assert_eq!(parse_mem_available("MemTotal: 9 kB\nMemAvailable:   12 kB\n"), Some(12 << 10));
        assert_eq!(parse_mem_available("MemTotal: 9 kB"), None);
    }
}
