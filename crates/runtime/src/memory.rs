//! The memory of this process and its machine, as Linux reports it. Each figure is `None` if the kernel has none.

use std::fs::read_to_string;

/// A size in a file such as `/proc/meminfo`.
fn bytes_in(file: &str, field: &str) -> Option<u64> {
    let text = read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
}

/// The container's limit, in either version of cgroups.
pub fn limit_bytes() -> Option<u64> {
    let files = ["memory.max", "memory/memory.limit_in_bytes"];
    let read = |file| read_to_string(format!("/sys/fs/cgroup/{file}")).ok();
    files
        .iter()
        .find_map(|file| read(file)?.trim().parse().ok())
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
