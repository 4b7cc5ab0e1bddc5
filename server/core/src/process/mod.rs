//! The process layer: resource usage, limits and facts about the machine, as the operating system
//! reports them.
//!
//! `linux` uses `/proc`. `portable` serves macOS, and the tests run it on Linux too. A statistic is
//! zero if the process has exited, or if the system does not report it.

#[cfg(target_os = "linux")]
mod cgroup;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(any(test, not(target_os = "linux")))]
#[cfg_attr(target_os = "linux", expect(unreachable_pub, reason = "exported on other systems"))]
mod portable;

#[cfg(target_os = "linux")]
use linux as native;
#[cfg(not(target_os = "linux"))]
use portable as native;

pub use native::{
    available_memory, cpu, reads, resident_bytes, resident_bytes_max, restrict_core_dumps, threads,
    waits, writes, written_bytes,
};
pub(crate) use native::{container_memory, lower_thread_priority, machine_memory};
pub use native::{open_files, private_bytes};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::system::uname;

/// The running kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kernel {
    /// The name, such as `Linux` or `Darwin`.
    pub name: String,
    /// The release, such as `6.1.0-13-amd64`.
    pub release: String,
}

/// Returns the name and release of the running kernel.
pub fn kernel() -> Kernel {
    let system = uname();
    Kernel {
        name: system.sysname().to_string_lossy().into_owned(),
        release: system.release().to_string_lossy().into_owned(),
    }
}

/// Returns the machine's host name, if it is valid UTF-8.
pub fn host_name() -> Option<String> {
    uname().nodename().to_str().ok().map(str::to_owned)
}

/// Returns the limit on open files after [`raise_open_file_limit`], or `None` if there is no limit.
pub fn open_files_max() -> Option<u64> {
    raised_limit(getrlimit(Resource::Nofile), native::OPEN_FILES_CAP)
}

/// Raises the soft limit on open files as far as the system allows, and logs a warning if that
/// fails.
pub fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let current = raised_limit(limit, native::OPEN_FILES_CAP);
    if current != limit.current
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, ..limit })
    {
        tracing::warn!(limit = ?limit.current, %error, "cannot raise the open file limit");
    }
}

/// Returns the lower of the hard limit and `cap`, unless the soft limit is already higher. `None`
/// means no limit.
fn raised_limit(limit: Rlimit, cap: Option<u64>) -> Option<u64> {
    let highest = limit.maximum.into_iter().chain(cap).min()?;
    Some(highest.max(limit.current?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_open_file_limit_is_raised_to_what_the_system_accepts_and_never_lowered() {
        let cap = portable::OPEN_FILES_CAP;
        for (current, maximum, cap, raised) in [
            (Some(1024), Some(524_288), None, Some(524_288)),
            (Some(1024), None, None, None),
            (Some(256), None, cap, Some(10_240)),
            (Some(256), Some(400), cap, Some(400)),
            (Some(65_536), None, cap, Some(65_536)),
            (None, None, cap, None),
        ] {
            let limit = Rlimit { current, maximum };
            assert_eq!(raised_limit(limit, cap), raised, "{limit:?}, {cap:?}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_host_name_and_kernel_agree_with_proc() {
        let read = |name| {
            std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap().trim().to_owned()
        };
        assert_eq!(host_name(), Some(read("hostname")));
        assert_eq!(kernel(), Kernel { name: read("ostype"), release: read("osrelease") });
    }
}
