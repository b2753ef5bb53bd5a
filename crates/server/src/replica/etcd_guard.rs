//! Keeps etcd from starting on a Quorate data directory, where it would serve an empty or outdated store.
//!
//! etcd exits if its data directory has a regular file named `proxy`, with or without its own data beside it. So etcd's
//! files can stay where they are after a takeover, and earlier releases of Quorate still open the directory.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use quorate_etcd_server::files::{DATABASE, MEMBER};

const GUARD: &str = "proxy";

const TEXT: &str = "This is the data directory of a Quorate replica. This file keeps etcd from \
                    starting here, because etcd\nwould serve an empty or outdated store. To go \
                    back to etcd with the current data, stop Quorate and run\n\n    quorate \
                    migrate etcd --hand-back THIS_DIRECTORY\n";

/// bbolt's two meta pages, of which every transaction changes one, are within this many bytes.
const META_BYTES: u64 = 128 << 10;

/// The line that identifies etcd's database in this directory.
fn fingerprint(directory: &Path) -> io::Result<String> {
    let mut start = Vec::new();
    File::open(directory.join(MEMBER).join(DATABASE))?
        .take(META_BYTES)
        .read_to_end(&mut start)?;
    Ok(format!(
        "\nThe etcd database that was taken over: {}\n",
        blake3::hash(&start)
    ))
}

fn write(directory: &Path, text: &str) -> io::Result<()> {
    let mut file = File::create(directory.join(GUARD))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    File::open(directory)?.sync_all()
}

/// Makes etcd exit if it is started on this directory. A failure is only logged.
pub fn block_etcd(directory: &Path) {
    if !exists(directory)
        && let Err(error) = write(directory, TEXT)
    {
        tracing::warn!(%error, "cannot write the file that keeps etcd from starting on the data directory");
    }
}

/// Blocks etcd, and records which database is taken over.
pub(crate) fn block_after_takeover(directory: &Path) -> io::Result<()> {
    write(directory, &format!("{TEXT}{}", fingerprint(directory)?))
}

pub(crate) fn exists(directory: &Path) -> bool {
    directory.join(GUARD).exists()
}

/// Whether etcd's database in this directory is still the one that was taken over.
pub(crate) fn is_taken_over(directory: &Path) -> io::Result<bool> {
    Ok(exists(directory)
        && fs::read_to_string(directory.join(GUARD))?.contains(&fingerprint(directory)?))
}

/// Lets etcd start on this directory.
pub(crate) fn remove(directory: &Path) -> io::Result<()> {
    if exists(directory) {
        fs::remove_file(directory.join(GUARD))?;
    }
    File::open(directory)?.sync_all()
}
