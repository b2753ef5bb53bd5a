//! The resources of this process: its threads, its open files and its watchdog.

pub(crate) mod open_files;
pub(crate) mod systemd;
pub mod threads;
pub mod watchdog;
