//! A network namespace whose only external interface is a TUN device that the switch reads.

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::thread;

use super::janitor::{Janitor, Resource};
use super::tool;
use crate::linux;

/// The device's name, the same in every namespace.
const DEVICE: &str = "tun0";
/// A jumbo MTU, so that the switch has fewer packets to forward.
const MTU: &str = "9000";

/// A network namespace, which the janitor removes at the end.
#[derive(Clone, Debug)]
pub struct Namespace {
    path: PathBuf,
}

impl Namespace {
    /// Creates a namespace with `addresses`, all in one /24 network. Also returns the file for its
    /// TUN device.
    pub fn create(
        name: &str,
        addresses: &[Ipv4Addr],
        janitor: &Janitor,
    ) -> io::Result<(Self, File)> {
        janitor.register(Resource::Namespace(name.to_owned()))?;
        tool::run("ip", &["netns", "add", name])?;
        let namespace = Self { path: Path::new("/run/netns").join(name) };
        let device = namespace.run_inside(|| ioctl::open_tun(DEVICE))??;
        tool::run("ip", &["-n", name, "link", "set", "lo", "up"])?;
        for address in addresses {
            let address = format!("{address}/24");
            tool::run("ip", &["-n", name, "address", "add", &address, "dev", DEVICE])?;
        }
        tool::run("ip", &["-n", name, "link", "set", DEVICE, "mtu", MTU, "up"])?;
        Ok((namespace, device))
    }

    /// Returns the namespace's path under `/run/netns`.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Moves the calling thread into the namespace permanently.
    pub fn enter(&self) -> io::Result<()> {
        let link = File::open(&self.path).map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", self.path.display()))
        })?;
        linux::enter_network_namespace(&link)
    }

    /// Runs `work` on a temporary thread inside the namespace. Child processes that it starts stay
    /// in the namespace.
    pub fn run_inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        thread::scope(|scope| {
            let thread = thread::Builder::new().name("inside".to_owned());
            let handle = thread.spawn_scoped(scope, || self.enter().map(|()| work()))?;
            handle.join().unwrap_or_else(|_| Err(io::Error::other("the namespace thread panicked")))
        })
    }
}
