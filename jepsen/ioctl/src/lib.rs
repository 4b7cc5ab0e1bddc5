//! Safe wrappers for two ioctls that no crate offers safely: shutting down a file system to
//! simulate a power cut, and creating a TUN device. All `unsafe` code in this workspace is in this
//! file and in `jepsen/sim/entropy`.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;

use rustix::ioctl::{Opcode, Setter, Updater, ioctl};

/// `_IOR('X', 125, __u32)` from `linux/fs.h`; supported by ext4, XFS and f2fs.
const FS_IOC_SHUTDOWN: Opcode = 0x8004_587D;
/// Shuts down immediately, without flushing cached data or the journal to the device.
const SHUTDOWN_NOLOGFLUSH: u32 = 2;
/// `_IOW('T', 202, int)` of `linux/if_tun.h`.
const TUNSETIFF: Opcode = 0x4004_54CA;
/// Selects a layer 3 (IP) device.
const IFF_TUN: i16 = 0x0001;
/// Omits the four-byte flags and protocol prefix from each packet.
const IFF_NO_PI: i16 = 0x1000;

/// The maximum length of a network device name, including the terminating NUL.
const DEVICE_NAME_BYTES: usize = 16;

/// `struct ifreq` of `linux/if.h`, as `TUNSETIFF` reads it: 40 bytes on 64-bit Linux.
#[repr(C)]
struct InterfaceRequest {
    name: [u8; DEVICE_NAME_BYTES],
    flags: i16,
    padding: [u8; 22],
}

/// Simulates a power cut of the file system mounted at `mount`, discarding all unflushed data.
///
/// Every operation on the file system fails with `EIO` until it is unmounted.
pub fn cut_power(mount: &Path) -> io::Result<()> {
    let root = File::open(mount)?;
    // SAFETY: this opcode reads a `__u32` through its argument, and that is what the setter points
    // at.
    #[expect(unsafe_code, reason = "an ioctl is never checked by the compiler")]
    unsafe {
        ioctl(&root, Setter::<FS_IOC_SHUTDOWN, u32>::new(SHUTDOWN_NOLOGFLUSH))?;
    }
    Ok(())
}

/// Creates a TUN device called `name` in the calling thread's network namespace.
///
/// Each read from the returned file yields one IP packet that was sent to the device, and each
/// write delivers one. Closing the file removes the device.
pub fn open_tun(name: &str) -> io::Result<File> {
    let mut request = InterfaceRequest {
        name: [0; DEVICE_NAME_BYTES],
        flags: IFF_TUN | IFF_NO_PI,
        padding: [0; 22],
    };
    if name.is_empty() || name.len() >= DEVICE_NAME_BYTES {
        let message = format!("device name {name:?} must be 1 to {} bytes", DEVICE_NAME_BYTES - 1);
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    for (slot, byte) in request.name.iter_mut().zip(name.bytes()) {
        *slot = byte;
    }
    let device = OpenOptions::new().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: this opcode reads and writes a `struct ifreq` through its argument, and
    // `InterfaceRequest` has its size and layout.
    #[expect(unsafe_code, reason = "an ioctl is never checked by the compiler")]
    unsafe {
        ioctl(&device, Updater::<TUNSETIFF, InterfaceRequest>::new(&mut request))?;
    }
    Ok(device)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_request_size_matches_the_kernel_struct() {
        assert_eq!(size_of::<InterfaceRequest>(), 40);
    }

    #[test]
    fn an_empty_or_overlong_device_name_is_rejected() {
        for name in ["", "sixteen-letters-"] {
            assert_eq!(open_tun(name).unwrap_err().kind(), io::ErrorKind::InvalidInput, "{name}");
        }
    }
}
