//! The system calls that only Linux has. On other systems they fail, so that the checker still
//! compiles there.

pub(crate) use calls::{enter_network_namespace, set_file_limit, sync_filesystem};

#[cfg(target_os = "linux")]
mod calls {
    use std::fs::File;
    use std::io;
    use std::os::fd::AsFd;

    use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    /// Moves the calling thread into the network namespace that `link` refers to.
    pub(crate) fn enter_network_namespace(link: &File) -> io::Result<()> {
        Ok(move_into_link_name_space(link.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    /// Sets a process's open file limit, and returns the previous limit.
    pub(crate) fn set_file_limit(pid: u32, files: u64) -> io::Result<u64> {
        let pid = Pid::from_raw(pid.cast_signed());
        let maximum = getrlimit(Resource::Nofile).maximum;
        let new = Rlimit { current: Some(files), maximum };
        let before = prlimit(pid, Resource::Nofile, new)?;
        Ok(before.current.unwrap_or(u64::MAX))
    }

    /// Writes back everything on the file system that holds `file`.
    pub(crate) fn sync_filesystem(file: &File) -> io::Result<()> {
        Ok(rustix::fs::syncfs(file)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod calls {
    use std::fs::File;
    use std::io;

    pub(crate) fn enter_network_namespace(_link: &File) -> io::Result<()> {
        Err(unsupported("setns"))
    }

    pub(crate) fn set_file_limit(_pid: u32, _files: u64) -> io::Result<u64> {
        Err(unsupported("prlimit"))
    }

    pub(crate) fn sync_filesystem(_file: &File) -> io::Result<()> {
        Err(unsupported("syncfs"))
    }

    fn unsupported(call: &str) -> io::Error {
        io::Error::new(io::ErrorKind::Unsupported, format!("{call} exists only on Linux"))
    }
}
