//! Checks that the kernel reports failed writes, on which every acknowledgement depends.

/// The first Linux version whose `fdatasync` reports every writeback error. Since 4.13 each open descriptor sees an error,
/// and since 4.17 a descriptor also sees an unreported error from before it was opened.
const VERSION_MIN: (u32, u32) = (4, 17);

/// Returns the release of the running kernel, such as `6.1.0-13-amd64`.
pub(crate) fn release() -> Option<String> {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").ok()?;
    Some(release.trim().to_owned())
}

/// Returns a message for the operator if `release` is too old.
pub(crate) fn problem(release: &str) -> Option<String> {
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
        for release in ["3.10.0-1160.el7.x86_64", "4.9.0", "4.16-rc1"] {
            assert!(problem(release).is_some_and(|it| it.contains("4.17")), "{release}");
        }
        for release in ["4.17.0", "4.18.0-553.el8", "5.4.0", "10.0", "unknown", ""] {
            assert_eq!(problem(release), None, "{release}");
        }
    }
}
