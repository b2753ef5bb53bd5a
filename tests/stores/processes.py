"""Processes that do not outlive this one."""
import contextlib
import glob
import os
import signal
import subprocess

from .polling import until

# Seconds in which a process must end after SIGTERM.
PATIENCE = 30


class Process:
    """A command that can be started again and again; what it prints goes into one file."""

    def __init__(self, command, log, **options):
        self.command, self.log, self.options = command, log, options
        self.running = None
        self.frozen = []

    def start(self):
        # The kernel kills it when this process ends, for whatever reason.
        command = ["setpriv", "--pdeathsig", "KILL", *self.command]
        with open(self.log, "ab") as log:
            self.running = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, **self.options
            )

    def until_ready(self, name, is_ready, seconds):
        """Kills the process and fails if it does not become ready."""
        try:
            until(lambda: self.has_ended() or is_ready(), f"{name} to start; its log is {self.log}", seconds, 0.1)
            if self.has_ended():
                raise RuntimeError(f"{name} exited at its start; its log is {self.log}")
        except BaseException:
            self.kill()
            raise

    def has_ended(self):
        """Whether it ended by itself."""
        return self.running is not None and self.running.poll() is not None

    def kill(self):
        # A frozen child would never notice that its parent is gone.
        self.thaw()
        if self.running:
            self.running.kill()
            self.running.wait()
            self.running = None

    def stop(self, seconds=PATIENCE):
        self.running.terminate()
        self.running.wait(seconds)
        self.running = None

    def freeze(self):
        """Stops the process and its children, such as a replica's watchdog, as `docker pause` does."""
        pids = [self.running.pid]
        for path in glob.glob(f"/proc/{self.running.pid}/task/*/children"):
            # A thread may exit in the meantime.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError), open(path) as children:
                pids += map(int, children.read().split())
        self.frozen = pids
        for pid in pids:
            os.kill(pid, signal.SIGSTOP)

    def thaw(self):
        while self.frozen:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.frozen.pop(), signal.SIGCONT)
