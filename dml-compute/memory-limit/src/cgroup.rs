//! The memory limit of a Linux control group, in cgroup v1 or v2.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The files that hold a limit. Above `memory.high`, the kernel throttles the group almost to a halt.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// Returns the lowest memory limit of this process's cgroup and its visible ancestors. `root` is the root of
/// the file system.
pub(super) fn limit(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let mounts = fs::read(root.join("proc/self/mountinfo")).ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    let limits = mounts.lines().filter_map(Mount::parse).filter_map(|mount| {
        let group = own_group(&groups, mount.is_v2)?;
        // In a container, the group may be named relative to another root. The mount is then the group itself.
        let below_mount = group.strip_prefix(&mount.group).unwrap_or(Path::new(""));
        let point = root.join(mount.point.strip_prefix("/").ok()?);
        below_mount.ancestors().filter_map(|group| group_limit(&point.join(group))).min()
    });
    limits.min()
}

/// Returns the lowest limit that is set in a group's directory.
fn group_limit(directory: &Path) -> Option<u64> {
    let read = |file: &&str| fs::read_to_string(directory.join(file)).ok()?.trim().parse().ok();
    LIMIT_FILES.iter().filter_map(read).min()
}

/// Finds the process's group in the lines of `/proc/self/cgroup`, which are `ID:controllers:path`.
fn own_group(groups: &str, is_v2: bool) -> Option<&Path> {
    groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let matches = if is_v2 { controllers.is_empty() } else { lists_memory(controllers) };
        matches.then(|| Path::new(path))
    })
}

fn lists_memory(list: &str) -> bool {
    list.split(',').any(|item| item == "memory")
}

/// A mounted cgroup hierarchy that can limit memory.
struct Mount {
    /// The group that appears at the mount point.
    group: PathBuf,
    point: PathBuf,
    is_v2: bool,
}

impl Mount {
    /// Parses a line of `/proc/self/mountinfo`; see proc_pid_mountinfo(5).
    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let is_v2 = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => true,
            ["cgroup", _, options] if lists_memory(options) => false,
            _ => return None,
        };
        let mut paths = mount.split(' ').skip(3).map(unescape);
        Some(Self { group: paths.next()?, point: paths.next()?, is_v2 })
    }
}

/// Decodes the octal escapes of a path in `mountinfo`.
fn unescape(path: &str) -> PathBuf {
    path.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n").replace(r"\134", "\\").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2_MOUNT: &str = "29 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    /// Returns the limit in a file system with the given files below `/sys/fs/cgroup`.
    fn limit_with(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let files = files.iter().map(|(path, text)| (format!("sys/fs/cgroup/{path}"), *text));
        let tables = [("proc/self/cgroup".into(), groups), ("proc/self/mountinfo".into(), mounts)];
        for (path, text) in files.chain(tables) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        limit(root.path())
    }

    #[test]
    fn v2_takes_the_lowest_limit_of_the_group_and_its_ancestors() {
        let limit = |files: &[_]| limit_with("0::/system.slice/dml.service\n", V2_MOUNT, files);
        let own = ("system.slice/dml.service/memory.max", "400\n");
        assert_eq!(limit(&[own, ("system.slice/other.service/memory.max", "100\n")]), Some(400));
        assert_eq!(limit(&[own, ("system.slice/memory.max", "300\n")]), Some(300));
        assert_eq!(limit(&[own, ("system.slice/dml.service/memory.high", "200\n")]), Some(200));
        assert_eq!(limit(&[("system.slice/dml.service/memory.max", "max\n")]), None);
    }

    #[test]
    fn v1_uses_the_memory_hierarchy() {
        let groups = "5:cpu:/other\n4:cpuset,memory:/jobs/a:b\n0::/\n";
        let mounts = "37 36 0:33 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                      40 36 0:36 / /sys/fs/cgroup/my\\040memory rw - cgroup cgroup rw,cpuset,memory\n\
                      46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n";
        let files = [
            ("my memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("my memory/jobs/a:b/memory.limit_in_bytes", "400\n"),
            ("my memory/other/memory.limit_in_bytes", "100\n"),
        ];
        assert_eq!(limit_with(groups, mounts, &files), Some(400));
    }

    #[test]
    fn a_container_finds_its_group_at_the_mount_point() {
        assert_eq!(limit_with("0::/\n", V2_MOUNT, &[("memory.max", "400\n")]), Some(400));
        let mounts = "40 36 0:36 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n";
        let files =
            [("memory/memory.limit_in_bytes", "400\n"), ("memory/inner/memory.limit_in_bytes", "300\n")];
        assert_eq!(limit_with("4:memory:/docker/abc\n", mounts, &files), Some(400));
        assert_eq!(limit_with("4:memory:/docker/abc/inner\n", mounts, &files), Some(300));
        assert_eq!(limit_with("4:memory:/\n", mounts, &files), Some(400));
    }

    #[test]
    fn malformed_files_give_no_limit() {
        assert_eq!(limit_with("nonsense", V2_MOUNT, &[("memory.max", "400\n")]), None);
        assert_eq!(limit_with("0::/\n", "1 - cgroup2\n", &[("memory.max", "400\n")]), None);
        assert_eq!(limit_with("0::/\n", V2_MOUNT, &[("memory.max", "-1\n")]), None);
    }
}
