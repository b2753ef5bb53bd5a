"""Runs commands, and waits for events."""
import subprocess
import time

TIMEOUT = 60


def attempt(*command):
    """Returns the exit status, and the text of stdout and stderr."""
    done = subprocess.run(
        command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT
    )
    return done.returncode, done.stdout


def output(*command):
    """Returns stdout of a command that must succeed."""
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode == 0, f"{' '.join(command)} exited with {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def failure(*command):
    """Returns the output of a command that must fail."""
    status, text = attempt(*command)
    assert status != 0, f"{' '.join(command)} succeeded: {text}"
    return text


def eventually(check):
    """Repeats a function until its assertions hold, and returns its result."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        time.sleep(0.1)
