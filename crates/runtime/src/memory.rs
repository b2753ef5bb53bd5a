//! The memory of this process and its machine, as Linux reports it. Each figure is `None` if the kernel has none.

use std::fs::read_to_string;
use std::path::Path;

/// A size in a file such as `/proc/meminfo`.
fn bytes_in(file: &str, field: &str) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// The lowest limit of this process's cgroup and its ancestors, in either version of cgroups: that of a container, or
/// systemd's `MemoryMax=`.
pub fn limit_bytes() -> Option<u64> {
    let own = read_to_string("/proc/self/cgroup").unwrap_or_default();
    limit_in(Path::new("/sys/fs/cgroup"), &own)
}

/// `own` has lines of `ID:CONTROLLERS:PATH`. A container may have its own cgroup mounted at `root`, without that path.
fn limit_in(root: &Path, own: &str) -> Option<u64> {
    let limit = |controller: &str, file: &str| {
        let mut lines = own
            .lines()
            .filter_map(|it| it.split_once(':')?.1.split_once(':'));
        let own = lines.find(|(controllers, _)| controllers.split(',').any(|it| it == controller));
        let path = Path::new(own.map_or("", |(_, path)| path.trim_start_matches('/')));
        let read = |group| read_to_string(root.join(controller).join(group).join(file)).ok();
        let limits = path.ancestors().filter_map(read);
        limits
            .filter_map(|text| text.trim().parse::<u64>().ok())
            .min()
    };
    limit("", "memory.max").or_else(|| limit("memory", "memory.limit_in_bytes"))
}

/// The resident set size of this process.
pub fn resident_bytes() -> Option<u64> {
    bytes_in("/proc/self/status", "VmRSS:")
}

/// The virtual memory size of this process.
pub fn virtual_bytes() -> Option<u64> {
    bytes_in("/proc/self/status", "VmSize:")
}

/// The machine's memory, or the container's limit if that is lower.
pub fn total_bytes() -> Option<u64> {
    let machine = bytes_in("/proc/meminfo", "MemTotal:");
    machine.into_iter().chain(limit_bytes()).min()
}

/// The memory that another process in this container could use.
pub fn available_bytes() -> Option<u64> {
    let own = resident_bytes().unwrap_or(0);
    let container = limit_bytes().map(|limit| limit.saturating_sub(own));
    let machine = bytes_in("/proc/meminfo", "MemAvailable:");
    machine.into_iter().chain(container).min()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_lowest_limit_above_the_process_counts() {
        let limit = |own: &str, files: &[(&str, &str)]| {
            let root = tempfile::tempdir().unwrap();
            for (name, text) in files {
                let file = root.path().join(name);
                std::fs::create_dir_all(file.parent().unwrap()).unwrap();
                std::fs::write(file, text).unwrap();
            }
            limit_in(root.path(), own)
        };
        let unit = [
            ("a/memory.max", "500\n"),
            ("a/b/memory.max", "max\n"),
            ("a/b/c/memory.max", "700\n"),
            ("other/memory.max", "1\n"),
        ];
        assert_eq!(limit("0::/a/b/c\n", &unit), Some(500));
        assert_eq!(limit("0::/\n", &unit), None);
        assert_eq!(limit("", &[("memory.max", "9\n")]), Some(9));
        let container = [("memory/memory.limit_in_bytes", "300\n")];
        assert_eq!(limit("4:memory:/docker/1\n0::/\n", &container), Some(300));
    }
}
