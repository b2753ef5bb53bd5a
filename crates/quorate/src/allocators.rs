//! Tunes a replica's two allocators for many threads.
//!
//! Both read their settings from environment variables at startup, and changing them later requires unsafe code, so a
//! replica re-executes itself with the variables set.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

const SETTINGS: [(&str, &str); 3] = [
    // RocksDB uses glibc, where memory that is freed in one arena serves no other. Many threads read blocks into the
    // cache, so in time each arena would grow to the size of the whole cache.
    ("MALLOC_ARENA_MAX", "1"),
    // Each thread has pages of its own in mimalloc, most of them nearly empty. Huge pages would make all of that
    // resident.
    ("MIMALLOC_ALLOW_THP", "0"),
    // Milliseconds until freed pages return to the kernel. With the default of 10, the buffers of large values are
    // faulted in again and again, which takes a fifth of the CPU time.
    ("MIMALLOC_PURGE_DELAY", "100"),
];
/// Marks the second start. glibc may remove its own variable for a program with capabilities.
const RESTARTED: &str = "_QUORATE_RESTARTED";

/// Restarts this process with these words and the settings that it lacks. Returns only if it does not restart.
///
/// # Errors
/// The program cannot be found or run.
pub(crate) fn restart_with_settings(words: &[OsString]) -> io::Result<()> {
    let is_set = |name: &str| std::env::var_os(name).is_some();
    let lacking = SETTINGS.into_iter().filter(|(name, _)| !is_set(name));
    let lacking: Vec<_> = lacking.collect();
    if lacking.is_empty() || is_set(RESTARTED) {
        return Ok(());
    }
    let mut command = Command::new(std::env::current_exe()?);
    if let Some((name, arguments)) = words.split_first() {
        command.arg0(name).args(arguments);
    }
    Err(command.envs(lacking).env(RESTARTED, "1").exec())
}
