//! Checks that the kernel reports failed writes, on which every acknowledgement depends.

use server_core::process::Kernel;

/// The first Linux version whose `fdatasync` reports every writeback error. Since 4.13 each open
/// descriptor sees an error, and since 4.17 a descriptor also sees an unreported error from before
/// it was opened.
const VERSION_MIN: (u32, u32) = (4, 17);

/// Returns a message for the operator if the kernel is a Linux that is too old.
pub fn problem(kernel: &Kernel) -> Option<String> {
    let release = (kernel.name == "Linux").then_some(&kernel.release)?;
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    let version = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    let (major, minor) = VERSION_MIN;
    (version < VERSION_MIN).then(|| {
        format!(
            "Linux {release} can hide a failed write, so acknowledged records may be lost; use Linux {major}.{minor} or later"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kernels_that_hide_write_errors_are_reported() {
        let check = |name: &str, release: &str| {
            problem(&Kernel { name: name.to_owned(), release: release.to_owned() })
        };
        assert_eq!(check("Darwin", "3.10.0"), None);
        for release in ["3.10.0-1160.el7.x86_64", "4.9.0", "4.16-rc1"] {
            assert!(check("Linux", release).is_some_and(|it| it.contains("4.17")), "{release}");
        }
        for release in ["4.17.0", "4.18.0-553.el8", "5.4.0", "10.0", "unknown", ""] {
            assert_eq!(check("Linux", release), None, "{release}");
        }
    }
}
