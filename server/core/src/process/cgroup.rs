//! The memory limit of a Linux control group, in both versions (cgroups(7)).

use std::path::{Path, PathBuf};

/// In version 1, this file has the lowest limit of all ancestors, even those that are not mounted.
const STATISTICS: &str = "memory.stat";

/// Returns the lowest memory limit of this process's control group and its ancestors, as far as
/// they are visible. `read` returns the contents of a file.
pub(super) fn memory_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let files = mounts.lines().filter_map(|mount| limit_files(mount, &groups)).flatten();
    files.filter_map(|file| parse_limit(&file, &read(&file)?)).min()
}

/// Without a limit, version 2 has `max`, and version 1 a number above any machine's memory.
fn parse_limit(file: &Path, text: &str) -> Option<u64> {
    let number = if file.ends_with(STATISTICS) {
        text.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?
    } else {
        text
    };
    number.trim().parse().ok()
}

/// Returns the files that limit this process, given a line of `mountinfo` (proc(5)).
fn limit_files(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let (place, file_system) = mount.split_once(" - ")?;
    let has = |list: &str, name: &str| list.split(',').any(|item| item == name);
    let (controller, names): (_, &[&str]) = match *file_system.split(' ').collect::<Vec<_>>() {
        // Above `memory.high`, the kernel throttles a process until it nearly stands still.
        ["cgroup2", ..] => ("", &["memory.max", "memory.high"]),
        ["cgroup", _, options] if has(options, "memory") => {
            ("memory", &["memory.limit_in_bytes", STATISTICS])
        }
        _ => return None,
    };
    let mut memberships = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let (_, group) = memberships.find(|(controllers, _)| has(controllers, controller))?;
    let mut fields = place.split(' ').skip(3);
    // A container may mount only its own part of the hierarchy.
    let root = fields.next()?.replace("\\134", "\\");
    let mount_point = Path::new(fields.next()?);
    let dirs = Path::new(group).strip_prefix(root).ok()?.ancestors().map(|it| mount_point.join(it));
    Some(dirs.flat_map(|dir| names.iter().map(move |name| dir.join(name))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_on_the_path_to_the_root_applies() {
        let v2 = "30 23 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw";
        let v1 = "31 23 0:27 / /cg rw - cgroup cgroup rw,memory";
        let subtree = "31 23 0:27 /docker/a /cg ro - cgroup cgroup rw,cpu,memory";
        let hybrid = format!("{}\n{v1}", v2.replace("/cg ", "/unified "));
        let statistics = "cache 1\nhierarchical_memory_limit 3\nhierarchical_memsw_limit 2\n";
        let hidden_parent =
            vec![("/cg/memory.limit_in_bytes", "9"), ("/cg/memory.stat", statistics)];
        for (mounts, groups, files, expected) in [
            (v2, "0::/", vec![("/cg/memory.max", "512\n")], Some(512)),
            (v2, "0::/", vec![("/cg/memory.max", "max\n")], None),
            (v2, "0::/a/b", vec![("/cg/a/b/memory.max", "9"), ("/cg/a/memory.max", "7")], Some(7)),
            (v2, "0::/a", vec![("/cg/a/memory.max", "9"), ("/cg/a/memory.high", "8")], Some(8)),
            (v2, "0::/a", vec![("/cg/b/memory.max", "9")], None),
            (v1, "5:cpu:/b\n4:memory:/a", vec![("/cg/a/memory.limit_in_bytes", "6")], Some(6)),
            (subtree, "4:cpu,memory:/docker/a", vec![("/cg/memory.limit_in_bytes", "5")], Some(5)),
            (subtree, "4:cpu,memory:/docker/a", hidden_parent, Some(3)),
            (&hybrid, "4:memory:/a\n0::/", vec![("/cg/a/memory.limit_in_bytes", "4")], Some(4)),
            ("", "0::/", vec![], None),
        ] {
            let all =
                [vec![("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)], files]
                    .concat();
            let read = |path: &Path| {
                all.iter().find(|(name, _)| Path::new(name) == path).map(|file| file.1.to_owned())
            };
            assert_eq!(memory_limit(read), expected, "{all:?}");
        }
    }
}
