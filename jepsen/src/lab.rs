//! The environment of a run: program paths, a seed and a directory.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::mount;

/// Names of run folders begin with this, followed by the process id and some letters.
const PREFIX: &str = "quorate-faults";

/// Where things are, as every command is told.
#[derive(Clone, Debug, clap::Args)]
pub struct ProgramArgs {
    /// The quorate binary. Default: the one next to this binary
    #[arg(long, value_name = "FILE")]
    quorate: Option<PathBuf>,
    /// Directory with the fault kit's scripts
    #[arg(long, value_name = "DIR", default_value = "jepsen/faults")]
    kit: PathBuf,
    /// Directory with the fault kit's compiled programs
    #[arg(long, value_name = "DIR")]
    built: PathBuf,
}

/// Where programs and scripts are.
#[derive(Clone, Debug)]
pub struct Programs {
    /// The `quorate` binary.
    pub quorate: PathBuf,
    /// Directory with the fault kit's scripts
    pub kit: PathBuf,
    /// Folder of its compiled programs.
    pub built: PathBuf,
}

impl Programs {
    /// Makes the paths absolute. The default is the `quorate` binary beside this one.
    ///
    /// # Errors
    /// A path is not valid.
    pub fn new(args: ProgramArgs) -> Result<Self> {
        let quorate = match args.quorate {
            Some(path) => path,
            None => {
                let own = std::env::current_exe().context("this process has no executable")?;
                own.with_file_name("quorate")
            }
        };
        let absolute = |path: PathBuf| {
            std::path::absolute(&path).with_context(|| format!("{} is no path", path.display()))
        };
        Ok(Self {
            quorate: absolute(quorate)?,
            kit: absolute(args.kit)?,
            built: absolute(args.built)?,
        })
    }

    /// Checks that all programs exist.
    ///
    /// # Errors
    /// A program is missing; the message says how to build it.
    pub fn check(&self) -> Result<()> {
        for path in [
            &self.quorate,
            &self.lossfs(),
            &self.fsfault(),
            &self.standstill(),
            &self.vswitch(),
            &self.latency(),
        ] {
            if !path.exists() {
                bail!(
                    "{} is not there; `make test-faults` and `make jepsen` build everything",
                    path.display()
                );
            }
        }
        Ok(())
    }

    /// The file system that loses writes which were not synced.
    pub fn lossfs(&self) -> PathBuf {
        self.built.join("lossfs")
    }

    /// The switch that delays, doubles and reorders packets.
    pub fn vswitch(&self) -> PathBuf {
        self.built.join("vswitch")
    }

    /// The program that delays the packets between some hosts.
    pub fn latency(&self) -> PathBuf {
        self.built.join("latency")
    }

    /// The S3 server that fails on demand, which is built with `quorate`.
    pub fn object_store(&self) -> PathBuf {
        self.quorate.with_file_name("quorate-s3")
    }

    /// The library that makes system calls fail.
    pub fn fsfault(&self) -> PathBuf {
        self.built.join("libfsfault.so")
    }

    /// The library that stops a process's monotonic clock.
    pub fn standstill(&self) -> PathBuf {
        self.built.join("libstandstill.so")
    }
}

/// A run with its folder, which is deleted at the end unless it is kept.
#[derive(Debug)]
pub struct Lab {
    /// Where programs and scripts are.
    pub programs: Programs,
    /// The seed of all random choices.
    pub seed: u64,
    folder: tempfile::TempDir,
}

impl Lab {
    /// Makes the folder, and unmounts what killed runs left behind.
    ///
    /// # Errors
    /// A program is missing, this is not root, or the temporary folder cannot be written.
    pub fn new(programs: Programs, seed: u64) -> Result<Self> {
        if !is_root()? {
            bail!("this mounts file systems, which only root may do; run it as root");
        }
        programs.check()?;
        Ok(Self {
            programs,
            seed,
            folder: scratch()?,
        })
    }

    /// Random numbers for a part of the run, the same in every run with the same seed.
    pub fn rng(&self, part: &str) -> StdRng {
        let mixed = part.bytes().fold(self.seed, |mixed, byte| {
            (mixed ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        StdRng::seed_from_u64(mixed)
    }

    /// A new folder for a part of the run.
    ///
    /// # Errors
    /// It cannot be made.
    pub fn part(&self, name: &str) -> Result<PathBuf> {
        let path = self.folder.path().join(name.replace([' ', ',', '/'], "-"));
        fs::create_dir_all(&path).with_context(|| format!("cannot make {}", path.display()))?;
        Ok(path)
    }

    /// Deletes the folder of a part that passed.
    pub fn forget(&self, folder: &Path) {
        // If this fails, the rest is deleted with the run's folder.
        let _ = fs::remove_dir_all(folder);
    }

    /// Keeps the run's folder and returns its path.
    pub fn keep(self) -> PathBuf {
        self.folder.keep()
    }
}

/// Makes a temporary folder to mount disks in, and unmounts what killed runs left behind.
///
/// # Errors
/// The temporary folder cannot be written.
pub fn scratch() -> Result<tempfile::TempDir> {
    let root = std::env::temp_dir();
    mount::sweep(&root, PREFIX)?;
    tempfile::Builder::new()
        .prefix(&format!("{PREFIX}.{}.", std::process::id()))
        .tempdir_in(&root)
        .with_context(|| format!("cannot make a folder in {}", root.display()))
}

/// The variable that selects a planted bug, if it is set. Only a build with planted bugs reads it.
pub fn planted_bug() -> Option<(String, String)> {
    const BUG: &str = "QUORATE_BUG";
    Some((BUG.to_owned(), std::env::var(BUG).ok()?))
}

/// Whether this process runs as root.
///
/// # Errors
/// `/proc` cannot be read.
pub fn is_root() -> Result<bool> {
    use std::os::unix::fs::MetadataExt;
    let own = fs::metadata("/proc/self").context("cannot read /proc/self")?;
    Ok(own.uid() == 0)
}
