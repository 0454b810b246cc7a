//! The memory limit of this process's control group, version 1 or 2. The standard library's
//! `available_parallelism` follows the CPU quota by itself.

use std::fs;
use std::path::{Component, Path};

/// Version 1 writes the highest multiple of the page size where there is no limit.
const UNLIMITED: u64 = 1 << 62;

/// The lowest limit of the process's group and of its ancestors; `None` without one.
pub fn memory_limit() -> Option<u64> {
    memory_limit_under(Path::new("/"))
}

fn memory_limit_under(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (mount, files): (_, &[&str]) = if controllers.is_empty() {
            ("sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|name| name == "memory") {
            ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            return None;
        };
        // A container sees its own group at the mount point, whatever path the line has.
        let group = Path::new(group.trim_start_matches('/'));
        let groups = group.ancestors();
        let groups = groups.filter(|group| !group.components().any(|c| c == Component::ParentDir));
        let files = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
        files
            .filter_map(|file| read_limit(&root.join(mount).join(file)))
            .min()
    });
    limits.min()
}

fn read_limit(file: &Path) -> Option<u64> {
    let bytes = fs::read_to_string(file).ok()?.trim().parse().ok()?;
    (1..UNLIMITED).contains(&bytes).then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let files = files
            .iter()
            .map(|(name, text)| (format!("sys/fs/cgroup/{name}"), *text));
        for (name, text) in files.chain([("proc/self/cgroup".to_owned(), groups)]) {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        memory_limit_under(root.path())
    }

    #[test]
    fn version_2_has_the_lowest_limit_on_the_way_to_the_root() {
        assert_eq!(limit("0::/\n", &[("memory.max", "512\n")]), Some(512));
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), None);
        let nested = [
            ("pods/memory.max", "900\n"),
            ("pods/a/memory.max", "max\n"),
            ("pods/b/memory.max", "1\n"),
            ("pods/c/memory.high", "700\n"),
        ];
        assert_eq!(limit("0::/pods/a\n", &nested), Some(900));
        assert_eq!(limit("0::/pods/c\n", &nested), Some(700));
    }

    #[test]
    fn version_1_is_read_inside_and_outside_a_container() {
        let groups = "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n0::/\n";
        for file in [
            "memory/memory.limit_in_bytes",
            "memory/docker/a/memory.limit_in_bytes",
        ] {
            assert_eq!(limit(groups, &[(file, "512\n")]), Some(512));
            assert_eq!(limit(groups, &[(file, "9223372036854771712\n")]), None);
        }
    }

    #[test]
    fn unreadable_files_are_no_limit() {
        assert_eq!(limit("", &[]), None);
        assert_eq!(limit("nonsense\n", &[("memory.max", "512")]), None);
        for text in ["", "0", "-1", "1G"] {
            assert_eq!(limit("0::/\n", &[("memory.max", text)]), None);
        }
    }
}
