"""Processes that do not outlive this one."""
import signal
import subprocess

from polling import until

# Seconds in which a process must end after SIGTERM.
PATIENCE = 30


class Process:
    """A command that can be started again and again; what it prints goes into one file."""

    def __init__(self, command, log, **options):
        self.command, self.log, self.options = command, log, options
        self.running = None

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
        if self.running:
            self.running.kill()
            self.running.wait()
            self.running = None

    def stop(self):
        self.running.terminate()
        self.running.wait(PATIENCE)
        self.running = None

    def freeze(self):
        self.running.send_signal(signal.SIGSTOP)

    def thaw(self):
        self.running.send_signal(signal.SIGCONT)
