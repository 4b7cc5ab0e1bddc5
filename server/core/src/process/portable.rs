//! The process layer for systems without `/proc`, such as macOS.

use rustix::process::{Resource, Rlimit, setrlimit};
use std::time::Duration;
use std::{fs, io};
use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

/// The highest soft limit on open files that a process may request, apart from its hard limit. On
/// macOS, the hard limit is usually infinite, and setrlimit(2) prescribes at most `OPEN_MAX`.
pub(super) const OPEN_FILES_CAP: Option<u64> = Some(10_240);

/// Returns the total user and system CPU time.
pub fn cpu(pid: u32) -> Duration {
    let kind = ProcessRefreshKind::nothing().with_cpu();
    Duration::from_millis(read(pid, kind, Process::accumulated_cpu_time))
}

/// Returns the total bytes that the process has caused to be written to disk.
pub fn written_bytes(pid: u32) -> u64 {
    let kind = ProcessRefreshKind::nothing().with_disk_usage();
    read(pid, kind, |process| process.disk_usage().total_written_bytes)
}

/// Returns zero, because the number of read system calls is not available.
pub fn reads(_pid: u32) -> u64 {
    0
}

/// Returns zero, because the number of write system calls is not available.
pub fn writes(_pid: u32) -> u64 {
    0
}

/// Returns zero, because the number of voluntary context switches is not available.
pub fn waits(_pid: u32) -> u64 {
    0
}

/// Returns the current resident memory, in bytes.
pub fn resident_bytes(pid: u32) -> u64 {
    read(pid, ProcessRefreshKind::nothing().with_memory(), Process::memory)
}

/// Returns the current resident memory, in bytes, as a lower bound of the peak, which is not
/// available.
pub fn resident_bytes_max(pid: u32) -> u64 {
    resident_bytes(pid)
}

/// Returns zero, because the number of threads is not available.
pub fn threads(_pid: u32) -> usize {
    0
}

/// Returns the number of file descriptors that this process has open.
pub fn open_files() -> usize {
    fs::read_dir("/dev/fd").map_or(0, Iterator::count)
}

/// Returns the memory that this process can still use, in bytes, if it is known.
pub fn available_memory() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory();
    (system.total_memory() > 0).then(|| system.available_memory())
}

/// Returns the resident memory of this process, including its code.
pub fn private_bytes() -> u64 {
    resident_bytes(std::process::id())
}

/// Returns the size of the machine's memory.
pub(crate) fn machine_memory() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory();
    Some(system.total_memory()).filter(|bytes| *bytes > 0)
}

/// Returns `None`, because only Linux has control groups.
pub(crate) fn container_memory() -> Option<u64> {
    None
}

/// Disables core dumps of this process.
pub fn restrict_core_dumps() -> io::Result<()> {
    Ok(setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?)
}

/// Fails, because the nice value applies to the whole process, and would slow down requests too.
pub(crate) fn lower_thread_priority(_increment: i32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns one statistic of a process, or zero if the process does not exist.
fn read(pid: u32, kind: ProcessRefreshKind, statistic: impl FnOnce(&Process) -> u64) -> u64 {
    let Ok(mut system) = System::new() else { return 0 };
    let pid = Pid::from_u32(pid);
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), true, kind.without_tasks());
    system.process(pid).map_or(0, statistic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{getpriority_process, getrlimit};

    #[test]
    fn a_running_process_uses_memory_and_a_missing_one_uses_nothing() {
        let pid = std::process::id();
        assert!(resident_bytes(pid) > 1 << 20 && resident_bytes_max(pid) > 1 << 20);
        assert!(open_files() >= 3 && available_memory() > Some(1 << 20));
        assert!(machine_memory() > Some(private_bytes()) && container_memory().is_none());
        let missing = i32::MAX.cast_unsigned();
        assert_eq!(cpu(missing), Duration::ZERO);
        for counter in [resident_bytes, written_bytes, reads, writes, waits] {
            assert_eq!(counter(missing), 0);
        }
        assert_eq!(threads(missing), 0);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn cpu_time_agrees_with_proc() {
        use crate::process::linux;
        let pid = std::process::id();
        let before = std::iter::repeat_with(|| linux::cpu(pid)).find(|cpu| !cpu.is_zero()).unwrap();
        let portable = cpu(pid);
        assert!((before..=linux::cpu(pid)).contains(&portable), "{before:?}, {portable:?}");
    }

    #[test]
    fn restricted_core_dumps_cannot_be_enabled_again() {
        restrict_core_dumps().unwrap();
        assert_eq!(getrlimit(Resource::Core), Rlimit { current: Some(0), maximum: Some(0) });
    }

    #[test]
    fn a_background_thread_does_not_lower_the_priority_of_the_process() {
        let before = getpriority_process(None).unwrap();
        assert_eq!(lower_thread_priority(10).unwrap_err().kind(), io::ErrorKind::Unsupported);
        assert_eq!(getpriority_process(None).unwrap(), before);
    }
}
