//! One child process: its command line, log and lifecycle.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::Instant;

/// How much of a log is quoted when its process ends before it should.
const LAST_WORDS_BYTES: u64 = 2_000;
/// How long a process may take to end after it was told to, or when it is about to end by itself.
const END_TIMEOUT: Duration = Duration::from_secs(120);

/// How to start a process.
#[derive(Clone, Debug)]
pub struct Spec {
    /// What it is called in messages.
    pub name: String,
    /// The program; before it the command that starts it, if there is one, such as `nice -n 19`.
    pub program: Vec<String>,
    /// Its arguments.
    pub args: Vec<String>,
    /// Its environment variables, beside those of this process.
    pub variables: Vec<(String, String)>,
    /// Whether the variables `QUORATE_…` of this process reach it. Those that name another cluster never do.
    pub inherits: bool,
    /// File to which its output is appended.
    pub log: PathBuf,
}

/// A child process. Dropping it kills it and waits until it is gone.
#[derive(Debug)]
pub struct Process {
    spec: Spec,
    child: Child,
    /// Open for as long as this lives: the process ends when it closes. It is taken out of `child`, since waiting for
    /// that would close it.
    _stdin: Option<ChildStdin>,
    ended: Option<Ended>,
}

#[derive(Debug)]
struct Ended {
    at: Instant,
    status: ExitStatus,
    /// Whether the end was expected, or has been reported.
    told: bool,
}

impl Process {
    /// Starts it.
    ///
    /// # Errors
    /// The log cannot be written, or the program cannot be started.
    pub fn start(spec: Spec) -> Result<Self> {
        let (child, stdin) = spawn(&spec)?;
        Ok(Self {
            spec,
            child,
            _stdin: stdin,
            ended: None,
        })
    }

    /// `replica-1`, `data-node-2`, …
    pub fn name(&self) -> &str {
        &self.spec.name
    }

    /// Its process id; none once it was seen to have ended.
    pub fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Where its output goes.
    pub fn log_path(&self) -> &Path {
        &self.spec.log
    }

    /// Whether it has not been seen to end.
    pub fn is_running(&self) -> bool {
        self.ended.is_none()
    }

    /// How it ended; none while it runs.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.look(true);
        self.ended.as_ref().map(|ended| ended.status)
    }

    /// How it ended, if it did unasked since this was last called.
    pub(super) fn take_end(&mut self) -> Option<ExitStatus> {
        self.look(false);
        let ended = self.ended.as_mut().filter(|ended| !ended.told)?;
        ended.told = true;
        Some(ended.status)
    }

    fn look(&mut self, told: bool) {
        if self.ended.is_none()
            && let Ok(Some(status)) = self.child.try_wait()
        {
            self.note_end(status, told);
        }
    }

    fn note_end(&mut self, status: ExitStatus, told: bool) {
        self.ended = Some(Ended {
            at: Instant::now(),
            status,
            told,
        });
    }

    /// Whether it ended at least `delay` ago.
    pub(super) fn ended_before(&self, delay: Duration) -> bool {
        self.ended
            .as_ref()
            .is_some_and(|ended| ended.at.elapsed() >= delay)
    }

    pub(super) fn start_again(&mut self) -> Result<u32> {
        (self.child, self._stdin) = spawn(&self.spec)?;
        self.ended = None;
        Ok(self.child.id().unwrap_or(0))
    }

    /// Sends SIGKILL and does not wait.
    ///
    /// # Errors
    /// It cannot be signalled.
    pub fn strike(&mut self) -> io::Result<()> {
        match self.ended {
            None => self.child.start_kill(),
            Some(_) => Ok(()),
        }
    }

    /// SIGKILL, and waits until the process is gone.
    ///
    /// # Errors
    /// It cannot be signalled.
    pub async fn kill(&mut self) -> io::Result<()> {
        self.strike()?;
        self.end().await.map(drop)
    }

    /// Sends a signal. With SIGSTOP it stays connected and does nothing, until SIGCONT.
    ///
    /// # Errors
    /// The process has ended.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let pid = self.child.id().and_then(|pid| i32::try_from(pid).ok());
        let pid = pid.ok_or_else(|| io::Error::other(format!("{} has exited", self.name())))?;
        Ok(kill(Pid::from_raw(pid), signal)?)
    }

    /// Waits for its end.
    ///
    /// # Errors
    /// It does not end in two minutes.
    pub async fn end(&mut self) -> io::Result<ExitStatus> {
        self.end_within(END_TIMEOUT).await
    }

    pub(super) async fn end_within(&mut self, timeout: Duration) -> io::Result<ExitStatus> {
        if let Some(status) = self.ended() {
            return Ok(status);
        }
        let status = tokio::time::timeout(timeout, self.child.wait()).await??;
        self.note_end(status, true);
        Ok(status)
    }

    /// The end of its log, for an error message.
    pub(super) fn last_words(&self) -> String {
        let read = || -> io::Result<String> {
            let mut file = std::fs::File::open(&self.spec.log)?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(LAST_WORDS_BYTES)))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        let text = read().unwrap_or_default();
        match text.trim_end().lines().last() {
            Some(line) if !line.is_empty() => format!(": {line}"),
            _ => String::new(),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.start_kill();
        while matches!(self.child.try_wait(), Ok(None)) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

/// Variables with which users reach another cluster. Processes of this one never inherit them.
const OF_OTHER_CLUSTERS: &[&str] = &[
    "QUORATE_TLS_DIR",
    "QUORATE_TLS_CA",
    "QUORATE_TLS_CERT",
    "QUORATE_TLS_KEY",
    "QUORATE_TOKEN",
    "QUORATE_TOKEN_FILE",
    "QUORATE_USER",
    "QUORATE_PASSWORD",
    "QUORATE_PASSWORD_FILE",
    "QUORATE_DATANODE_TLS",
];

/// Removes those of this process's variables `QUORATE_…` that a command must not inherit.
pub(crate) fn forget_variables(command: &mut Command, unwanted: impl Fn(&str) -> bool) {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("QUORATE_") && unwanted(&text) {
            command.env_remove(&name);
        }
    }
}

/// Locks a log for as long as a process writes to it, so that the next start can wait for the process to end.
fn in_use(log: File) -> File {
    // This fails if an ended process still holds the lock for a moment, which does no harm.
    let _ = log.try_lock();
    log
}

fn spawn(spec: &Spec) -> Result<(Child, Option<ChildStdin>)> {
    let log = || OpenOptions::new().create(true).append(true).open(&spec.log);
    let mut words = spec.program.iter();
    let first = words.next().context("no program specified")?;
    let run = || -> io::Result<Child> {
        let mut command = Command::new(first);
        forget_variables(&mut command, |name| {
            !spec.inherits || OF_OTHER_CLUSTERS.contains(&name)
        });
        command
            .args(words)
            .args(&spec.args)
            .envs(spec.variables.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(log()?)
            .stderr(in_use(log()?))
            // Ctrl-C in the terminal is for this process, which ends the others in order.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
    };
    let program = spec.program.last().unwrap_or(first);
    let mut child = run().with_context(|| format!("cannot start {} ({program})", spec.name))?;
    let stdin = child.stdin.take();
    Ok((child, stdin))
}
