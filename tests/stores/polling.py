"""Waits for a condition."""
import time


def until(condition, what="a condition", seconds=120, every=0.3):
    """Returns the first truthy result of `condition`. `what` completes "waited for" in the error."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds} s for {what}")
        time.sleep(every)
    return result
