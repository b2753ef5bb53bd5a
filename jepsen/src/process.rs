//! Child processes with their environment, log and end.

use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use tokio::process::{Child, ChildStdin, Command};

/// How long a process may take to end after a signal.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two checks whether it has ended.
const POLL: Duration = Duration::from_millis(5);

/// A command that ignores the `QUORATE_*` variables of the caller's environment.
fn command(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") {
            command.env_remove(name);
        }
    }
    command.kill_on_drop(true);
    command
}

/// A running child process. Dropping this kills it and waits for its end.
#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
    /// Held open as long as this exists, because the process ends when its standard input is closed.
    _stdin: Option<ChildStdin>,
}

impl Process {
    /// Starts a program and appends its output to the log.
    ///
    /// # Errors
    /// The log cannot be written, or the program cannot be started.
    pub fn start(
        program: &Path,
        args: &[String],
        variables: &[(String, String)],
        log: &Path,
    ) -> Result<Self> {
        Self::start_apart(program, args, variables, log, log)
    }

    /// [`start`](Self::start) with the prefix `host`, which makes it run on a host; an empty one runs it here.
    ///
    /// # Errors
    /// The log cannot be written, or the program cannot be started.
    pub fn start_on(
        host: &[String],
        program: &Path,
        args: &[String],
        variables: &[(String, String)],
        log: &Path,
    ) -> Result<Self> {
        let mut command = host.to_vec();
        command.push(program.display().to_string());
        command.extend_from_slice(args);
        let first = command.remove(0);
        Self::start(Path::new(&first), &command, variables, log)
    }

    /// [`start`](Self::start) with standard output in another file than the log.
    ///
    /// # Errors
    /// A file cannot be written, or the program cannot be started.
    pub fn start_apart(
        program: &Path,
        args: &[String],
        variables: &[(String, String)],
        output: &Path,
        log: &Path,
    ) -> Result<Self> {
        let open = |path: &Path| {
            OpenOptions::new()
                .create(true)
                .append(true)
                .open(path)
                .with_context(|| format!("cannot open {}", path.display()))
        };
        let mut child = command(program)
            .args(args)
            .envs(variables.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(open(output)?)
            .stderr(open(log)?)
            // Ctrl-C must reach only the harness, which ends the others in order.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", program.display()))?;
        let stdin = child.stdin.take();
        Ok(Self {
            child,
            log: log.to_owned(),
            _stdin: stdin,
        })
    }

    /// Sends SIGKILL and does not wait.
    pub fn strike(&mut self) {
        // It may have ended by itself in the meantime.
        let _ = self.child.start_kill();
    }

    /// Its process id, until it has ended.
    pub fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// The file that it executes, according to `/proc`.
    pub fn program(&self) -> Option<PathBuf> {
        std::fs::read_link(format!("/proc/{}/exe", self.pid()?)).ok()
    }

    /// Stops it and its children, such as a replica's watchdog, as `docker pause` or a paused VM does.
    pub fn freeze(&self) {
        self.signal_group(Signal::SIGSTOP);
    }

    /// Resumes it and its children.
    pub fn thaw(&self) {
        self.signal_group(Signal::SIGCONT);
    }

    /// Whether it and its children are stopped.
    pub fn is_frozen(&self) -> bool {
        let Some(group) = self.pid() else {
            return false;
        };
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let stats = processes.filter_map(|it| std::fs::read_to_string(it.path().join("stat")).ok());
        is_frozen(group, stats)
    }

    fn signal_group(&self, signal: Signal) {
        if let Some(group) = self.child.id().and_then(|pid| i32::try_from(pid).ok()) {
            // It may have exited in the meantime.
            let _ = killpg(Pid::from_raw(group), signal);
        }
    }

    /// Sends a signal; nothing happens when it has ended.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.child.id().and_then(|pid| i32::try_from(pid).ok()) {
            // It may have ended by itself in the meantime.
            let _ = kill(Pid::from_raw(pid), signal);
        }
    }

    /// Sends SIGKILL, waits for the end and returns the exit status.
    ///
    /// # Errors
    /// The process does not end.
    pub async fn kill(&mut self) -> Result<ExitStatus> {
        self.strike();
        match tokio::time::timeout(END_TIMEOUT, self.child.wait()).await {
            Ok(ended) => ended.context("cannot wait for a child"),
            Err(_) => bail!("a process does not end on SIGKILL in {END_TIMEOUT:?}"),
        }
    }

    /// Sends SIGTERM, waits for the end and returns the exit status. A process that takes too long is killed.
    ///
    /// # Errors
    /// The process does not end.
    pub async fn terminate(&mut self) -> Result<ExitStatus> {
        self.signal(Signal::SIGTERM);
        match tokio::time::timeout(END_TIMEOUT, self.child.wait()).await {
            Ok(ended) => ended.context("cannot wait for a child"),
            Err(_) => self.kill().await,
        }
    }

    /// The exit status, if it has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Where its output goes.
    pub fn log(&self) -> &Path {
        &self.log
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.strike();
        let started = Instant::now();
        while matches!(self.child.try_wait(), Ok(None)) && started.elapsed() < END_TIMEOUT {
            std::thread::sleep(POLL);
        }
    }
}

/// Runs a program to its end.
///
/// # Errors
/// It cannot be started, or does not end in time.
pub async fn run(
    program: &Path,
    args: &[impl AsRef<OsStr>],
    variables: &[(String, String)],
    timeout: Duration,
) -> Result<Output> {
    let running = command(program)
        .args(args)
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .output();
    match tokio::time::timeout(timeout, running).await {
        Ok(output) => output.with_context(|| format!("cannot run {}", program.display())),
        Err(_) => bail!("{} does not end in {timeout:?}", program.display()),
    }
}

/// Runs a tool of the system that must succeed, and blocks until it ends. It is for `drop`, which cannot be async, and
/// for tools that take milliseconds.
///
/// # Errors
/// The tool failed; the message has its error output.
pub fn must(program: impl AsRef<OsStr>, args: &[&OsStr]) -> Result<()> {
    let program = program.as_ref();
    let output = std::process::Command::new(program)
        .args(args)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {}", program.display()))?;
    if !output.status.success() {
        bail!(
            "{} {:?}: {}",
            program.display(),
            args,
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    Ok(())
}

/// Whether these lines of `/proc/PID/stat` show a process group whose members are all stopped.
fn is_frozen(group: u32, stats: impl Iterator<Item = String>) -> bool {
    let state_in_group = |stat: String| {
        // The name may contain any characters. The state, the parent and the group follow it.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        let state = fields.next()?;
        (fields.nth(1)?.parse() == Ok(group)).then_some(state == "T")
    };
    let stopped: Vec<bool> = stats.filter_map(state_in_group).collect();
    !stopped.is_empty() && !stopped.contains(&false)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_process_is_frozen_only_with_its_children() {
        let is_frozen =
            |stats: &[&str]| super::is_frozen(12, stats.iter().map(|it| (*it).to_owned()));
        assert!(is_frozen(&[
            "12 (quorate) T 1 12",
            "13 (exe) T 12 12",
            "14 (sh) S 1 14"
        ]));
        assert!(!is_frozen(&["12 (quorate) T 1 12", "13 (exe) S 12 12"]));
        assert!(!is_frozen(&["12 (a ) T b) S 1 12"]));
        assert!(!is_frozen(&[""]));
    }
}
